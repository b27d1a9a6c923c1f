-- The functions that manage queues, and the view queues.

CREATE FUNCTION jobq.create_queue(queue text, max_attempts int DEFAULT NULL,
	lease interval DEFAULT NULL, timeout interval DEFAULT NULL, on_crash text DEFAULT NULL,
	backoff text DEFAULT NULL, backoff_base interval DEFAULT NULL,
	backoff_cap interval DEFAULT NULL, backoff_function text DEFAULT NULL,
	concurrency int DEFAULT NULL, rate_limit int DEFAULT NULL, rate_interval interval DEFAULT NULL,
	rate_burst int DEFAULT NULL, limit_name text DEFAULT NULL, aging boolean DEFAULT NULL,
	group_concurrency int DEFAULT NULL, group_rate_limit int DEFAULT NULL,
	group_rate_interval interval DEFAULT NULL, group_lease interval DEFAULT NULL,
	on_retry text DEFAULT NULL, on_dead text DEFAULT NULL, isolate_above int DEFAULT NULL,
	max_payload_bytes int DEFAULT NULL, keep_completed interval DEFAULT NULL,
	keep_payload boolean DEFAULT NULL, keep_dead interval DEFAULT NULL,
	dead_letter_queue text DEFAULT NULL, notify boolean DEFAULT NULL, events text[] DEFAULT NULL,
	alert_dead int DEFAULT NULL, alert_dead_interval interval DEFAULT NULL,
	on_conflict text DEFAULT NULL)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_create_queue';
COMMENT ON FUNCTION jobq.create_queue IS
'Creates a queue. Returns true, or false if the queue already exists. That queue then gets the
settings that the call gives, as by alter_queue, and keeps all others. NULL is a setting that is not
given. For these, a new queue has the defaults in brackets, or else none.
Arguments:
- queue: 1 .. 128 bytes, without * at the end
- max_attempts: how often a job can fail, counted since its latest new step [25]
- lease: how long a worker has to finish a job or extend its lease [30 s]
- timeout: the longest run of one attempt
- on_crash: if a lease ends without a result, the job runs again without using up an attempt, until
  it has crashed 5 times in a row (retry), or the attempt has failed (fail) [retry]
- backoff: fixed, linear, exponential, exponential_jitter or function [exponential_jitter]
- backoff_base, backoff_cap: the first and the longest wait between attempts [1 s; 10 min, or
  backoff_base if that is longer]
- backoff_function: f(attempt int, error text) returns interval
- concurrency: how many jobs may run at the same time
- rate_limit, rate_interval: how many jobs may start per interval [1 s]. A job with a cost counts as
  so many jobs
- rate_burst: how many may start at once after a pause [20 ms of the rate, at least 1]
- limit_name: queues with the same name share concurrency and rate_limit
- aging: whether one claim in eight takes a job from the priority whose next job is the oldest
- group_concurrency: how many jobs of each group may run at the same time, by their priority;
  on_retry is then pass, and on_dead is skip. Without it, they run one by one, in their order
- group_rate_limit, group_rate_interval: how many jobs of each group may start per interval [1 s]
- group_lease: the lease for jobs of groups [lease]
- on_retry: while a failed job waits, its group waits too (hold) or continues (pass) [hold]
- on_dead: after a job has become a dead letter, its group waits for unblock_group() (block) or
  continues (skip) [block]
- isolate_above: groups with a larger backlog get a lane of their own
- max_payload_bytes: the largest payload, headers, result, progress and signal, as jsonb and as text
  [262144]
- keep_completed, keep_dead: how long finished jobs and dead letters are kept [1 day, 30 days]. To
  keep them for ever, pass the longest time, 100 years
- keep_payload: whether finished jobs are kept with their payloads [true]; dead letters always are
- dead_letter_queue: the queue that gets a new job for each job that dies
- notify: whether to send a NOTIFY when the queue has work [false]
- events: the events to publish, of waiting, active, suspended, completed, failed, retrying, dead,
  cancelled, expired, deleted, group_blocked, group_unblocked, or all
- alert_dead: raises an alert when the queue has this many dead letters or, with
  alert_dead_interval, when this many jobs died within the interval
- on_conflict: keep leaves an existing queue as it is, and error raises 42710
Errors: 22023 if a value is out of range, settings do not fit together, or dead letter queues form a
loop, 42704 if dead_letter_queue does not exist, 42883 if backoff_function does not exist, 22004 if
queue is NULL, 55000 if group_concurrency changes from or to NULL while a group
has jobs. 42501 if the queue exists and you lack the privileges of the role that owns it, unless
that is a superuser or the owner of the database, or on_conflict is keep. 42501 also if a setting
would change, and you may not call alter_queue.';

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
	backoff_cap interval DEFAULT NULL, backoff_function text DEFAULT NULL,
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
'Changes settings of a queue. NULL leaves a setting as it is. reset names the settings to put back
to their defaults.
Arguments and errors: as in create_queue. 42704 also if the queue does not exist.';

