-- Queue management functions and the queues view.

CREATE FUNCTION jobq.create_queue(queue text, max_attempts int DEFAULT NULL,
	lease interval DEFAULT NULL, timeout interval DEFAULT NULL, on_crash text DEFAULT NULL,
	backoff text DEFAULT NULL, backoff_base interval DEFAULT NULL,
	backoff_cap interval DEFAULT NULL,
	concurrency int DEFAULT NULL, rate_limit int DEFAULT NULL, rate_interval interval DEFAULT NULL,
	rate_burst int DEFAULT NULL, limit_name text DEFAULT NULL, aging boolean DEFAULT NULL,
	group_concurrency int DEFAULT NULL, group_rate_limit int DEFAULT NULL,
	group_rate_interval interval DEFAULT NULL, group_lease interval DEFAULT NULL,
	on_retry text DEFAULT NULL, on_dead text DEFAULT NULL, isolate_above int DEFAULT NULL,
	max_payload_bytes int DEFAULT NULL, keep_completed interval DEFAULT NULL,
	keep_payload boolean DEFAULT NULL, keep_dead interval DEFAULT NULL,
	dead_letter_queue text DEFAULT NULL, notify boolean DEFAULT NULL, events text[] DEFAULT NULL,
	alert_dead int DEFAULT NULL, alert_dead_interval interval DEFAULT NULL,
	on_conflict text DEFAULT NULL, reset text[] DEFAULT '{}')
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_create_queue';
COMMENT ON FUNCTION jobq.create_queue IS
'Creates a queue, or updates its settings if it already exists. Returns true if the queue is new,
and false otherwise. Passing NULL is the same as omitting a setting.

Arguments:
- queue: Case-sensitive name, 1 to 128 bytes. Must not contain control characters or end with `*`.
- max_attempts: Maximum number of attempts, including the first, 1 to 1,000,000. Completing a new
  workflow step resets the count. Default: 25.
- lease: Time a worker has to finish a job or send a heartbeat, 1 ms to 30 days. Default: 30
  seconds.
- timeout: Time limit per attempt, regardless of heartbeats, 1 ms to 100 years. Default: none.
- on_crash: What to do when a lease expires with no outcome. `retry` runs the job again without
  using an attempt, until it has crashed 5 times in a row. `fail` counts a failed attempt. Default:
  `auto`, which means `fail` if max_attempts is 1 and `retry` otherwise.
- backoff: Retry delay strategy: `fixed`, `linear`, `exponential` or exponential_jitter (the
  default).
- backoff_base: Initial retry delay, 0 to 100 years. Default: 1 second.
- backoff_cap: Maximum retry delay, 0 to 100 years. Default: 10 minutes or backoff_base, whichever
  is longer.
- concurrency: Maximum number of jobs running at once, 1 to 1,000,000. Default: unlimited.
- rate_limit, rate_interval: Maximum number of job starts (at least 1) per interval (1 ms to 100
  years), evenly spaced. A job with a cost of 5 counts as five jobs. Default: unlimited, with an
  interval of 1 second.
- rate_burst: Number of jobs that can start at once after an idle period, at least 1. Default: 20 ms
  worth of the rate limit, but at least 1.
- limit_name: Queues with the same limit name share their concurrency and rate limits, 1 to 128
  bytes. Requires `concurrency` or rate_limit. Default: not shared.
- aging: Prevents starvation by having one dequeue in eight serve the priority whose next job is
  oldest. Default: false.
- group_concurrency: Switches to parallel groups, each running up to this many jobs at once in
  priority order, 1 to 1,000,000. on_retry is then `pass` and on_dead is `skip`. Default: FIFO
  groups.
- group_rate_limit, group_rate_interval: Maximum number of job starts in each group (at least 1) per
  interval (1 ms to 100 years), evenly spaced. Default: unlimited, with an interval of 1 second.
- group_lease: Lease duration for grouped jobs, 1 ms to 30 days. Default: same as `lease`.
- on_retry: What a group does during a failed job''s backoff. `hold` (the default) waits, and `pass`
  runs the next job.
- on_dead: What a group does when a job dies. `block` (the default) waits for unblock_group(), and
  `skip` runs the next job.
- isolate_above: Groups whose backlog exceeds this size are scheduled separately, so that they do
  not delay smaller groups, 1 to 100,000. Default: off.
- max_payload_bytes: Size limit for each payload, headers object, result, progress value and signal,
  both as `jsonb` and as text, 1 to 268,435,455. Default: 262,144.
- keep_completed: Retention for completed, cancelled and expired jobs, from 0 (no history) to 100
  years (forever). Default: 1 day.
- keep_payload: Whether the history retains payloads. If false, `payload` is NULL for finished jobs.
  Dead jobs always keep their payloads. Default: true.
