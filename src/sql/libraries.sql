-- The functions that the libraries call, most of them for each job.
--
-- The libraries prepare no statements behind a pooler, or on a connection of the application. The
-- server then needs much longer to parse and plan a query with default arguments, casts and many
-- columns than to run it. So the functions for each job have no defaults, and return one text. Each
-- runs the code of the function whose name it has, and needs the same privilege.

CREATE FUNCTION jobq._enqueue(queue text, payload text, name text, options text)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_enqueue_text';
COMMENT ON FUNCTION jobq._enqueue IS
'Internal: enqueue for the libraries. options is NULL, or a JSON object with further arguments of
enqueue. All values are texts, so that no driver converts them. The id is 0 if on_conflict skip has
left the job out. If _can_create_queue(queue) is true, enqueues nothing and returns NULL.';

CREATE FUNCTION jobq._dequeue_any(queues text[], max_jobs int, lease interval, worker text,
	wait interval, group_batch int, groups text, max_each int[], max_bytes int,
	group_batch_each int[])
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_dequeue_any_json';
COMMENT ON FUNCTION jobq._dequeue_any IS
'Internal: dequeue_any for the libraries, with three more arguments:
- max_each: for each element of queues, how many jobs to take at most; 0 = none now, NULL = as many
  as max_jobs allows
- max_bytes: take no further job once the payloads, headers and steps have so many bytes as text, 1
  or more; NULL = no limit. A small job may count with up to max_bytes / max_jobs
- group_batch_each: for each element of queues, its group_batch; NULL = group_batch
Returns NULL if there is no job, and otherwise a JSON array. It has the milliseconds from the start
of the statement to its first job, and then this array for each job: job_id and token as strings,
name, payload, attempt, max_attempts, the milliseconds until lease_expires_at and until deadline_at,
queue, group_key, headers, steps, priority, and enqueued_at in microseconds since 1970. A line feed
comes before each job, and a tab after the comma between two elements of a job. These characters
occur nowhere else.';

CREATE FUNCTION jobq._complete_many(job_ids bigint[], tokens bigint[], results jsonb,
		lock_timeout int)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_complete_many_json';
COMMENT ON FUNCTION jobq._complete_many IS
'Internal: complete_many for the libraries. Returns NULL if each status is ok, and otherwise a JSON
array with [position, status] for each other job. The first position is 1. Raises 55P03 if the call
or the commit waits longer than lock_timeout milliseconds for a lock. NULL leaves that to the
setting.';

CREATE FUNCTION jobq._held_back(queues text[])
	RETURNS TABLE (queue text) LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_held_back';
COMMENT ON FUNCTION jobq._held_back IS
'Internal: the queues in which a rate limit can be holding back ready jobs. A worker that is to end
when its queues are empty goes on while there is one. queues has any number of names and patterns,
as in dequeue_any. A queue does not count if it is missing, or the user may not take its jobs.';

CREATE FUNCTION jobq._result_fits(queue text, result jsonb)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_result_fits';
COMMENT ON FUNCTION jobq._result_fits IS
'Internal: whether complete would accept this result for a job of the queue. NULL if the queue is
missing, or the user may not take its jobs. Django must know this before a task counts as done.';
