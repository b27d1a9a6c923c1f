package jobq

import (
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/http"

	"github.com/jackc/pgx/v5/pgxpool"

	"jobq/internal/dashboard"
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
	// zero DashboardUser to deny the request with status 403. An invalid user or [http.ErrNoCookie]
	// also denies it. Other errors and panics are reported as an outage, with status 503.
	Authorize func(*http.Request) (DashboardUser, error)
	// HidePayloads hides payloads, headers, results, progress, logs and error messages, and
	// disables searching them.
	HidePayloads bool
	// Logger receives errors, and an Info message for each change with the fields user, function,
	// status and arguments. The default is slog.Default().
	Logger Logger
}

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
	return &dashboard.Mount{
		Source: pool, Slots: make(chan struct{}, dashboard.MaxConnections),
		Authorize: options.authorize, HidePayloads: options.HidePayloads,
		Info: func(message string, args ...any) { options.log().Info(message, args...) },
		Warn: func(message string, args ...any) { options.log().Warn(message, args...) },
	}
}

func (o DashboardOptions) log() Logger {
	if o.Logger == nil {
		return escapingLogger{slog.Default()}
	}
	return escapingLogger{o.Logger}
}

// authorize returns a valid user's name and access, or "" to deny the request. It returns an error
// if Authorize could not decide.
func (o DashboardOptions) authorize(r *http.Request) (name, access string, err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("panic: %v", value)
		}
	}()
	user, err := o.Authorize(r)
	switch {
	case errors.Is(err, http.ErrNoCookie):
	case err != nil:
		return "", "", err
	case user.Name != "" && (user.Access == AccessRead || user.Access == AccessWrite):
		return user.Name, string(user.Access), nil
	case user != DashboardUser{}:
		o.log().Warn("the user returned by Authorize must have a Name, and an Access of " +
			"AccessRead or AccessWrite")
	}
	return "", "", nil
}
