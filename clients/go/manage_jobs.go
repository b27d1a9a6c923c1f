package jobq

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"jobq/internal/chans"
	"jobq/internal/errtext"
	"jobq/internal/pgjson"
)

// ErrNotFound means that the job never existed or has been deleted from the history.
var ErrNotFound = errors.New("jobq: job not found")

// JobInfo is a snapshot of a job, as returned by [GetJob] and [ListJobs]. Unset fields have their
// zero value.
type JobInfo struct {
	// The job ID.
	ID int64 `json:"job_id"`
	// The queue name.
	Queue string
	// The job name, which selects the handler.
	Name string
	// The job's state.
	State JobState
	// The name of the worker that claimed the job.
	Worker string
	// The job's input. Unset for a finished job if its queue does not keep payloads.
	Payload json.RawMessage
	// The metadata that was enqueued with the job.
	Headers json.RawMessage
	// The latest progress value that the handler reported.
	Progress json.RawMessage
	// The handler's return value, if the job has completed. If it was dropped, Result is nil, so
	// json.Unmarshal fails.
	Result json.RawMessage
	// A *ResultDroppedError if the job has completed but its result could not be stored, or nil.
	ResultDropped error `json:"result_dropped,omitempty"`
	// The job's priority. Lower numbers start first.
	Priority int
	// The job's round, which starts at 1 and increases with each Job.ContinueAsNew.
	Round int
	// The number of attempts so far, including a running one.
	Attempt int
	// The maximum number of attempts, including the first.
	MaxAttempts int `json:"max_attempts"`
	// The job's group key, if any.
	GroupKey string `json:"group_key"`
	// The job's deduplication key, if any.
	UniqueKey string `json:"unique_key"`
	// The most recent error message, if any.
	LastError string `json:"last_error"`
	// The error with its variable parts removed, for grouping and filtering. Only set for dead
	// jobs.
	ErrorKind string `json:"error_kind"`
	// The job's failed attempts.
	Failures []Failure
	// When the job was enqueued, by the server's clock. Retries do not change it.
	EnqueuedAt time.Time `json:"enqueued_at"`
	// When the current or last attempt started. Unset while the job is waiting.
	StartedAt time.Time `json:"started_at"`
	// When the job finished, if it has.
	FinishedAt time.Time `json:"finished_at"`
	// When a delayed job is due, or a suspended job's wait times out.
	RunAt time.Time `json:"run_at"`
}

// Failure is a record of one failed attempt.
type Failure struct {
	// The attempt number, starting at 1.
	Attempt int
	// The error message, if any.
	Error string
	// The name of the worker that ran the attempt.
	Worker string
	// When the attempt started, if known.
	StartedAt time.Time `json:"started_at"`
	// When the attempt failed.
	FinishedAt time.Time `json:"finished_at"`
}

// Ended reports whether the job is completed, dead, cancelled or expired.
func (j *JobInfo) Ended() bool {
	return j.State == StateCompleted || j.State == StateDead ||
		j.State == StateCancelled || j.State == StateExpired
}

// jobRow is a row of jobRowsSQL.
type jobRow struct {
	JobInfo
	PlainResult *json.RawMessage `json:"plain_result"` // set if a Node.js child may have used tags
}

func (r *jobRow) info() *JobInfo {
	r.Result, r.ResultDropped = splitResult(r.ID, *cmp.Or(r.PlainResult, &r.Result))
	return &r.JobInfo
}

// jobRowsSQL takes a call to a SQL function that returns jobs, and builds a FROM item from it. The
// item is aliased j and has jobRow's columns.
func jobRowsSQL(call string) string {
	return `(SELECT *, CASE state WHEN 'dead' THEN jobq._error_kind(last_error) END AS error_kind,
		CASE name WHEN headers ->> 'jobq_tags' THEN jobq._without_tags(result) END AS plain_result
		FROM ` + call + ") j"
}

// checkJobIDs rejects the negative numbers that enqueueing through an outbox returns.
func checkJobIDs(ids ...int64) error {
	for _, id := range ids {
		if id < 0 {
			return fmt.Errorf("jobq: %d is an outbox ID, not a job ID: look up its job_id in the "+
				"jobq.outbox table on the jobq server", id)
		}
	}
	return nil
}

