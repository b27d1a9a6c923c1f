package jobq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"jobq/internal/errtext"
)

// JobCounts holds the number of jobs in each state, for one queue.
type JobCounts struct {
	// Jobs waiting for a worker, or for their turn in a group.
	Ready int64 `json:"ready"`
	// Jobs waiting for their start time or next retry.
	Delayed int64 `json:"delayed"`
	// Jobs waiting for a signal or for child jobs.
	Suspended int64 `json:"suspended"`
	// Jobs waiting for dependencies or batch members.
	Pending int64 `json:"pending"`
	// Jobs that a worker has claimed.
	Active int64 `json:"active"`
	// Jobs that have failed permanently.
	Dead int64 `json:"dead"`
}

// QueueSettings is a queue's configuration. Unset values, such as an absent limit or the default
// BackoffCap, are zero. Change settings with [CreateQueue].
type QueueSettings struct {
	// The maximum number of attempts per job, including the first. Completing a workflow step
	// resets the count. Defaults to 25.
	MaxAttempts int `json:"max_attempts"`
	// How long a job stays assigned to a worker without a heartbeat. This determines how soon a
	// crashed worker's jobs run again, not how long a job may run. Defaults to 30 seconds.
	Lease time.Duration `json:"lease"`
	// The time limit for each attempt, regardless of heartbeats. Defaults to no limit.
	Timeout time.Duration `json:"timeout"`
	// Whether a worker crash uses up an attempt. Defaults to OnCrashAuto.
	OnCrash CrashPolicy `json:"on_crash"`
	// How the queue's retry delay grows. Defaults to BackoffExponentialJitter.
	Backoff BackoffStrategy `json:"backoff"`
	// The queue's first retry delay. Defaults to 1 second.
	BackoffBase time.Duration `json:"backoff_base"`
	// The queue's longest retry delay. Defaults to 10 minutes, or BackoffBase if that is longer.
	BackoffCap time.Duration `json:"backoff_cap"`
	// How many of the queue's jobs may run at once across all workers. Defaults to no limit.
	Concurrency int `json:"concurrency"`
	// How many jobs may start per RateInterval across all workers. Starts are evenly spaced and
	// weighted by job cost. Defaults to no limit.
	RateLimit int `json:"rate_limit"`
	// The period for RateLimit. Defaults to 1 second.
	RateInterval time.Duration `json:"rate_interval"`
	// How many jobs may start at once after an idle period. Defaults to what the rate limit allows
	// in 20 milliseconds, and at least 1.
	RateBurst int `json:"rate_burst"`
	// The name under which several queues share their concurrency and rate limits. Requires
	// Concurrency or RateLimit. By default, limits are not shared.
	LimitName string `json:"limit_name"`
	// Whether to protect low-priority jobs from starvation: one claim in eight then serves the
	// priority whose next job is the oldest. Defaults to false.
	Aging bool `json:"aging"`
	// How many jobs per group may run at once across all workers. This turns the queue's FIFO
	// groups into parallel groups, which do not preserve order. Unset by default.
	GroupConcurrency int `json:"group_concurrency"`
	// How many jobs per group may start per GroupRateInterval. Defaults to no limit.
	GroupRateLimit int `json:"group_rate_limit"`
	// The period for GroupRateLimit. Defaults to 1 second.
	GroupRateInterval time.Duration `json:"group_rate_interval"`
	// The lease duration for jobs in groups. Defaults to Lease.
	GroupLease time.Duration `json:"group_lease"`
	// The backlog size above which a group counts as big and is scheduled separately, so that it
	// does not delay other groups. Unset by default.
	IsolateAbove int `json:"isolate_above"`
	// What a FIFO group does while a job waits for its retry. Defaults to OnRetryHold.
	OnRetry GroupRetryPolicy `json:"on_retry"`
	// What a FIFO group does when a job fails permanently. Defaults to OnDeadBlock.
	OnDead GroupDeadPolicy `json:"on_dead"`
	// The size limit in bytes for each payload, set of headers, result, progress value and signal.
	// Defaults to 262,144 (256 KiB).
	MaxPayloadBytes int `json:"max_payload_bytes"`
	// How long the queue keeps completed, cancelled and expired jobs. Zero keeps none, and 100
	// years keeps them forever. Defaults to 1 day.
	KeepCompleted time.Duration `json:"keep_completed"`
	// Whether finished jobs keep their payloads, which Rerun needs. Dead jobs always do. Defaults
	// to true.
	KeepPayload bool `json:"keep_payload"`
	// How long the queue keeps dead jobs before deleting them. A job that blocks a FIFO group is
	// not deleted. Defaults to Forever.
	KeepDead time.Duration `json:"keep_dead"`
	// The queue that receives a new job whenever a job fails permanently. It must exist, and needs
	// its own handler. Defaults to none.
	DeadLetterQueue string `json:"dead_letter_queue"`
	// Whether to send a PostgreSQL NOTIFY on the channel jobq_<queue> when there is work. This
	// library's workers do not need it. Defaults to false.
	Notify bool `json:"notify"`
	// The events that the queue publishes for Subscribe, or AllEvents. Defaults to none.
	Events []EventName `json:"events"`
	// The number of dead jobs that triggers an alert. Defaults to no alert.
	AlertDead int `json:"alert_dead"`
	// The time window for AlertDead. By default, all of the queue's dead jobs count.
	AlertDeadInterval time.Duration `json:"alert_dead_interval"`
}

