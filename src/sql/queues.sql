-- The functions that manage queues, and the view queues.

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
'Creates a queue. Returns true, or false if the queue already exists.

NULL means that a setting is not given. A new queue then has the default in brackets.

Arguments:
- queue: the name of the queue, 1 .. 128 bytes. It is case-sensitive, has no control characters, and
  does not end with `*`
- max_attempts: how often a job can fail since its latest new step, as rule 5 says, 1 .. 1,000,000
  [25]
- lease: how long a worker has to finish a job or extend its lease, 1 ms .. 30 days [30 s]
- timeout: the longest run of one attempt, however often the worker extends the lease,
  1 ms .. 100 years [no limit]
- on_crash: what happens when a lease expires without a result. With `retry`, the job runs again
  without using an attempt, until it has crashed 5 times in a row. With `fail`, the attempt fails.
  `auto` means `fail` if max_attempts is 1, and otherwise `retry` [`auto`]
- backoff: how long a failed job waits before the next attempt: `fixed`, `linear`, `exponential`
  or `exponential_jitter` [exponential_jitter]
- backoff_base, backoff_cap: the first and the longest of these waits, 0 .. 100 years [1 s; 10 min,
  or backoff_base if that is longer]
- concurrency: how many jobs may run at the same time, 1 .. 1,000,000 [no limit]
- rate_limit, rate_interval: how many jobs (1 or more) may start per interval (1 ms .. 100 years),
  evenly spaced. A job with a cost counts as so many jobs [no limit; 1 s]
- rate_burst: how many jobs may start at once after a pause, 1 or more [what the rate allows in
  20 ms, at least 1]
- limit_name: queues with the same name share these limits, 1 .. 128 bytes. It requires
  `concurrency` or rate_limit [the queue has its limits for itself]
- aging: whether one claim in eight takes a job from the priority whose next job is the oldest
  [false]
- group_concurrency: how many jobs of each group may run at the same time, by their priority,
  1 .. 1,000,000. With such parallel groups, on_retry is `pass` and on_dead is `skip` [the groups
  are ordered]
- group_rate_limit, group_rate_interval: how many jobs of each group (1 or more) may start per
  interval (1 ms .. 100 years), evenly spaced [no limit; 1 s]
- group_lease: the lease for jobs of groups, 1 ms .. 30 days [the same as `lease`]
- on_retry: what a group does while its failed job waits for the next attempt: `hold` waits too,
  `pass` continues with the next job [`hold`]
- on_dead: what a group does when its job becomes a dead letter: `block` waits for unblock_group(),
  `skip` continues with the next job [`block`]
- isolate_above: groups with a larger backlog than this get a lane of their own, so that they do not
  delay the others, 1 .. 100,000 [no group does]
- max_payload_bytes: the largest payload, headers, result, progress and signal, each measured as
  `jsonb` and as text, 1 .. 268,435,455 [262,144]
- keep_completed: how long completed, cancelled and expired jobs are kept, 0 .. 100 years. The
  longest time keeps them for good, and 0 not at all [1 day]
- keep_payload: whether these jobs are kept with their payloads. If not, `payload` is NULL once a
  job has finished. Dead letters always keep theirs [true]
- keep_dead: how long dead letters are kept, except those that block a group, 0 .. 100 years. The
  longest time keeps them for good [30 days]
- dead_letter_queue: the queue that gets a new job for each job that dies. Such queues must not form
  a loop [none]
- notify: whether jobq sends a NOTIFY when the queue has work. The channel is `jobq_` + name, cut to
  63 bytes. Many jobs can share one notification [false]
- events: the names of the events that the queue publishes, or `all` [none]
- alert_dead, alert_dead_interval: raises an alert when the queue has this many dead letters (1 or
  more) or, with an interval (1 ms .. 100 years), when this many jobs died within it [no alert]
- on_conflict: what happens to an existing queue. With NULL, it gets the settings that the call
  gives, and keeps all others. With `keep`, it keeps its settings, and `error` raises 42710
- reset: the names of settings to put back to their defaults, for example to remove a limit.
  Resetting rate_limit also resets rate_burst, and alert_dead also resets alert_dead_interval

A change of an existing queue needs the privileges of alter_queue(). A call that changes nothing
takes no lock.

Errors:
- 42501 if the queue belongs to another role, unless on_conflict is `keep`. The call accepts a role
  whose privileges you have, a superuser, and the owner of the database.
- 42704 if the dead letter queue does not exist.
- 22023 if settings do not fit together.
- 55000 if group_concurrency changes from or to NULL while a group is not idle. Delayed and pending
  jobs join their groups later, under the new setting.';