- keep_dead: Retention for dead jobs, from 0 to 100 years. A job that blocks a group is kept
  regardless. Default: forever, which the queues view shows as NULL.
- dead_letter_queue: Queue that receives a new job whenever a job dies. Dead-letter queues must not
  form a cycle. Default: none.
- notify: Whether to send a NOTIFY when the queue has work. The channel is `jobq_` followed by the
  queue name, truncated to 63 bytes. One notification can cover many jobs. Default: false.
- events: Names of the events to publish, or `all`. Default: none.
- alert_dead, alert_dead_interval: Raises an alert when the queue has this many dead jobs (at least
  1) or, if you set an interval (1 ms to 100 years), when this many die within it. Default: no
  alert.
- on_conflict: What to do if the queue exists. By default, the settings you pass are applied and the
  rest are unchanged. `keep` changes nothing, and `error` raises 42710.
- reset: Names of settings to restore to their defaults, for example to remove a limit. Resetting
  rate_limit also resets rate_burst, and resetting alert_dead also resets alert_dead_interval.

Updating an existing queue requires the same privileges as alter_queue(). A call that changes
nothing takes no lock.

If the queue''s owner no longer exists, a call by the database owner or a superuser without
on_conflict takes over the queue and its orphaned schedules. Orphaned in-database handlers then need
to be confirmed with set_handler().

Errors:
- 42501 if another role owns the queue, unless on_conflict is `keep` or that role is a superuser,
  the database owner or a role whose privileges you have.
- 42704 if the dead-letter queue does not exist.
- 22023 if the settings are incompatible.
- 55000 if you turn group_concurrency on or off while any group is not idle. Delayed and pending
  jobs join their groups later, under the new setting.';

CREATE FUNCTION jobq._can_create_queue(queue text)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_can_create_queue';
COMMENT ON FUNCTION jobq._can_create_queue IS
'Internal: returns true if the queue does not exist and the user can create queues. Checking this
before enqueueing lets a client create queues on demand without aborting its transaction. Errors:
22004 if queue is NULL.';

CREATE FUNCTION jobq.alter_queue(queue text, max_attempts int DEFAULT NULL,
	lease interval DEFAULT NULL, timeout interval DEFAULT NULL, on_crash text DEFAULT NULL,
	backoff text DEFAULT NULL, backoff_base interval DEFAULT NULL,
	backoff_cap interval DEFAULT NULL,
	concurrency int DEFAULT NULL, rate_limit int DEFAULT NULL, rate_interval interval DEFAULT NULL,
	rate_burst int DEFAULT NULL, limit_name text DEFAULT NULL, aging boolean DEFAULT NULL,
	group_concurrency int DEFAULT NULL, group_rate_limit int DEFAULT NULL,
	group_rate_interval interval DEFAULT NULL, group_lease interval DEFAULT NULL,
	on_retry text DEFAULT NULL, on_dead text DEFAULT NULL, isolate_above int DEFAULT NULL,
	max_payload_bytes int DEFAULT NULL, keep_completed interval DEFAULT NULL,
	keep_payload boolean DEFAULT NULL, keep_dead interval DEFAULT NULL,
	dead_letter_queue text DEFAULT NULL, notify boolean DEFAULT NULL, events text[] DEFAULT NULL,
	alert_dead int DEFAULT NULL, alert_dead_interval interval DEFAULT NULL,
	reset text[] DEFAULT '{}')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_alter_queue';
COMMENT ON FUNCTION jobq.alter_queue IS
'Changes a queue''s settings, including for jobs already in the queue. See create_queue() for the
settings and errors. NULL leaves a setting unchanged; to restore its default, list it in `reset`.

max_attempts and timeout apply only to jobs for which neither the job nor its handler sets one.';

