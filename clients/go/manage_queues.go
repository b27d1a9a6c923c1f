package jobq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// JobCounts has the number of a queue's jobs in each state, as the view jobq.queues counts them.
type JobCounts struct {
	Ready     int64 `json:"ready"`
	Delayed   int64 `json:"delayed"`
	Suspended int64 `json:"suspended"`
	Pending   int64 `json:"pending"`
	Active    int64 `json:"active"`
	Dead      int64 `json:"dead"`
}

// QueueSettings are the arguments of the SQL function jobq.create_queue, whose reference describes
// them. A setting without a value, such as an absent limit or the default BackoffCap, is zero.
type QueueSettings struct {
	MaxAttempts       int           `json:"max_attempts"`
	Lease             time.Duration `json:"lease"`
	Timeout           time.Duration `json:"timeout"`
	OnCrash           string        `json:"on_crash"`
	Backoff           string        `json:"backoff"`
	BackoffBase       time.Duration `json:"backoff_base"`
	BackoffCap        time.Duration `json:"backoff_cap"`
	Concurrency       int           `json:"concurrency"`
	RateLimit         int           `json:"rate_limit"`
	RateInterval      time.Duration `json:"rate_interval"`
	RateBurst         int           `json:"rate_burst"`
	LimitName         string        `json:"limit_name"`
	Aging             bool          `json:"aging"`
	GroupConcurrency  int           `json:"group_concurrency"`
	GroupRateLimit    int           `json:"group_rate_limit"`
	GroupRateInterval time.Duration `json:"group_rate_interval"`
	GroupLease        time.Duration `json:"group_lease"`
	IsolateAbove      int           `json:"isolate_above"`
	OnRetry           string        `json:"on_retry"`
	OnDead            string        `json:"on_dead"`
	MaxPayloadBytes   int           `json:"max_payload_bytes"`
	KeepCompleted     time.Duration `json:"keep_completed"`
	KeepPayload       bool          `json:"keep_payload"`
	KeepDead          time.Duration `json:"keep_dead"`
	DeadLetterQueue   string        `json:"dead_letter_queue"`
	Notify            bool          `json:"notify"`
	Events            []string      `json:"events"`
	AlertDead         int           `json:"alert_dead"`
	AlertDeadInterval time.Duration `json:"alert_dead_interval"`
}

// QueueInfo is a queue with its job counts and settings.
type QueueInfo struct {
	Name           string        `json:"queue"`
	Paused         bool          `json:"paused"`
	PauseReason    string        `json:"pause_reason"`
	OldestReadyAge time.Duration `json:"oldest_ready_age"` // whole seconds; zero if none is ready
	CompletedTotal int64         `json:"completed_total"`  // since PostgreSQL started
	JobCounts
	QueueSettings
}

var queueAsJSON = rowAsJSON("oldest_ready_age", "lease", "timeout", "backoff_base", "backoff_cap",
	"rate_interval", "group_rate_interval", "group_lease", "keep_completed", "keep_dead",
	"alert_dead_interval")

// GetQueue returns a queue, or nil if nothing has created it yet. A role that may not create queues
// gets an error instead of nil, as it does for a queue on which it has no privilege.
func GetQueue(ctx context.Context, db DB, name string) (*QueueInfo, error) {
	return queueRow[QueueInfo](ctx, db, name, queueAsJSON)
}

// CountJobs counts a queue's jobs without reading them. The counts are zero if nothing has created
// the queue yet. The errors are those of GetQueue.
func CountJobs(ctx context.Context, db DB, queue string) (JobCounts, error) {
	counts, err := queueRow[JobCounts](ctx, db, queue,
		"SELECT to_json(c) FROM (SELECT ready, delayed, suspended, pending, active, dead) c")
	return *cmp.Or(counts, &JobCounts{}), err
}

// queueRow decodes a JSON expression over the queue's row v of the view jobq.queues.
func queueRow[T any](ctx context.Context, db DB, queue, expression string) (row *T, err error) {
	query := "(SELECT (" + expression + ")::text FROM jobq.queues v WHERE queue = $1)"
	exists, err := ifQueueExists(ctx, db, queue, jsonInto{&row}, query, queue)
	if exists && row == nil {
		return nil, invisibleQueue(queue)
	}
	return row, err
}

