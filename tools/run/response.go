package main

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"jobq"
)

const maxCoolDown = time.Hour

var htmlTagPattern = regexp.MustCompile(`(?i)<(/?[a-z][a-z0-9-]*|!doctype)([\s/][^<>]*)?>`)

// readResponse returns the body of a successful response. For any other response, it returns an
// error that determines the job's outcome.
func readResponse(response *http.Response) ([]byte, error) {
	code := response.StatusCode
	status := strings.TrimSpace(fmt.Sprint("HTTP ", code, " ", http.StatusText(code)))
	if code/100 == 2 {
		return readSuccess(status, response)
	}
	if location := redactedLocation(response); code/100 == 3 && location != "" {
		status += " (Location: " + location + ")"
	}
	var excerpt []byte
	if code != http.StatusSwitchingProtocols { // reading a 101 body would ignore the context
		excerpt, _ = io.ReadAll(io.LimitReader(response.Body, maxExcerptBytes))
	}
	message := withExcerpt(status, excerpt)
	switch code {
	case http.StatusGone, http.StatusUnprocessableEntity:
		return nil, jobq.Discard(message)
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		if delay, ok := parseRetryAfter(response.Header.Get("Retry-After")); ok {
			return nil, jobq.CoolDownQueue(delay, message)
		}
	}
	return nil, errors.New(message)
}

// redactedLocation returns the Location header for use in an error message. If the request has a
// query string, the location's query is redacted, because redirects often echo it and it may
// contain an API key.
func redactedLocation(response *http.Response) string {
	location := response.Header.Get("Location")
	if base, _, found := strings.Cut(location, "?"); found && response.Request.URL.RawQuery != "" {
		location = base + "?..."
	}
	return sanitizeText(firstBytes([]byte(location), maxExcerptBytes))
}

// readSuccess handles a 2xx response. It reads the entire body, because the application may still
// be working, and can still fail, after it has sent the status line.
func readSuccess(status string, response *http.Response) ([]byte, error) {
	var body outputCapture
	if _, err := io.Copy(&body, response.Body); err != nil {
		return nil, fmt.Errorf("%s, but the response body is incomplete: %w", status, err)
	}
	mediaType, _, _ := strings.Cut(response.Header.Get("Content-Type"), ";")
	// Treat HTML as a failure: PHP fatal errors and login pages are both served with status 200.
	if strings.EqualFold(strings.TrimSpace(mediaType), "text/html") &&
		(htmlTagPattern.Match(body.head) || htmlTagPattern.Match(body.tail)) {
		return nil, errors.New(withExcerpt(status+", but the response is an HTML page",
			firstBytes(body.head, maxExcerptBytes)))
	}
	return body.head, nil
}

// parseRetryAfter parses a Retry-After header as seconds or an HTTP date, and returns false if it
// is neither. The delay is at least one second, because a cool-down uses no attempt and the job
// could otherwise retry in a tight loop.
func parseRetryAfter(value string) (time.Duration, bool) {
	var seconds float64
	if n, err := strconv.ParseUint(value, 10, 64); err == nil || errors.Is(err, strconv.ErrRange) {
		seconds = float64(n)
	} else if date, err := http.ParseTime(value); err == nil {
		seconds = time.Until(date).Seconds()
	} else {
		return 0, false
	}
	return time.Duration(
		math.Max(1, math.Min(seconds, maxCoolDown.Seconds())) * float64(time.Second)), true
}
