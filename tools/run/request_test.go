package main

import (
	"compress/gzip"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func (f *fixture) serve(handler http.HandlerFunc) *httptest.Server {
	server := httptest.NewServer(handler)
	f.Cleanup(server.Close)
	return server
}

// serveRaw starts a server that sends each payload back as the raw HTTP response, with "|" standing
// for CRLF, and then closes the connection. It returns the server's URL.
func (f *fixture) serveRaw(requests *atomic.Int32) string {
	return f.serve(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		var answer string
		_ = json.NewDecoder(r.Body).Decode(&answer)
		conn, _, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()
		_, _ = io.WriteString(conn, strings.ReplaceAll(answer, "|", "\r\n"))
	}).URL
}

func TestHTTPResponseDeterminesOutcome(t *testing.T) {
	f := setUp(t, ", max_payload_bytes => 1000000")
	const html = "HTTP/1.1 200 OK|Content-Type: Text/HTML; charset=UTF-8||"
	long := strings.Repeat("x", 300000)
	want := map[string]string{}
	for answer, outcome := range map[string]string{
		`HTTP/1.1 200 OK||{"a":1}`:                `completed 1 {"a": 1}`,
		`HTTP/1.1 200 OK||12345e7`:                `completed 1 "12345e7"`,
		`HTTP/1.1 204 No Content||`:               `completed 1`,
		`HTTP/1.1 103 Hints||HTTP/1.1 201 A||<b>`: `completed 1 "<b>"`,
		`HTTP/1.1 200 OK||` + long:                cut(long[:65536], ""),
		html + "OK, 1 < 2 > 0":                    `completed 1 "OK, 1 < 2 > 0"`,
		html + "<br />Fatal error":                `delayed 1 HTTP 200 OK, but the response is an HTML page: <br />Fatal`,
		html + long + "<b>Fatal error</b>":        `delayed 1 HTTP 200 OK, but the response is an HTML page: xxx`,
		`HTTP/1.1 200 OK|Content-Length: 9||cut`:  `delayed 1 HTTP 200 OK, but the response body is incomplete`,
		`HTTP/1.1 200 OK|A: ` + long + `||`:       `delayed 1 no response from`,
		``:                                        `delayed 1 no response from`,
		`HTTP/1.1 307 Go|Location: /other||`:      `delayed 1 HTTP 307`,
		`HTTP/1.1 302 Go|Location: :%||`:          `delayed 1 `,
		`HTTP/1.1 410 Gone||why`:                  `dead 1 HTTP 410 Gone: why`,
		`HTTP/1.1 422 No||`:                       `dead 1 HTTP 422`,
		`HTTP/1.1 429 Busy||`:                     `delayed 1 HTTP 429`,
		`HTTP/1.1 503 Busy|Retry-After: -1||`:     `delayed 1 HTTP 503`,
		`HTTP/1.1 500 No|Retry-After: 9||` + long: `delayed 1 HTTP 500 Internal Server Error: ` + long[:2048],

		`HTTP/1.1 101 Up|Connection: upgrade|Upgrade: x||`: `delayed 1 HTTP 101`,
	} {
		want[f.enqueueScript(answer, "")] = outcome
	}
	var requests atomic.Int32
	url := strings.Replace(f.serveRaw(&requests), "//", "//user:secret@", 1) + "/?key=secret"
	f.drain("--url", url, "--header", "Idempotency-Key: 1") // makes net/http willing to retry
	f.equal("requests", requests.Load(), len(want))
	for id := range want {
		got := outcome(id)
		if !strings.HasPrefix(got, want[id]) || got != want[id] && (want[id][0] == 'c' || len(got) > 2200) {
			t.Errorf("job outcome = %.200q, want %.200q", got, want[id])
		}
		f.equal("the URL's credentials are leaked",
			strings.Contains(got+f.read("log"), "secret"), false)
	}
}

func TestRejectedHeadersFailTheAttempt(t *testing.T) {
	f := setUp(t, "")
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.Config.MaxHeaderBytes = 4000
	server.Start()
	defer server.Close()
	id := f.enqueue("{}", ", headers => jsonb_build_object('k', repeat('x', 20000))")
	f.drain("--url", server.URL)
	f.awaitOutcome(id, "delayed 1 the job's headers (20019 bytes as Jobq-Headers) may exceed the server's limit: HTTP 431")
}

