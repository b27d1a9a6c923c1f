package dbconn

import (
	"errors"
	"regexp"

	"github.com/jackc/pgx/v5/pgconn"
)

// ErrorClass determines whether and how a failed batch of operations is retried.
type ErrorClass int

const (
	// The server is temporarily unable to accept writes. Retry the same batch after a backoff.
	Unavailable ErrorClass = iota
	// Another transaction has locked one of the jobs. Postpone that job.
	Locked
	// A deadlock, statement timeout or resource limit, possibly caused by one job or by the batch
	// size. A retry may succeed, but must not hold up the other jobs.
	Transient
	// The server will always reject one of the operations. This is the default, so that an
	// unforeseen error cannot block the worker.
	Rejected
)

var (
	transientSQLStates   = regexp.MustCompile("^(40|53200|53400|57014)")
	unavailableSQLStates = regexp.MustCompile("^(53|57|58)")
)

// Classify classifies an error from Conn.Query.
func Classify(err error) ErrorClass {
	e, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
		return Unavailable
	case e.Code == "55P03":
		return Locked
	case transientSQLStates.MatchString(e.Code):
		return Transient
	case unavailableSQLStates.MatchString(e.Code):
		return Unavailable
	}
	return Rejected
}
