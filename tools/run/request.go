package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"jobq"
)

const (
	connectTimeout = 5 * time.Second        // includes DNS lookup and the TLS handshake
	probeHoldTime  = 200 * time.Millisecond // how long a probe's connection must stay open
	// If the target hasn't responded in the last second, we check that a new connection stays open
	// for this long before we send a job on it.
	idleCheckHoldTime = 50 * time.Millisecond

	commonHeaderLimit = 8000 // many servers reject a longer header line
)

var (
	headerLinePattern = regexp.MustCompile(
		"^([\\w!#$%&'*+.^`|~-]+):[ \t]*([^\\x00-\\x08\\x0a-\\x1f\\x7f]*)$")
	reservedHeaderPattern = regexp.MustCompile(
		`(?i)^(jobq-.*|webhook-.*|ce-(specversion|id|source|type)|` +
			`accept-encoding|content-length|transfer-encoding|connection)$`)

	// With TLS 1.3, a rejected client certificate is only reported after the handshake has
	// returned.
	clientCertRejectedPattern = regexp.MustCompile(
		`remote error: tls: (bad certificate|certificate required)$`)
)

// httpTarget POSTs each job to a URL. Its errors mention only the host, because the rest of the URL
// may contain a password or API key.
type httpTarget struct {
	url     *url.URL
	headers http.Header
	secrets signingKeys
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	client  http.Client

	lastResponseAt atomic.Int64 // in Unix milliseconds
}

func newHTTPTarget(address string, headers []string, insecure bool) (*httpTarget, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return nil, errors.New("--url must be a valid URL that begins with http:// or https://")
	}
	e := &httpTarget{url: u, headers: http.Header{}}
	for _, line := range headers {
		parts := headerLinePattern.FindStringSubmatch(line)
		if parts == nil {
			return nil, errors.New(
				"--header must have the form 'Name: value', without control characters")
		}
		if reservedHeaderPattern.MatchString(parts[1]) {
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
		if time.Since(time.UnixMilli(e.lastResponseAt.Load())) < time.Second {
			return e.connect(ctx, 0)
		}
		return e.connect(ctx, idleCheckHoldTime)
	}
	e.client.CheckRedirect = func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}
	e.client.Transport = &http.Transport{ // deliberately ignores proxy environment variables
		DialContext: connect, DialTLSContext: connect,
		// If a reused connection breaks, we can't tell whether the target received the job. With a
		// new connection per job, a refused connection proves that it didn't, and net/http never
		// retries a request on its own.
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: 256 << 10,
	}
	return e, nil
}

// connect opens a connection, including the TLS handshake, and checks that it stays open for
// holdTime. Port forwarders such as Docker's accept every connection, and then close it if the
// application is down. Any error is an unavailableError.
func (e *httpTarget) connect(ctx context.Context, holdTime time.Duration) (net.Conn, error) {
	port := e.url.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[e.url.Scheme]
	}
	conn, err := e.dial(ctx, "tcp", net.JoinHostPort(e.url.Hostname(), port))
	if err != nil {
		return nil, e.unreachableError(err)
	}
	reader := bufio.NewReader(conn)
	_ = conn.SetReadDeadline(time.Now().Add(holdTime))
	if _, err := reader.Peek(1); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		conn.Close()
		return nil, e.unreachableError(fmt.Errorf("the server closed the connection immediately: %w",
			err))
	}
	_ = conn.SetReadDeadline(time.Time{})
	return bufferedConn{conn, reader}, nil
}

// bufferedConn ignores write errors and lets Read report the failure. A target may respond and
// close the connection before reading the whole request, in which case net/http would discard the
// response and return the write error.
type bufferedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c bufferedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

func (c bufferedConn) Write(p []byte) (int, error) {
	_, _ = c.Conn.Write(p)
	return len(p), nil
}

func (e *httpTarget) unreachableError(err error) error {
	return unavailableError{fmt.Errorf("cannot connect to %s: %w", e.url.Host, err)}
}

func (e *httpTarget) probe() error {
	conn, err := e.connect(context.Background(), probeHoldTime)
	if err == nil {
		conn.Close()
	}
	return err
}

func (e *httpTarget) run(
	ctx context.Context, job *jobq.Job, metadata []metadataField,
) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url.String(),
		bytes.NewReader(job.Payload()))
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	request.Header = e.requestHeaders(job, metadata)
	if host := e.headers.Get("Host"); host != "" {
		request.Host = host
	}
	response, err := e.client.Do(request)
	if err == nil {
		defer response.Body.Close()
		e.lastResponseAt.Store(time.Now().UnixMilli())
		body, err := readResponse(response)
		size, code := len(request.Header.Get("Jobq-Headers")), response.StatusCode
		if size > commonHeaderLimit && (code == http.StatusBadRequest ||
			code == http.StatusRequestHeaderFieldsTooLarge) {
			err = fmt.Errorf("the job's headers (%d bytes as Jobq-Headers) may exceed the "+
				"server's limit: %w", size, err)
		}
		return body, err
	}
	switch err = errors.Unwrap(err); { // unwrap to keep the URL out of the message
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.As(err, &unavailableError{}):
		return nil, err
	case clientCertRejectedPattern.MatchString(err.Error()):
		return nil, e.unreachableError(err)
	}
	return nil, noResponseError{errors.New(withExcerpt("no response from "+e.url.Host,
		firstBytes([]byte(err.Error()), maxExcerptBytes)))}
}

const maxTraceBytes = 8192 // the W3C's limit for baggage

func (e *httpTarget) requestHeaders(job *jobq.Job, metadata []metadataField) http.Header {
	h := http.Header{
		"Content-Type": {"application/json"},
		"User-Agent":   {"jobq-run/" + jobq.LibraryVersion()},
	}
	maps.Copy(h, e.headers)
	id, eventType := job.IdempotencyKey(), job.Name
	if eventType == "" {
		eventType = "jobq.job"
	}
	// These are already encoded. We skip a value that would make the request invalid or too large.
	for _, name := range []string{"traceparent", "tracestate", "baggage"} {
		var value string
		job.Header(name, &value)
		if value != "" && len(value) <= maxTraceBytes && !strings.ContainsFunc(value, unicode.IsControl) {
			h.Set(name, value)
		}
	}
	for _, f := range append(metadata,
		metadataField{"Ce-Specversion", "1.0"},
		metadataField{"Ce-Id", id},
		metadataField{"Ce-Source", "/jobq/" + job.Queue},
		metadataField{"Ce-Type", eventType},
	) {
		if f.value != "" {
			h.Set(f.name, percentEncode(f.value))
		}
	}
	e.secrets.sign(h, id, job.Payload())
	return h
}

// percentEncode escapes a header value as CloudEvents requires. It also escapes "+", which some
// decoders treat as a space.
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
