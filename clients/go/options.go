package jobq

import (
	"fmt"
	"maps"
	"time"
)

// Delay sets how long to wait before the job can start. The default is no delay. It overrides an
// earlier [RunAt].
func Delay(d time.Duration) DelayOption {
	return setStartTime("delay", "interval", formatInterval(d))
}

// RunAt sets the earliest time at which the job can start. A past time means now. It overrides an
// earlier [Delay].
func RunAt(t time.Time) ChildOption {
	return setStartTime("run_at", "timestamptz", t.Format(time.RFC3339Nano))
}

const defaultPriority = 1000

// Priority sets the job's priority, from -32768 to 32767. Lower numbers start first. The default is
// 1000.
func Priority(n int) JobOption { return setArg("priority", "int", fmt.Sprint(n)) }

// GroupKey sets the job's group, up to 256 bytes. Within a queue, jobs with the same key run one at
// a time in commit order (a FIFO group), unless the queue sets [GroupConcurrency]. The default is
// no group.
func GroupKey(key string) JobOption { return setArgPerJob("group_key", "text", key) }

// GroupKeys sets the group key of each job in [Definition.EnqueueMany], in payload order. Use ""
// for a job without a group.
func GroupKeys(keys ...string) EnqueueManyOption { return setKeys("group_keys", keys) }

// UniqueKey sets the key that deduplicates jobs, up to 256 bytes. While a job is waiting or
// running, no other job with its key is added to the queue. See [OnConflict].
func UniqueKey(key string) UniqueKeyOption { return setArgPerJob("unique_key", "text", key) }

// UniqueKeys sets the unique key of each job in [Definition.EnqueueMany], in payload order. Use ""
// for a job without a key.
func UniqueKeys(keys ...string) EnqueueManyOption { return setKeys("unique_keys", keys) }

// UniqueFor sets how long the unique key stays reserved after the enqueue, even if the job finishes
// sooner. Use it to throttle jobs. It requires a unique key.
func UniqueFor(d time.Duration) ChildOption {
	return setArg("unique_for", "interval", formatInterval(d))
}

// MaxDelay sets the longest time that repeated [ConflictReplace] enqueues can postpone a job,
// counted from its first enqueue. Use it to bound debouncing. The default is no limit.
func MaxDelay(d time.Duration) EnqueueOption {
	return setArg("max_delay", "interval", formatInterval(d))
}

// OnConflict sets what happens if a job's unique key is taken, or if a schedule or queue already
// exists. The default is [ConflictKeep] for jobs, [ConflictError] for batches, and
// [ConflictReplace] for schedules and queues. A key from [Definition.WithUniqueKey] has no default.
func OnConflict(policy ConflictPolicy) JobOrQueueOption {
	return setArg("on_conflict", "text", string(policy))
}

// MaxAttempts sets the maximum number of attempts, including the first. Completing a workflow step
// resets the count. A job defaults to its handler's definition, and then to its queue's setting,
// which is 25 unless changed. A [Step] has no limit of its own by default.
func MaxAttempts(n int) MaxAttemptsOption { return setArg("max_attempts", "int", fmt.Sprint(n)) }

// Timeout sets the time limit for each attempt, after which the attempt fails. A job defaults to
// its handler's definition, and then to its queue's setting, which is no limit unless changed.
func Timeout(d time.Duration) JobOrQueueOption {
	return setArg("timeout", "interval", formatInterval(d))
}

// ExpiresIn sets the job's time to live (TTL): it expires if it is still waiting after this time.
// It must be longer than any delay. By default, jobs do not expire.
func ExpiresIn(d time.Duration) JobOption {
	return setArg("expires_in", "interval", formatInterval(d))
}

// After sets the IDs of the jobs that this job depends on, from any queue. It stays pending until
// all of them have completed.
func After(jobs ...int64) EnqueueOption {
	return setArg("after", "bigint[]", intArray(jobs))
}

// AfterDead sets what happens if a dependency finishes without completing. The default is
// [AfterDeadWait].
func AfterDead(policy AfterDeadPolicy) EnqueueOption {
	return setArg("after_dead", "text", string(policy))
}

// Batch sets the batch to add the job to, using the ID from [Definition.OpenBatch].
func Batch(batch int64) EnqueueOption { return setArg("batch", "bigint", fmt.Sprint(batch)) }

// GroupLease sets the lease duration for the job's group, when the lease starts with this job. The
// default is the group's or queue's setting. With [CreateQueue], it sets that queue setting.
func GroupLease(d time.Duration) GroupLeaseOption {
	return setArg("group_lease", "interval", formatInterval(d))
}

// Cost sets how much each attempt counts against the queue's and group's rate limits. The default
// is 1.
func Cost(n int) JobOption { return setArgPerJob("cost", "int", fmt.Sprint(n)) }

// Costs sets the cost of each job in [Definition.EnqueueMany], in payload order.
func Costs(costs ...int) EnqueueManyOption { return setArg("costs", "int[]", intArray(costs)) }

// Headers sets the job's metadata, such as a trace or tenant ID, stored as a JSON object. Handlers
// read it with [Job.Header].
func Headers(headers map[string]any) JobOption {
	return optionFunc(func(a *sqlCall) { maps.Copy(a.headers, headers) })
}

// ScheduleName sets the schedule's name. The default is the job name.
func ScheduleName(name string) ScheduleOption { return setArg("name", "text", name) }

// Timezone sets the time zone of the cron expression, such as "Europe/Berlin". The default is UTC.
func Timezone(name string) ScheduleOption { return setArg("timezone", "text", name) }

// Missed sets what a schedule does about runs missed during downtime. The default is [MissedLast].
func Missed(policy MissedPolicy) ScheduleOption { return setArg("missed", "text", string(policy)) }

// Overlap sets what a schedule does while its previous job is unfinished. The default is
// [OverlapAllow].
func Overlap(policy OverlapPolicy) ScheduleOption {
	return setArg("overlap", "text", string(policy))
}

// Jitter sets the maximum random delay added to each scheduled job, to spread the load. The default
// is none.
func Jitter(d time.Duration) ScheduleOption {
	return setArg("jitter", "interval", formatInterval(d))
}
