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
'A job as a worker gets it from dequeue(). A handler can take this type as its argument. The worker
passes job_id and `token` to complete(), fail(), release() and extend(). The columns without a
description are as enqueued.';
COMMENT ON COLUMN jobq.delivery.attempt IS 'The number of the attempt that starts now.';
COMMENT ON COLUMN jobq.delivery.max_attempts IS
'The number of the attempt in which a failure makes the job dead. By rule 5, it grows with each
crash and each new step that gives attempts back.';
COMMENT ON COLUMN jobq.delivery.lease_expires_at IS 'The end of the lease.';
COMMENT ON COLUMN jobq.delivery.deadline_at IS
'The latest time to which the lease can be extended, or NULL if there is no limit. Jobs of a group
that were taken together share one deadline.';
COMMENT ON COLUMN jobq.delivery.steps IS
'What earlier attempts have stored with step(), by name. NULL if there is nothing.';

CREATE FUNCTION jobq.dequeue(queue text, max_jobs int DEFAULT 1, lease interval DEFAULT NULL,
	worker text DEFAULT NULL, wait interval DEFAULT '0', group_batch int DEFAULT 1,
	groups text DEFAULT NULL)
	RETURNS SETOF jobq.delivery LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_dequeue';
COMMENT ON FUNCTION jobq.dequeue IS
'Takes up to max_jobs jobs that are ready or due, gives the caller a lease on them, and returns one
row per job. If there is no job, it returns no row. Jobs with a smaller priority number come first.
The rows have the type delivery.

Arguments:
- max_jobs: 1 .. 10,000
- lease: how long the worker has to finish the jobs or extend the lease, 1 ms .. 30 days; NULL: the
  queue''s `lease`, or for jobs of a group the lease of the group
- worker: a name for the worker, which the views show; 1 .. 256 bytes
- wait: how long to wait if there is no job, 0 .. 24 hours; the call holds a snapshot while it
  waits, so use wait() for long waits
- group_batch: how many jobs of one group to take together, 1 .. 64; they share a token, and the
  worker must finish them in the order of the rows
- groups: `big`: only jobs of groups with more waiting jobs than the queue''s isolate_above;
  `small`: only other jobs, also those without a group; NULL: all jobs

Errors: 0A000 above READ COMMITTED, 55000 if jobq.enabled is off or the database is a copy that was
not adopted.

- A job of an ordered group is returned only if no other job of the group is active.
- If the transaction is rolled back, the jobs are waiting again, and no attempt is counted. The
  third rollback of a job in a row counts as a crash.
- A worker gets only as many suspects as it has room for. jobq recognizes it by its role and by
  `worker`.
- COMMIT does not wait for the disk if the transaction only takes first attempts, extends leases or
  stores progress. After a server crash, these jobs may be waiting again, or have their earlier
  progress. To change this, set jobq.async_dequeue to off.';

CREATE FUNCTION jobq.dequeue_any(queues text[], max_jobs int DEFAULT 1,
	lease interval DEFAULT NULL, worker text DEFAULT NULL, wait interval DEFAULT '0',
	group_batch int DEFAULT 1, groups text DEFAULT NULL)
	RETURNS SETOF jobq.delivery LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_dequeue_any';
COMMENT ON FUNCTION jobq.dequeue_any IS
'Takes up to max_jobs jobs of several queues, so that one worker can serve all of them with one
connection. It goes through the queues in the order of the array, and takes jobs of the next queue
only if it does not have enough yet. If no queue has a job, it waits for the first job of any of
them.

`queues` has 1 .. 64 names of queues, or patterns such as `mail*` and `*`. The other arguments and
the result are those of dequeue(). The limits and pauses of each queue apply.

Shuffle the array before each call if every queue shall get a share of the worker. With a fixed
order, the later queues wait while the first one has jobs.

A pattern matches the queues that begin with its prefix and on which you have `consume`, in a random
order. It also matches queues that are created while the call waits. It leaves out dead letter
queues, queues with handlers, and queues that a more specific element of the array matches. If you
may create queues, a name without a queue counts as an empty queue.

Errors: those of dequeue(), for each of the queues, also while the call waits.';

CREATE FUNCTION jobq.complete(job_id bigint, token bigint, result jsonb DEFAULT NULL)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_complete';
COMMENT ON FUNCTION jobq.complete IS
'Ends a job as completed. `result` is kept with the job in the history. If the transaction also
contains what the worker has written for the job, these writes happen exactly once.

