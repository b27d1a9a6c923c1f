package jobq_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"jobq"
)

const (
	book      = "INSERT INTO entry VALUES (1)"
	terminate = "SELECT pg_terminate_backend(pg_backend_pid())"
)

// checkOutcome runs a job, and checks its final state, attempt count and number of committed
// writes.
func checkOutcome(t *testing.T, kind jobq.Definition[string], what, want string) {
	t.Helper()
	run(t, "CREATE TABLE IF NOT EXISTS entry (n int)", "DELETE FROM entry")
	id, _ := kind.Enqueue(ctx, pool, what)
	untilValue(t, "true", "SELECT state IN ('completed', 'dead') FROM jobq.job($1)", id)
	equal(t, what, value(t, `SELECT concat_ws(' ', state, attempt, (SELECT count(*) FROM entry),
		substring(last_error, 'must not commit')) FROM jobq.job($1)`, id), want)
}

func TestHandleTxWritesOnce(t *testing.T) {
	name := queue(t, ", backoff => 'fixed', backoff_base => '0'")
	kind := jobq.Define[string]("book", name)
	w := worker(t, jobq.Queues{name: 1})
	handler := func(ctx context.Context, what string, job *jobq.Job, tx pgx.Tx) (any, error) {
		_, err := jobq.Step(ctx, job, "book", func(ctx context.Context) (any, error) { return tx.Exec(ctx, book) })
		switch {
		case what == "commit":
			err = tx.Commit(ctx)
		case what == "rollback":
			err = tx.Rollback(ctx)
		case what == "COMMIT and fail":
			_, _ = tx.Exec(ctx, "COMMIT")
			err = errors.New("too late")
		case what == "COMMIT, BEGIN and fail":
			_, _ = tx.Exec(ctx, "COMMIT")
			_, _ = tx.Exec(ctx, "BEGIN")
			err = errors.New("too late")
		case what == "ignore ErrSuspended":
			_ = job.ContinueAsNew(ctx, "")
			if job.Attempt > 1 {
				err = jobq.Discard("enough")
			}
		case what == "continue and fail" && job.Attempt == 1:
			err = errors.Join(job.ContinueAsNew(ctx, ""), errors.New("undone"))
		case what == "no JSON":
			return func() {}, err
		case what == "fail" && job.Attempt == 1:
			err = errors.New("undone")
		case what == "break" && job.Attempt == 1:
			_, _ = tx.Exec(ctx, terminate)
		}
		return nil, err
	}
	jobq.HandleTx(w, kind, pool, handler)
	start(t, w)
	checkOutcome(t, kind, "commit", "dead 1 0 must not commit")
	checkOutcome(t, kind, "rollback", "dead 1 0 must not commit")
	checkOutcome(t, kind, "COMMIT and fail", "dead 1 1 must not commit")
	checkOutcome(t, kind, "COMMIT, BEGIN and fail", "dead 1 1 must not commit")
	checkOutcome(t, kind, "ignore ErrSuspended", "dead 2 0")
	checkOutcome(t, kind, "continue and fail", "completed 2 1")
	checkOutcome(t, kind, "no JSON", "completed 1 1")
	checkOutcome(t, kind, "fail", "completed 2 1")
	checkOutcome(t, kind, "break", "completed 2 1")
}