func invisibleQueue(name string) error {
	return fmt.Errorf("jobq: queue %q does not exist, or this role has no privilege on it", name)
}

// ListQueues returns the queues on which the role has a privilege, sorted by name.
func ListQueues(ctx context.Context, db DB) (queues []QueueInfo, err error) {
	query := `SELECT coalesce(json_agg(` + queueAsJSON + ` ORDER BY queue COLLATE "C"), '[]')::text
		FROM jobq.queues v`
	err = db.QueryRow(ctx, query).Scan(jsonInto{&queues})
	return queues, withHint(err)
}

// CreateQueue creates a queue. It returns false if the queue exists. Without OnConflict, that queue
// gets the given settings, and keeps all others; use Reset to remove one. Besides the queue
// options, it takes MaxAttempts, Timeout and GroupLease.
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

// PauseQueue keeps workers from taking the queue's jobs. Running jobs continue. The reason can be
// empty. Like Enqueue, it creates a missing queue if the role may.
func PauseQueue(ctx context.Context, db DB, name, reason string) error {
	return creatingQueue(ctx, db, name, nil, "jobq.pause_queue($1, nullif($2, ''))", name, reason)
}

// ResumeQueue lets workers take jobs of a paused queue again.
func ResumeQueue(ctx context.Context, db DB, name string) error {
	_, err := ifQueueExists(ctx, db, name, nil, "jobq.resume_queue($1)", name)
	return err
}

// DropQueue removes a queue and its history, and returns whether the queue existed. If the queue
// has unfinished jobs, dead jobs or schedules, force deletes them, and otherwise the call fails.
func DropQueue(ctx context.Context, db DB, name string, force bool) (existed bool, err error) {
	return ifQueueExists(ctx, db, name, nil, "jobq.drop_queue($1, $2)", name, force)
}

// States selects the jobs that PurgeQueue deletes: "ready", "delayed", "suspended", "pending",
// "dead", or "completed", which includes cancelled and expired jobs. No state selects no job.
func States(states ...string) Option { return only("purge_queue", "states", "text[]", words(states)) }

// Limit is the maximum number of jobs for PurgeQueue or RetryDeadJobs. It must be at least 1.
func Limit(jobs int) Option { return set("max_jobs", "int", fmt.Sprint(jobs)) }

// JobIDs restricts RetryDeadJobs to these jobs. No id selects no job.
func JobIDs(ids ...int64) Option { return set("job_ids", "bigint[]", numbers(ids)) }

// ErrorKind restricts RetryDeadJobs to the jobs with this JobInfo.ErrorKind.
func ErrorKind(kind string) Option { return set("error_kind", "text", kind) }

// KeepSteps says whether RetryDeadJobs keeps completed workflow steps. The default is true.
func KeepSteps(keep bool) Option { return set("keep_steps", "boolean", fmt.Sprint(keep)) }

// PurgeQueue deletes a queue's ready and delayed jobs, and returns their number. It never deletes
// running jobs. Its options are States and Limit.
func PurgeQueue(ctx context.Context, db DB, queue string, options ...Option) (int64, error) {
	return changeJobs(ctx, db, "purge_queue", queue, options)
}

// RetryDeadJobs makes a queue's dead jobs ready again with all their attempts, and returns their
// number. Its options are JobIDs, ErrorKind, KeepSteps and Limit, whose default and maximum is one
// million. It calls the SQL function jobq.redrive, whose reference lists the jobs that it skips.
func RetryDeadJobs(ctx context.Context, db DB, queue string, options ...Option) (int64, error) {
	return changeJobs(ctx, db, "redrive", queue, []Option{Limit(1_000_000)}, options)
}

// changeJobs calls a SQL function that returns how many of the queue's jobs it has changed.
func changeJobs(
	ctx context.Context, db DB, function, queue string, options ...[]Option,
) (count int64, err error) {
	a, err := collect(function, 0, options...)
	if err != nil {
		return 0, err
	}
	if len(a.headers) > 0 {
		return 0, errors.New("jobq: the option Headers cannot select jobs")
	}
	a.add("queue", "text", queue)
	call, values := a.call()
	_, err = ifQueueExists(ctx, db, queue, &count, call, values...)
	return count, err
}