The result is true if this call completed the job, and false if the job was already completed with
this token.

After a crash, but not after a timeout, complete() still works until a worker takes the job again or
another call changes it. This is for late workers.

Errors: JQ001 if the lease is lost, JQ002 if an earlier job of the same group lease is not finished,
JQ004 if `result` is too large.

If cancel() was called for the job, complete() still completes it, and sends a NOTICE.';

CREATE FUNCTION jobq.ack(job_id bigint, token bigint)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_complete';
COMMENT ON FUNCTION jobq.ack IS
'Ends a job as completed, like complete() without a result. It returns and raises the same.';

CREATE FUNCTION jobq.fail(job_id bigint, token bigint, error text DEFAULT NULL,
	retry_in interval DEFAULT NULL, retry boolean DEFAULT true)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_fail';
COMMENT ON FUNCTION jobq.fail IS
'Ends the current attempt of a job as failed.

Arguments:
- error: a message to keep with the job; cut to 8,192 bytes
- retry_in: the time until the next attempt, 0 .. 100 years; NULL: as the queue''s backoff says
- retry: false: no further attempt

Result:
- retry: The job will run again
- dead: No attempt is left, `retry` is false, or the job would expire during its backoff. The job is
  now a dead letter
- blocked: The same as `dead`, and the group of the job waits for unblock_group()
- cancelled: The job was outdated by cancel() or `replace`, so it ended as cancelled

If the lease has expired, fail() still works as long as complete() does.

Errors: JQ001 if the lease is lost, JQ002 if an earlier job of the same group lease is not finished.

If the job belongs to an ordered group, fail() ends the lease. The other unfinished jobs of the
lease return to their places in the backlog, and no attempt is counted for them.';

CREATE FUNCTION jobq.nack(job_id bigint, token bigint)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_nack';
COMMENT ON FUNCTION jobq.nack IS
'Ends the current attempt of a job as failed, like fail() with `retry_in => ''0''`, so workers can
take the job again at once. It returns and raises the same.';

CREATE FUNCTION jobq.release(job_id bigint, token bigint, delay interval DEFAULT '0',
	reason text DEFAULT NULL, no_handler boolean DEFAULT false)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_release';
COMMENT ON FUNCTION jobq.release IS
'Returns a job to its queue without counting the attempt. Workers can take it again after `delay`
(0 .. 100 years). The answer is `ok`. If the job is outdated by cancel() or `replace`, it ends
instead, and the answer is `cancelled`, as from fail().

`reason` says why the worker returns the job. explain_job() shows it while the job waits. jobq keeps
it nowhere else, and it costs an update of the job''s row.

no_handler says that the worker has no code for the job. The job then waits longer, by one to two
hundredths of its age, at least 0.25 s and at most 20 s. problems() shows such jobs if they get old.

Errors: JQ001 if the lease is lost, JQ002 if an earlier job of the same group lease is not finished.

If the job belongs to an ordered group, it returns to its place in the backlog, together with the
other unfinished jobs of the lease. The group waits until `delay` has passed.';

CREATE FUNCTION jobq.extend(job_id bigint, token bigint, lease interval DEFAULT NULL)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_extend';
COMMENT ON FUNCTION jobq.extend IS
'Extends the lease of a job, and of all other jobs with the same token. The new end is `lease` from
now (1 ms .. 30 days; NULL: the lease of the group or queue). It is never earlier than the old end,
nor later than the deadline_at that dequeue() returned: there the lease ends, although the result is
`ok`.

Result:
- ok: continue
- cancel: stop, and call fail() or release(): cancel() was called for the job
- drain: finish this job and start no other of the lease: the worker is being drained

Errors: JQ001 if the lease is lost, or has reached its deadline_at. 55P03 if open transactions have
locked more than about 10,000 leases that other sessions extend.

The call does not wait for another transaction. If one has locked the lease, for example because it
has completed the job and not committed yet, the lease is extended nevertheless. A rollback does not
undo this extension.';

