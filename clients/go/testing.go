package jobq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"jobq/internal/dbconn"
	"jobq/internal/errtext"
)

// HandlerError wraps the first handler error in [Worker.RunAll] or [Worker.RunAllIn].
type HandlerError struct {
	message string
	err     error
}

// Error names the failed job and its error.
func (e *HandlerError) Error() string { return e.message }

// Unwrap returns the handler's original error.
func (e *HandlerError) Unwrap() error { return e.err }

// errorCapturingLogger is a Logger that captures the first handler error.
type errorCapturingLogger struct {
	Logger
	firstErr chan error
}

// Info drops the startup and exit messages, which would clutter test output.
func (errorCapturingLogger) Info(string, ...any) {}

func (f errorCapturingLogger) Warn(message string, args ...any) {
	if n := len(args); n >= 2 && args[n-2] == "err" {
		select {
		case f.firstErr <- &HandlerError{message, args[n-1].(error)}:
		default:
		}
	}
	f.Logger.Warn(message, args...)
}

// RunAll runs all ready jobs in the worker's queues, including the jobs that they enqueue, for
// integration tests.
//
// With a nonzero ahead, it also advances jobq's clock, and runs delayed jobs, retries, schedules
// and rate-limited jobs as they become due. This requires a test database (ALTER DATABASE ... SET
// jobq.test = on). The clock stays ahead, so reset it between tests with SELECT
// jobq.test_reset(), which also deletes all jobs.
//
// It returns the first handler error as a [*HandlerError], not counting [RetryIn] and [Discard].
// Ignore that error when you test retries. It also fails if a job cannot get its transaction, or if
// jobs are still running after 60 seconds.
func (w *Worker) RunAll(ctx context.Context, ahead time.Duration) error {
	names, _ := w.slots.list()
	config, err := dbconn.Config(ctx, w.config.configSource, w.config.name)
	if err != nil {
		return err
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.Background()) }()
	// jobq.wait_idle requires READ COMMITTED and cannot run in a transaction block, so change the
	// session default. The PID check skips this behind a pooler, where the setting would leak.
	const setIsolationSQL = `SELECT set_config('default_transaction_isolation', 'read committed', false)
		WHERE pg_backend_pid() = $1::bigint`
	if _, err := conn.Exec(ctx, setIsolationSQL, int64(conn.PgConn().PID())); err != nil {
		return err
	}

	// A worker can only be run once, so use a clone with the same handlers.
	log := errorCapturingLogger{w.config.logBuffer.log, make(chan error, 1)}
	clone := NewWorker(w.config.configSource, w.slots.concurrency(), Name(w.config.name), Log(log))
	clone.runner.handlers, clone.runner.stopsWithoutTransaction = w.runner.handlers, true
	var runErr error
	done := runInBackground(func() { runErr = clone.Run(ctx) })
	defer func() { clone.Stop(); <-done }()

	const createQueuesSQL = `SELECT jobq.create_queue(q, on_conflict => 'keep')
		FROM unnest($1::text[]) q WHERE q NOT LIKE '%*' AND jobq._can_create_queue(q)`
	if _, err := conn.Exec(ctx, createQueuesSQL, names); err != nil {
		return errtext.WithHint(err)
	}
	var until *time.Time
	if ahead != 0 {
		const stopTimeSQL = "SELECT jobq.clock() + $1::text::interval"
		if err := conn.QueryRow(ctx, stopTimeSQL, formatInterval(ahead)).Scan(&until); err != nil {
			return err
		}
	}
	for idle, deadline := false, time.Now().Add(time.Minute); !idle; {
		if idle, err = waitIdle(ctx, conn, names, until); err != nil {
			return errtext.WithHint(err)
		}
		health := clone.Health()
		if health.Stopping {
			<-done
			return cmp.Or(runErr, ctx.Err())
		}
		// Jobs with no handler would be claimed and released forever.
		if until != nil && len(health.Unknown) > 0 {
			return fmt.Errorf("jobq: no handler for jobs named %s",
				strings.Join(health.Unknown, ", "))
		}
		if !idle && time.Now().After(deadline) {
			message := "jobq: timed out after 60 s waiting for the remaining jobs"
			return errors.New(strings.Join(append([]string{message}, health.Problems...), "; "))
		}
	}
	clone.Stop() // a failure is logged only after it has been queued
	<-done
	select {
	case err = <-log.firstErr:
	default:
	}
	return err
}

// waitIdle waits briefly, and reports whether the queues are idle. Names can be patterns,
// which skip dead-letter queues, as they do in jobq.dequeue_any.
func waitIdle(ctx context.Context, db DB, names []string, until *time.Time) (idle bool, err error) {
	const expandPatternsSQL = `SELECT ARRAY(
		SELECT name FROM unnest($1::text[]) name WHERE name NOT LIKE '%*'
		UNION SELECT queue FROM jobq.queues q, unnest($1::text[]) pattern
		WHERE pattern LIKE '%*' AND starts_with(queue, left(pattern, -1))
			AND NOT EXISTS (SELECT FROM jobq.queues WHERE dead_letter_queue = q.queue)
		ORDER BY 1)`
	const waitIdleSQL = "CALL jobq.wait_idle($1, '200 ms', stop_at => $2)"
	var before, after []string
	if err := db.QueryRow(ctx, expandPatternsSQL, names).Scan(&before); err != nil {
		return false, err
	}
	if err := db.QueryRow(ctx, waitIdleSQL, before, until).Scan(&idle); err != nil {
		return false, err
	}
	// A handler may have created another matching queue in the meantime.
	err = db.QueryRow(ctx, expandPatternsSQL, names).Scan(&after)
	return idle && slices.Equal(before, after), err
}