CREATE FUNCTION jobq.rename_queue(queue text, new_name text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_rename_queue';
COMMENT ON FUNCTION jobq.rename_queue IS
'Renames a queue. The queue keeps its jobs and settings. Also needs EXECUTE on create_queue.
Errors: 42704 if the queue does not exist, 42710 if new_name is taken, 22023 if new_name is not
valid, 22004 if an argument is NULL.';

CREATE FUNCTION jobq.drop_queue(queue text, force boolean DEFAULT false)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drop_queue';
COMMENT ON FUNCTION jobq.drop_queue IS
'Removes a queue and its history.
Without force, the call fails if the queue has jobs or dead letters, or if a schedule enqueues to
it. With force, it deletes these as well, and workers that still run a job of the queue get JQ001.
Handlers are interrupted. The call waits for other transactions that have locked jobs of the queue.
It also removes the grants on the queue.
Errors: 42704 if the queue does not exist, 55006 if it has jobs, 2BP01 if a schedule enqueues to it,
or, even with force, if another queue sends its dead letters here, 22004 if an argument is NULL.';

CREATE FUNCTION jobq.pause_queue(queue text, reason text DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_pause_queue';
COMMENT ON FUNCTION jobq.pause_queue IS
'Stops workers and handlers from taking jobs of a queue until resume_queue. Active jobs continue,
and enqueue works.
- reason: a note (1 .. 1000 bytes). The view queues shows it, with the role and the time
Errors: 42704 if the queue does not exist, 22004 if queue is NULL, 22023 if reason is empty or too
long.';

CREATE FUNCTION jobq.resume_queue(queue text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_resume_queue';
COMMENT ON FUNCTION jobq.resume_queue IS
'Lets workers and handlers take jobs of a paused queue again. Also ends a cool-down of the queue and
of all queues with its limit_name, and clears the debt that costs have left in its own rate and in
the shared one.
Errors: 42704 if the queue does not exist, 22004 if queue is NULL.';

CREATE FUNCTION jobq.purge_queue(queue text, states text[] DEFAULT '{ready,delayed}',
	max_jobs int DEFAULT 2147483647)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_purge_queue';
COMMENT ON FUNCTION jobq.purge_queue IS
'Deletes the jobs of a queue that are in one of the states, and returns how many it has deleted.
- states: ready, delayed, suspended, pending, dead; completed, which stands for the whole history;
  and lost, for the records of jobs that problems() reports as lost
- max_jobs: the most jobs to delete, in the order of these states
The call skips jobs that another transaction has locked. If it deletes a dead letter that blocks a
group, the group continues.
Errors: 42704 if the queue does not exist, 22023 if a state is unknown or active or max_jobs is less
than 1, 22004 if queue, max_jobs or a state is NULL.';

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
	jobq_internal.oldest_ready_age(q.id) AS oldest_ready_age,
	c.next_due AS next_due_at,
	CASE WHEN jobq_internal.may_see(d.id) THEN d.name END AS dead_letter_queue,
	q.max_attempts,
	q.lease,
	q.timeout,
	q.backoff,
	q.backoff_base,
	q.backoff_cap,
	q.backoff_function,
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
'One row per queue, with counts and settings. Does not read the jobs: the counts are kept in shared
memory.';
COMMENT ON COLUMN jobq.queues.ready IS
'Jobs that can be taken now, and all jobs in the backlogs of groups.';
COMMENT ON COLUMN jobq.queues.delayed IS
'Jobs that wait for their start time or for the next attempt.';
COMMENT ON COLUMN jobq.queues.suspended IS
'Jobs that have started and wait for a signal or for their children. Those for which their groups
wait count as ready.';
COMMENT ON COLUMN jobq.queues.pending IS
'Jobs that wait for other jobs, and batches that are open.';
COMMENT ON COLUMN jobq.queues.active IS 'Jobs that a worker or handler has a lease on.';
COMMENT ON COLUMN jobq.queues.dead IS 'Dead letters.';
COMMENT ON COLUMN jobq.queues.suspects IS
'Ready jobs that have crashed repeatedly, and wait for a worker with room for them. Of a group, only
the first job counts.';
COMMENT ON COLUMN jobq.queues.failed_total IS 'Failed attempts, including expired leases.';
COMMENT ON COLUMN jobq.queues.retried_total IS 'Failed attempts after which the job runs again.';
COMMENT ON COLUMN jobq.queues.dead_total IS
'Jobs that became dead letters.';
COMMENT ON COLUMN jobq.queues.expired_leases_total IS
'Leases that expired before their jobs ended.';
COMMENT ON COLUMN jobq.queues.expired_total IS 'Jobs that expired while they waited.';
COMMENT ON COLUMN jobq.queues.crashes_total IS 'Jobs that a worker has lost without a result.';
COMMENT ON COLUMN jobq.queues.oldest_ready_age IS
'How long the oldest ready job has waited for a worker. Jobs of groups count, unless the group is
paused or blocked, or waits for a retry or a signal.';
COMMENT ON COLUMN jobq.queues.next_due_at IS
'When the next delay, backoff or timeout of a wait ends.';
COMMENT ON COLUMN jobq.queues.exact IS
'False for a moment after the server has started: then the view counts the jobs in the tables.';
COMMENT ON COLUMN jobq.queues.totals_reset_at IS
'When the totals began at 0: at the last start of the server, or when the extension was changed.';
COMMENT ON COLUMN jobq.queues.privileges IS
'What the current user may do on the queue: some of enqueue, consume, manage and own.';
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
Leases that came with the copy are ended, and no attempt is counted. The copy never allocates an id
or a token that the original has allocated before. The jobs are counted again, also in a database
that is not a copy.
Errors: 42501 if the current user is neither a superuser nor the owner of the database, 55000 if the
queues of the dump were not restored.';
