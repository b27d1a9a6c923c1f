package jobq

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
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

// GetJob returns a job in any state, or ErrNotFound.
func GetJob(ctx context.Context, db DB, id int64) (*JobInfo, error) {
	var text string
	err := db.QueryRow(ctx, "SELECT to_json(j)::text FROM jobq.job($1) j", id).Scan(&text)
	if errors.Is(err, sql.ErrNoRows) {
		return nil, ErrNotFound
	}
	job := &JobInfo{}
	if err == nil {
		err = json.Unmarshal([]byte(text), job)
	}
	if err != nil {
		return nil, err
	}
	return job, nil
}

// FindJob returns the id of the waiting, active or dead job with this unique key, or ErrNotFound.
func FindJob(ctx context.Context, db DB, queue, uniqueKey string) (id int64, err error) {
	err = db.QueryRow(ctx, "SELECT coalesce(jobq.find_job($1, $2), 0)", queue, uniqueKey).Scan(&id)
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

// JobCounts has the number of jobs of a queue in each state, as the view jobq.queues counts them.
type JobCounts struct {
	Ready     int64 `json:"ready"`
	Delayed   int64 `json:"delayed"`
	Suspended int64 `json:"suspended"`
	Pending   int64 `json:"pending"`
	Active    int64 `json:"active"`
	Dead      int64 `json:"dead"`
}

// CountJobs counts the jobs of a queue without reading them. It is an error if there is no such
// queue.
func CountJobs(ctx context.Context, db DB, queue string) (c JobCounts, err error) {
	err = db.QueryRow(ctx, `SELECT ready, delayed, suspended, pending, active, dead
		FROM jobq.queues WHERE queue = $1`,
		queue).Scan(&c.Ready, &c.Delayed, &c.Suspended, &c.Pending, &c.Active, &c.Dead)
	return c, ofQueueRow(queue, err)
}

// ofQueueRow explains the error of a query for one row of the view jobq.queues.
func ofQueueRow(queue string, err error) error {
	if errors.Is(err, sql.ErrNoRows) {
		return fmt.Errorf("jobq: queue %q does not exist, or this role has no privilege on it", queue)
	}
	return withHint(err)
}

// CreateQueue creates a queue. It returns false if the queue exists. Without OnConflict, that queue
// gets the given settings, and keeps all others. Beside those of queues, it takes the options
// MaxAttempts, Timeout and GroupLease.
func CreateQueue(ctx context.Context, db DB, name string, options ...Option) (created bool, err error) {
	a, err := collect("create_queue", 0, options)
	if err != nil {
		return false, err
	}
	a.add("queue", "text", name)
	call, values := a.call()
	err = db.QueryRow(ctx, "SELECT "+call, values...).Scan(&created)
	return created, withHint(err)
}

// PauseQueue keeps workers from taking jobs of the queue. Running jobs continue. The reason can be
// empty.
func PauseQueue(ctx context.Context, db DB, name, reason string) error {
	var nothing *string
	return db.QueryRow(ctx, "SELECT jobq.pause_queue($1, nullif($2, ''))::text", name, reason).Scan(&nothing)
}

// ResumeQueue lets workers take jobs of a paused queue again.
func ResumeQueue(ctx context.Context, db DB, name string) error {
	var nothing *string
	return db.QueryRow(ctx, "SELECT jobq.resume_queue($1)::text", name).Scan(&nothing)
}

// Lease is the time in which a worker of the queue must finish a job or extend its lease.
func Lease(d time.Duration) Option { return ofQueue("lease", "interval", interval(d)) }

// Backoff says how the waits between attempts grow in the queue: "fixed", "linear", "exponential"
// or "exponential_jitter".
func Backoff(kind string) Option { return ofQueue("backoff", "text", kind) }

// BackoffBase is the first wait between attempts in the queue.
func BackoffBase(d time.Duration) Option { return ofQueue("backoff_base", "interval", interval(d)) }

// BackoffCap is the longest wait between attempts in the queue.
func BackoffCap(d time.Duration) Option { return ofQueue("backoff_cap", "interval", interval(d)) }

// Concurrency limits how many jobs of the queue run at a time, in all workers together.
func Concurrency(n int) Option { return ofQueue("concurrency", "int", fmt.Sprint(n)) }

// GroupConcurrency limits how many jobs of each GroupKey run at a time, in all workers together. The
// keys take turns. Without it, the jobs of a key run one after the other, in their order.
func GroupConcurrency(n int) Option { return ofQueue("group_concurrency", "int", fmt.Sprint(n)) }

// RateLimit limits how many jobs of the queue start in each RateInterval.
func RateLimit(n int) Option { return ofQueue("rate_limit", "int", fmt.Sprint(n)) }

// RateInterval is the interval of RateLimit. The default is a second.
func RateInterval(d time.Duration) Option { return ofQueue("rate_interval", "interval", interval(d)) }

// RateBurst is how much of RateLimit can be used at once after a pause.
func RateBurst(n int) Option { return ofQueue("rate_burst", "int", fmt.Sprint(n)) }

// KeepCompleted is how long the queue keeps finished jobs.
func KeepCompleted(d time.Duration) Option { return ofQueue("keep_completed", "interval", interval(d)) }

// KeepDead is how long the queue keeps dead letters.
func KeepDead(d time.Duration) Option { return ofQueue("keep_dead", "interval", interval(d)) }

// DeadLetterQueue gets a new job for each job of the queue that dies.
func DeadLetterQueue(name string) Option { return ofQueue("dead_letter_queue", "text", name) }

// MaxPayloadBytes limits the size of payloads, headers and results in the queue.
func MaxPayloadBytes(n int) Option { return ofQueue("max_payload_bytes", "int", fmt.Sprint(n)) }

// OnDead says what a group of the queue does after one of its jobs has died: "block" or "skip".
func OnDead(policy string) Option { return ofQueue("on_dead", "text", policy) }

// Setting gives CreateQueue any argument of the SQL function jobq.create_queue by its name, such as
// Setting("group_rate_limit", 10).
func Setting[T string | int | bool | time.Duration | []string](name string, value T) Option {
	if !settingName.MatchString(name) {
		return func(a *arguments) { a.err = fmt.Errorf("jobq: %q is not the name of a setting", name) }
	}
	kind, text := "text", fmt.Sprint(value)
	switch v := any(value).(type) {
	case int:
		kind = "int"
	case bool:
		kind = "boolean"
	case time.Duration:
		kind, text = "interval", interval(v)
	case []string:
		kind, text = "text[]", "{"+strings.Join(v, ",")+"}"
	}
	return ofQueue(name, kind, text)
}

var settingName = regexp.MustCompile("^[a-z]+(_[a-z]+)*$")

func ofQueue(name, kind, value string) Option { return only("create_queue", name, kind, value) }
