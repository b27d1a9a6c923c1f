package dashboard

import (
	"errors"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"
)

const (
	maxBodyBytes = 1 << 20
	bodyTimeout  = 30 * time.Second
)

var pathPattern = regexp.MustCompile(`^(api/)?[\w.-]{0,100}$`)

func (m *Mount) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	call := &dashboardCall{request: r, path: strings.TrimPrefix(r.URL.Path, "/")}
	var err error
	call.user, call.access, err = m.Authorize(r)
	fullPath, _, _ := strings.Cut(r.RequestURI, "?")
	lastSegment := fullPath[strings.LastIndex(fullPath, "/")+1:]
	var response dashboardResponse
	if err != nil {
		m.Warn("dashboard cannot check access: authorize failed", "err", err)
		response = errAuthorizeFailed.response(r.Method)
	} else if rejected := call.readRequest(w); rejected != nil {
		response = rejected.response(r.Method)
	} else if call.path == "" && lastSegment != "" {
		// The page's relative URLs need the trailing slash.
		response = newResponse(http.StatusFound, "Location", "./"+lastSegment+"/", nil)
	} else {
		response = m.serve(call)
	}
	for name, value := range response.headers {
		w.Header().Set(name, value)
	}
	w.WriteHeader(response.status)
	_, _ = w.Write(response.body)
}

// readRequest validates the request and reads its body.
func (c *dashboardCall) readRequest(w http.ResponseWriter) *httpError {
	r := c.request
	isAPI := strings.HasPrefix(c.path, "api/")
	switch {
	case c.user == "":
		return errDenied
	case isAPI && r.Method != "POST", !isAPI && r.Method != "GET" && r.Method != "HEAD":
		return requestError(405, "This method is not allowed here.", "")
	case !pathPattern.MatchString(c.path):
		return requestError(404, errNotFound.Message, "Mount it with http.StripPrefix.")
	case !isAPI:
		return nil
	case !isSameOrigin(r):
		return requestError(403, "Cross-origin requests are not allowed.",
			"Behind a proxy, use HTTPS or forward the Host header.")
	case r.Header.Get("Jobq-Token") == "":
		return requestError(403, "The request has no Jobq-Token header.", "")
	case r.ContentLength > maxBodyBytes:
		return errTooLarge
	}
	// This fails if middleware hides SetReadDeadline, but the server's ReadTimeout still applies.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout))
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBodyBytes+1))
	c.body = string(body)
	switch {
	case len(body) > maxBodyBytes:
		return errTooLarge
	case errors.Is(err, os.ErrDeadlineExceeded):
		return requestError(408, "Timed out reading the request body.", "")
	case err != nil || !utf8.Valid(body) || strings.Contains(c.body, "\x00"):
		return requestError(400, "The request body is incomplete or not UTF-8 text.", "")
	}
	return nil
}

// isSameOrigin reports whether the request comes from the dashboard's own origin. It trusts only
// headers that scripts cannot set, because a permissive CORS policy would let another site forge
// any others, including X-Forwarded-Host.
func isSameOrigin(r *http.Request) bool {
	if site := r.Header.Get("Sec-Fetch-Site"); site != "" {
		return site == "same-origin"
	}
	origin := r.Header.Get("Origin")
	return origin == "" || origin == "http://"+r.Host || origin == "https://"+r.Host
}
