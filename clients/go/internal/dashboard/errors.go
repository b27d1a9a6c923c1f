package dashboard

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"html"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// A Refresh header wouldn't do, because browsers don't reload a URL that has a fragment.
const reloadScript = "setTimeout(() => location.reload(), 5000)"

// httpError is an error that the dashboard shows to its user.
type httpError struct {
	status  int
	Code    string `json:"code"`
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"`
	Detail  string `json:"detail,omitempty"`
}

var (
	errDenied = &httpError{status: 403, Code: "28000", Message: "Access denied.",
		Hint: "Either your account has no access to this dashboard, or you are signed out."}
	errAuthorizeFailed = &httpError{status: 503, Code: "08006",
		Message: "Could not check your access.",
		Hint: "The database is busy or unreachable, " +
			"or the application's authorize function has failed. " +
			"If you are signed out, sign in first."}
	errNotFound = &httpError{status: 404, Code: "42704",
		Message: "The dashboard has no such page or function."}
	errOutcomeUnknown = &httpError{status: 503, Code: "08007",
		Message: "The connection was lost. The change may or may not have been applied.",
		Hint:    "Check whether it took effect before you try again."}
	errTooLarge = requestError(413, "The request is larger than 1 MB.", "")
)

// setupHints maps the SQLSTATE of a failed route lookup to a hint for the user.
var setupHints = map[string]string{
	"3F000": "Run CREATE EXTENSION jobq in this database.",
	"42883": "Install or update the jobq extension in this database.",
	"42501": "Give the application's role access to a queue with jobq.grant_queue().",
}

var connectionErrorCode = regexp.MustCompile(`^(08|28|57P)`)

func requestError(status int, message, hint string) *httpError {
	return &httpError{status: status, Code: "08P01", Message: message, Hint: hint}
}

func (e *httpError) Error() string { return e.Message }

func (e *httpError) response(method string) dashboardResponse {
	if method == "POST" {
		body, _ := json.Marshal(e)
		return newResponse(e.status, "Content-Type", "application/json", body)
	}
	text := e.Message + "\n" + e.Hint
	if e.status == 503 {
		return reloadingPage(text)
	}
	return newResponse(e.status, "Content-Type", "text/plain; charset=utf-8", []byte(text))
}

// reloadingPage reports an outage, and reloads itself until the outage is over.
func reloadingPage(text string) dashboardResponse {
	body := `<!doctype html><meta name="viewport" content="width=device-width">` +
		`<meta name="color-scheme" content="light dark"><title>jobq</title>` +
		"<p>" + html.EscapeString(text) +
		"<p>This page reloads every 5 seconds.<script>" + reloadScript + "</script>"
	response := newResponse(503, "Content-Type", "text/html; charset=utf-8", []byte(body))
	digest := sha256.Sum256([]byte(reloadScript))
	response.headers["Content-Security-Policy"] +=
		"; script-src 'sha256-" + base64.StdEncoding.EncodeToString(digest[:]) + "'"
	return response
}

// newResponse builds an error or redirect response. The security headers are hard-coded
// because the database, which normally supplies them, may be unavailable.
func newResponse(status int, header, value string, body []byte) dashboardResponse {
	return dashboardResponse{status, map[string]string{
		"Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'",
		"X-Content-Type-Options":  "nosniff",
		"Cache-Control":           "no-store",
		header:                    value,
	}, body}
}

// toHTTPError converts a transaction's error into an error that can be shown to the user.
func (m *Mount) toHTTPError(c *dashboardCall, err error) *httpError {
	if httpErr, ok := errors.AsType[*httpError](err); ok {
		return httpErr
	}
	var serverErr interface{ SQLState() string } // implemented by pgx and lib/pq errors
	if !errors.As(err, &serverErr) || connectionErrorCode.MatchString(serverErr.SQLState()) {
		// Connection errors can reveal host and role names, so log them instead of showing them.
		if c.request.Context().Err() == nil {
			m.Warn("dashboard cannot reach the database", "err", err)
		}
		if c.auditArguments != "" {
			return errOutcomeUnknown
		}
		return &httpError{status: 503, Code: "08006",
			Message: "The database is busy or unreachable."}
	}
	e := &httpError{status: 500, Code: serverErr.SQLState(), Message: err.Error()}
	if pg, ok := serverErr.(*pgconn.PgError); ok {
		e.Message, e.Hint = pg.Message, pg.Hint
		if !m.HidePayloads { // the detail may contain row data
			e.Detail = pg.Detail
		}
	}
	if c.route.Protocol == 0 {
		e.status, e.Hint = 503, cmp.Or(setupHints[e.Code], e.Hint)
	}
	for prefix, status := range c.route.Statuses {
		if strings.HasPrefix(e.Code, prefix) {
			e.status = status
		}
	}
	return e
}