CREATE FUNCTION jobq.rename_queue(queue text, new_name text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_rename_queue';
COMMENT ON FUNCTION jobq.rename_queue IS
'Renames a queue. Its jobs and settings are preserved, and queues that use it as their dead-letter
queue continue to do so. You must own the queue and be allowed to create queues.

Errors: 42710 if new_name is taken; 22023 if it is invalid.';

CREATE FUNCTION jobq.drop_queue(queue text, force boolean DEFAULT false)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drop_queue';
COMMENT ON FUNCTION jobq.drop_queue IS
'Deletes a queue along with its history and grants. The call waits for transactions that have locked
any of its jobs.

By default, it refuses to drop a queue that has waiting, active or dead jobs, or that a schedule
uses. `force => true` deletes those jobs and schedules too. Workers still running its jobs then get
JQ001, and in-database handlers are interrupted.

Errors: 55006 if the queue has jobs; 2BP01 if a schedule uses it or, even with `force`, if it is
another queue''s dead-letter queue; 22004 if `force` is NULL.';

CREATE FUNCTION jobq.pause_queue(queue text, reason text DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_pause_queue';
COMMENT ON FUNCTION jobq.pause_queue IS
'Stops a queue''s jobs from starting until you call resume_queue(). Running jobs continue, you can
still enqueue, and delays keep counting down.

The queues view shows who paused the queue, when, and the `reason` (1 to 1,000 bytes). Pausing again
with a new reason replaces all three.';

CREATE FUNCTION jobq.resume_queue(queue text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_resume_queue';
COMMENT ON FUNCTION jobq.resume_queue IS
'Resumes a paused queue. It also lifts any cool-down on the queue and on queues that share its
limit_name, and clears the debt that job costs have left in its own and its shared rate limit.';

CREATE FUNCTION jobq.purge_queue(queue text, states text[] DEFAULT '{ready,delayed}',
	max_jobs int DEFAULT 2147483647)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_purge_queue';
COMMENT ON FUNCTION jobq.purge_queue IS
'Permanently deletes a queue''s jobs in the given states, and returns how many it deleted.

Arguments:
- states: Any of `ready`, `delayed`, `suspended`, `pending`, `dead`, `completed` and `lost`.
  `completed` covers the entire history, including cancelled and expired jobs. `lost` clears the
  records of jobs that were deleted directly from jobq''s tables. NULL deletes nothing.
- max_jobs: Maximum number to delete, going through the states in order. Use it to empty a large
  queue gradually.

Jobs locked by another transaction are skipped. Deleting a dead job that blocks a group unblocks the
group.

Errors: 22023 if a state is unknown or `active`, or max_jobs is less than 1; 22004 if max_jobs or a
state is NULL.';

-- The counts normally come from shared memory. We fall back to counting table rows only if the
-- counters are not initialized, for example right after server startup.
CREATE FUNCTION jobq_internal.queue_counts(queue_id int)
	RETURNS TABLE (ready bigint, delayed bigint, suspended bigint, pending bigint,
		active bigint, dead bigint, suspects bigint, enqueued_total bigint, completed_total bigint,
		failed_total bigint, retried_total bigint, dead_total bigint, cancelled_total bigint,
		expired_leases_total bigint, expired_total bigint, crashes_total bigint,
		next_due timestamptz, exact boolean, totals_since timestamptz)
	LANGUAGE C ROWS 1 AS 'MODULE_PATHNAME', 'jobq_queue_counts';
COMMENT ON FUNCTION jobq_internal.queue_counts IS
'Internal: returns counts and totals for the queues view. After startup, exact is false and the call
counts table rows until the scheduler has initialized the counters. totals_since is when the totals
were reset.';

CREATE FUNCTION jobq_internal.oldest_ready_age(queue_id int)
	RETURNS interval LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_oldest_ready_age';
COMMENT ON FUNCTION jobq_internal.oldest_ready_age IS
'Internal: computes queues.oldest_ready_age for a queue visible to the current user.';

CREATE VIEW jobq.queues WITH (security_barrier) AS
SELECT q.name AS queue,
	q.paused,
	c.ready,
	c.delayed,
	c.suspended,
	c.pending,
	c.active,
	c.dead,
	date_trunc('second', jobq_internal.oldest_ready_age(q.id)) AS oldest_ready_age,
	c.next_due AS next_due_at,
	c.suspects,
	c.enqueued_total,
	c.completed_total,
	c.failed_total,
	c.retried_total,
	c.dead_total,
	c.cancelled_total,
	c.expired_leases_total,
	c.expired_total,
	c.crashes_total,
	CASE WHEN jobq_internal.may_see(d.id) THEN d.name END AS dead_letter_queue,
	q.max_attempts,
	q.lease,
	q.timeout,
	q.backoff,
	q.backoff_base,
	q.backoff_cap,
	q.keep_completed,
	q.keep_dead,
	q.max_payload_bytes,
	q.notify,
	CASE WHEN q.group_concurrency IS NULL THEN q.on_retry ELSE 'pass' END AS on_retry,
	CASE WHEN q.group_concurrency IS NULL THEN q.on_dead ELSE 'skip' END AS on_dead,
	q.group_concurrency,
	q.group_rate_limit,
	q.group_rate_interval,
	q.group_lease,
	q.isolate_above,
	q.events,
	q.alert_dead,
	q.alert_dead_interval,
	q.concurrency,
	q.rate_limit,
	q.rate_interval,
	q.rate_burst,
	q.limit_name,
	q.aging,
	q.on_crash,
	q.keep_payload,
	q.owner::text,
	q.created AS created_at,
	c.exact,
	c.totals_since AS totals_reset_at,
	jobq_internal.queue_privileges(q.id) AS privileges,
	p.since AS paused_at,
	p.paused_by,
	CASE WHEN jobq_internal.may_see(q.id) THEN p.reason END AS pause_reason,
	(SELECT max(w.until) FROM jobq_internal.cool_down w
		WHERE w.queue_id = q.id AND w.group_key = '' AND w.until > jobq.clock())
		AS cool_down_ends_at,
	q.commands IS NOT NULL AS runs_commands
FROM jobq_internal.queue q
	LEFT JOIN jobq_internal.queue_counts(q.id) c ON true
	LEFT JOIN jobq_internal.queue d ON d.id = q.dead_letter_queue
	LEFT JOIN jobq_internal.pause p ON p.queue_id = q.id AND p.group_key = '' AND q.paused
WHERE jobq_internal.may_see(q.id);
COMMENT ON VIEW jobq.queues IS
'Lists queues with their job counts, settings and owning role (`owner`). The counts come from shared
memory, so the view does not scan jobs.

Settings columns are named after the create_queue() arguments. Columns ending in `_total` are
cumulative since totals_reset_at, and count jobs unless noted otherwise.';
COMMENT ON COLUMN jobq.queues.ready IS
'Jobs available now, plus jobs in group backlogs. Excludes a group''s first job if it is delayed or
suspended.';
COMMENT ON COLUMN jobq.queues.delayed IS 'Jobs waiting for their start time or a retry.';
COMMENT ON COLUMN jobq.queues.suspended IS
'Started jobs waiting for a signal, a timer or other jobs.';
COMMENT ON COLUMN jobq.queues.pending IS 'Jobs waiting for dependencies, and open batches.';
COMMENT ON COLUMN jobq.queues.active IS 'Jobs leased to a worker or in-database handler.';
COMMENT ON COLUMN jobq.queues.dead IS 'Dead jobs currently retained.';
COMMENT ON COLUMN jobq.queues.suspects IS
'Ready jobs that have crashed repeatedly and are waiting for a worker that can accept a suspected
poison job. In a group, only the first job counts.';
COMMENT ON COLUMN jobq.queues.failed_total IS 'Failed attempts, including expired leases.';
COMMENT ON COLUMN jobq.queues.retried_total IS 'Failed attempts that led to a retry.';
COMMENT ON COLUMN jobq.queues.dead_total IS 'Jobs marked dead.';
COMMENT ON COLUMN jobq.queues.expired_leases_total IS
'Leases that expired with unfinished jobs. Excludes timeouts if the worker was still responsive.';
COMMENT ON COLUMN jobq.queues.expired_total IS 'Jobs whose TTL expired while they were waiting.';
COMMENT ON COLUMN jobq.queues.crashes_total IS
'Times a worker lost a job without reporting an outcome.';
COMMENT ON COLUMN jobq.queues.oldest_ready_age IS
'Queue latency: how long the oldest ready job has been waiting, in whole seconds. Includes grouped
jobs unless the group is paused, blocked, or waiting for a retry or signal.';
COMMENT ON COLUMN jobq.queues.next_due_at IS
'The next time a delayed job or waiting group is due, or a suspended job''s wait times out.';
COMMENT ON COLUMN jobq.queues.exact IS
'Briefly false after server startup, while the view has to count table rows.';
COMMENT ON COLUMN jobq.queues.totals_reset_at IS
'When the totals were last reset, by a server start or a change to the extension.';
COMMENT ON COLUMN jobq.queues.privileges IS
'Your privileges on the queue: any of `enqueue`, `consume`, `manage`, `read` and `own`.';
COMMENT ON COLUMN jobq.queues.paused_at IS
'When the queue was paused. NULL if it is not paused or the time is unknown.';
COMMENT ON COLUMN jobq.queues.paused_by IS
'Role that paused the queue. For the user of a mounted dashboard, it is `"ada" via role app`.';
COMMENT ON COLUMN jobq.queues.pause_reason IS 'Reason passed to pause_queue(), if any.';
COMMENT ON COLUMN jobq.queues.runs_commands IS
'True for a queue that schedule_sql() or enqueue_sql() has created. Its jobs run as `owner`.';
COMMENT ON COLUMN jobq.queues.cool_down_ends_at IS
'When the current cool_down() expires, or NULL if there is none.';

CREATE FUNCTION jobq.adopt()
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_adopt';
COMMENT ON FUNCTION jobq.adopt IS
'Allows jobs to run in a restored or cloned database. A copy runs no jobs until you call this
function. In a database that does not need adopting, it only triggers a recount of the jobs.

Copied leases are released without using an attempt. The copy rejects all fencing tokens from the
original, even from a worker reporting late, and never reuses a job ID or token that the original
had already issued.

Errors: 42501 unless you are a superuser or the database owner; 55000 if the dump''s queues were not
restored, some jobs could never run because a table was left out of the copy, or a subscription is
still writing to jobq''s tables.';
