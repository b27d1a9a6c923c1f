package jobq

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"jobq/internal/errtext"
)

const nextDueSQL = `SELECT coalesce(jobq._next_start(ARRAY(SELECT jsonb_array_elements_text($1::text::jsonb)),
	$2::text::timestamptz, $3::text::timestamptz), $3::text::timestamptz)::text`

// RunAllIn is like [Worker.RunAll], but runs inside your test's transaction, which you must then
// roll back. It always requires a test database.
//
// Jobs run one at a time, even for bulk handlers, and schedules do not fire. [HandleTx] and
// [HandleSQL] handlers receive this transaction. A [HandleIn] handler must nest its own transaction
// inside it, as GORM does with a savepoint.
func (w *Worker) RunAllIn(ctx context.Context, tx DB, ahead time.Duration) error {
	in := &inlineRunner{ctx: ctx, db: tx, handlers: w.runner.handlers, log: w.config.logBuffer.log}
	in.limits = string(in.handlers.encodeLimits())
	names, _ := w.slots.list()
	queues, _ := json.Marshal(names)
	if in.queryValue("SAVEPOINT jobq_job"); in.err != nil {
		return fmt.Errorf("jobq: RunAllIn requires an open transaction: %w", in.err)
	}
	in.queryValue("RELEASE jobq_job")
	in.queryValue("SELECT jobq.test_settle()::text")
	stopAt := in.queryValue("SELECT (jobq.clock() + $1::text::interval)::text",
		formatInterval(ahead))
	// The claims below will see every job that is due by this time.
	checkedUntil := in.queryValue("SELECT jobq.clock()::text")
	in.runReady(string(queues), stopAt)
	for due := ""; due != stopAt && in.err == nil; in.runReady(string(queues), stopAt) {
		due = in.queryValue(nextDueSQL, string(queues), checkedUntil, stopAt)
		// A rate-limited job may have become ready since the last claim, and nextDueSQL would not
		// report it. Claim again before advancing the clock.
		for in.runReady(string(queues), stopAt) {
			due = in.queryValue(nextDueSQL, string(queues), checkedUntil, stopAt)
		}
		checkedUntil = in.queryValue(`SELECT jobq.test_clock(
			greatest(greatest($1::text::timestamptz, jobq.clock()) - clock_timestamp(), '0'), local => true)::text`, due)
	}
	if in.err != nil {
		return errtext.WithHint(in.err)
	}
	return in.handlerErr
}

// inlineRunner runs jobs for RunAllIn, using the test's transaction instead of the worker's
// connections. Once err is set, all further statements are skipped.
type inlineRunner struct {
	ctx        context.Context
	db         DB
	handlers   handlerRegistry
	limits     string // see encodeLimits
	log        Logger
	mu         sync.Mutex
	err        error
	handlerErr error // the first error returned by a handler
}

// queryValue runs a statement and returns its single value, or "" on NULL, no rows or an error.
func (in *inlineRunner) queryValue(query string, args ...any) string {
	var value *string
	if in.err == nil {
		if err := in.db.QueryRow(in.ctx, query, args...).Scan(&value); !errors.Is(err,
			sql.ErrNoRows) {
			in.err = err
		}
	}
	if value == nil {
		return ""
	}
	return *value
}

// runReady runs all ready jobs, and reports whether any handler ran. Jobs that have no handler or
// are unreadable are delayed until stopAt.
func (in *inlineRunner) runReady(queues, stopAt string) (ran bool) {
	var unhandled []*jobRun // held until the loop ends, so that we don't claim them again
	for job := in.claim(queues); job != nil; job = in.claim(queues) {
		if job.findHandler(in.handlers) {
			in.run(job)
		}
		if job.handler == nil || job.stoppedAsUnreadable() {
			unhandled = append(unhandled, job)
		} else {
			ran = true
		}
	}
	for _, job := range unhandled {
		in.queryValue(
			"SELECT jobq.release($1, $2, greatest($3::text::timestamptz - jobq.clock(), '0'))::text",
			job.ID, job.Token, stopAt)
	}
	return ran
}

