-- Diagnostic functions and views that explain why jobs are not running, and suggest fixes.

CREATE VIEW jobq_internal.horizon (since, age, unused, holder, remedy) AS
SELECT a.xact_start, greatest(age(a.backend_xmin), age(a.backend_xid)), false,
	CASE WHEN a.backend_type <> 'autovacuum worker'
		THEN format('an old snapshot held by process %s', a.pid) END,
	format('End its transaction, or call pg_terminate_backend(%s).', a.pid)
FROM pg_stat_get_activity(NULL) a LEFT JOIN pg_database d ON d.oid = a.datid
WHERE a.pid <> pg_backend_pid() AND (d.datname = current_database() OR a.datid IS NULL)
	AND (a.backend_xmin IS NOT NULL OR a.backend_xid IS NOT NULL)
UNION ALL
SELECT p.prepared, age(p.transaction), false, format('prepared transaction %L', p.gid),
	'Resolve it with COMMIT PREPARED or ROLLBACK PREPARED.'
FROM pg_prepared_xacts p WHERE p.database = current_database()
UNION ALL
SELECT NULL, age(s.xmin), NOT s.active, format('replication slot %L', s.slot_name),
	'Let its standby catch up, or drop the slot.'
FROM pg_get_replication_slots() s WHERE s.xmin IS NOT NULL;
COMMENT ON VIEW jobq_internal.horizon IS
'Internal: lists what is holding back VACUUM in this database, for problems() and the metrics. age
is in transactions. Replication slots and standbys have no timestamp, and holder is NULL for
autovacuum.';

CREATE FUNCTION jobq.explain_job(job_id bigint)
	RETURNS TABLE (kind text, message text, fix text, fix_function text, fix_arguments jsonb)
	LANGUAGE C STABLE ROWS 5 AS 'MODULE_PATHNAME', 'jobq_explain_job';
COMMENT ON FUNCTION jobq.explain_job IS
'Explains why a job is not running, or tells you which worker is running it. Each row has a
machine-readable `kind`, a one-sentence `message` and, where possible, an SQL `fix` as in
problems(). Returns no rows if job_id is NULL.

It detects:
- Delays, retry backoff and dependencies, including those that will never complete.
- A dead, cancelled, expired or deleted job further upstream, within about 5,000 dependencies.
- The dependency or replacement that got a job cancelled, and the job that now has its unique key.
- A dead child job, or a saved failure that a retry would replay.
- A worker that released the job and gave a reason.
- A paused queue or group, including who paused it, when and why.
- Earlier jobs in the group, a group rate limit, or a dead job blocking the group.
- A queue that has reached a limit.
- An unresponsive worker or hung job occupying the group or the queue''s concurrency slots.
- An in-database handler that is missing, is stopped, or cannot get or start an executor process.
- Dequeue transactions that rolled back, or the session or prepared transaction locking the job.
- A database copy that has not been adopted, or jobq.enabled being off.';

CREATE FUNCTION jobq.explain_queue(queue text)
	RETURNS TABLE (kind text, message text, fix text, fix_function text, fix_arguments jsonb)
	LANGUAGE C ROWS 3 AS 'MODULE_PATHNAME', 'jobq_explain_queue';
COMMENT ON FUNCTION jobq.explain_queue IS
'Explains why a queue''s ready jobs are not starting, in the same format as explain_job(). If group
limits are holding back every job and you have `read`, it names the oldest job''s group. The final
rows give the job counts and when a worker last polled.';

CREATE FUNCTION jobq.problems(min_wait interval DEFAULT '1 min', queue text DEFAULT NULL)
	RETURNS TABLE (kind text, queue text, severity text, message text, fix text, key text,
		jobs bigint, waiting bigint, began_at timestamptz, job_id bigint, error text,
		fix_function text, fix_arguments jsonb)
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_problems';
COMMENT ON FUNCTION jobq.problems IS
'Lists what needs attention, most severe first. Examples include paused queues with waiting jobs,
queues without workers, blocked groups, dead jobs and unresponsive workers; see the monitoring
guide. There is one row per cause, and it stays for as long as the cause does. A failure stays
listed until someone deals with it or a later run succeeds.

Limits and missing workers are reported once the queue''s oldest ready job has waited for min_wait
(0 to 100 years). Pass `queue` to check only that queue and the conditions that stop all queues,
which is faster than filtering the result.

Columns:
- kind: Machine-readable problem type.
- queue: Affected queue, or NULL for a database-wide problem.
- severity: `critical`, `warning` or `notice`.
- message: One-line description. Control characters in names and errors are escaped.
- fix: SQL that fixes the problem, with all names safely quoted, or NULL. A fix that needs your
  judgment is commented out; remove the two dashes to run it.
