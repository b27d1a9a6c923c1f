package jobq

import (
	"errors"
	"regexp"

	"github.com/jackc/pgx/v5/pgconn"
)

// errorClass determines whether and how a failed batch of operations is retried.
type errorClass int

const (
	// The server is temporarily unable to accept writes. Retry the same batch after a backoff.
	classUnavailable errorClass = iota
	// Another transaction has locked one of the jobs. Postpone that job.
	classLocked
	// A deadlock, statement timeout or resource limit, possibly caused by one job or by the batch
	// size. A retry may succeed, but must not hold up the other jobs.
	classTransient
	// The server will always reject one of the operations. This is the default, so that an
	// unforeseen error cannot block the worker.
	classRejected
)

var (
	transientSQLStates   = regexp.MustCompile("^(40|53200|53400|57014)")
	unavailableSQLStates = regexp.MustCompile("^(53|57|58)")
)

// classifyError classifies an error from connection.query.
func classifyError(err error) errorClass {
	var e *pgconn.PgError
	switch {
	case !errors.As(err, &e):
		return classUnavailable
	case e.Code == "55P03":
		return classLocked
	case transientSQLStates.MatchString(e.Code):
		return classTransient
	case unavailableSQLStates.MatchString(e.Code):
		return classUnavailable
	}
	return classRejected
}