func (in *inlineRunner) claim(queues string) *jobRun {
	text := in.queryValue(`SELECT jobq._dequeue_any(
		ARRAY(SELECT jsonb_array_elements_text($1::text::jsonb)), 1, '1 hour', 'RunAll',
		NULL, NULL, NULL, NULL, NULL, NULL, NULL, nullif($2::text, ''), 1)`, queues, in.limits)
	_, line, found := strings.Cut(strings.TrimSuffix(text, "]]"), ",\n[")
	if !found {
		return nil
	}
	job := &jobRun{}
	job.attach(inlineWriter{}, &in.mu, in.log)
	job.ctx, job.cancel = context.WithCancel(in.ctx)
	job.tx.Store(&jobTransaction{db: in.db})
	job.parse([]byte(line), &jobRun{})
	return job
}

// run runs a job inside a savepoint. The savepoint stands in for a transactional handler's
// transaction, and keeps a failed query from aborting the test's transaction.
func (in *inlineRunner) run(job *jobRun) {
	defer job.cancel()
	if in.queryValue("SAVEPOINT jobq_job"); in.err != nil {
		return
	}
	var result []byte
	var err error
	job.runHandler(&result, &err)
	job.tx.Load().close()
	job.mu.Lock()
	finished := job.isOver()
	job.end(job.settle(err))
	job.mu.Unlock()
	rollBack := job.hasTx && !finished
	if !rollBack {
		in.queryValue("RELEASE jobq_job")
		rollBack, in.err = in.err != nil, nil
	}
	if rollBack {
		in.queryValue("ROLLBACK TO jobq_job")
		in.queryValue("RELEASE jobq_job")
	}
	if !finished && in.err == nil {
		in.err = job.writeUpdates(in.ctx, in.db, false)
	}
	if !finished && err == nil {
		err = in.complete(job, result)
	}
	requested, isExplicit := asOutcome(err)
	switch {
	case finished || err == nil || job.stoppedAsUnreadable():
	case requested.kind == RunSnoozed:
		if o := job.coolDownOperation(requested); o != nil {
			in.queryValue("SELECT jobq.cool_down($1, least($2::text::interval, '1 day'), $3)::text",
				o.queue, o.delay, o.text)
		}
		in.queryValue("SELECT jobq.release($1, $2, $3::text::interval, $4)::text",
			job.ID, job.Token, requested.delay, errtext.Format(err))
	default:
		if !isExplicit && job.outcome != RunCancelled && in.handlerErr == nil {
			in.handlerErr = &HandlerError{fmt.Sprintf("%v failed: %v", job, err), err}
		}
		retry := !requested.noRetry && !job.retryPlan.noRetry
		in.queryValue("SELECT jobq.fail($1, $2, $3, nullif($4, '')::interval, retry => $5)::text",
			job.ID, job.Token, job.failureText(err), job.retryPlan.delay, retry)
	}
}

// complete completes a job. If the job must die because its result cannot be stored, it returns
// Discard instead.
func (in *inlineRunner) complete(job *jobRun, result []byte) (err error) {
	if in.queryValue("SAVEPOINT jobq_complete"); in.err != nil {
		return nil
	}
	err = job.completeInTransaction(in.ctx, in.db, result)
	if _, isDiscard := asOutcome(err); isDiscard {
		in.queryValue("ROLLBACK TO jobq_complete")
	} else {
		in.err, err = err, nil
	}
	in.queryValue("RELEASE jobq_complete")
	return err
}

// inlineWriter is the jobWriter for RunAllIn, where every write belongs in a transaction, and no
// leases are tracked.
type inlineWriter struct{}

func (inlineWriter) send(*jobRun, *operation)  {}
func (inlineWriter) onLeaseLost(*jobRun)       {}
func (inlineWriter) onUpdateBuffered(*jobRun)  {}
func (inlineWriter) sendUpdates(*jobRun, bool) {}
func (inlineWriter) onTransaction(*jobRun)     {}
func (inlineWriter) isStopping() bool          { return false }

func (inlineWriter) awaitResponse(context.Context, *operation) (operationResponse, error) {
	return operationResponse{}, errRunEnded
}

func (inlineWriter) awaitTransaction(_ *jobRun, _ *txPool, tries func() (any, error)) (any, error) {
	return tries()
}