func TestHandleSQLWritesOnce(t *testing.T) {
	name := queue(t, ", backoff => 'fixed', backoff_base => '0'")
	kind := jobq.Define[string]("book", name)
	w := worker(t, jobq.Queues{name: 1})
	handler := func(ctx context.Context, what string, job *jobq.Job, tx *sql.Tx) (any, error) {
		_, err := tx.ExecContext(ctx, book)
		switch {
		case what == "commit":
			err = tx.Commit()
		case what == "commit and fail":
			_, err = tx.Commit(), errors.New("too late")
		case what == "COMMIT and panic":
			_, _ = tx.ExecContext(ctx, "COMMIT")
			panic("too late")
		case what == "break" && job.Attempt == 1:
			_, _ = tx.ExecContext(ctx, terminate)
		}
		return nil, err
	}
	jobq.HandleSQL(w, kind, stdlib.OpenDBFromPool(pool), handler)
	start(t, w)
	checkOutcome(t, kind, "commit", "dead 1 1 must not commit")
	checkOutcome(t, kind, "commit and fail", "dead 1 1 must not commit")
	checkOutcome(t, kind, "COMMIT and panic", "dead 1 1 must not commit")
	checkOutcome(t, kind, "break", "completed 2 1")
}

// A step in another goroutine writes after its job has timed out and a retry has begun.
func TestStepCannotWriteAfterItsTransaction(t *testing.T) {
	name := queue(t, ", timeout => '1 s', backoff => 'fixed', backoff_base => '0'")
	kind := jobq.Define[string]("book", name)
	w := worker(t, jobq.Queues{name: 1}, jobq.StuckAfter(time.Hour))
	turn, late := make(chan bool), make(chan error)
	handler := func(ctx context.Context, _ string, job *jobq.Job, tx pgx.Tx) (any, error) {
		if job.Attempt > 1 {
			turn <- true
			equal(t, "error from the step that outlived its transaction", <-late, pgx.ErrTxClosed)
			return tx.Exec(ctx, book)
		}
		go func() {
			_, err := jobq.Step(ctx, job, "late", func(context.Context) (any, error) {
				turn <- true
				<-turn
				return tx.Exec(context.Background(), book)
			})
			late <- err
		}()
		<-turn
		return nil, errors.New("undone")
	}
	jobq.HandleTx(w, kind, pool, handler)
	start(t, w)
	checkOutcome(t, kind, "late", "completed 2 1")
}

func TestRunAllReturnsTheErrorOfAJobWithoutTransaction(t *testing.T) {
	kind := jobq.Define[int]("bill", queue(t, ""))
	w := worker(t, jobq.Queues{t.Name(): 1})
	refuse := func(context.Context, func(pgx.Tx, jobq.DB) error) error { return errBusy }
	jobq.HandleIn(w, kind, refuse,
		func(context.Context, int, *jobq.Job, pgx.Tx) (any, error) { return nil, nil })
	must(kind.Enqueue(ctx, pool, 0))
	equal(t, "RunAll() returns that error", errors.Is(w.RunAll(ctx, 0), errBusy), true)
}

// The begin function first fails, then ignores its context until the job has been released, and
// finally works.
func TestJobWithoutTransactionIsReleased(t *testing.T) {
	name := queue(t, ", timeout => '4 s', max_attempts => 1")
	kind := jobq.Define[int]("late", name)
	w := worker(t, jobq.Queues{name: 1}, jobq.MaxJobs(1))
	id, _ := kind.Enqueue(ctx, pool, 0)
	tries, calls := 0, 0
	jobq.HandleIn(w, kind, func(_ context.Context, run func(pgx.Tx, jobq.DB) error) error {
		switch tries++; tries {
		case 1:
			closed := stdlib.OpenDBFromPool(pool) // unlike with HandleSQL, the worker carries on
			_ = closed.Close()
			return closed.Ping()
		case 2:
			equal(t, "Health().Healthy after one job's pool error", w.Health().Healthy, true)
			untilValue(t, "ready", "SELECT state FROM jobq.job($1)", id)
		}
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return run(tx, tx) })
	}, func(context.Context, int, *jobq.Job, pgx.Tx) (any, error) {
		calls++
		return nil, nil
	})
	equal(t, "Run returned an error", w.Run(ctx) != nil, false)
	equal(t, "tries and handler calls", [2]int{tries, calls}, [2]int{3, 1})
	equal(t, "state and attempt",
		value(t, "SELECT state || ' ' || attempt FROM jobq.job($1)", id), "completed 1")
}
