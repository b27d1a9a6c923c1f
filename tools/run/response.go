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

// readResponse returns the body of an answer that completes its job, or else the outcome as an error.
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
	if code != http.StatusSwitchingProtocols { // no context would end the reading of that body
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

// redactedLocation returns the Location header for an error message. If the request has a query string,
// the location's is hidden, because it often repeats the request's, which may contain an API key.
func redactedLocation(response *http.Response) string {
	location := response.Header.Get("Location")
	if base, _, found := strings.Cut(location, "?"); found && response.Request.URL.RawQuery != "" {
		location = base + "?..."
	}
	return sanitizeText(firstBytes([]byte(location), maxExcerptBytes))
}

// readSuccess reads the whole body, because the application works until its end, and can still fail.
func readSuccess(status string, response *http.Response) ([]byte, error) {
	var body outputCapture
	if _, err := io.Copy(&body, response.Body); err != nil {
		return nil, fmt.Errorf("%s, but the response body is incomplete: %w", status, err)
	}
	mediaType, _, _ := strings.Cut(response.Header.Get("Content-Type"), ";")
	// PHP answers a fatal error with 200 and a page, and so does a login form.
	if strings.EqualFold(strings.TrimSpace(mediaType), "text/html") && (htmlTagPattern.Match(body.head) || htmlTagPattern.Match(body.tail)) {
		return nil, errors.New(withExcerpt(status+", but the response is an HTML page",
			firstBytes(body.head, maxExcerptBytes)))
	}
	return body.head, nil
}

// parseRetryAfter reads a number of seconds or a date, and returns false for all else. The delay is at
// least a second, because a job that uses no attempts would otherwise run again without a pause.
func parseRetryAfter(value string) (time.Duration, bool) {
	var seconds float64
	if n, err := strconv.ParseUint(value, 10, 64); err == nil || errors.Is(err, strconv.ErrRange) {
		seconds = float64(n)
	} else if date, err := http.ParseTime(value); err == nil {
		seconds = time.Until(date).Seconds()
	} else {
		return 0, false
	}
	return time.Duration(math.Max(1, math.Min(seconds, maxCoolDown.Seconds())) * float64(time.Second)), true
}
