-- The functions of workers.

CREATE TYPE jobq.delivery AS (
	job_id           bigint,
	token            bigint,
	name             text,
	payload          jsonb,
	headers          jsonb,
	priority         int,
	attempt          int,
	max_attempts     int,
	group_key        text,
	enqueued_at      timestamptz,
	lease_expires_at timestamptz,
	deadline_at      timestamptz,
	steps            jsonb,
	queue            text
);
COMMENT ON TYPE jobq.delivery IS
'A job as a worker gets it from dequeue(). A handler can take this type as its argument.';

CREATE FUNCTION jobq.dequeue(queue text, max_jobs int DEFAULT 1, lease interval DEFAULT NULL,
	worker text DEFAULT NULL, wait interval DEFAULT '0', group_batch int DEFAULT 1,
	groups text DEFAULT NULL)
	RETURNS SETOF jobq.delivery LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_dequeue';
COMMENT ON FUNCTION jobq.dequeue IS
'Takes up to max_jobs jobs that are ready or due, and gives the caller a lease on them. Jobs with a
smaller priority number come first.
Arguments:
- max_jobs: 1 .. 10000
- lease: how long the worker has to finish the jobs or extend the lease, 1 ms .. 30 days; NULL =
  that of the queue or group
- worker: a name for the worker, which the views show, 1 .. 256 bytes
- wait: how long to wait if there is no job, 0 .. 24 hours
- group_batch: how many jobs of one group to take together, 1 .. 64; they must be finished in the
  order of the rows
- groups: big = only jobs of groups with more waiting jobs than the isolate_above of the queue;
  small = only other jobs, also those without a group; NULL = all jobs
Returns one row per job, and no row if there is none. complete, fail, release and extend need job_id
and token. attempt is the number of the attempt that starts now, lease_expires_at the end of the
lease, deadline_at the latest time to which the lease can be extended (NULL = no limit), steps the
results of the finished steps of an earlier attempt (NULL = none). If the transaction is rolled
back, the jobs are waiting again and no attempt is counted. The third rollback of a job in a row
counts as a crash. A worker gets only as many suspects (jobs that have crashed repeatedly) as it has
room for; it is recognized by its role and by worker.
Errors: 42704 if the queue does not exist, 22004 if queue is NULL, 22023 if a value is out of range,
0A000 above READ COMMITTED, 55000 also if jobq.enabled is off or the database is a copy that was not
adopted.';

CREATE FUNCTION jobq.dequeue_any(queues text[], max_jobs int DEFAULT 1,
	lease interval DEFAULT NULL, worker text DEFAULT NULL, wait interval DEFAULT '0',
	group_batch int DEFAULT 1, groups text DEFAULT NULL)
	RETURNS SETOF jobq.delivery LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_dequeue_any';
COMMENT ON FUNCTION jobq.dequeue_any IS
'Takes up to max_jobs jobs of several queues, in the order of the array: from the second queue only
if the first one has too few. If there is none, waits for a job of any of them.
Arguments:
- queues: 1 .. 64 names, or patterns such as mail* and *; a name without a queue counts as empty if
  the user may create queues
- the others as in dequeue
Returns the rows of dequeue.
Errors: those of dequeue, for each of the queues.';

CREATE FUNCTION jobq.complete(job_id bigint, token bigint, result jsonb DEFAULT NULL)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_complete';
COMMENT ON FUNCTION jobq.complete IS
'Ends a job as completed and keeps result in its history.
If the transaction also contains what the worker has written for the job, these writes happen
exactly once.
Returns true if this call completed the job, false if it was already completed with this token.
If the lease has expired, the call still works until a worker takes the job again or another call
changes it.
Errors: JQ001 if the lease is lost or the token does not belong to the job, JQ002 if an earlier job
of the same group lease is not finished, JQ004 if result is too large, 22004 if job_id is NULL.
After an error nothing has changed.';