func TestRedirectErrorIncludesLocation(t *testing.T) {
	f := setUp(t, "")
	server := f.serve(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "/login?next="+r.RequestURI, http.StatusFound)
	})
	for path, want := range map[string]string{
		"/jobs":            "/login?next=/jobs",
		"/jobs?key=secret": "/login?...",
	} {
		id := f.enqueue("{}", "")
		f.drain("--url", server.URL+path)
		f.equal(path, outcome(id), "delayed 1 HTTP 302 Found (Location: "+want+")")
	}
}

func TestRetryAfterHeaderDelaysQueue(t *testing.T) {
	f := setUp(t, "")
	for value, want := range map[string]string{
		"7": "7s true", "0": "1s true", "99999999999999999999999": "1h0m0s true", "1.5": "0s false", "": "0s false",
		"Fri, 31 Dec 9999 23:59:59 GMT": "1h0m0s true", "Sun, 06 Nov 1994 08:49:37 GMT": "1s true",
	} {
		f.equal(value, fmt.Sprint(parseRetryAfter(value)), want)
	}
	busy, next := f.enqueueScript("HTTP/1.1 429 Busy|Retry-After: 600||", ""), f.enqueueScript("", "")
	worker := f.start("--jobs", "1", "--url", f.serveRaw(new(atomic.Int32)))
	f.awaitOutcome(busy, "delayed 0")
	f.await("cool", func() string { return query("SELECT string_agg(message, ' ') FROM jobq.explain_job(" + next + ")") })
	f.stop(worker)
	f.equal("state of the next job during the cool-down", outcome(next), "ready 0")
}

func TestRequestIncludesPayloadMetadataAndSignatures(t *testing.T) {
	f := setUp(t, "")
	f.env = []string{"JOBQ_SECRET=whsec_b2xk bmV3"}
	requests := make(chan *http.Request, 2)
	server := f.serve(func(_ http.ResponseWriter, r *http.Request) {
		body, signatures := string(must(io.ReadAll(r.Body))), []string{}
		for _, key := range []string{"old", "new"} {
			mac := hmac.New(sha256.New, []byte(key))
			fmt.Fprintf(mac, "%s.%s.%s", r.Header.Get("Jobq-Job-Id"), r.Header.Get("Webhook-Timestamp"), body)
			signatures = append(signatures, "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
		}
		f.equal("signatures", r.Header.Get("Webhook-Signature"), strings.Join(signatures, " "))
		f.equal("request", []string{r.Method, r.Host, body}, `[POST app {"a": "é<", "b": 1.0}]`)
		requests <- r
	})
	for _, c := range []struct {
		options string
		want    map[string]string
	}{
		{`, name => E'é +%\n', group_key => E'a\r\nB: c', headers => '{"traceparent": "00\nA: b"}'`, map[string]string{
			"Jobq-Name": "%C3%A9%20%2B%25%0A", "Ce-Type": "%C3%A9%20%2B%25%0A", "Jobq-Group-Key": "a%0D%0AB:%20c",
			"Jobq-Headers": `{%22traceparent%22:%20%2200\nA:%20b%22}`, "Traceparent": "",
			"Jobq-Queue": f.queue, "Jobq-Attempt": "1", "Jobq-Max-Attempts": "25", "X-Key": "a, b",
		}},
		{`, headers => jsonb_build_object('traceparent', '00-1', 'k', repeat('é', 2000))`, map[string]string{
			"Jobq-Name": "", "Ce-Type": "jobq.job", "Traceparent": "00-1",
			"Jobq-Headers":   "{%22k%22:%20%22" + strings.Repeat("%C3%A9", 2000) + "%22,%20%22traceparent%22:%20%2200-1%22}",
			"Ce-Specversion": "1.0", "Ce-Source": "/jobq/" + f.queue, "Content-Type": "application/json",
		}},
		{`, headers => '{"baggage": "a=b%20c+d,e=f", "tracestate": "v=1"}'`,
			map[string]string{"Baggage": "a=b%20c+d,e=f", "Tracestate": "v=1"}},
	} {
		id := f.enqueue(`{"b":1.0,"a":"é<"}`, c.options)
		f.drain("--url", server.URL, "--header", "X-Key: a, b", "--header", "Host: app")
		f.equal("job outcome", outcome(id), "completed 1")
		c.want["Ce-Id"], c.want["Webhook-Id"] = id, id
		r := <-requests
		for name, want := range c.want {
			f.equal(name, r.Header.Get(name), want)
		}
	}
}

func TestGzippedHTMLResponseFailsJob(t *testing.T) {
	f := setUp(t, "")
	server := f.serve(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		w.Header().Set("Content-Encoding", "gzip")
		page := gzip.NewWriter(w)
		defer page.Close()
		must(io.WriteString(page, "<form>"))
	})
	id := f.enqueue("{}", "")
	f.drain("--url", server.URL)
	f.equal("job outcome", outcome(id),
		"delayed 1 HTTP 200 OK, but the response is an HTML page: <form>")
}