// QueueInfo is a snapshot of a queue's state, job counts and settings.
type QueueInfo struct {
	// The queue name.
	Name string `json:"queue"`
	// Whether the queue is paused.
	Paused bool `json:"paused"`
	// The reason given to PauseQueue, if any.
	PauseReason string `json:"pause_reason"`
	// How long the oldest ready job has waited, rounded down to whole seconds. Zero if no job is
	// ready.
	OldestReadyAge time.Duration `json:"oldest_ready_age"`
	// The number of jobs completed since PostgreSQL started.
	CompletedTotal int64 `json:"completed_total"`
	JobCounts
	QueueSettings
}

var queueAsJSON = rowAsJSON("oldest_ready_age", "lease", "timeout", "backoff_base", "backoff_cap",
	"rate_interval", "group_rate_interval", "group_lease", "keep_completed", "keep_dead",
	"alert_dead_interval") + fmt.Sprintf(
	` || CASE WHEN keep_dead IS NULL THEN jsonb '{"keep_dead": %d}' ELSE '{}' END`, Forever)

// GetQueue fetches a queue's state, job counts and settings. It returns the queue, or nil if it
// does not exist yet. It returns an error if your role can neither see the queue nor create it
// (SQLSTATE 42704).
func GetQueue(ctx context.Context, db DB, name string) (*QueueInfo, error) {
	return readQueue[QueueInfo](ctx, db, name, queueAsJSON)
}

// CountJobs counts a queue's jobs by state. It returns the counts, which are all 0 if the queue
// does not exist yet. It returns an error if your role can neither see the queue nor create it
// (SQLSTATE 42704).
func CountJobs(ctx context.Context, db DB, queue string) (JobCounts, error) {
	counts, err := readQueue[JobCounts](ctx, db, queue,
		"SELECT to_json(c) FROM (SELECT ready, delayed, suspended, pending, active, dead) c")
	return *cmp.Or(counts, &JobCounts{}), err
}

// readQueue evaluates a JSON expression on the queue's row in jobq.queues (aliased v), and decodes
// the result. It returns nil if the queue has not been created yet.
func readQueue[T any](ctx context.Context, db DB, queue, expression string) (row *T, err error) {
	query := "(SELECT (" + expression + ")::text FROM jobq.queues v WHERE queue = $1)"
	exists, err := queryIfQueueExists(ctx, db, queue, jsonScanner{&row}, query, queue)
	if exists && row == nil {
		return nil, queueNotFoundError(queue)
	}
	return row, err
}

func queueNotFoundError(name string) error {
	return fmt.Errorf("jobq: queue %q does not exist, or this role has no privileges on it: "+
		"create it with CreateQueue, or have its owner run jobq.grant_queue()", name)
}

// ListQueues returns all queues on which your role has a privilege, sorted by name.
func ListQueues(ctx context.Context, db DB) (queues []QueueInfo, err error) {
	query := `SELECT coalesce(json_agg(` + queueAsJSON + ` ORDER BY queue COLLATE "C"), '[]')::text
		FROM jobq.queues v`
	err = db.QueryRow(ctx, query).Scan(jsonScanner{&queues})
	return queues, errtext.WithHint(err)
}

// CreateQueue creates a queue, or updates its settings.
//
// It is safe to call on every application start. For an existing queue, only the settings you pass
// change, and they also apply to jobs already in the queue. Incompatible settings fail with
// SQLSTATE 22023.
//
// It accepts queue options such as [Concurrency] and [RateLimit], as well as [MaxAttempts],
// [Timeout], [GroupLease] and [OnConflict]. Use [Setting] for any other setting, and [Reset] to
// restore a default.
//
// It returns true if the queue was created, or false if it already existed.
func CreateQueue(
	ctx context.Context, db DB, name string, options ...QueueOption,
) (created bool, err error) {
	a, err := newCallWithOptions("create_queue", 0, combineOptions(options))
	if err != nil {
		return false, err
	}
	a.translateForever()
	a.add("queue", "text", name)
	call, values := a.toSQL()
	err = db.QueryRow(ctx, "SELECT "+call, values...).Scan(&created)
	return created, errtext.WithHint(err)
}

