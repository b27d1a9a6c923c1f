-- What keeps jobs from running, and the statement that fixes it.

CREATE VIEW jobq_internal.horizon (since, age, unused, holder, remedy) AS
SELECT a.xact_start, greatest(age(a.backend_xmin), age(a.backend_xid)), false,
	CASE WHEN a.backend_type <> 'autovacuum worker'
		THEN format('an old snapshot of process %s', a.pid) END,
	format('End its transaction, or call pg_terminate_backend(%s).', a.pid)
FROM pg_stat_get_activity(NULL) a LEFT JOIN pg_database d ON d.oid = a.datid
WHERE a.pid <> pg_backend_pid() AND (d.datname = current_database() OR a.datid IS NULL)
	AND (a.backend_xmin IS NOT NULL OR a.backend_xid IS NOT NULL)
UNION ALL
SELECT p.prepared, age(p.transaction), false, format('the prepared transaction %L', p.gid),
	'End it with COMMIT PREPARED or ROLLBACK PREPARED.'
FROM pg_prepared_xacts p WHERE p.database = current_database()
UNION ALL
SELECT NULL, age(s.xmin), NOT s.active, format('the replication slot %L', s.slot_name),
	'Let its standby catch up, or drop the slot.'
FROM pg_get_replication_slots() s WHERE s.xmin IS NOT NULL;
COMMENT ON VIEW jobq_internal.horizon IS
'Internal: what keeps vacuum from removing the dead rows of this database, for problems() and the
metrics. age is in transactions. A slot or a standby has no time. holder is NULL for autovacuum.';

CREATE FUNCTION jobq.explain_job(job_id bigint)
	RETURNS TABLE (kind text, message text, fix text, fix_function text, fix_arguments jsonb)
	LANGUAGE C STABLE ROWS 5 AS 'MODULE_PATHNAME', 'jobq_explain_job';
COMMENT ON FUNCTION jobq.explain_job IS
'Explains why a job is not running, or which worker runs it. The result has a row for each sentence.
`kind` is a word for programs, and `message` is the sentence. If a statement can help, it is in
`fix`, as in problems(). NULL for job_id returns no row.

The reasons it can give are:
- The job is delayed, waits for its next attempt, or waits for other jobs. It says which of these
  will not complete.
- A worker has released the job, and said why.
- The queue or the group is paused. It also says who has paused it, when and why.
- Other jobs of the group are before it, or the group waits for its rate limit or is blocked by a
  dead letter.
- The queue has reached a limit.
- A silent worker or a hung job holds the slots of the queue, or the group.
- The handler does not exist or is stopped, or no process is free to run it or can start.
- Transactions that took the job were rolled back, or another transaction has locked it.
- The database is a copy that was not adopted, or jobq.enabled is off.';

CREATE FUNCTION jobq.explain_queue(queue text)
	RETURNS TABLE (kind text, message text, fix text, fix_function text, fix_arguments jsonb)
	LANGUAGE C ROWS 3 AS 'MODULE_PATHNAME', 'jobq_explain_queue';
COMMENT ON FUNCTION jobq.explain_queue IS
'Explains what keeps the ready jobs of a queue from starting, in rows like those of explain_job().
If the jobs all wait for the limits of their groups and you have `read`, it names the group of the
oldest one. The last rows show when a worker last asked for jobs, and how many jobs there are.';

CREATE FUNCTION jobq.problems(min_wait interval DEFAULT '1 min')
	RETURNS TABLE (kind text, queue text, severity text, message text, fix text, key text,
		jobs bigint, waiting bigint, began_at timestamptz, job_id bigint, error text,
		fix_function text, fix_arguments jsonb)
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_problems';
COMMENT ON FUNCTION jobq.problems IS
'Returns what keeps jobs from running, with a row for each cause and the worst first: paused queues
with jobs, queues without workers, blocked groups, dead jobs, silent workers, and more. The page
about monitoring has the list. A failure stays until a person has dealt with it, or a later run has
succeeded.

Columns:
- kind: a word for programs
- queue: NULL for a problem of the whole database
- severity: `critical`, `warning` or `notice`
- message: what the problem is, in one line. Control characters of names and errors are escaped
- fix: the statement that fixes it, or NULL. It is safe to run, whatever the names in it are. If a
  person must decide, it is a comment, which does nothing until you remove the two dashes
- key: the group, worker, schedule, outbox or job that the problem is about
- jobs: how many jobs wait or have died because of it. The counts end at 100 dead jobs of a queue,
  and at 1,000 jobs of a group
- waiting: how many jobs wait because of it, also in other queues
- began_at: when it began, as far as this is known
- job_id, error: the dead, failing or hung job that it is about, or the last one, and the first line
  of its error, up to 1,000 bytes. `error` is NULL if the jobs died of various errors
- fix_function, fix_arguments: for a program that shows a button, the function that `fix` calls, and
  its arguments by name. NULL if it calls no function of jobq

A limit or missing workers count as a problem when the oldest ready job of the queue has waited for
min_wait (0 .. 100 years). You see only the queues whose jobs you can read. A member of pg_monitor
gets the problems of all queues, but without keys, errors and fixes that name jobs. The time of a
call does not depend on the number of jobs.';

-- The view reads what problems() has found, so the two cannot disagree. It has few columns, so that
-- it fits into 120 characters with a name of 40.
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
		WHERE u.watches AND (p.queue = q.queue OR p.kind IN ('disabled', 'not_adopted', 'standby'))
		ORDER BY p.ordinality
		LIMIT 1) p ON true
	LEFT JOIN (SELECT w.queue, count(*) AS workers
		FROM jobq.workers w
		WHERE w.state <> 'silent' AND (w.jobs > 0 OR w.library IS DISTINCT FROM 'executor')
		GROUP BY w.queue) w ON w.queue = q.queue
ORDER BY q.queue;
COMMENT ON VIEW jobq.status IS
'Shows how each queue is doing, in a row that fits on a screen. `ready`, `active`, `dead` and
oldest_ready_age are those of the view queues. For a role that can only enqueue, `condition` and
`workers` are NULL.';
COMMENT ON COLUMN jobq.status.condition IS
'The `kind` of the worst row of problems() that is about this queue, or that stops all queues. If
there is none, it is `ok`, or `paused` for a paused queue in which no job is ready. It is `waiting`
if a job has been ready for a minute, and problems() has the cause under another queue.';
COMMENT ON COLUMN jobq.status.workers IS
'How many workers of the queue the view workers shows, without the silent ones. An executor counts
only while it has a job of this queue.';
