package jobq

import (
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgxpool"
)

// Access is the permission level of a [DashboardUser].
type Access string

const (
	// AccessRead allows viewing jobs, but not changing them.
	AccessRead Access = "read"
	// AccessWrite also allows changes, such as retrying or deleting jobs.
	AccessWrite Access = "write"
)

// DashboardUser is a person who may use the dashboard.
type DashboardUser struct {
	// Name is shown on the page and logged with each change. It must not be empty.
	Name string `json:"name"`
	// Access is [AccessRead] or [AccessWrite].
	Access Access `json:"access"`
}

// DashboardOptions configures [Dashboard].
type DashboardOptions struct {
	// Authorize identifies the user. It is required, and is called for every request. Return the
	// zero DashboardUser to deny the request with status 403. An error, a panic or an invalid user
	// also denies it, and is logged.
	Authorize func(*http.Request) (DashboardUser, error)
	// HidePayloads hides payloads, headers, results, progress, logs and error messages, and
	// disables searching them.
	HidePayloads bool
	// Logger receives errors, and an Info message for each change with the fields user, function,
	// status and arguments. The default is slog.Default().
	Logger Logger
}

const (
	dashboardMaxBodyBytes = 1 << 20
	dashboardBodyTimeout  = 30 * time.Second
)

var dashboardPathPattern = regexp.MustCompile(`^(api/)?[\w.-]{0,100}$`)

// Dashboard returns a handler that serves the dashboard. Mount it with [http.StripPrefix]:
//
//	mux.Handle("/admin/jobs/", http.StripPrefix("/admin/jobs", jobq.Dashboard(pool, options)))
//
// It uses at most two of the pool's connections at once, and none until the first request. The
// pool's database role limits what any user can see and do. Dashboard panics if pool or
// options.Authorize is nil.
func Dashboard[Pool *pgxpool.Pool | *sql.DB](pool Pool, options DashboardOptions) http.Handler {
	if pool == nil || options.Authorize == nil {
		panic("jobq: Dashboard needs a pool and an Authorize function")
	}
	slots := make(chan struct{}, dashboardMaxConnections)
	return &dashboardMount{options: options, pool: dashboardPool{pool, slots}}
}

func (m *dashboardMount) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	call := &dashboardCall{request: r, path: strings.TrimPrefix(r.URL.Path, "/")}
	call.user = m.authorize(r)
	fullPath, _, _ := strings.Cut(r.RequestURI, "?")
	lastSegment := fullPath[strings.LastIndex(fullPath, "/")+1:]
	var response dashboardResponse
	if rejected := call.readRequest(w); rejected != nil {
		response = rejected.response(r.Method)
	} else if call.path == "" && lastSegment != "" {
		// The page's relative URLs need the trailing slash.
		response = newDashboardResponse(http.StatusFound, "Location", "./"+lastSegment+"/", nil)
	} else {
		response = m.serve(call)
	}
	for name, value := range response.headers {
		w.Header().Set(name, value)
	}
	w.WriteHeader(response.status)
	_, _ = w.Write(response.body)
}

func (m *dashboardMount) log() Logger {
	if m.options.Logger == nil {
		return escapingLogger{slog.Default()}
	}
	return escapingLogger{m.options.Logger}
}

// authorize returns a valid user, or the zero value to deny the request.
func (m *dashboardMount) authorize(r *http.Request) (user DashboardUser) {
	var err error
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("panic: %v", value)
		}
		if err != nil {
			user = DashboardUser{}
			m.log().Warn("dashboard request denied because authorize failed", "err", err)
		}
	}()
	user, err = m.options.Authorize(r)
	valid := user.Name != "" && (user.Access == AccessRead || user.Access == AccessWrite)
	if err == nil && !valid && user != (DashboardUser{}) {
		err = errors.New("the user returned by Authorize must have a Name, and an Access of " +
			"AccessRead or AccessWrite")
	}
	return user
}

// readRequest validates the request and reads its body.
func (c *dashboardCall) readRequest(w http.ResponseWriter) *httpError {
	r := c.request
	isAPI := strings.HasPrefix(c.path, "api/")
	switch {
	case c.user.Name == "":
		return errDashboardDenied
	case isAPI && r.Method != "POST", !isAPI && r.Method != "GET" && r.Method != "HEAD":
		return requestError(405, "This method is not allowed here.", "")
	case !dashboardPathPattern.MatchString(c.path):
		return requestError(404, errDashboardNotFound.Message, "Mount it with http.StripPrefix.")
	case !isAPI:
		return nil
	case !isSameOrigin(r):
		return requestError(403, "Cross-origin requests are not allowed.",
			"Behind a proxy, use HTTPS or forward the Host header.")
	case r.Header.Get("Jobq-Token") == "":
		return requestError(403, "The request has no Jobq-Token header.", "")
	case r.ContentLength > dashboardMaxBodyBytes:
		return errDashboardTooLarge
	}
	// This fails if middleware hides SetReadDeadline, but the server's ReadTimeout still applies.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(dashboardBodyTimeout))
	body, err := io.ReadAll(io.LimitReader(r.Body, dashboardMaxBodyBytes+1))
	c.body = string(body)
	switch {
	case len(body) > dashboardMaxBodyBytes:
		return errDashboardTooLarge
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