// PauseQueue stops all workers from claiming a queue's jobs until [ResumeQueue].
//
// Running jobs continue, and you can still enqueue. A missing queue is created, if your role may
// create queues. The reason is a note for operators, and may be empty.
func PauseQueue(ctx context.Context, db DB, name, reason string) error {
	return queryCreatingQueue(ctx, db, name, nil,
		"jobq.pause_queue($1, nullif($2, ''))", name, reason)
}

// ResumeQueue lets workers claim a paused queue's jobs again, and clears its cool-down.
func ResumeQueue(ctx context.Context, db DB, name string) error {
	_, err := queryIfQueueExists(ctx, db, name, nil, "jobq.resume_queue($1)", name)
	return err
}

// DropQueue permanently deletes a queue and its history.
//
// With force, it also deletes unfinished jobs, dead jobs and schedules. Otherwise the call fails if
// the queue has such jobs (SQLSTATE 55006) or schedules (2BP01).
//
// It returns whether the queue existed.
func DropQueue(ctx context.Context, db DB, name string, force bool) (existed bool, err error) {
	return queryIfQueueExists(ctx, db, name, nil, "jobq.drop_queue($1, $2)", name, force)
}

// States sets the states to purge: [StateReady], [StateDelayed], [StateSuspended], [StatePending],
// [StateDead] or [StateCompleted], which includes cancelled and expired jobs. The default is ready
// and delayed. An empty list matches no jobs.
func States(states ...JobState) PurgeOption { return setArg("states", "text[]", textArray(states)) }

// Limit sets the maximum number of jobs to purge or retry, which must be at least 1, and for
// [RetryDeadJobs] at most 1,000,000. The default is no limit.
func Limit(jobs int) LimitOption { return setArg("max_jobs", "int", fmt.Sprint(jobs)) }

// JobIDs restricts [RetryDeadJobs] to these jobs. An empty list matches none.
func JobIDs(ids ...int64) RetryDeadOption {
	return optionFunc(func(a *sqlCall) {
		a.add("job_ids", "bigint[]", intArray(ids))
		a.err = errors.Join(a.err, checkJobIDs(ids...))
	})
}

// ErrorKind restricts [RetryDeadJobs] to jobs with this error kind, as found in [JobInfo].
func ErrorKind(kind string) RetryDeadOption { return setArg("error_kind", "text", kind) }

// KeepSteps sets whether [RetryDeadJobs] keeps completed workflow steps. With false, every step
// runs again. The default is true.
func KeepSteps(keep bool) RetryDeadOption {
	return setArg("keep_steps", "boolean", fmt.Sprint(keep))
}

// PurgeQueue permanently deletes a queue's jobs by state: by default, all ready and delayed jobs.
//
// Running jobs, and jobs locked by another transaction, are skipped. The options are [States] and
// [Limit].
//
// It returns the number of jobs deleted.
func PurgeQueue(ctx context.Context, db DB, queue string, options ...PurgeOption) (int64, error) {
	return runBulkChange(ctx, db, "purge_queue", queue, combineOptions(options))
}

// RetryDeadJobs retries a queue's dead jobs with a fresh set of attempts.
//
// Jobs keep their IDs and failure history. Jobs that are locked, or whose unique key is in use, are
// skipped: see the SQL function jobq.redrive. So are jobs that died over 30 days ago, unless you
// pass their IDs. The options are [JobIDs], [ErrorKind], [KeepSteps] and [Limit].
//
// It returns the number of jobs retried.
func RetryDeadJobs(
	ctx context.Context, db DB, queue string, options ...RetryDeadOption,
) (int64, error) {
	return runBulkChange(ctx, db, "redrive", queue, combineOptions(options))
}

// runBulkChange calls a SQL function that modifies a queue's jobs, and returns the number affected.
func runBulkChange(
	ctx context.Context, db DB, function, queue string, options optionFunc,
) (count int64, err error) {
	a, err := newCallWithOptions(function, 0, options)
	if err != nil {
		return 0, err
	}
	a.add("queue", "text", queue)
	call, values := a.toSQL()
	_, err = queryIfQueueExists(ctx, db, queue, &count, call, values...)
	return count, err
}