// GetJob fetches a job's state, progress, result and errors. It returns the job, or [ErrNotFound]
// if it never existed or has been deleted from the history.
func GetJob(ctx context.Context, db DB, id int64) (*JobInfo, error) {
	if err := checkJobIDs(id); err != nil {
		return nil, err
	}
	row := &jobRow{}
	query := "SELECT to_json(j)::text FROM " + jobRowsSQL("jobq.job($1)")
	err := db.QueryRow(ctx, query, id).Scan(jsonScanner{row})
	if errors.Is(err, sql.ErrNoRows) {
		return nil, ErrNotFound
	}
	if err != nil {
		return nil, errtext.WithHint(err)
	}
	return row.info(), nil
}

// FindJob looks up a waiting, active or dead job by its unique key. If there is none, it finds the
// finished job that still reserves the key through [UniqueFor], which may already have been deleted
// from the history. It returns the job ID, or [ErrNotFound] if there is no such job.
func FindJob(ctx context.Context, db DB, queue, uniqueKey string) (id int64, err error) {
	_, err = queryIfQueueExists(ctx, db, queue, &id,
		"coalesce(jobq.find_job($1, $2), 0)", queue, uniqueKey)
	if err == nil && id == 0 {
		err = ErrNotFound
	}
	return id, err
}

// Cancel cancels a waiting job, or asks a running job to stop.
//
// A running handler is notified when it saves a step or checkpoint, or at the next heartbeat, within
// 10 seconds by default. It may still complete. Child jobs and batch members are cancelled too.
//
// It requires the manage privilege, or enqueue if your role enqueued the job. If your role has only
// other privileges on the job's queue, the call fails with SQLSTATE 42501.
//
// The status tells you whether the job was waiting, running or already finished.
func Cancel(ctx context.Context, db DB, id int64) (status CancelStatus, err error) {
	if err := checkJobIDs(id); err != nil {
		return "", err
	}
	err = db.QueryRow(ctx, "SELECT jobq.cancel($1)", id).Scan(&status)
	return status, errtext.WithHint(err)
}

// Retry makes a dead or delayed job ready to run now. For a completed job, use [Rerun]. It returns
// whether the job was made ready. This is false for jobs in any other state.
func Retry(ctx context.Context, db DB, id int64) (retried bool, err error) {
	if err := checkJobIDs(id); err != nil {
		return false, err
	}
	err = db.QueryRow(ctx, `SELECT (SELECT status = 'ok' FROM jobq.run_now(ARRAY[j.job_id]))
		FROM jobq.job($1) j WHERE state IN ('dead', 'delayed')`, id).Scan(&retried)
	if errors.Is(err, sql.ErrNoRows) {
		err = nil
	}
	return retried, errtext.WithHint(err)
}

// Rerun enqueues a copy of a completed, cancelled or expired job.
//
// The call fails if the job is in another state, had dependencies, or no longer has its payload.
//
// It returns the new job's ID.
func Rerun(ctx context.Context, db DB, id int64) (newID int64, err error) {
	if err := checkJobIDs(id); err != nil {
		return 0, err
	}
	err = db.QueryRow(ctx, "SELECT jobq.rerun($1)", id).Scan(&newID)
	return newID, errtext.WithHint(err)
}

// WaitJob waits until a job is completed, dead, cancelled or expired.
//
// Commit the transaction that enqueued the job first, or the job cannot start. This function polls
// the database. A failed job is returned normally, so check its state.
//
// It returns the job, or [ErrNotFound] if it does not exist. It returns an error if ctx is
// cancelled or its deadline passes first.
func WaitJob(ctx context.Context, db DB, id int64) (*JobInfo, error) {
	for delay := 10 * time.Millisecond; ; delay = min(2*delay, 500*time.Millisecond) {
		// Ignore cancellation here, because drivers close the connection when a query is cancelled.
		job, err := GetJob(context.WithoutCancel(ctx), db, id)
		if err != nil || job.Ended() {
			return job, err
		}
		if chans.Wait(ctx.Done(), delay, nil) {
			err := fmt.Errorf("jobq: job %d is still %s: %w", id, job.State, ctx.Err())
			if errors.Is(err, context.DeadlineExceeded) {
				err = fmt.Errorf("%w. %s", err, timeoutAdvice(job))
			}
			return nil, err
		}
	}
}

// timeoutAdvice suggests what to do about a job that did not finish before WaitJob gave up.
func timeoutAdvice(job *JobInfo) string {
	switch job.State {
	case StateActive:
		return "A worker has claimed it, so try a longer timeout"
	case StateReady:
		return fmt.Sprintf("Check that a worker is running for queue %q, or call ExplainJob for "+
			"other causes. If you are waiting inside the transaction that enqueued the job, "+
			"commit first", job.Queue)
	default:
		return "Call ExplainJob to see what it is waiting for"
	}
}

