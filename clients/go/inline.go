package jobq

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

const nextDue = `SELECT coalesce(jobq._next_start(ARRAY(SELECT jsonb_array_elements_text($1::text::jsonb)),
	$2::text::timestamptz, $3::text::timestamptz), $3::text::timestamptz)::text`

// RunAllIn is like [Worker.RunAll], but runs inside your test's transaction, which you must then
// roll back. It always requires a test database.
//
// Jobs run one at a time, even for bulk handlers, and schedules do not fire. [HandleTx] and
// [HandleSQL] handlers receive this transaction. A [HandleIn] handler must nest its own transaction
// inside it, as GORM does with a savepoint.
func (w *Worker) RunAllIn(ctx context.Context, tx DB, ahead time.Duration) error {
	// Another worker has the same handlers, so that this one keeps no trace of the jobs.
	in := &inline{ctx: ctx, db: tx, runner: NewWorker("", nil, Log(w.settings.log)).runner}
	in.runner.handlers = w.runner.handlers
	names, _ := w.slots.list()
	queues, _ := json.Marshal(names)
	if in.query("SAVEPOINT jobq_job"); in.err != nil {
		return fmt.Errorf("jobq: RunAllIn requires an open transaction: %w", in.err)
	}
	in.query("RELEASE jobq_job")
	in.query("SELECT jobq.test_settle()::text")
	end := in.query("SELECT (jobq.clock() + $1::text::interval)::text", interval(ahead))
	before := in.query("SELECT jobq.clock()::text") // the claims see all that was due by then
	in.runReady(string(queues), end)
	for due := ""; due != end && in.err == nil; in.runReady(string(queues), end) {
		due = in.query(nextDue, string(queues), before, end)
		// A rate that has allowed a start since the last claim has no time to tell.
		for in.runReady(string(queues), end) {
			due = in.query(nextDue, string(queues), before, end)
		}
		before = in.query(`SELECT jobq.test_clock(
			greatest(greatest($1::text::timestamptz, jobq.clock()) - clock_timestamp(), '0'), local => true)::text`, due)
	}
	if in.err != nil {
		return withHint(in.err)
	}
	return in.failed
}

// inline takes the place of a worker's connections. After an error, it runs no more statements.
type inline struct {
	ctx    context.Context
	db     DB
	runner *runner
	err    error
	failed error // the first error of a handler
}

// query returns a statement's only value, or "".
func (in *inline) query(query string, args ...any) string {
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

// runReady returns whether a handler has run. Jobs without one are put off until the time end.
func (in *inline) runReady(queues, end string) (ran bool) {
	var unknown []*Job // they stay claimed meanwhile, so that they do not come again
	for job := in.claim(queues); job != nil; job = in.claim(queues) {
		if in.runner.handlers.of(job) == nil {
			unknown = append(unknown, job)
		} else {
			in.run(job)
			ran = true
		}
	}
	for _, job := range unknown {
		in.query("SELECT jobq.release($1, $2, greatest($3::text::timestamptz - jobq.clock(), '0'))::text",
			job.ID, job.Token, end)
	}
	return ran
}

func (in *inline) claim(queues string) *Job {
	text := in.query(`SELECT to_json(j)::text FROM jobq.dequeue_any(
		ARRAY(SELECT jsonb_array_elements_text($1::text::jsonb)), lease => '1 hour', worker => 'RunAll') j`, queues)
	var row struct {
		JobInfo
		Token int64
		Steps json.RawMessage
	}
	if text == "" {
		return nil
	}
	if in.err = json.Unmarshal([]byte(text), &row); in.err != nil {
		return nil
	}
	return &Job{
		ID: row.ID, Token: row.Token, Queue: row.Queue, Name: row.Name, GroupKey: row.GroupKey,
		Attempt: row.Attempt, MaxAttempts: row.MaxAttempts,
		Priority: row.Priority, EnqueuedAt: row.EnqueuedAt,
		payload: row.Payload, headers: row.Headers, steps: row.Steps,
		runner: in.runner, ctx: in.ctx, db: in.db,
	}
}

// run runs a job in a savepoint, which stands for the transaction of a handler that has one, and
// outlasts a failed query.
func (in *inline) run(job *Job) {
	if in.query("SAVEPOINT jobq_job"); in.err != nil {
		return
	}
	var result []byte
	var err error
	in.runner.callHandler(job, &result, &err)
	ended := err == errCommitted || errors.Is(err, ErrSuspended)
	undo := job.hasTx && !ended
	if !undo {
		in.query("RELEASE jobq_job")
		undo, in.err = in.err != nil, nil
	}
	if undo {
		in.query("ROLLBACK TO jobq_job")
		in.query("RELEASE jobq_job")
	}
	if !ended && in.err == nil {
		in.err = job.writeNotes(in.ctx, in.db, false)
	}
	requested, deliberate := outcomeOf(err)
	switch {
	case ended:
	case err == nil:
		in.query("SELECT jobq.complete($1, $2, nullif($3, '')::jsonb)::text", job.ID, job.Token,
			string(result))
	case requested.action == release:
		if o := requested.coolDownOf(job); o != nil {
			in.query("SELECT jobq.cool_down($1, least($2::text::interval, '1 day'), $3)::text",
				o.queue, o.delay, o.text)
		}
		in.query("SELECT jobq.release($1, $2, $3::text::interval, $4)::text",
			job.ID, job.Token, requested.delay, errorText(err))
	default:
		if !deliberate && in.failed == nil {
			in.failed = &HandlerError{fmt.Sprintf("%v failed: %v", job, err), err}
		}
		delay := cmp.Or(requested.delay, job.retryIn)
		retry := !requested.final && !job.giveUp && job.stepError() == nil
		in.query("SELECT jobq.fail($1, $2, $3, nullif($4, '')::interval, retry => $5)::text",
			job.ID, job.Token, errorText(err), delay, retry)
	}
}