CREATE FUNCTION jobq.complete_many(job_ids bigint[], tokens bigint[], results jsonb DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_complete_many';
COMMENT ON FUNCTION jobq.complete_many IS
'Calls complete() for up to 100,000 jobs in one transaction. Each element of job_ids belongs to the
element of `tokens` at the same position. `results` is NULL or a JSON array with one element per
job.

It returns one row per job, in the order given. A job that cannot be changed does not affect the
others.

Status:
- ok: This call has completed the job
- already: The job was already completed with this token
- lost: The lease is lost, as with JQ001
- out_of_order: An earlier job of the same group lease is neither finished nor in the list. The job
  stays active
- result_too_large: The result is too large, nests too deep, or has no form in UTF-8. The job stays
  active

Errors: 22023 if the arrays differ in length, 22004 if a job id is NULL.';

CREATE FUNCTION jobq.fail_many(job_ids bigint[], tokens bigint[], error text DEFAULT NULL,
	retry_in interval DEFAULT NULL, errors text[] DEFAULT NULL, retry_ins interval[] DEFAULT NULL,
	retries boolean[] DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_fail_many';
COMMENT ON FUNCTION jobq.fail_many IS
'Calls fail() for many jobs in one transaction. The jobs, the rows and the errors are as in
complete_many().

`errors`, retry_ins and `retries` contain the arguments `error`, retry_in and `retry` for each job.
Where an element or the whole array is NULL, `error` and retry_in apply, and `retry` is true.

The status is the result of fail(), `lost`, out_of_order or `ok`. `ok` means that an earlier job of
the same group lease failed, so this one returned to the backlog, and no attempt is counted. If the
job was cancelled, the status is `cancelled` instead.';

CREATE FUNCTION jobq.release_many(job_ids bigint[], tokens bigint[], delay interval DEFAULT '0',
	reason text DEFAULT NULL, no_handler boolean DEFAULT false)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_release_many';
COMMENT ON FUNCTION jobq.release_many IS
'Calls release() for many jobs in one transaction. The jobs, the rows and the errors are as in
complete_many(), and the other arguments apply to all jobs. The status is the result of release(),
`lost` or out_of_order.';

CREATE FUNCTION jobq.extend_many(job_ids bigint[], tokens bigint[], lease interval DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_extend_many';
COMMENT ON FUNCTION jobq.extend_many IS
'Calls extend() for many jobs in one transaction. The jobs, the rows and the errors are as in
complete_many(), and `lease` applies to all jobs. The status is the result of extend(), or `lost`.';

CREATE FUNCTION jobq.complete_and_dequeue(job_id bigint, token bigint, queue text,
	result jsonb DEFAULT NULL, max_jobs int DEFAULT 1, lease interval DEFAULT NULL,
	worker text DEFAULT NULL, wait interval DEFAULT '0', group_batch int DEFAULT 1,
	groups text DEFAULT NULL)
	RETURNS SETOF jobq.delivery LANGUAGE C ROWS 100
		AS 'MODULE_PATHNAME', 'jobq_complete_and_dequeue';
COMMENT ON FUNCTION jobq.complete_and_dequeue IS
'Completes a job and takes the next ones from `queue` in the same transaction. It works like
complete() with job_id, `token` and `result`, followed by dequeue() with the other arguments. It
returns the rows of dequeue().

If job_id and `token` are NULL, it only takes jobs. If the job was already completed with this
token, that is not an error.

Errors: those of complete() and dequeue().

- The call waits for jobs (`wait`) only if it has not completed a job.
- It takes the next jobs of the completed job''s group only if there are no others.';

CREATE FUNCTION jobq.progress(job_id bigint, token bigint, value jsonb)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_progress';
COMMENT ON FUNCTION jobq.progress IS
'Stores `value` as the progress of a job. The view jobs and the function job() show it. It stays in
the history if the job is completed or cancelled, and is no longer shown if the attempt fails.

Other sessions see the value when the transaction commits. If a handler calls progress(), they see a
value of up to 1 kB immediately.

Errors: JQ001 if the lease is lost, JQ004 if `value` is too large.

The transaction keeps the lease until it ends, as with assert_lease(). extend() works meanwhile, but
a transaction that completes the job in another session waits.';

CREATE FUNCTION jobq.log(job_id bigint, token bigint, lines jsonb, seq int DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_log';
COMMENT ON FUNCTION jobq.log IS
'Adds lines to the log of a running job, for job_log(). `lines` is a JSON array with one value for
each line. Other sessions see them when the transaction commits. A job keeps its newest lines, up to
four times the max_payload_bytes of its queue and at most 32 MB.

`seq` (0 or more) numbers the calls of an attempt. A call does nothing if an earlier one with this
token had the same or a higher number. So a worker can repeat a call after it has lost its
connection.

Errors: JQ001 if the lease is lost, JQ004 if `lines` is larger than the queue''s max_payload_bytes,
22023 if it is not an array. The transaction keeps the lease as with progress().';

CREATE FUNCTION jobq.set_cost(job_id bigint, token bigint, cost int)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_set_cost';
COMMENT ON FUNCTION jobq.set_cost IS
'Says what the running attempt has really cost. The commit pays the difference to the rates of the
queue, or refunds it. It does not correct the rate of a group. Repeating the call pays nothing more.
If the attempt ends the job, the history shows this cost.

Errors: JQ001 if the lease is lost, 22023 if `cost` is negative. The transaction keeps the lease as
with progress(), and cannot be prepared if the call changes a rate.';

CREATE FUNCTION jobq.cool_down(queue text, delay interval, group_key text DEFAULT '')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_cool_down';
COMMENT ON FUNCTION jobq.cool_down IS
'Lets no job start for `delay` (0 .. 1 day), for example because a service has answered that it gets
too many requests. This applies to the group, or without group_key to the queue and to all queues
with its limit_name. The cool-down begins at the commit. Of several, the latest end counts.
resume_queue() or resume_group() ends it earlier.

The call needs the privilege `consume`.';

CREATE FUNCTION jobq.assert_lease(job_id bigint, token bigint)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_assert_lease';
COMMENT ON FUNCTION jobq.assert_lease IS
'Checks that the worker still has the lease, and locks the job until the transaction ends. Until
then, no other worker can take the job, even if the lease expires. The call waits for other
transactions that are changing the job or the lease of its group, but not for their assert_lease().

The other jobs with the same token can still expire, unless the lease belongs to a group or to a
handler in the database.

Errors: JQ001 if the lease is lost.';

CREATE FUNCTION jobq.fence(resource text, token bigint)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_fence';
COMMENT ON FUNCTION jobq.fence IS
'Stores the highest `token` that was used for a `resource`, and refuses lower ones. This stops a
worker that has lost its lease from writing after its successor. Call it in the transaction that
writes the data.

`resource` is a name of your choice (1 .. 256 bytes). The same token is accepted again.

Errors: JQ001 if the resource has seen a higher token. Above READ COMMITTED, 40001 if another
transaction changed the token in the meantime.

The call locks the resource until the transaction ends, so other callers with the same resource
wait. jobq keeps one row per resource for ever.';

CREATE FUNCTION jobq.once(key text, ttl interval DEFAULT '30 days')
	RETURNS TABLE (first boolean, result jsonb) LANGUAGE C ROWS 1 AS 'MODULE_PATHNAME', 'jobq_once';
COMMENT ON FUNCTION jobq.once IS
'Says whether the caller is the first to do what `key` stands for. Use it for work that must not
happen twice, such as a payment.

`key` has 1 .. 256 bytes. `ttl` (1 ms .. 100 years) says how long jobq remembers the key. `first` is
true for exactly one transaction that commits within this time. For all others it is false, and
`result` is what once_done() has stored, or NULL.

If another transaction has called once() with the same key, the call waits until that transaction
ends.

Errors: above READ COMMITTED, 40001 if another transaction has changed the record in the meantime.';

CREATE FUNCTION jobq.once_done(key text, result jsonb)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_once_done';
COMMENT ON FUNCTION jobq.once_done IS
'Stores the `result` that later callers of once() with the same key get. It can be NULL.

Errors: those of once(); 42704 if there is no record of the key, or if its `ttl` has passed; JQ004
if `result` has more than 1 MB.';

CREATE PROCEDURE jobq.wait(queues text[], timeout interval DEFAULT '30 s', groups text DEFAULT NULL,
	INOUT queue text DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait';
COMMENT ON PROCEDURE jobq.wait IS
'Waits until one of the queues has a job that can be taken, for at most `timeout` (0 .. 24 hours).
`queue` is the name of the first one that has a job, or NULL if the time has passed. With `groups`,
only jobs count that dequeue() would take with the same value.

`queues` has names and patterns, as in dequeue_any(). So if you may create queues, a name without a
queue counts as an empty queue.

The call does not take the job. Call dequeue() afterwards; another worker may have been faster. If
the job is still there after 100 ms, another waiting session is woken, too.

The call does not know whether your worker has room for a suspect. If only suspects are ready, it
returns their queue after 100 ms.

While it waits, it holds no snapshot, no transaction id and no lock on a table.

Errors: 25001 in a transaction block or a function, 0A000 and 55000 as in dequeue().';
