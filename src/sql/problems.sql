-- What keeps jobs from running, and the function that fixes it.

CREATE FUNCTION jobq.explain_job(job_id bigint)
	RETURNS TABLE (kind text, message text, fix_function text, fix_arguments jsonb)
	LANGUAGE C STABLE ROWS 5 AS 'MODULE_PATHNAME', 'jobq_explain_job';
COMMENT ON FUNCTION jobq.explain_job IS
'Explains why a job is not running, or which worker runs it, with a row for each sentence. For a job
of a group it says what the group waits for; for a pending job, which dependencies will not complete
and what to do about them. Returns no row for NULL.
- kind: a word for programs
- message: the sentence
- fix_function, fix_arguments: a function of schema jobq that helps and its arguments by name, or
  NULL';

CREATE FUNCTION jobq.explain_queue(queue text)
	RETURNS TABLE (kind text, message text, fix_function text, fix_arguments jsonb)
	LANGUAGE C ROWS 3 AS 'MODULE_PATHNAME', 'jobq_explain_queue';
COMMENT ON FUNCTION jobq.explain_queue IS
'Returns what keeps the ready jobs of a queue from starting, as explain_job() does for a job. The
last rows tell when a worker has last asked for jobs, and how many jobs there are.
Errors: 42704 if the queue does not exist, 22004 if queue is NULL.';

CREATE FUNCTION jobq.problems(min_wait interval DEFAULT '1 min')
	RETURNS TABLE (kind text, queue text, key text, jobs bigint, began_at timestamptz, message text,
		fix_function text, fix_arguments jsonb, severity text, waiting bigint, job_id bigint,
		error text)
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_problems';
COMMENT ON FUNCTION jobq.problems IS
'Returns what keeps jobs from running and needs attention: a row per cause, the worst first.
- min_wait: how long the oldest job of a queue must have waited before a limit or missing workers
  count as a problem (0 .. 100 years)
Returns for each problem:
- kind: a word for programs; doc/monitoring.md lists them
- queue: NULL for a problem of the whole database
- key: the group, worker, schedule, outbox or job that it is about
- jobs: how many jobs wait or have died because of it
- began_at: when it began, as far as this is known
- message: a sentence that describes the problem
- fix_function, fix_arguments: the function of schema jobq that fixes it, and its arguments by name.
  NULL if no function can
- severity: critical, warning or notice
- waiting: how many jobs wait because of it, also in other queues
- job_id, error: the dead, failing or hung job that it is about, or the last one, and the first line
  of its error, up to 1000 bytes. error is NULL if the jobs died of various errors
Shows only queues whose jobs you may read. A member of pg_monitor gets the problems of all queues,
but without keys, errors and fixes that name jobs. The cost does not depend on the number of jobs.
Errors: 22004 if min_wait is NULL, 22023 if it is out of range.';