// JobChanges holds the new values for [AlterJob]. Fields with their zero value are left unchanged.
type JobChanges struct {
	// The new payload. It is stored without running middleware.
	Payload any
	// The new priority. Lower numbers start first.
	Priority *int
	// The new start time. A past time means now.
	RunAt time.Time
	// The new attempt limit.
	MaxAttempts int
}

// AlterJob changes a waiting or dead job. A dead job stays dead.
//
// Pass at least one change. The call fails with SQLSTATE 42704 if the job does not exist, or 55000
// if it is running or finished.
func AlterJob(ctx context.Context, db DB, id int64, changes JobChanges) error {
	if err := checkJobIDs(id); err != nil {
		return err
	}
	a := newSQLCall("alter_job")
	a.add("job_id", "bigint", fmt.Sprint(id))
	if changes.Payload != nil {
		payload, err := pgjson.EncodePayload(changes.Payload)
		if err != nil {
			return err
		}
		a.add("payload", "jsonb", string(payload))
	}
	if changes.Priority != nil {
		Priority(*changes.Priority).apply(a)
	}
	if !changes.RunAt.IsZero() {
		RunAt(changes.RunAt).apply(a)
	}
	if changes.MaxAttempts != 0 {
		MaxAttempts(changes.MaxAttempts).apply(a)
	}
	call, values := a.toSQL()
	return errtext.WithHint(db.QueryRow(ctx, "SELECT "+call+"::text", values...).Scan(new(*string)))
}

// DeleteJobs permanently deletes waiting, dead or finished jobs, including their history. Running
// jobs are not deleted. It returns one status per ID, in order.
func DeleteJobs(ctx context.Context, db DB, ids []int64) (statuses []DeleteStatus, err error) {
	if err := checkJobIDs(ids...); err != nil {
		return nil, err
	}
	const query = `SELECT coalesce(json_agg(status), '[]')::text
		FROM jobq.delete_jobs($1::text::bigint[])`
	err = db.QueryRow(ctx, query, intArray(ids)).Scan(jsonScanner{&statuses})
	return statuses, errtext.WithHint(err)
}

// Explanation is a finding from [ExplainJob], such as the reason why a job is waiting.
type Explanation struct {
	// A machine-readable identifier, such as "queue_paused".
	Kind string
	// A human-readable description.
	Message string
	// A SQL statement that would help, if there is one.
	Fix string
}

// ExplainJob explains why a job is not running, or which worker is running it. It returns a list of
// findings, each with a suggested fix if there is one.
func ExplainJob(ctx context.Context, db DB, id int64) (explanations []Explanation, err error) {
	if err := checkJobIDs(id); err != nil {
		return nil, err
	}
	const query = "SELECT coalesce(json_agg(e), '[]')::text FROM jobq.explain_job($1) e"
	err = db.QueryRow(ctx, query, id).Scan(jsonScanner{&explanations})
	return explanations, errtext.WithHint(err)
}

// Signal sends a signal to a job, which receives it in [Job.Suspend].
//
// A signal that arrives early is kept until the job waits for it. It requires the manage privilege,
// or enqueue if your role enqueued the job. The only option is [UniqueKey], which deduplicates
// signals with the same name. Use it if the sender may retry, as webhooks do.
//
// The status tells you whether the signal woke the job or was stored for later. If your role has
// only other privileges on the job's queue, the call fails with SQLSTATE 42501.
func Signal(ctx context.Context, db DB, job int64, name string, payload any,
	options ...SignalOption) (status SignalStatus, err error) {
	if err := checkJobIDs(job); err != nil {
		return "", err
	}
	a, err := newCallWithOptions("signal", 0, combineOptions(options))
	if err != nil {
		return "", err
	}
	var key *string
	if arg, ok := a.args["unique_key"]; ok {
		key = &arg.value
	}
	value, err := pgjson.Encode("payload", payload)
	if err != nil {
		return "", fmt.Errorf("jobq: the signal is not JSON-serializable: %w", err)
	}
	const query = "SELECT jobq.signal($1, $2, $3::text::jsonb, $4)"
	err = db.QueryRow(ctx, query, job, name, string(value), key).Scan(&status)
	return status, errtext.WithHint(err)
}