CREATE FUNCTION jobq.ack(job_id bigint, token bigint)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_complete';
COMMENT ON FUNCTION jobq.ack IS
'Ends a job as completed, like complete without a result. Returns and raises the same as complete.';

CREATE FUNCTION jobq.fail(job_id bigint, token bigint, error text DEFAULT NULL,
	retry_in interval DEFAULT NULL, retry boolean DEFAULT true)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_fail';
COMMENT ON FUNCTION jobq.fail IS
'Ends the current attempt of a job as failed.
Arguments:
- error: a message to keep with the job, cut to 8192 bytes
- retry_in: the time until the next attempt, 0 .. 100 years; NULL = as the queue''s backoff says
- retry: false = no further attempt
Returns
- retry: the job will run again
- dead: it is now a dead letter
- blocked: the same, and its group waits for unblock_group()
- cancelled: cancel() was called for the job
If the job belongs to a group, the other unfinished jobs of the lease return to the backlog, and no
attempt is counted for them. If the lease has expired, the call still works as long as complete
does.
Errors: JQ001 and JQ002 as in complete, 22004 if job_id is NULL, 22023 if retry_in is out of
range.';

CREATE FUNCTION jobq.nack(job_id bigint, token bigint)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_nack';
COMMENT ON FUNCTION jobq.nack IS
'Ends the current attempt of a job as failed, like fail with retry_in 0: workers can take the job
again at once.
Returns and raises the same as fail.';

CREATE FUNCTION jobq.release(job_id bigint, token bigint, delay interval DEFAULT '0',
	reason text DEFAULT NULL)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_release';
COMMENT ON FUNCTION jobq.release IS
'Returns a job to its queue without counting the attempt. Workers can take it again after delay (0
.. 100 years). explain_job() tells the reason while the job waits. If it belongs to a group, the
other unfinished jobs of the lease return to the backlog too, and the group waits until delay has
passed.
Returns
- ok: the job waits again
- cancelled: cancel() was called for the job, so it has ended instead
Errors: JQ001 and JQ002 as in complete, 22004 if job_id is NULL, 22023 if delay is out of range.';

CREATE FUNCTION jobq.extend(job_id bigint, token bigint, lease interval DEFAULT NULL)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_extend';
COMMENT ON FUNCTION jobq.extend IS
'Extends the lease of a job, and of all other jobs with the same token. The new end is lease from
now (1 ms .. 30 days; NULL = that of the queue or group), but never earlier than the old end nor
later than the deadline_at that dequeue returned: there the lease ends, although the result is ok.
Returns
- ok
- cancel: cancel() was called for the job, so the worker should stop and call fail or release
- drain: the worker should finish this job and start no other of the lease
The call never waits for another transaction.
Errors: JQ001 as in complete, 22004 if job_id is NULL, 22023 if lease is out of range.';

