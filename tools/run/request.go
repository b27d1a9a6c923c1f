package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"jobq"
)

const (
	connectTimeout = 5 * time.Second        // with the lookup of the address and the TLS handshake
	probeTime      = 200 * time.Millisecond // for which the connection of a probe has to stay open
	checkTime      = 50 * time.Millisecond  // the same for a job, after a second without an answer
)

var (
	headerLine = regexp.MustCompile("^([\\w!#$%&'*+.^`|~-]+):[ \t]*([^\\x00-\\x08\\x0a-\\x1f\\x7f]*)$")
	ownHeader  = regexp.MustCompile(`(?i)^(jobq-.*|webhook-.*|ce-(specversion|id|source|type)|` +
		`accept-encoding|content-length|transfer-encoding|connection)$`)

	// With TLS 1.3, a server refuses the client only after the client has finished its handshake.
	lateRefusal = regexp.MustCompile(`remote error: tls: (bad certificate|certificate required)$`)
)

// endpoint is the target that sends each job to a URL. Its errors name only the host, because the
// rest of a URL can have a password or a key.
type endpoint struct {
	url     *url.URL
	headers http.Header
	secrets secrets
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	client  http.Client

	answered atomic.Int64 // the time of the last answer, in Unix milliseconds
}

func newEndpoint(address string, headers []string, insecure bool) (*endpoint, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return nil, errors.New("--url must be a valid URL that begins with http:// or https://")
	}
	e := &endpoint{url: u, headers: http.Header{}}
	for _, line := range headers {
		parts := headerLine.FindStringSubmatch(line)
		if parts == nil {
			return nil, errors.New("--header must have the form 'Name: value', without control characters")
		}
		if ownHeader.MatchString(parts[1]) {
			return nil, fmt.Errorf("--header cannot set %s, which is reserved by jobq-run",
				parts[1])
		}
		e.headers.Add(parts[1], parts[2])
	}
	if e.secrets, err = readSecrets(); err != nil {
		return nil, err
	}
	local := strings.EqualFold(u.Hostname(), "localhost") || net.ParseIP(u.Hostname()).IsLoopback()
	if len(e.secrets) > 0 && u.Scheme == "http" && !local && !insecure {
		return nil, errors.New("refusing to send signed requests to a remote host over plain " +
			"HTTP, because the signature does not cover the headers: use HTTPS, or pass " +
			"--insecure")
	}
	dialer := &net.Dialer{Timeout: connectTimeout}
	e.dial = dialer.DialContext
	if u.Scheme == "https" {
		config := &tls.Config{ClientSessionCache: tls.NewLRUClientSessionCache(0)}
		e.dial = (&tls.Dialer{NetDialer: dialer, Config: config}).DialContext
	}
	connect := func(ctx context.Context, _, _ string) (net.Conn, error) {
		if time.Since(time.UnixMilli(e.answered.Load())) < time.Second {
			return e.connect(ctx, 0)
		}
		return e.connect(ctx, checkTime)
	}
	e.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	e.client.Transport = &http.Transport{ // without a proxy, whatever the environment says
		DialContext: connect, DialTLSContext: connect,
		// If a kept connection breaks, it is unknown whether the target had closed it before or
		// has got the job. With a new one for each job, a refusal is certain, and package http
		// never repeats a request.
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: 256 << 10,
	}
	return e, nil
}

// connect makes a connection, with its TLS handshake. Each error is an away. The connection has to
// stay open for a time, because a forwarded port, such as one of Docker, accepts each connection,
// and then closes it if the application is away.
func (e *endpoint) connect(ctx context.Context, stayOpen time.Duration) (net.Conn, error) {
	port := e.url.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[e.url.Scheme]
	}
	conn, err := e.dial(ctx, "tcp", net.JoinHostPort(e.url.Hostname(), port))
	if err != nil {
		return nil, e.unreachable(err)
	}
	reader := bufio.NewReader(conn)
	_ = conn.SetReadDeadline(time.Now().Add(stayOpen))
	if _, err := reader.Peek(1); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		conn.Close()
		return nil, e.unreachable(fmt.Errorf("the server closed the connection immediately: %w",
			err))
	}
	_ = conn.SetReadDeadline(time.Time{})
	return connection{conn, reader}, nil
}

// connection leaves its errors to Read. A target can answer and close before it has read the whole
// request, and package http would drop that answer for the error of the write.
type connection struct {
	net.Conn
	reader *bufio.Reader
}

func (c connection) Read(p []byte) (int, error) { return c.reader.Read(p) }

func (c connection) Write(p []byte) (int, error) {
	_, _ = c.Conn.Write(p)
	return len(p), nil
}

func (e *endpoint) unreachable(err error) error {
	return away{fmt.Errorf("cannot connect to %s: %w", e.url.Host, err)}
}

func (e *endpoint) probe() error {
	conn, err := e.connect(context.Background(), probeTime)
	if err == nil {
		conn.Close()
	}
	return err
}

func (e *endpoint) run(ctx context.Context, job *jobq.Job, facts []fact) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url.String(), bytes.NewReader(job.Payload()))
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	request.Header = e.headersOf(job, facts)
	if host := e.headers.Get("Host"); host != "" {
		request.Host = host
	}
	response, err := e.client.Do(request)
	if err == nil {
		defer response.Body.Close()
		e.answered.Store(time.Now().UnixMilli())
		return readAnswer(response)
	}
	switch err = errors.Unwrap(err); { // the outer error has the URL
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.As(err, &away{}):
		return nil, err
	case lateRefusal.MatchString(err.Error()):
		return nil, e.unreachable(err)
	}
	return nil, unanswered{errors.New(explained("no response from "+e.url.Host,
		first([]byte(err.Error()), maxExcerpt)))}
}

func (e *endpoint) headersOf(job *jobq.Job, facts []fact) http.Header {
	h := http.Header{"Content-Type": {"application/json"}, "User-Agent": {"jobq-run/" + jobq.LibraryVersion()}}
	for name, values := range e.headers {
		h[name] = values
	}
	id, kind, parent := strconv.FormatInt(job.ID, 10), job.Name, ""
	if kind == "" {
		kind = "jobq.job"
	}
	if job.Header("traceparent", &parent); len(parent) > 512 {
		parent = ""
	}
	for _, f := range append(facts, fact{"Traceparent", parent}, fact{"Ce-Specversion", "1.0"},
		fact{"Ce-Id", id}, fact{"Ce-Source", "/jobq/" + job.Queue}, fact{"Ce-Type", kind}) {
		if f.value != "" {
			h.Set(f.name, percentEncode(f.value))
		}
	}
	e.secrets.sign(h, id, job.Payload())
	return h
}

// percentEncode encodes what CloudEvents asks for, and the plus, which some decoders take for a
// space.
func percentEncode(value string) string {
	var encoded strings.Builder
	for _, c := range []byte(value) {
		if c <= ' ' || c > '~' || c == '"' || c == '%' || c == '+' {
			fmt.Fprintf(&encoded, "%%%02X", c)
		} else {
			encoded.WriteByte(c)
		}
	}
	return encoded.String()
}