CREATE FUNCTION jobq._can_create_queue(queue text)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_can_create_queue';
COMMENT ON FUNCTION jobq._can_create_queue IS
'Internal: returns true if no queue has this name, and the user may create queues. As the condition
of an enqueue, it lets a program create queues on demand without an error that aborts its
transaction.
Errors: 22004 if queue is NULL.';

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
'Changes settings of a queue. The settings and the errors are those of create_queue(). NULL leaves a
setting as it is, and `reset` names the settings to put back to their defaults. By rule 6, a change
also applies to the jobs that are in the queue.';

CREATE FUNCTION jobq.rename_queue(queue text, new_name text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_rename_queue';
COMMENT ON FUNCTION jobq.rename_queue IS
'Renames a queue. The queue keeps its jobs and settings, and other queues still send their dead
letters to it. You must own the queue, and be allowed to create queues.

Errors: 42710 if new_name is taken, 22023 if it is not a valid name.';

CREATE FUNCTION jobq.drop_queue(queue text, force boolean DEFAULT false)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drop_queue';
COMMENT ON FUNCTION jobq.drop_queue IS
'Removes a queue and its history.

Without `force`, the call fails if the queue has waiting jobs, active jobs or dead letters, or if a
schedule enqueues to it. With `force`, it deletes these as well. Workers that still run a job of the
queue get JQ001, and handlers are interrupted. The call waits for other transactions that have
locked jobs of the queue. It also removes the grants on the queue.

Errors: 55006 if the queue has jobs, 2BP01 if a schedule enqueues to it. Even with `force`, 2BP01 if
another queue sends its dead letters here. 22004 if `force` is NULL.';

CREATE FUNCTION jobq.pause_queue(queue text, reason text DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_pause_queue';
COMMENT ON FUNCTION jobq.pause_queue IS
'Stops workers and handlers from taking jobs of a queue until resume_queue(). Active jobs continue,
enqueue() still works, and delays still run.

The view queues shows who has paused the queue, when, and the `reason` (1 .. 1,000 bytes). If the
queue is paused already, a call with a new reason replaces all three.';

CREATE FUNCTION jobq.resume_queue(queue text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_resume_queue';
COMMENT ON FUNCTION jobq.resume_queue IS
'Lets workers and handlers take jobs of a paused queue again. It also ends a cool-down of the queue
and of all queues with its limit_name, and clears the debt that costs have left in its own rate and
in the shared one.';

CREATE FUNCTION jobq.purge_queue(queue text, states text[] DEFAULT '{ready,delayed}',
	max_jobs int DEFAULT 2147483647)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_purge_queue';
COMMENT ON FUNCTION jobq.purge_queue IS
'Deletes the jobs of a queue that are in one of the `states`, and returns how many it has deleted.

The states are `ready`, `delayed`, `suspended`, `pending`, `dead`, `completed` and `lost`.
`completed` stands for the whole history, so it includes cancelled and expired jobs. `lost` stands
for the records of lost jobs. NULL deletes nothing. The call skips jobs that another transaction has
locked. If it deletes a dead letter that blocks a group, the group continues.

With max_jobs, the call deletes at most so many jobs, in the order of the states. So a large queue
can be emptied in steps.

Errors: 22023 if a state is unknown or `active`, or if max_jobs is less than 1. 22004 if max_jobs or
a state is NULL.';

-- Returns the counts of all queues from shared memory. Counts the rows of the tables only if these
-- are not known, as after a start of the server.
CREATE FUNCTION jobq_internal.queue_counts()
	RETURNS TABLE (queue_id int, ready bigint, delayed bigint, suspended bigint, pending bigint,
		active bigint, dead bigint, suspects bigint, enqueued_total bigint, completed_total bigint,
		failed_total bigint, retried_total bigint, dead_total bigint, cancelled_total bigint,
		expired_leases_total bigint, expired_total bigint, crashes_total bigint,
		next_due timestamptz, exact boolean, totals_since timestamptz)
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_queue_counts';
COMMENT ON FUNCTION jobq_internal.queue_counts IS
'Internal: returns the counts and totals of each queue, for the view queues. exact is false until
the scheduler has counted the jobs after a start; until then, the call counts them in the tables.
totals_since is when the totals began at 0.';

CREATE FUNCTION jobq_internal.oldest_ready_age(queue_id int)
	RETURNS interval LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_oldest_ready_age';
COMMENT ON FUNCTION jobq_internal.oldest_ready_age IS
'Internal: returns the column oldest_ready_age of the view queues, for a queue that the current user
can see.';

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
	p.reason AS pause_reason,
	(SELECT max(w.until) FROM jobq_internal.cool_down w
		WHERE w.queue_id = q.id AND w.group_key = '' AND w.until > jobq.clock())
		AS cool_down_ends_at
FROM jobq_internal.queue q
	LEFT JOIN jobq_internal.queue_counts() c ON c.queue_id = q.id
	LEFT JOIN jobq_internal.queue d ON d.id = q.dead_letter_queue
	LEFT JOIN jobq_internal.pause p ON p.queue_id = q.id AND p.group_key = '' AND q.paused
WHERE jobq_internal.may_see(q.id);
COMMENT ON VIEW jobq.queues IS
'Shows one row per queue, with counts and settings. It does not read the jobs, because the counts
are kept in shared memory.

The columns that end in `_total` count since totals_reset_at, and count jobs unless their
description says otherwise. The settings have the names of the arguments of create_queue(). `owner`
is the role that owns the queue.';
COMMENT ON COLUMN jobq.queues.ready IS
'Jobs that can be taken now, and the jobs in the backlogs of groups, except a first one that is
delayed or suspended.';
COMMENT ON COLUMN jobq.queues.delayed IS
'Jobs that wait for their start time or for the next attempt.';
COMMENT ON COLUMN jobq.queues.suspended IS
'Jobs that have started and wait for a signal, a time or other jobs.';
COMMENT ON COLUMN jobq.queues.pending IS
'Jobs that wait for other jobs, and batches that are open.';
COMMENT ON COLUMN jobq.queues.active IS 'Jobs that a worker or handler has a lease on.';
COMMENT ON COLUMN jobq.queues.dead IS 'Dead letters.';
COMMENT ON COLUMN jobq.queues.suspects IS
'Ready jobs that are suspects: they have crashed repeatedly, and wait for a worker with room for
them. Of a group, only the first job counts.';
COMMENT ON COLUMN jobq.queues.failed_total IS 'Failed attempts, including expired leases.';
COMMENT ON COLUMN jobq.queues.retried_total IS 'Failed attempts after which the job runs again.';
COMMENT ON COLUMN jobq.queues.dead_total IS
'Jobs that became dead letters.';
COMMENT ON COLUMN jobq.queues.expired_leases_total IS
'Leases that expired before their jobs ended.';
COMMENT ON COLUMN jobq.queues.expired_total IS 'Jobs that expired while they waited.';
COMMENT ON COLUMN jobq.queues.crashes_total IS 'Jobs that a worker has lost without a result.';
COMMENT ON COLUMN jobq.queues.oldest_ready_age IS
'How long the oldest ready job has waited for a worker, in whole seconds. Jobs of groups count,
unless the group is paused or blocked, or waits for a retry or a signal.';
COMMENT ON COLUMN jobq.queues.next_due_at IS
'When the next delayed job or waiting group is due, or the next wait times out.';
COMMENT ON COLUMN jobq.queues.exact IS
'False for a moment after the server has started: then the view counts the jobs in the tables.';
COMMENT ON COLUMN jobq.queues.totals_reset_at IS
'When the totals began at 0: at the last start of the server, or when the extension was changed.';
COMMENT ON COLUMN jobq.queues.privileges IS
'What the current user may do on the queue: some of `enqueue`, `consume`, `manage`, `read` and
`own`.';
COMMENT ON COLUMN jobq.queues.paused_at IS
'When the queue was paused. NULL if it is not paused, or if this is not known.';
COMMENT ON COLUMN jobq.queues.paused_by IS 'The role that has paused it.';
COMMENT ON COLUMN jobq.queues.pause_reason IS 'The reason that this role has given, or NULL.';
COMMENT ON COLUMN jobq.queues.cool_down_ends_at IS
'Until when cool_down() lets no job of the queue start. NULL if it does not cool down.';

CREATE FUNCTION jobq.adopt()
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_adopt';
COMMENT ON FUNCTION jobq.adopt IS
'Lets a restored or cloned database run the jobs in it. Until this call, jobs do not run in a copy.
If the database does not need it, the call only has the jobs counted again.

Leases that came with the copy are ended, and no attempt is counted. The copy accepts no token of
the original, not even from a late worker. It never allocates an id or a token that the original has
allocated before.

Errors: 42501 if the caller is neither a superuser nor the owner of the database. 55000 if the
queues of the dump were not restored, or if a subscription still writes to the tables of jobq.';