CREATE FUNCTION jobq.complete_many(job_ids bigint[], tokens bigint[], results jsonb DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_complete_many';
COMMENT ON FUNCTION jobq.complete_many IS
'Completes many jobs in one transaction. job_ids and tokens belong together by position. results is
NULL or a JSON array with one element per job.
Returns one row per job, in the order given. The status is ok, already (completed before with this
token), lost (as JQ001), out_of_order (as JQ002) or result_too_large. A job that cannot be completed
does not affect the others.
Errors: 22023 if the arrays differ in length, 22004 if a job id is NULL.';

CREATE FUNCTION jobq.fail_many(job_ids bigint[], tokens bigint[], error text DEFAULT NULL,
	retry_in interval DEFAULT NULL, errors text[] DEFAULT NULL, retry_ins interval[] DEFAULT NULL,
	retries boolean[] DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_fail_many';
COMMENT ON FUNCTION jobq.fail_many IS
'Ends the attempts of many jobs as failed, in one transaction. job_ids and tokens belong together by
position.
Arguments:
- error, retry_in: as in fail, for all jobs
- errors, retry_ins, retries: error, retry_in and retry of fail for each job, in the order of
  job_ids. Where an element is NULL, error and retry_in apply, and retry is true.
Returns one row per job, in the order given. The status is that of fail, lost (as JQ001),
out_of_order (as JQ002), or ok if an earlier job of the same group lease failed and this one
returned to the backlog. A job that is lost does not affect the others.
Errors: 22023 if the arrays differ in length or retry_in is out of range, 22004 if a job id is
NULL.';

CREATE FUNCTION jobq.release_many(job_ids bigint[], tokens bigint[], delay interval DEFAULT '0',
	reason text DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_release_many';
COMMENT ON FUNCTION jobq.release_many IS
'Returns many jobs to their queues without counting the attempts, in one transaction. job_ids and
tokens belong together by position. delay and reason are as in release and apply to all jobs.
Returns one row per job, in the order given. The status is that of release, lost (as JQ001) or
out_of_order (as JQ002). A job that is lost does not affect the others.
Errors: 22023 if the arrays differ in length or delay is out of range, 22004 if a job id is NULL.';

CREATE FUNCTION jobq.extend_many(job_ids bigint[], tokens bigint[], lease interval DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_extend_many';
COMMENT ON FUNCTION jobq.extend_many IS
'Extends the leases of many jobs in one transaction. job_ids and tokens belong together by position.
lease is as in extend and applies to all jobs.
Returns one row per job, in the order given. The status is ok, cancel, drain or lost (as JQ001). A
job that is lost does not affect the others.
Errors: 22023 if the arrays differ in length or lease is out of range, 22004 if a job id is NULL.';

CREATE FUNCTION jobq.complete_and_dequeue(job_id bigint, token bigint, queue text,
	result jsonb DEFAULT NULL, max_jobs int DEFAULT 1, lease interval DEFAULT NULL,
	worker text DEFAULT NULL, wait interval DEFAULT '0', group_batch int DEFAULT 1,
	groups text DEFAULT NULL)
	RETURNS SETOF jobq.delivery LANGUAGE C ROWS 100
		AS 'MODULE_PATHNAME', 'jobq_complete_and_dequeue';
COMMENT ON FUNCTION jobq.complete_and_dequeue IS
'Completes a job and takes the next ones from queue in the same transaction. Works like complete,
then dequeue. If job_id and token are NULL, it only takes jobs. It waits for jobs only if it has not
completed one.
Returns the rows of dequeue.
Errors: those of complete and dequeue. A job that was already completed with this token is not an
error.';

CREATE FUNCTION jobq.progress(job_id bigint, token bigint, value jsonb)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_progress';
COMMENT ON FUNCTION jobq.progress IS
'Stores value as the progress of a job, for the view jobs and the function job(). It stays in the
history if the job is completed or cancelled. If a handler calls this, other sessions see a value of
up to 1 kB immediately, and not only after the commit.
Errors: JQ001 as in complete, JQ004 if value is too large, 22004 if job_id or value is NULL.';

CREATE FUNCTION jobq.log(job_id bigint, token bigint, lines jsonb, seq int DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_log';
COMMENT ON FUNCTION jobq.log IS
'Adds lines to the log of a running job, for job_log(). They appear at the commit. A job keeps its
newest lines, up to four times the max_payload_bytes of its queue.
- lines: a JSON array with one value for each line
- seq: the number of this call, 0 or more. The call does nothing if an earlier one with this token
  had the same or a higher number, so a worker can repeat it after it has lost its connection
Errors: JQ001 as in complete, JQ004 if lines is larger than max_payload_bytes, 22023 if it is not an
array or seq is negative, 22004 if job_id or lines is NULL.';

CREATE FUNCTION jobq.set_cost(job_id bigint, token bigint, cost int)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_set_cost';
COMMENT ON FUNCTION jobq.set_cost IS
'Says what the running attempt of a job has really cost. The commit pays the difference to the rates
of the queue, or refunds it. It does not correct the rate of a group. Repeating the call pays
nothing more. If the attempt ends the job, the history shows this cost.
Errors: JQ001 as in complete, 22023 if cost is negative, 22004 if job_id or cost is NULL. PREPARE
TRANSACTION raises 0A000 after a call that changes a rate.';

CREATE FUNCTION jobq.cool_down(queue text, delay interval, group_key text DEFAULT '')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_cool_down';
COMMENT ON FUNCTION jobq.cool_down IS
'Lets no job start for delay (0 .. 1 day), for example because a service has answered that it gets
too many requests. This applies to the group, or without group_key to the queue and to all queues
with its limit_name, from the commit on. Of several cool-downs, the latest end counts. resume_queue
or resume_group ends it earlier. Needs the privilege consume.
Errors: 42704 if the queue does not exist, 22023 if a value is out of range, 22004 if an argument
is NULL.';

CREATE FUNCTION jobq.assert_lease(job_id bigint, token bigint)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_assert_lease';
COMMENT ON FUNCTION jobq.assert_lease IS
'Checks that the worker still has the lease, and locks the job until the transaction ends. Until
then, no other worker can take the job, even if the lease expires.
Errors: JQ001 as in complete, 22004 if job_id is NULL.';

CREATE FUNCTION jobq.fence(resource text, token bigint)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_fence';
COMMENT ON FUNCTION jobq.fence IS
'Stores the highest token that was used for a resource and refuses lower ones. This stops a worker
that has lost its lease from writing after its successor. Call it in the transaction that writes the
data.
resource is a name of your choice, 1 .. 256 bytes. The same token is accepted again. The call locks
the resource until the transaction ends.
Errors: JQ001 if the resource has seen a higher token, 22004 if an argument is NULL, 22023 if
resource is empty or too long, 40001, above READ COMMITTED, if another transaction changed the token
in the meantime.';

CREATE FUNCTION jobq.once(key text, ttl interval DEFAULT '30 days')
	RETURNS TABLE (first boolean, result jsonb) LANGUAGE C ROWS 1 AS 'MODULE_PATHNAME', 'jobq_once';
COMMENT ON FUNCTION jobq.once IS
'Says whether the caller is the first to do what key stands for. Use it for work that must not
happen twice.
Arguments: key, 1 .. 256 bytes; ttl, how long jobq remembers the key, 1 ms .. 100 years.
Result: first is true for exactly one transaction that commits within this time. For all others it
is false, and result is what once_done has stored, or NULL.
If another transaction has called once with the same key, the call waits until that transaction
ends.
Errors: 22004 if key is NULL, 22023 if a value is out of range, 40001, above READ COMMITTED, if
another transaction has changed the record in the meantime.';

CREATE FUNCTION jobq.once_done(key text, result jsonb)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_once_done';
COMMENT ON FUNCTION jobq.once_done IS
'Stores the result that later callers of once with the same key get.
Errors: 42704 if there is no record of the key, or if its ttl has passed, 22004 if key is NULL,
22023 if key is empty or too long, JQ004 if result has more than 1 MB, 40001, above READ COMMITTED,
if another transaction has changed the record in the meantime.';

CREATE PROCEDURE jobq.wait(queues text[], timeout interval DEFAULT '30 s', groups text DEFAULT NULL,
	INOUT queue text DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait';
COMMENT ON PROCEDURE jobq.wait IS
'Waits until one of the queues (as in dequeue_any) has a job that can be taken, for at most timeout
(0 .. 24 hours). queue is the first one that has, or NULL if the time has passed without that. The
call does not take the job. While it waits, it holds no snapshot, no transaction id and no lock on a
table. With groups, only jobs count that dequeue would take with the same value.
Errors: 25001 in a transaction block or a function, 22004 if queues is or contains NULL, 22023 if it
has no name or more than 64, if timeout is out of range or if groups is not small or big, 0A000 and
55000 as in dequeue.';
