package jobq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// Signals has the payloads that Job.Suspend gets in Perform, by the names of the signals. Each one
// answers one wait. With nil, the time of each wait for it is over. Several Signals come one after
// the other, so a name can repeat.
type Signals map[string]any

// Perform runs the handler of this definition with a payload and returns its result as JSON. It is
// for tests, and needs no database, unless the handler uses one. Each call is a first attempt, and
// all steps run. Job.Suspend returns ErrSuspended if the signals do not have its name. Children are
// performed, too. No middleware runs, and the handler gets ctx itself.
func Perform[T any](ctx context.Context, w *Worker, definition Definition[T], payload T, signals ...Signals) (json.RawMessage, error) {
	value, err := writePayload(payload)
	if err != nil {
		return nil, err
	}
	if w.handlers.byName[definition.name] == nil {
		return nil, errNoHandler(definition.name)
	}
	job := &Job{
		Queue: definition.queue, Name: definition.name, Attempt: 1, MaxAttempts: 1,
		Priority: defaultPriority, EnqueuedAt: time.Now(),
		payload: value, ctx: ctx, signals: signals, performer: w,
	}
	var result []byte
	w.call(job, &result, &err)
	return result, err
}

func errNoHandler(name string) error {
	return errors.New("jobq: the worker has no handler for " + name)
}

// takeSignal is SuspendAny in Perform. It takes the first unread payload of one of the names. The
// wait is over if there is none, but one of them is nil.
func (j *Job) takeSignal(names []string, value any) (string, error) {
	end := ErrSuspended
	for i, some := range j.signals {
		for _, name := range names {
			sent, known := some[name]
			if sent == nil {
				if known {
					end = nil
				}
			} else if _, read := j.used().waits.LoadOrStore(fmt.Sprint(i, " ", name), true); !read {
				text, err := json.Marshal(sent)
				if err == nil && value != nil {
					err = json.Unmarshal(text, value)
				}
				return name, err
			}
		}
	}
	return "", end
}

// HandlerError is what RunAll returns if a handler has failed.
type HandlerError struct {
	message string
	err     error
}

func (e *HandlerError) Error() string { return e.message }

// Unwrap returns the error of the handler.
func (e *HandlerError) Unwrap() error { return e.err }

// firstError is a Logger that keeps the first error of a handler.
type firstError struct {
	Logger
	found chan error
}

func (f firstError) Warn(message string, args ...any) {
	if n := len(args); n >= 2 && args[n-2] == "err" {
		select {
		case f.found <- &HandlerError{message, args[n-1].(error)}:
		default:
		}
	}
	f.Logger.Warn(message, args...)
}

// RunAll runs the jobs of the worker's queues until none is left, with those that these jobs
// enqueue. It is for tests. With ahead, it also moves the clock of jobq forward by this time, and
// runs what becomes due: delayed jobs, retries, schedules and jobs that wait for a rate limit, each
// at its time. This needs a database that is marked as a test.
//
// At the end, it returns the first error of a handler as a *HandlerError, unless that is RetryIn or
// Discard. A test of retries ignores this error.
func (w *Worker) RunAll(ctx context.Context, ahead time.Duration) error {
	names, slots := w.queueList()
	queues := Queues{}
	for i, name := range names {
		queues[name] = slots[i]
	}
	config, err := w.config(ctx)
	if err != nil {
		return err
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.Background()) }()
	// jobq.wait_idle needs READ COMMITTED, and cannot run inside BEGIN. The condition keeps the
	// setting from leaking through a pooler, which reports another process id.
	const isolate = `SELECT set_config('default_transaction_isolation', 'read committed', false)
		WHERE pg_backend_pid() = $1::bigint`
	if _, err := conn.Exec(ctx, isolate, int64(conn.PgConn().PID())); err != nil {
		return err
	}

	// A worker runs only once, so another one with the same handlers does it.
	log := firstError{w.log, make(chan error, 1)}
	runner := NewWorker(w.source, queues, Name(w.name), Log(log))
	runner.handlers = w.handlers
	ended := make(chan error, 1)
	go func() { ended <- runner.Run(ctx) }()
	defer func() { runner.Stop(); <-ended }()

	const create = `SELECT jobq.create_queue(q, on_conflict => 'keep')
		FROM unnest($1::text[]) q WHERE q NOT LIKE '%*' AND jobq._can_create_queue(q)`
	if _, err := conn.Exec(ctx, create, names); err != nil {
		return withHint(err)
	}
	var until *time.Time
	if ahead != 0 {
		const later = "SELECT jobq.clock() + $1::text::interval"
		if err := conn.QueryRow(ctx, later, interval(ahead)).Scan(&until); err != nil {
			return err
		}
	}
	for idle, limit := false, time.Now().Add(time.Minute); !idle; {
		if idle, err = waitIdle(ctx, conn, names, until); err != nil {
			return withHint(err)
		}
		health := runner.Health()
		if until != nil && len(health.Unknown) > 0 { // they would come back again and again
			return fmt.Errorf("jobq: no handler for jobs named %s", strings.Join(health.Unknown, ", "))
		}
		if !idle && time.Now().After(limit) {
			still := "jobq: after 60 s, there are still jobs to run"
			return errors.New(strings.Join(append([]string{still}, health.Problems...), "; "))
		}
	}
	select {
	case err = <-log.found:
	default:
	}
	return err
}

// waitIdle waits briefly, and reports whether the queues are idle. Names can be patterns.
func waitIdle(ctx context.Context, db DB, names []string, until *time.Time) (idle bool, err error) {
	const expand = `SELECT ARRAY(
		SELECT name FROM unnest($1::text[]) name WHERE name NOT LIKE '%*'
		UNION SELECT queue FROM jobq.status, unnest($1::text[]) pattern
		WHERE pattern LIKE '%*' AND starts_with(queue, left(pattern, -1)) ORDER BY 1)`
	const wait = "CALL jobq.wait_idle($1, '200 ms', stop_at => $2)"
	var before, after []string
	if err := db.QueryRow(ctx, expand, names).Scan(&before); err != nil {
		return false, err
	}
	if err := db.QueryRow(ctx, wait, before, until).Scan(&idle); err != nil {
		return false, err
	}
	// A handler may have created another matching queue in the meantime.
	err = db.QueryRow(ctx, expand, names).Scan(&after)
	return idle && slices.Equal(before, after), err
}
