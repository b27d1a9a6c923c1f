-- The functions and views that show and redrive dead letters.

CREATE VIEW jobq_internal.dead_letter_kind AS
SELECT d.*, jobq._error_kind(coalesce(d.last_error, d.reason)) COLLATE "C" AS kind
FROM jobq_internal.dead_letter d;
COMMENT ON VIEW jobq_internal.dead_letter_kind IS
'Internal: the dead letters with the kinds of their errors, as an index has them.';

CREATE VIEW jobq.dead_letters WITH (security_barrier) AS
SELECT d.id AS job_id,
	q.name AS queue,
	d.name,
	d.group_key,
	d.died AS finished_at,
	d.reason,
	d.last_error,
	d.attempt,
	coalesce(d.max_attempts, q.max_attempts) + coalesce(d.free_attempts, 0) AS max_attempts,
	d.payload,
	d.headers,
	d.priority::int AS priority,
	d.created AS enqueued_at,
	d.failures,
	d.kind AS error_kind,
	d.started AS started_at,
	d.worker,
	d.outdated
FROM jobq_internal.dead_letter_kind d
	LEFT JOIN jobq_internal.queue q ON q.id = d.queue_id
WHERE jobq_internal.may_read(d.queue_id);
COMMENT ON VIEW jobq.dead_letters IS
'Shows the dead letters: the whole job, and why it died. `attempt`, started_at, `worker` and
last_error are those of the last attempt. The other columns without a description are as enqueued.';
COMMENT ON COLUMN jobq.dead_letters.reason IS
'- max_attempts: It has used all its attempts.
- expired: It would have expired before its next attempt.
- rejected: Its worker has called fail() with `retry => false`.
- crashed: It has crashed five times in a row.
- lease_expired: The last attempt timed out, or crashed where this uses up an attempt.
- claim_rolled_back: The same, for a crash in which the transactions that took the job were rolled
  back three times in a row.';
COMMENT ON COLUMN jobq.dead_letters.outdated IS
'True if the job is outdated, so that redrive() runs it only by its id.';
COMMENT ON COLUMN jobq.dead_letters.failures IS
'All failed attempts as a JSON array, as job() returns them.';
COMMENT ON COLUMN jobq.dead_letters.error_kind IS
'What last_error has in common with the errors of other jobs: the first line, with a question mark
in place of each word that has a digit or an `@`. So `no stock for order 17` becomes `no stock for
order ?`. The code of an error stays, as in `HTTP 503`, `exit status 2` and `429 Too Many
Requests`.';
COMMENT ON COLUMN jobq.dead_letters.finished_at IS 'When the job became a dead letter.';

CREATE FUNCTION jobq._list_errors(queue text, start_after text DEFAULT NULL, max_errors int
	DEFAULT 50)
	RETURNS TABLE (error_kind text, jobs bigint, first_finished_at timestamptz,
		last_finished_at timestamptz, last_job_id bigint, last_error text, outdated bigint,
		next text)
	LANGUAGE C STABLE ROWS 10 AS 'MODULE_PATHNAME', 'jobq_list_errors';
COMMENT ON FUNCTION jobq._list_errors IS
'Internal: returns the kinds of errors of the dead letters of a queue, in alphabetical order: how
many jobs died of each, the first and the last time, and the job that died last, with its error.
1,000 jobs or more count as 1,000. outdated says how many of the counted jobs redrive() takes only
by their ids.
- start_after: next of the last row of the page before; NULL: the first page
- max_errors: size of a page, at most 1,000
next is not NULL in the last row if there may be more. The last row can have next alone.';

CREATE FUNCTION jobq.redrive(queue text, job_ids bigint[] DEFAULT '[0:0]={0}',
	error_kind text DEFAULT '@any', max_jobs int DEFAULT NULL, keep_steps boolean DEFAULT true)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_redrive';
COMMENT ON FUNCTION jobq.redrive IS
'Turns dead letters of a queue into ready jobs again, and returns how many. Repeat the call until it
returns 0.

Arguments:
- job_ids: the dead letters to redrive. The default is a marker for the oldest ones that are not
  outdated. NULL or empty: none
- error_kind: only the dead letters with this kind of error, as the view dead_letters has it. With
  job_ids, a job must match both. Without, those that died first come first. The default is a marker
  for all kinds. NULL: none
- max_jobs: at most this many, 1 .. 1,000,000. NULL: all of job_ids, or else 1,000
- keep_steps: false: the jobs begin again at their first step. They lose their steps, their waits,
  and the signals that these have taken

- The jobs keep their ids and their earlier failures, and have all their attempts again and no
  crashes. Their header jobq_origin says where they died.
- They do not expire any more, even if they were enqueued with expires_in.
- A job of an ordered group joins the end of the backlog. If the dead letter blocks its group, the
  job returns to its old place, and the group continues.
- The call skips dead letters that another transaction has locked, and with a warning those whose
  unique key is busy. It also skips those that another transaction has outdated after the snapshot
  of the statement.';
