-- Dead letters by kind of error.

CREATE FUNCTION jobq.error_kind(error text)
	RETURNS text LANGUAGE C IMMUTABLE AS 'MODULE_PATHNAME', 'jobq_error_kind';
-- In an update, no job can die while this runs: half a second for 100,000 dead letters.
CREATE INDEX dead_letter_error ON jobq.dead_letter
	(queue_id, (jobq.error_kind(coalesce(last_error, reason)) COLLATE "C"), died, id);

CREATE OR REPLACE VIEW jobq.dead_letters WITH (security_barrier) AS
SELECT d.id AS job_id,
	q.name AS queue,
	d.name,
	d.reason,
	d.last_error,
	d.attempt,
	d.max_attempts,
	d.priority::int AS priority,
	d.payload,
	d.headers,
	d.created,
	d.died,
	d.failures,
	d.group_key,
	jobq.error_kind(coalesce(d.last_error, d.reason)) COLLATE "C" AS error_kind
FROM jobq.dead_letter d
	LEFT JOIN jobq.queue q ON q.id = d.queue_id
WHERE jobq._may_read(d.queue_id);

CREATE FUNCTION jobq.list_errors(queue text, after text DEFAULT NULL, max_errors int DEFAULT 50)
	RETURNS TABLE (error_kind text, jobs bigint, first_died timestamptz, last_died timestamptz,
		last_job_id bigint, last_error text, next text)
	LANGUAGE C STABLE ROWS 10 AS 'MODULE_PATHNAME', 'jobq_list_errors';
-- Not an argument of redrive(): an update would have to drop that function, and the roles that use
-- it would lose it.
CREATE FUNCTION jobq.redrive_errors(queue text, error_kind text, max_jobs int DEFAULT 1000,
	to_queue text DEFAULT NULL, keep_steps boolean DEFAULT true)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_redrive_errors';
REVOKE ALL ON FUNCTION jobq.error_kind, jobq.list_errors, jobq.redrive_errors FROM PUBLIC;

COMMENT ON FUNCTION jobq.error_kind IS
'Returns what the errors of many jobs have in common: the first line, with a question mark in place
of each word that has a digit or an @.';
COMMENT ON COLUMN jobq.dead_letters.error_kind IS
'What last_error has in common with the errors of other jobs. See list_errors().';
COMMENT ON FUNCTION jobq.list_errors IS
'Returns the kinds of errors of the dead letters of a queue, in alphabetical order: how many jobs
died of each, the first and the last time, and the job that died last, with its error. 1,000 jobs or
more count as 1,000.
- after: next of the last row of the page before; NULL: the first page
- max_errors: size of a page, at most 1,000
next is not NULL in the last row if there may be more. The last row can have next alone.';
COMMENT ON FUNCTION jobq.redrive_errors IS
'Turns dead letters with one kind of error back into jobs, as redrive() does, and returns their
number. Those that died first come first.
- error_kind: as list_errors() and the view dead_letters return it
- max_jobs, to_queue, keep_steps: as for redrive()';
