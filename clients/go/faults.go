package jobq

import (
	"errors"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// fault classifies the error of a batch of operations, to decide whether and how to retry it.
type fault int

const (
	// The server can take no writes for now. Retry the same batch after a backoff.
	faultUnavailable fault = iota
	// Another transaction has locked one of the jobs. Postpone that job.
	faultLocked
	// A deadlock, a statement timeout or a resource limit, for which one job or the size of the
	// batch may be responsible. A later try can succeed, but must not hold up the other jobs.
	faultInterrupted
	// The server will always reject one of the operations. This is the default, so that an
	// unforeseen error cannot block the worker.
	faultRejected
)

var (
	interruptedStates = regexp.MustCompile("^(40|53200|53400|57014)")
	unavailableStates = regexp.MustCompile("^(53|57|58)")
)

// faultOf classifies an error from connection.rows.
func faultOf(err error) fault {
	var e *pgconn.PgError
	switch {
	case !errors.As(err, &e):
		return faultUnavailable
	case strings.HasPrefix(e.Message, "PL/Proxy"): // a router cannot reach a shard
		return faultUnavailable
	case e.Code == "55P03":
		return faultLocked
	case interruptedStates.MatchString(e.Code):
		return faultInterrupted
	case unavailableStates.MatchString(e.Code):
		return faultUnavailable
	}
	return faultRejected
}