- key: Affected group, worker, schedule, outbox or job.
- jobs: Number of jobs waiting or dead as a result. Counting stops at 1,000 jobs per group, and at
  5,000 dead jobs per error (fewer if many queues have some, and `message` then says "At least").
- waiting: Number of jobs held up, including in other queues. For dependencies, missing
  transactions, and missing handlers in a long queue, both counts are lower bounds.
- began_at: When the problem started, or NULL if unknown. For dead jobs, this is when the first one
  died. For a backlog, a limit or missing workers, it is when the oldest job became ready. For a
  schedule, it is the first of the consecutive runs that had the problem.
- job_id, error: The dead, failing, locked, hung or stuck job (the latest, if several died) and the
  first line of its error, up to 1,000 bytes. `error` is NULL if the jobs died of different errors.
- fix_function, fix_arguments: The function that `fix` calls and its named arguments, for use in a
  UI. NULL if `fix` does not call a jobq function.

You see only queues whose jobs you can read. Members of pg_monitor see all queues, but without keys,
errors or fixes that identify jobs. Query time depends on the number of queues, not jobs.

Errors: 42704 if `queue` does not exist; 42501 if you cannot read it.';

CREATE FUNCTION jobq._problems(min_wait interval DEFAULT '1 min', queue text DEFAULT NULL)
	RETURNS TABLE (kind text, queue text, severity text, message text, fix text, key text,
		jobs bigint, waiting bigint, began_at timestamptz, job_id bigint, error text,
		fix_function text, fix_arguments jsonb, description text, harm text, more_jobs boolean,
		more_waiting boolean, began_earlier boolean, last_at timestamptz, paused_by text,
		pause_reason text, summary text)
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_problem_details';
COMMENT ON FUNCTION jobq._problems IS
'Internal: like problems(), but with more columns for the dashboard. Their text is not escaped.
- description: The message without the job''s error, the number of waiting jobs, and `harm`.
- harm: A warning about the fix''s side effects, or NULL.
- more_jobs, more_waiting: True if `jobs` or `waiting`, respectively, is only a lower bound.
- began_earlier: True if the problem may have started before began_at.
- last_at: When the most recent of the jobs was marked dead, or a schedule last had the problem.
- paused_by, pause_reason: Who paused the queue or group, and why.
- summary: A generic description if you cannot read the details, and otherwise NULL.';

-- This view is built on problems(), so the two always agree. Keep it narrow: a row should fit in
-- 120 columns with a 40-character queue name.
CREATE VIEW jobq.status WITH (security_barrier) AS
WITH problem AS MATERIALIZED (
	SELECT p.kind, p.queue, p.ordinality FROM jobq.problems() WITH ORDINALITY p
)
SELECT q.queue,
	CASE WHEN u.watches THEN coalesce(p.kind, CASE
		WHEN q.paused THEN 'paused'
		WHEN q.oldest_ready_age >= interval '1 min' THEN 'waiting'
		ELSE 'ok' END) END AS condition,
	q.ready,
	q.active,
	q.dead,
	q.oldest_ready_age,
	CASE WHEN u.watches THEN coalesce(w.workers, 0) END AS workers
FROM jobq.queues q
	CROSS JOIN LATERAL (SELECT q.privileges && '{read,consume,manage}'
		OR pg_has_role('pg_monitor', 'USAGE')) u (watches)
	LEFT JOIN LATERAL (SELECT p.kind
		FROM problem p
		WHERE u.watches AND (p.queue = q.queue
			OR p.kind IN ('disabled', 'not_adopted', 'stalled_commit', 'standby'))
		ORDER BY p.ordinality
		LIMIT 1) p ON true
	LEFT JOIN (SELECT w.queue, count(*) AS workers
		FROM jobq.workers w
		WHERE w.state <> 'silent' AND (w.jobs > 0 OR w.library IS DISTINCT FROM 'executor')
		GROUP BY w.queue) w ON w.queue = q.queue
ORDER BY q.runs_commands, q.runs_commands AND p.kind IS NULL AND NOT q.paused, q.queue;
COMMENT ON VIEW jobq.status IS
'Summarizes each queue''s health in one short row. `ready`, `active`, `dead` and oldest_ready_age
come from the queues view. If you have only the `enqueue` privilege, `condition` and `workers` are
NULL. Every query on this view checks all queues; to check one, pass it to problems().

Your application''s queues come first, by name. The queues of SQL commands follow, starting with
those that are paused or have a problem.';
COMMENT ON COLUMN jobq.status.condition IS
'The `kind` of the most severe problems() row that concerns this queue or stops all queues.
Otherwise `ok`, or `paused` for a paused queue with no ready jobs. `waiting` means that a job has
been ready for a minute and problems() lists the cause under another queue.';
COMMENT ON COLUMN jobq.status.workers IS
'Number of this queue''s workers in the workers view, excluding silent workers. An executor counts
only while it runs one of the queue''s jobs.';
