package jobq

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// ErrNotFound means that a job never existed, or is no longer kept.
var ErrNotFound = errors.New("jobq: there is no such job")

// JobInfo is a job as the server has it. The fields are columns of the SQL function jobq.job, and
// have their zero value for NULL.
type JobInfo struct {
	ID                         int64 `json:"job_id"`
	Queue, Name, State, Worker string
	Payload, Headers           json.RawMessage
	Progress, Result           json.RawMessage
	Priority, Attempt          int
	MaxAttempts                int    `json:"max_attempts"`
	GroupKey                   string `json:"group_key"`
	UniqueKey                  string `json:"unique_key"`
	LastError                  string `json:"last_error"`
	ErrorKind                  string `json:"error_kind"` // groups dead jobs by their error
	Failures                   []Failure
	EnqueuedAt                 time.Time `json:"enqueued_at"`
	StartedAt                  time.Time `json:"started_at"`
	FinishedAt                 time.Time `json:"finished_at"`
	RunAt                      time.Time `json:"run_at"`
}

// Failure is a failed attempt of a job.
type Failure struct {
	Attempt       int
	Error, Worker string
	StartedAt     time.Time `json:"started_at"`
	FinishedAt    time.Time `json:"finished_at"`
}

// Ended tells whether the job is completed, dead, cancelled or expired.
func (j *JobInfo) Ended() bool {
	return j.State == "completed" || j.State == "dead" || j.State == "cancelled" || j.State == "expired"
}

// jobRows returns a FROM item named j with the columns of JobInfo, for a call that returns jobs.
func jobRows(call string) string {
	return `(SELECT *, CASE state WHEN 'dead' THEN jobq._error_kind(last_error) END AS error_kind
		FROM ` + call + ") j"
}

// GetJob returns a job in any state, or ErrNotFound.
func GetJob(ctx context.Context, db DB, id int64) (*JobInfo, error) {
	job := &JobInfo{}
	query := "SELECT to_json(j)::text FROM " + jobRows("jobq.job($1)")
	err := db.QueryRow(ctx, query, id).Scan(jsonInto{job})
	if errors.Is(err, sql.ErrNoRows) {
		return nil, ErrNotFound
	}
	if err != nil {
		return nil, err
	}
	return job, nil
}

// FindJob returns the id of the waiting, active or dead job with this unique key, or ErrNotFound.
func FindJob(ctx context.Context, db DB, queue, uniqueKey string) (id int64, err error) {
	_, err = ifQueueExists(ctx, db, queue, &id, "coalesce(jobq.find_job($1, $2), 0)", queue, uniqueKey)
	if err == nil && id == 0 {
		err = ErrNotFound
	}
	return id, err
}

// Cancel cancels a waiting job, or asks a running one to stop. The answer is "cancelled",
// "active", "finished" or "not_found".
func Cancel(ctx context.Context, db DB, id int64) (status string, err error) {
	err = db.QueryRow(ctx, "SELECT jobq.cancel($1)", id).Scan(&status)
	return status, err
}

// Retry makes a dead letter or a delayed job ready. It returns false for any other job.
func Retry(ctx context.Context, db DB, id int64) (retried bool, err error) {
	err = db.QueryRow(ctx, `SELECT (SELECT status = 'ok' FROM jobq.run_now(ARRAY[j.job_id]))
		FROM jobq.job($1) j WHERE state IN ('dead', 'delayed')`, id).Scan(&retried)
	if errors.Is(err, sql.ErrNoRows) {
		err = nil
	}
	return retried, err
}

// Rerun enqueues a copy of a completed, cancelled or expired job, and returns the new id. The
// server refuses any other job, and one that had dependencies or whose payload was not kept.
func Rerun(ctx context.Context, db DB, id int64) (newID int64, err error) {
	err = db.QueryRow(ctx, "SELECT jobq.rerun($1)", id).Scan(&newID)
	return newID, withHint(err)
}

// WaitJob returns the job when it has ended, or ErrNotFound, or the error of the context. A job
// cannot start before the transaction that has enqueued it commits.
//
// It asks up to twice a second. The procedure jobq.wait_job cannot run in a transaction, and would
// occupy a connection of the pool.
func WaitJob(ctx context.Context, db DB, id int64) (*JobInfo, error) {
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, 500*time.Millisecond) {
		// A driver closes its connection if the context ends during a statement.
		job, err := GetJob(context.WithoutCancel(ctx), db, id)
		if err != nil || job.Ended() {
			return job, err
		}
		if within(ctx.Done(), pause, nil) {
			return nil, fmt.Errorf("jobq: job %d is still %s: %w", id, job.State, ctx.Err())
		}
	}
}

// JobChanges are the changes for AlterJob. A field with its zero value changes nothing.
type JobChanges struct {
	Payload     any       // encoded like the payload of Enqueue, but without middleware
	Priority    *int      // smaller numbers start first
	RunAt       time.Time // a time in the past means now
	MaxAttempts int
}

// AlterJob changes a waiting or dead job. The server returns an error if the job is running or
// finished (SQLSTATE 55000), does not exist (42704), or if there is nothing to change (22023).
func AlterJob(ctx context.Context, db DB, id int64, changes JobChanges) error {
	a := newArguments("alter_job")
	a.add("job_id", "bigint", fmt.Sprint(id))
	if changes.Payload != nil {
		payload, err := writePayload(changes.Payload)
		if err != nil {
			return err
		}
		a.add("payload", "jsonb", string(payload))
	}
	if changes.Priority != nil {
		Priority(*changes.Priority)(a)
	}
	if !changes.RunAt.IsZero() {
		RunAt(changes.RunAt)(a)
	}
	if changes.MaxAttempts != 0 {
		MaxAttempts(changes.MaxAttempts)(a)
	}
	call, values := a.call()
	return withHint(db.QueryRow(ctx, "SELECT "+call+"::text", values...).Scan(new(*string)))
}

// DeleteJobs deletes waiting, dead and finished jobs. It returns one status per id: "ok",
// "not_found", or "active" for a running job, which is not deleted.
func DeleteJobs(ctx context.Context, db DB, ids []int64) (statuses []string, err error) {
	const query = `SELECT coalesce(json_agg(status), '[]')::text
		FROM jobq.delete_jobs($1::text::bigint[])`
	err = db.QueryRow(ctx, query, numbers(ids)).Scan(jsonInto{&statuses})
	return statuses, withHint(err)
}

// Explanation is one fact about a job, such as the reason why it is waiting.
type Explanation struct {
	Kind    string // for programs, such as "queue_paused"
	Message string // for people
	Fix     string // a SQL statement that helps, or ""
}

// ExplainJob describes a job's state and why it is not running.
func ExplainJob(ctx context.Context, db DB, id int64) (explanations []Explanation, err error) {
	const query = "SELECT coalesce(json_agg(e), '[]')::text FROM jobq.explain_job($1) e"
	err = db.QueryRow(ctx, query, id).Scan(jsonInto{&explanations})
	return explanations, withHint(err)
}