func TestEndlessResponseTimesOut(t *testing.T) {
	f := setUp(t, ", timeout => '1 s'")
	id := f.enqueue("{}", "")
	f.drain("--url", f.serve(func(w http.ResponseWriter, _ *http.Request) {
		for err := error(nil); err == nil; {
			_, err = w.Write(make([]byte, 1<<16))
		}
	}).URL)
	f.awaitOutcome(id, "delayed 1")
}

// freeAddress returns an unused address on host. Each caller passes a different loopback IP, so
// that no other test can take the port while it is closed.
func freeAddress(host string) string {
	listener := must(net.Listen("tcp", host+":0"))
	defer listener.Close()
	return listener.Addr().String()
}

func TestUnreachableTargetPausesWorker(t *testing.T) {
	f := setUp(t, ", max_attempts => 1")
	address, healthAddress := freeAddress("127.0.0.71"), freeAddress("127.0.0.72")
	health := func() string {
		response, err := http.Get("http://" + healthAddress)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		body := string(must(io.ReadAll(response.Body)))
		return fmt.Sprint(response.StatusCode, strings.Contains(body, "cannot connect to "+address))
	}
	f.start("--url", "http://"+address, "--health", healthAddress)
	for round := 1; round <= 2; round++ { // the target is down at startup, then goes down again
		var ids []string
		for len(ids) < 20 {
			ids = append(ids, f.enqueue("{}", ", group_key => $3", fmt.Sprint(len(ids)%3)))
		}
		f.await("503 true", health)
		server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
		reopened := must(net.Listen("tcp", address))
		go func() { _ = server.Serve(reopened) }()
		for _, id := range ids {
			f.awaitOutcome(id, "completed 1")
		}
		f.await("200 false", health)
		server.Close()
		// A child just forked by a parallel test can keep the port open briefly.
		f.await("refused", func() string { return fmt.Sprint(net.Dial("tcp", address)) })
	}
	f.await("2 pauses, 2 resumes", func() string {
		log := f.read("log")
		return fmt.Sprintf("%d pauses, %d resumes",
			strings.Count(log, "is paused"), strings.Count(log, "has resumed"))
	})
}

func TestForwardedPortWithNoBackendPausesWorker(t *testing.T) {
	f := setUp(t, ", max_attempts => 1")
	var gone atomic.Bool
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.Config.ConnState = func(conn net.Conn, _ http.ConnState) {
		if gone.Load() {
			conn.Close()
		}
	}
	server.Start()
	defer server.Close()
	f.start("--jobs", "1", "--url", server.URL)
	f.awaitOutcome(f.enqueue("{}", ""), "completed 1")
	gone.Store(true)
	last := query("SELECT max(jobq.enqueue($1, group_key => n::text)) FROM generate_series(1, 100) n", f.queue)
	f.awaitFile("log", "is paused")
	gone.Store(false)
	f.awaitOutcome(last, "completed 1")
}

func TestEarlyResponseCompletesJob(t *testing.T) {
	f := setUp(t, "")
	query("SELECT count(jobq.enqueue($1, to_jsonb(repeat('x', 250000)))) FROM generate_series(1, 100)", f.queue)
	f.drain("--url", f.serve(func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()
		_, _ = io.WriteString(conn, "HTTP/1.1 204 No Content\r\n\r\n")
	}).URL)
	f.equal("number of failed attempts", strings.Count(f.read("log"), "failed on attempt"), 0)
}

func TestTLSRequiresTrustedCertificate(t *testing.T) {
	f := setUp(t, "")
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	id := f.enqueue("{}", "")
	f.start("--url", server.URL)
	f.awaitFile("log", "certificate")
	f.equal("outcome with an untrusted certificate", outcome(id), "ready 0")
	f.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	f.env = []string{"SSL_CERT_FILE=ca.pem"}
	f.drain("--url", server.URL)
	f.equal("outcome with a trusted certificate", outcome(id), "completed 1")
}
