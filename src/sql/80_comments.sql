-- Descriptions that psql shows with \df+ and \d+. A function's comment says what the call does,
-- then its arguments, result and errors. Left out are the errors that any function can raise: 55000
-- (the library is not preloaded, or has another version), 42501 (no right) and, if it writes, 25006
-- (read-only transaction, standby). doc/api.md says the same at greater length.

-- producers
COMMENT ON FUNCTION jobq.enqueue IS
'Adds a job to a queue and returns its id. If another job has the same unique key, returns the id of
that job. Workers can take the job after the transaction has committed.
Arguments:
- payload: any JSON value up to the queue''s max_payload_bytes
- name: the kind of job, for views and handlers, 1 .. 256 bytes
- priority: -32768 .. 32767, jobs with a smaller number start first; NULL = 1000
- delay (0 .. 100 years) or run_at: the earliest start; a past time means now
- group_key: jobs with the same key run one at a time, in the order of their commits, 1 .. 256 bytes
- unique_key: only one job of the queue can have this key at a time, 1 .. 256 bytes
- max_attempts, timeout (the longest run of one attempt): NULL = those of the queue
- expires_in: the job expires if it still waits after this time, 1 ms .. 100 years. It must be
  longer than delay
- headers: a JSON object that the worker gets beside the payload
- on_conflict: if another job has the unique key, keep leaves that job as it is, replace gives it
  the new content and start if it still waits, error raises 42710
- unique_until: the job keeps its unique key until it is finished, or until it is started for the
  first time
- unique_for: the unique key stays taken for at least this long, 1 ms .. 100 years
- after: ids of up to 1000000 jobs; the new job is pending until all of them have completed. Jobs
  that are no longer known count as completed
- after_dead: if one of these jobs ends without completing, wait keeps the new job pending, cancel
  cancels it, run counts that dependency as completed
- batch: the id of a batch that the job becomes a member of, see open_batch
- group_lease: how long a lease on the group lasts that begins with this job, 1 ms .. 30 days
If another transaction has locked the unique key, the call waits for it.
Errors: 42704 if the queue or batch does not exist, 22004 if queue or payload is NULL, JQ004 if
payload or headers are too large, 42710 if the unique key is taken and on_conflict is error, 42501
also if after names a job of a queue on which the current user has no right, 55000 if the batch does
not accept members any more, 22023 if a value is out of range, if both delay and run_at are given,
if after contains an id that was never given out, if a member would wait for its own batch, or if
replace is combined with after or batch.
PREPARE TRANSACTION can raise 0A000 after a call with group_key, after or batch.';
COMMENT ON FUNCTION jobq.enqueue_many IS
'Adds one job for each element of payloads, a JSON array of up to 1000000 elements, in the order of
the array.
Arguments:
- headers: NULL, or a JSON array with one object or null per job
- group_keys, unique_keys: NULL, or one key or NULL per job
- all others: as in enqueue; they apply to every job
Returns one row per element: ord (from 1), job_id and status. The status is
- inserted
- duplicate or replaced: another job or an earlier element has the unique key; job_id is the id of
  that job
- payload_too_large, payload_too_deep, headers_too_large or headers_not_object: the element was left
  out
Errors: as in enqueue, but no JQ004. 22023 also if payloads is not an array or the arrays differ in
length.';

COMMENT ON FUNCTION jobq.open_batch IS
'Opens a batch: adds its callback and returns the id of this job, which is also the id of the batch.
The callback is pending until the batch is closed and all members have completed. Members are jobs
that are enqueued with this id as batch, in any queue. A member can add more members.
Arguments: as in enqueue. on_conflict is keep or error. after_dead says what happens if a member
does not complete.
Errors: as in enqueue.';
COMMENT ON FUNCTION jobq.close_batch IS
'Closes a batch. After that, only its members can add jobs to it, and its callback becomes ready
when all of them have completed. If no member is unfinished, this happens at once.
Returns true if this call closed the batch, false if it was closed before or its callback does not
wait any more. Waits for another transaction that is closing the batch.
Errors: 42704 if the batch does not exist, or if the current user has no right to enqueue to the
callback''s queue, 22004 if batch is NULL.';

-- workers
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
and token. attempt is the number of the attempt that starts now, lease_until the end of the lease,
deadline the latest time to which the lease can be extended (NULL = no limit), steps the results of
the finished steps of an earlier attempt (NULL = none).
If the transaction is rolled back, the jobs are waiting again and no attempt is counted. The third
rollback of a job in a row counts as a failed attempt.
Errors: 42704 if the queue does not exist, 22004 if queue is NULL, 22023 if a value is out of range,
0A000 above READ COMMITTED, 55000 also if jobq.enabled is off or the database is a copy that was not
adopted.';
COMMENT ON FUNCTION jobq.dequeue_any IS
'Takes up to max_jobs jobs of several queues, in the order of the array: from the second queue only
if the first one has too few. If there is none, waits for a job of any of them.
Arguments:
- queues: 1 .. 64 names
- max_each: for each queue, how many jobs to take at most; 0 = none now, NULL = as many as max_jobs
  allows
- the others as in dequeue
Returns the rows of dequeue, with the name of the queue.
Errors: those of dequeue, for each of the queues.';
COMMENT ON FUNCTION jobq.complete IS
'Ends a job as completed and keeps result in its history.
If the transaction also contains what the worker has written for the job, these writes happen
exactly once.
Returns true if this call completed the job, false if it was already completed with this token.
If the lease has expired, the call still works until a worker takes the job again or somebody
changes it.
Errors: JQ001 if the lease is lost or the token does not belong to the job, JQ002 if an earlier job
of the same group lease is not finished, JQ004 if result is too large, 22004 if job_id is NULL.
After an error nothing has changed.';
COMMENT ON FUNCTION jobq.ack IS
'Ends a job as completed, like complete without a result. Returns and raises the same as complete.';
COMMENT ON FUNCTION jobq.fail IS
'Ends the current attempt of a job as failed.
Arguments:
- error: a message to keep with the job, cut to 8192 bytes
- retry_in: the time until the next attempt, 0 .. 100 years; NULL = as the queue''s backoff says
- retry: false = no further attempt
Returns
- retry: the job will run again
- dead: it is now a dead letter, or a new job in the queue''s dead_letter_queue
- blocked: the same, and its group waits for unblock_group()
- cancelled: cancel() was called for the job
If the job belongs to a group, the other unfinished jobs of the lease return to the backlog, and no
attempt is counted for them. If the lease has expired, the call still works as long as complete
does.
Errors: JQ001 and JQ002 as in complete, 22004 if job_id is NULL, 22023 if retry_in is out of
range.';
COMMENT ON FUNCTION jobq.nack IS
'Ends the current attempt of a job as failed, like fail with retry_in 0: workers can take the job
again at once.
Returns and raises the same as fail.';
COMMENT ON FUNCTION jobq.release IS
'Returns a job to its queue without counting the attempt. Workers can take it again after delay (0
.. 100 years). explain_job() tells the reason while the job waits. If cancel() was called for the
job, it ends as cancelled instead. If it belongs to a group, the other unfinished jobs of the lease
return to the backlog too, and the group waits until delay has passed.
Errors: JQ001 and JQ002 as in complete, 22004 if job_id is NULL, 22023 if delay is out of range.';
COMMENT ON FUNCTION jobq.extend IS
'Extends the lease of a job, and of all other jobs with the same token. The new end is lease from
now (1 ms .. 30 days; NULL = that of the queue or group), but never earlier than the old end nor
later than the deadline that dequeue returned: there the lease ends, although the result is ok.
Returns
- ok
- cancel: cancel() was called for the job, so the worker should stop and call fail or release
- drain: the worker should finish this job and start no other of the lease
The call never waits for another transaction.
Errors: JQ001 as in complete, 22004 if job_id is NULL, 22023 if lease is out of range.';
COMMENT ON FUNCTION jobq.complete_many IS
'Completes many jobs in one transaction. job_ids and tokens belong together by position. results is
NULL or a JSON array with one element per job.
Returns one row per job, in the order given. The status is ok, already (completed before with this
token), lost (as JQ001), out_of_order (as JQ002) or result_too_large. A job that cannot be completed
does not affect the others.
Errors: 22023 if the arrays differ in length, 22004 if a job id is NULL.';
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
COMMENT ON FUNCTION jobq.release_many IS
'Returns many jobs to their queues without counting the attempts, in one transaction. job_ids and
tokens belong together by position. delay and reason are as in release and apply to all jobs.
Returns one row per job, in the order given. The status is ok, cancelled, lost (as JQ001) or
out_of_order (as JQ002). A job that is lost does not affect the others.
Errors: 22023 if the arrays differ in length or delay is out of range, 22004 if a job id is NULL.';
COMMENT ON FUNCTION jobq.extend_many IS
'Extends the leases of many jobs in one transaction. job_ids and tokens belong together by position.
lease is as in extend and applies to all jobs.
Returns one row per job, in the order given. The status is ok, cancel, drain or lost (as JQ001). A
job that is lost does not affect the others.
Errors: 22023 if the arrays differ in length or lease is out of range, 22004 if a job id is NULL.';
COMMENT ON FUNCTION jobq.complete_and_dequeue IS
'Completes a job and takes the next ones from queue in the same transaction. Works like complete,
then dequeue. If job_id and token are NULL, it only takes jobs. It waits for jobs only if it has not
completed one.
Returns the rows of dequeue.
Errors: those of complete and dequeue. A job that was already completed with this token is not an
error.';
COMMENT ON FUNCTION jobq.progress IS
'Stores value as the progress of a job, for the view jobs and the function job(). It stays in the
history if the job is completed or cancelled. If a handler calls this, other sessions see a value of
up to 1 kB immediately, and not only after the commit.
Errors: JQ001 as in complete, JQ004 if value is too large, 22004 if job_id or value is NULL.';
COMMENT ON FUNCTION jobq.step IS
'Stores that a step of a running job is done, with its result. Later attempts of the job get the
results of all its steps in the column steps of dequeue. What the transaction writes besides is done
once, together with the step.
on_conflict says what happens if the job has a step of this name: keep = it stays as it is;
replace = it gets the new result; error = error 42710.
Returns true if this call has stored the result.
Errors: JQ001 as in complete, JQ003 above 1000 steps, JQ004 if result is too large, or all results
of the job together are 16 times as large, 22004 if job_id or name is NULL, 22023 if name is too
long.';
COMMENT ON FUNCTION jobq.suspend IS
'Ends the lease of a running job until signal() is called for it with this name, or until the time
is over. Then the job runs again, with its steps. The attempt is not counted, and meanwhile the job
needs no worker.
- timeout, run_at: how long the job waits, or until when (both NULL = without end). The first call
for a name decides; later calls do not change it.
Returns the status suspended if the worker must stop now; signal with its payload if the signal has
come before; timeout if the time is over; cancelled if cancel() was called for the job, which has
ended now. After signal and timeout the worker keeps the lease, and later runs get the same answer.
Errors: JQ001 and JQ002 as in complete, JQ003 above 1000 names, 22004 if job_id or name is NULL,
22023 if an argument is not valid, 40001 above READ COMMITTED.';
COMMENT ON FUNCTION jobq.signal IS
'Sends a message to a job. If the job is suspended until a signal of this name, it runs again.
Otherwise the signal is kept until the job asks for it. Each name can be used once per job.
Returns ok; already if the job has got a signal of this name before, or if its wait has timed out;
not_found if there is no live job or dead letter with this id, or if it is not one that the user may
cancel.
Errors: JQ003 above 1000 names, JQ004 if payload is too large, 22004 if name is NULL, 22023 if name
is too long, 40001 above READ COMMITTED.';
COMMENT ON FUNCTION jobq.assert_lease IS
'Checks that the worker still has the lease, and locks the lease until the transaction ends. Until
then, no other worker can take the job, even if the lease expires.
Errors: JQ001 as in complete, 22004 if job_id is NULL.';
COMMENT ON FUNCTION jobq.fence IS
'Stores the highest token that was used for a resource and refuses lower ones. This stops a worker
that has lost its lease from writing after its successor. Call it in the transaction that writes the
data.
resource is a name of your choice, 1 .. 256 bytes. The same token is accepted again. The call locks
the resource until the transaction ends.
Errors: JQ001 if the resource has seen a higher token, 22004 if an argument is NULL, 22023 if
resource is empty or too long, 40001, above READ COMMITTED, if another transaction changed the token
in the meantime.';
COMMENT ON PROCEDURE jobq.wait IS
'Waits until a queue has a job that can be taken, for at most timeout (0 .. 24 hours). ready is true
if there is one. The call does not take the job. While it waits, it holds no snapshot, no
transaction id and no lock on a table. With groups, only jobs count that dequeue would take with the
same value.
Errors: 25001 in a transaction block or a function, 42704 if the queue does not exist, 22004 if
queue is NULL, 22023 if timeout is out of range or groups is not small or big, 0A000 and 55000 as in
dequeue.';
COMMENT ON PROCEDURE jobq.wait_any IS
'Waits until one of the queues (1 .. 64 names) has a job that can be taken, for at most timeout
(0 .. 24 hours). queue is the first one that has, or NULL if the time has passed without that.
Otherwise like wait.
Errors: those of wait, for each of the queues.';

-- queues
COMMENT ON FUNCTION jobq.create_queue IS
'Creates a queue. Returns true, or false if the queue already exists.
Arguments:
- name: 1 .. 128 bytes
- max_attempts: attempts per job
- lease: how long a worker has to finish a job or extend its lease
- timeout: the longest run of one attempt; NULL = no limit
- backoff: fixed, linear, exponential, exponential_jitter or function
- backoff_base, backoff_cap: the first and the longest wait between attempts
- backoff_function: f(attempt int, error text) returns interval
- concurrency: how many jobs may run at the same time; NULL = no limit
- rate_limit, rate_interval: how many jobs may start per interval; rate_burst: how many at once
  after a pause
- keep_completed, keep_dead: how long finished jobs and dead letters are kept; NULL = for ever
- dead_letter_queue: the queue that gets dead letters as new jobs
- max_payload_bytes: the largest payload, headers, result and progress
- notify: whether to send a NOTIFY when the queue has work
- on_retry: while a failed job waits, its group waits too (hold) or continues (pass)
- on_dead: after a job has become a dead letter, its group waits for unblock_group() (block) or
  continues (skip)
- group_rate_limit, group_rate_interval: how many jobs of each group may start per interval
- group_lease: the lease for jobs of groups; NULL = lease
- isolate_above: groups with a larger backlog get a lane of their own
- events: the events to publish, of waiting, active, completed, failed, retrying, dead, cancelled,
  expired, deleted, group_blocked, group_unblocked, or all; NULL = none
- alert_dead: raises an alert when the queue has this many dead letters or, with
  alert_dead_interval, when this many jobs died within the interval
- limit_name: queues with the same name share concurrency and rate_limit
- aging: whether one claim in eight takes a job from the priority whose next job is the oldest
- on_conflict: what to do if the queue exists: keep leaves it as it is; replace gives it these
  settings, and the defaults for all others, but it keeps its jobs; error raises 42710
Errors: 22023 if a value is out of range, settings do not fit together, or dead letter queues form a
loop, 42704 if dead_letter_queue does not exist, 42883 if backoff_function does not exist, 22004 if
a value that is required is NULL.';
COMMENT ON FUNCTION jobq.alter_queue IS
'Changes settings of a queue. NULL leaves a setting as it is. reset names the settings to put back
to their defaults.
Arguments and errors: as in create_queue. 42704 also if the queue does not exist.';
COMMENT ON FUNCTION jobq.rename_queue IS
'Renames a queue. The queue keeps its jobs and settings.
Errors: 42704 if the queue does not exist, 42710 if new_name is taken, 22023 if new_name is not
valid, 22004 if an argument is NULL.';
COMMENT ON FUNCTION jobq.drop_queue IS
'Removes a queue and its history.
Without force, the call fails if the queue has jobs or dead letters, or if a schedule enqueues to
it. With force, it deletes these as well, and workers that still run a job of the queue get JQ001.
The call waits for transactions that have locked jobs of the queue. It also removes the grants on
the queue.
Errors: 42704 if the queue does not exist, 55006 if it has jobs, 2BP01 if a schedule enqueues to it,
or, even with force, if another queue sends its dead letters here, 22004 if an argument is NULL.';
COMMENT ON FUNCTION jobq.resume_queue IS
'Lets workers and handlers take jobs of a paused queue again.
Errors: 42704 if the queue does not exist, 22004 if queue is NULL.';

-- events
COMMENT ON FUNCTION jobq.events IS
'Returns the events after a position, in their order. Pass the position of the last row as after in
the next call.
Arguments:
- after: NULL = begin with the oldest event that is kept
- queue: NULL = all queues that publish events
- max_events: 1 .. 100000
Result: position grows with each event. at is the time of the commit, delay the time until the job
can be taken. name, group_key and error are cut to 120, 127 and 192 bytes. An event lost says that
up to count events before the next row are gone (NULL = unknown number), because the caller read too
late or the server was restarted.
Errors: 42704 if the queue does not exist, 22023 if after or max_events is out of range.';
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
COMMENT ON FUNCTION jobq.once_done IS
'Stores the result that later callers of once with the same key get.
Errors: 42704 if there is no record of the key, or if its ttl has passed, 22004 if key is NULL,
22023 if key is empty or too long, 40001, above READ COMMITTED, if another transaction has changed
the record in the meantime.';
COMMENT ON PROCEDURE jobq.wait_job IS
'Waits until a job has ended, for at most timeout (0 .. 24 hours).
state is completed, cancelled, expired or dead; ready, delayed, pending or active if the job has not
ended in time; NULL if the job never existed or is no longer kept, or if job_id is NULL. result is
that of a completed job. While the call waits, it holds no snapshot, no transaction id and no lock.
Errors: 25001 in a transaction block or a function, 22023 if timeout is out of range, 0A000 and
55000 as in dequeue.';

-- for tests
COMMENT ON FUNCTION jobq.test_clock IS
'Sets how far the clock of jobq is ahead of the server''s clock, and returns its time. Works only in
a database with jobq.test. Takes effect at once, also if the transaction is rolled back.
Arguments:
- ahead: 0 .. 100 years
- local: only for this transaction, until it ends
Errors: 55000 if the database is not marked as a test, 22004 if ahead is NULL, 22023 if it is out of
range.';
COMMENT ON PROCEDURE jobq.wait_idle IS
'Waits until no job of the queues is ready, due or active, for at most timeout (0 .. 24 hours). idle
is false if the time has passed before that.
Errors: 25001 in a transaction block or a function, 42501 and 42704 as in enqueue, 22004 if queues
or one of them is NULL, 22023 if timeout is out of range, 0A000 and 55000 as in dequeue.';
COMMENT ON FUNCTION jobq.clock IS
'The time of jobq''s clock: that of the server, or in a test database that of test_clock().';

-- groups
COMMENT ON FUNCTION jobq.alter_group IS
'Changes settings of one group, even if it has no jobs. NULL leaves a setting as it is. reset names
the settings for which the group uses those of the queue again.
Arguments:
- weight: how many turns the group gets while every other group gets one, 1 .. 64
- lease: overrides the queue''s group_lease, 1 ms .. 30 days
- rate_limit (1 .. 1000000), rate_interval (1 ms .. 100 years): how many jobs may start per
  interval, evenly spaced; with a rate limit, a worker takes one job at a time
Errors: 42704 if the queue does not exist, 22023 if a value is out of range, or a setting is both
given and reset, 22004 if queue or group_key is NULL.';
COMMENT ON FUNCTION jobq.pause_group IS
'Stops workers from taking jobs of a group until resume_group. This applies to every dequeue that
begins after the pause has committed. An active job continues. The group need not have jobs, and
pausing it twice is not an error.
Errors: 42704 if the queue does not exist, 22023 if group_key is empty or too long, 22004 if an
argument is NULL.';
COMMENT ON FUNCTION jobq.resume_group IS
'Lets workers take jobs of a paused group again. The group does not wait for the rest of its first
job''s backoff, but keeps to its rate limit. If a dead letter blocks it, it stays blocked. Resuming
a group that is not paused is not an error.
Errors: as in pause_group.';
COMMENT ON FUNCTION jobq.unblock_group IS
'Lets a group continue that is blocked by a dead letter.
head: with retry, the dead letter returns to its old place as a job with all its attempts; with
skip, the group continues without it, and it stays a dead letter. A paused group stays paused.
Errors: 55000 if the group is not blocked, or, with retry, if the dead letter no longer exists or
another job has its unique key, 42704 if the queue does not exist, 22023 if group_key or head is not
valid, 22004 if queue or group_key is NULL.';
COMMENT ON FUNCTION jobq.drain_worker IS
'Gives a worker no more jobs, and asks it to give up its groups step by step. Returns how many group
leases it still has. Repeat the call until it returns 0.
At most step (1 .. 10000) leases are marked at a time, and the scheduler marks more after every
pause (1 ms .. 30 days) until the worker has none left. The worker gets drain from extend. When it
then completes its current job, the lease ends, and no attempt is counted for the remaining jobs. A
worker that never calls extend first finishes all jobs of its lease. Jobs without a group are not
taken away.
The worker gets jobs again after undrain_worker, or in a session that began after this call.
Errors: 22023 if a value is out of range, 22004 if worker is NULL.';
COMMENT ON FUNCTION jobq.undrain_worker IS
'Lets a worker get jobs again after drain_worker. It keeps the groups that it was not yet told to
give up. Returns false if the worker was not drained.
Errors: 22023 if worker is empty or too long, 22004 if it is NULL.';

-- jobs
COMMENT ON FUNCTION jobq.find_job IS
'Returns the id of the live job that has this unique key, or NULL if there is none.
You can pass the result to cancel, job, alter_job, reschedule, run_now and delete_jobs.
Errors: 42704 if the queue does not exist, 22023 if unique_key is empty or too long, 22004 if queue
is NULL.';
COMMENT ON FUNCTION jobq.cancel IS
'Cancels a waiting job, or asks the worker of an active job to stop.
Returns
- cancelled: the job was waiting, and will never start
- running: its worker learns of the request at its next extend; unless the worker completes the job,
  it is cancelled when the attempt ends; a handler is interrupted at COMMIT
- finished: the job has already ended, or is a dead letter
- not_found: there is no such job, or job_id is NULL
A role with enqueue can cancel the jobs that it has enqueued, a role with manage all jobs of the
queue. If another transaction has locked the job, the call waits for it.';
COMMENT ON FUNCTION jobq.alter_job IS
'Corrects the payload, the priority or max_attempts of a job that waits, or of a dead letter. NULL
leaves a value as it is. The job keeps its place, its start time, its dependencies and its count of
attempts. With a new priority, it has the place that it would have if it had always had this
priority. A dead letter stays one, and redrive and unblock_group run it with the new values. If
another transaction has locked the job, the call waits for it.
Errors: 42704 if the job does not exist or job_id is NULL, 55000 if it is active or finished, 42501
if the user can read the job but has no manage on its queue, JQ004 if payload is too large, 22023 if
a value is out of range or all are NULL.';
COMMENT ON FUNCTION jobq.reschedule IS
'Gives a waiting job another start time or another priority. NULL leaves the value as it is. A past
run_at means now. The job moves to the end of its priority and keeps its count of attempts. A
pending job stays pending, and does not start before run_at. A job of a group keeps its place,
unless the new start is in the future: then it joins the end of the backlog when it is due. If
another transaction has locked the job, the call waits for it.
Errors: 42704 if the job does not exist or job_id is NULL, 55000 if it is active or finished, 42501
if the user can read the job but has no manage on its queue, 22023 if a value is out of range or
both are NULL.';
COMMENT ON FUNCTION jobq.run_now IS
'Makes the delayed and pending jobs among job_ids (up to 1000000) ready, and returns how many it has
changed.
A pending job no longer waits for its dependencies, and a group no longer waits for the backoff of
such a job. The call skips jobs that another transaction has locked.
Errors: 22023 if there are too many ids.';
COMMENT ON FUNCTION jobq.delete_jobs IS
'Deletes the waiting and finished jobs and dead letters among job_ids (up to 1000000), and returns
how many. Nothing of them stays in the history. The call skips active jobs, and waits for
transactions that have locked one of the others. If it deletes a dead letter that blocks a group,
the group continues.
Errors: 22023 if there are too many ids.';
COMMENT ON FUNCTION jobq.redrive IS
'Turns dead letters of a queue into ready jobs again, and returns how many. Repeat the call until it
returns 0.
Arguments:
- job_ids: the dead letters to redrive; NULL = the oldest ones
- max_jobs: at most this many, 1 .. 1000000
- to_queue: the queue that gets the jobs; NULL = the queue in which they died
- keep_steps: with false, the jobs begin again at their first step
The jobs keep their ids and earlier failures, have all their attempts again, and do not expire any
more. Their header jobq_origin says where they died. A job of a group joins the end of the backlog,
but one that blocks its group returns to its old place, and the group continues. The call skips dead
letters that another transaction has locked, and those whose unique key another job has.
Errors: 42704 if a queue does not exist, 22004 if queue is NULL, 22023 if max_jobs is out of
range.';
COMMENT ON FUNCTION jobq.adopt IS
'Lets a restored or cloned database run the jobs in it. Until this call, jobs do not run in a copy.
Leases that came with the copy are ended, and no attempt is counted. The copy never gives out an id
or a token that the original has given out before.
Errors: 42501 if the current user is neither a superuser nor the owner of the extension.';
COMMENT ON FUNCTION jobq.job IS
'Returns one job, whatever its state, with the columns of the view jobs and two more. No row means
that the job never existed or is no longer kept.
failures is a JSON array of the failed attempts, each with attempt, at and error; attempts from
before a redrive have the numbers 0, -1 and so on. deadline is when the running attempt reaches its
timeout.';
COMMENT ON FUNCTION jobq.explain_job IS
'Explains why a job is not running, or which worker runs it, with one sentence per line. For a job
of a group it says what the group waits for; for a pending job, which dependencies will not complete
and what to do about them. Returns NULL for NULL.';
COMMENT ON FUNCTION jobq.verify IS
'Checks all stored data for damage, and returns one row per problem: rule is the rule that is
broken, detail says where. No rows means that all is well.
The call reads all tables of jobq in one snapshot, so it can run while jobs run. If your transaction
has changed a group, commit it first. The counters are compared only if the call is the first
statement of its transaction and no other transaction writes in the meantime.';
COMMENT ON FUNCTION jobq._queue_counts IS
'Returns the counts and totals of each queue, for the view queues. exact is false until the
scheduler has counted the jobs after a start; until then, the call counts them in the tables.
totals_since is when the totals began at 0.';
COMMENT ON FUNCTION jobq._long_backlogs IS
'For the view biggest_groups. Groups that begin a page of the index of group_backlog, and how many
pages. All groups with a long backlog are among them.
Errors: 55000 extension changed.';
COMMENT ON FUNCTION jobq._joining IS
'Returns the ids of jobs that this transaction has added to a group. They join the backlog of the
group at COMMIT. For the view jobs.';
COMMENT ON FUNCTION jobq._lease_end IS
'Returns the end of a lease, given the lease_until of its row. The end is later if the lease was
extended while another transaction had locked the row. For the views.';
COMMENT ON FUNCTION jobq._handler_progress IS
'Returns the progress that a running handler has stored for its job, before its transaction commits.
For the view jobs.';
COMMENT ON FUNCTION jobq._settings_changed IS
'Trigger function: makes every session read the settings again when a change to them commits.';

-- schedules
COMMENT ON FUNCTION jobq.schedule IS
'Creates a schedule, which enqueues a job at the times given by cron. Returns the first of these
times, or NULL if there is none: the schedule is not enabled, or its only time has passed.
Arguments:
- name: 1 .. 256 bytes. If an existing schedule gets new settings, but the same cron and timezone,
  it keeps its next time
- cron: five fields, or for example @hourly, every 30 seconds, at 2027-01-01 10:00
- timezone: a name that PostgreSQL knows
- queue, payload, job_name, priority, max_attempts: the job, as for enqueue. Its headers get
  schedule and scheduled_for
- missed: what to do about times at which no scheduler was running, if they are a minute late or
  more: skip them, enqueue one job for the last, or one for each of all (at most the latest 100)
- overlap: allow a new job while the previous one is not finished, or skip it
- enabled: false = keep the schedule, but enqueue nothing
- on_conflict: what to do if a schedule of that name exists: replace gives it the new settings; keep
  leaves it as it is, and the call returns NULL; error raises 42710
Errors: 22023 if a value is not valid, or if the only time is in the past, 42704 if the queue does
not exist, JQ004 if payload is too large, 22004 if name, cron, queue or payload is NULL, 42501 also
if the name belongs to a schedule that the current user may not change.';
COMMENT ON FUNCTION jobq.unschedule IS
'Removes a schedule and its history. Jobs that it has enqueued stay.
Returns false if there is no schedule of that name, or none that the current user can read.
Errors: 22004 if name is NULL, 42501 also if the current user can read the schedule but does not
manage its queue.';
COMMENT ON FUNCTION jobq.schedule_next IS
'Returns the next n (1 .. 100000) times of a cron expression after a given time, or fewer if there
are not so many. cron and timezone are as in schedule. Changes nothing.
Errors: 22023 if a value is not valid, 22004 if cron is NULL.';

-- privileges
COMMENT ON FUNCTION jobq.grant_queue IS
'Gives a role privileges on a queue, together with the EXECUTE, SELECT and USAGE privileges that they
need. Only the owner of the queue, members of that role and superusers can call it.
Arguments:
- role: a name, public, current_user or session_user
- privileges: one or more of enqueue (add jobs), consume (take and finish jobs) and manage (change
  the queue and its jobs, groups, schedules and handlers)
Errors: 42704 if the queue or role does not exist, 22023 if a privilege is unknown or the array is
empty, 22004 if an argument or a privilege is NULL.';
COMMENT ON FUNCTION jobq.revoke_queue IS
'Takes privileges on a queue away from a role. Revoking a privilege that was never granted is not an
error.
The change applies to the next call, in open sessions too. When the role has no privilege on any
queue left, it also loses EXECUTE, SELECT and USAGE.
Arguments and errors: as in grant_queue.';
COMMENT ON FUNCTION jobq._may_read IS
'Says whether the current user can read the jobs of the queue with this id: as its owner, with
consume or manage, or as a member of pg_monitor. With enqueued_by, the answer is for jobs that this
role has enqueued. If the user is a member of the role, the privilege enqueue is then enough. For
the views.';
COMMENT ON FUNCTION jobq._may_see IS
'Says whether the current user has any right on the queue with this id, or is a member of
pg_monitor. For the views.';

-- views
COMMENT ON VIEW jobq.queues IS
'One row per queue, with counts and settings. Does not read the jobs: the counts are kept in shared
memory.';
COMMENT ON COLUMN jobq.queues.ready IS
'Jobs that can be taken now, and all jobs in the backlogs of groups.';
COMMENT ON COLUMN jobq.queues.delayed IS
'Jobs that wait for their start time or for the next attempt.';
COMMENT ON COLUMN jobq.queues.pending IS
'Jobs that wait for other jobs, and batches that are open.';
COMMENT ON COLUMN jobq.queues.active IS 'Jobs that a worker or handler has a lease on.';
COMMENT ON COLUMN jobq.queues.dead IS 'Dead letters.';
COMMENT ON COLUMN jobq.queues.failed_total IS 'Failed attempts, including expired leases.';
COMMENT ON COLUMN jobq.queues.retried_total IS 'Failed attempts after which the job runs again.';
COMMENT ON COLUMN jobq.queues.dead_total IS
'Jobs that became dead letters, including those sent to dead_letter_queue.';
COMMENT ON COLUMN jobq.queues.expired_leases_total IS
'Leases that expired before their jobs ended.';
COMMENT ON COLUMN jobq.queues.expired_total IS 'Jobs that expired while they waited.';
COMMENT ON COLUMN jobq.queues.oldest_ready_age IS
'Time since the next job was enqueued. For a group that can be taken, its first job counts.';
COMMENT ON COLUMN jobq.queues.next_due IS 'When the next delayed job or waiting group is due.';
COMMENT ON COLUMN jobq.queues.exact IS
'False for a moment after the server has started: then the view counts the jobs in the tables.';
COMMENT ON COLUMN jobq.queues.totals_since IS
'When the totals began at 0: at the last start of the server, or when the extension was changed.';
COMMENT ON VIEW jobq.jobs IS
'Every job: waiting, active, finished or dead. A role that may only enqueue sees the jobs that it
has enqueued. A query by job_id reads a few index pages. To count jobs, use queues.';
COMMENT ON COLUMN jobq.jobs.queue IS 'NULL if the queue was dropped.';
COMMENT ON COLUMN jobq.jobs.state IS
'ready, delayed, pending (waits for other jobs, see dependencies), active, completed, cancelled,
expired or dead.';
COMMENT ON COLUMN jobq.jobs.attempt IS
'Number of attempts so far, including the running one. Released attempts do not count.';
COMMENT ON COLUMN jobq.jobs.run_at IS
'When a delayed job is due. For a pending job, its earliest start, if it has one.';
COMMENT ON COLUMN jobq.jobs.lease_until IS 'End of an active job''s lease.';
COMMENT ON COLUMN jobq.jobs.last_error IS 'Error of the latest failed attempt.';
COMMENT ON COLUMN jobq.jobs.started IS
'Start of the running or last attempt. NULL while the job waits.';
COMMENT ON COLUMN jobq.jobs.unique_key IS
'As enqueued. A finished job still shows its key, but another job can have it now.';
COMMENT ON COLUMN jobq.jobs.group_seq IS
'The place of the job in its group: the jobs of a group run in the order of this number. NULL for
jobs without a group, and for those that are not in the backlog yet or have ended.';
COMMENT ON COLUMN jobq.jobs.expires IS
'When the job expires if it still waits then. NULL if it never expires, or has ended.';
COMMENT ON VIEW jobq.newest_jobs IS
'The last 100 jobs of each queue, with the columns of the view jobs. Add a condition on queue. Jobs
that have ended are only searched among the last 10,000 of all queues.';
COMMENT ON VIEW jobq.dependencies IS
'Which jobs wait for which others, one row per pair. For a batch, also which of its members have
completed, with their results. A query by job_id or on_job reads a few index pages.';
COMMENT ON COLUMN jobq.dependencies.queue IS 'Queue of the job that waits.';
COMMENT ON COLUMN jobq.dependencies.on_job IS
'The job that it waits for, in any queue. While a batch is open, its callback waits for itself.';
COMMENT ON COLUMN jobq.dependencies.state IS
'waiting; open for a batch that close_batch() has not closed; or how on_job ended: dead, cancelled,
expired, removed, or for a member of a batch completed.';
COMMENT ON COLUMN jobq.dependencies.waits IS
'False if the job does not wait for on_job any more, because it has completed, or because after_dead
is run. Such a row is kept until the job ends.';
COMMENT ON COLUMN jobq.dependencies.result IS
'Result of a member of a batch that has completed. It is there as long as the history keeps the
member (keep_completed). NULL if the user may not read the member.';
COMMENT ON VIEW jobq.steps IS
'The finished steps of live jobs, as stored by step().';
COMMENT ON COLUMN jobq.steps.at IS 'When the result was stored.';
COMMENT ON VIEW jobq.signals IS
'The signals for which live jobs wait, and those that jobs and dead letters have got.';
COMMENT ON COLUMN jobq.signals.status IS
'waiting: the job has asked for the signal, or will do so; signal: it has come; timeout: the wait is
over without it.';
COMMENT ON COLUMN jobq.signals.at IS 'When the status last changed.';
COMMENT ON COLUMN jobq.signals.until IS
'When the wait ends without a signal. NULL if the job has not asked for the signal yet.';
COMMENT ON VIEW jobq.workers IS
'Leases by worker and queue, including those on groups. A lease counts as long as one of its jobs is
unfinished.';
COMMENT ON COLUMN jobq.workers.worker IS
'The name given to dequeue. NULL stands for all workers without a name.';
COMMENT ON COLUMN jobq.workers.lease_until IS 'End of the lease that ends first.';
COMMENT ON COLUMN jobq.workers.expired IS
'Leases that have expired but whose jobs have not been returned yet.';
COMMENT ON COLUMN jobq.workers.draining IS 'Leases on groups that the worker is asked to give up.';
COMMENT ON VIEW jobq.groups IS
'Groups that have waiting or active jobs, are blocked, or have settings. A query by queue and
group_key reads a few index pages and the leases.';
COMMENT ON COLUMN jobq.groups.state IS
'IDLE: no jobs. READY: can be taken. WAIT: waits for a backoff, a release with delay or its rate
limit. LEASED: a worker has it. MIGRATING: the same, and the worker is asked to give it up. BLOCKED:
a dead letter blocks it, or it is paused.';
COMMENT ON COLUMN jobq.groups.jobs IS
'Jobs in the backlog, plus unfinished jobs of the lease. Computed only if the query uses this
column.';
COMMENT ON COLUMN jobq.groups.worker IS 'The worker that has the lease, as named in dequeue.';
COMMENT ON COLUMN jobq.groups.wake_at IS 'When a group in the state WAIT can continue.';
COMMENT ON COLUMN jobq.groups.head_job_id IS
'The job that the others of the group wait for: the dead job that blocks the group, the job that
runs, or the first one in the backlog.';
COMMENT ON COLUMN jobq.groups.head_since IS
'Since when they wait for it: when the group was blocked or paused, when the lease began, or when
the job began to wait for its next attempt. NULL if a worker can take the job.';
COMMENT ON COLUMN jobq.groups.turn IS
'The place in line of a group in the state READY. Workers take the groups of a queue in the order of
priority and turn.';
COMMENT ON COLUMN jobq.groups.weight IS
'How many turns the group gets while every other group gets one. This column, lease, rate_limit and
rate_interval show what applies to the group, whether the group or its queue sets it.';
COMMENT ON COLUMN jobq.groups.lease IS
'How long a lease on the group lasts if the worker does not say it.';
COMMENT ON COLUMN jobq.groups.blocked_reason IS
'"dead job N: reason" if the group waits for unblock_group(), "paused" if it waits for
resume_group(), or both. A group that was paused while a worker has it is LEASED and already shows
"paused".';
COMMENT ON VIEW jobq.biggest_groups IS
'Up to 100 groups of each queue with the longest backlogs, with the columns of the view groups. Add
a condition on queue. Takes milliseconds, however many groups there are. Contains all groups with
more than 500 jobs. If the longest backlogs are shorter, it may miss some of them.';
COMMENT ON VIEW jobq.dead_letters IS 'Dead letters: the whole job, and why it died.';
COMMENT ON COLUMN jobq.dead_letters.reason IS
'max_attempts, lease_expired (the last lease expired), rejected (fail with retry false) or
claim_rolled_back (the transactions that took the job were rolled back three times in a row).';
COMMENT ON COLUMN jobq.dead_letters.failures IS
'All failed attempts, as a JSON array of attempt, at and error.';
COMMENT ON VIEW jobq.schedules IS
'Schedules with their settings, their next time and the outcome of the last one.';
COMMENT ON COLUMN jobq.schedules.state IS
'active; disabled; finished: its only time has passed; broken: its time zone or expression is no
longer valid, see last_error.';
COMMENT ON COLUMN jobq.schedules.payload IS
'The payload of its jobs. NULL for a user without SELECT on the view jobs.';
COMMENT ON COLUMN jobq.schedules.last_run IS
'The latest time that the scheduler has processed, whatever the outcome.';
COMMENT ON COLUMN jobq.schedules.last_job_id IS 'The last job that was enqueued.';
COMMENT ON COLUMN jobq.schedules.last_outcome IS
'enqueued, skipped, missed or failed, as in schedule_runs.';
COMMENT ON COLUMN jobq.schedules.last_error IS
'Why the schedule could not enqueue its job. NULL after it has succeeded again.';
COMMENT ON VIEW jobq.schedule_runs IS
'The latest 100 times of each schedule, and what happened at each of them.';
COMMENT ON COLUMN jobq.schedule_runs.instant IS 'When the time was due.';
COMMENT ON COLUMN jobq.schedule_runs.at IS 'When the scheduler processed it.';
COMMENT ON VIEW jobq.history IS
'All history tables as one, for the other views. part is the number of the table; 32 stands for
history_far.';
COMMENT ON VIEW jobq.job_full IS
'Every job with all its data, for the other views. The function job() returns the same for one
job.';

-- handlers
COMMENT ON FUNCTION jobq.set_handler(text, text, text, int, interval) IS
'Runs the jobs of a queue with a function in this database, as the current role and with the current
search_path.
Arguments:
- handler: a function, by name or signature; its one argument is jsonb (the payload) or
  jobq.delivery (the job)
- name: the handler runs the jobs of this name; * = all jobs without a handler of their own
- concurrency: how many jobs it may run at the same time, 1 .. 1024
- timeout: the longest run of a job that has no timeout of its own, 1 ms .. 30 days
An existing handler for the same name is replaced. A notice says if concurrency is greater than
jobq.max_executors.
Errors: 42704 if the queue does not exist, 42883 if the function does not exist or has other
arguments, 42725 if there are two functions of that name, 42809 if it is not a plain function, 42P13
if it does not return void or a single value, 42501 also if the role has no right to execute it or
if its owner does not have the privileges of the role, 22004 if queue, handler or timeout is NULL, 22023
if a value is out of range.';
COMMENT ON FUNCTION jobq.drop_handler(text, text) IS
'Removes a handler. name is as in set_handler. Returns false if there was none.
A job that the handler is running continues. The other jobs wait, or fail if the queue still has
handlers for other names.
Errors: 42704 if the queue does not exist, 22004 if queue is NULL, 22023 if name is empty or too
long.';
COMMENT ON FUNCTION jobq.stop_handlers(interval) IS
'Stops all handlers in this database until start_handlers(), even if the server restarts. Does not
affect workers outside the database. Returns the number of processes that are still running.
Running jobs have timeout (0 .. 30 days) to finish. After that they are interrupted and returned to
their queues, and no attempt is counted. The call takes effect immediately, not at COMMIT.
Errors: 22023 if timeout is out of range, 0A000 if a handler calls it.';
COMMENT ON FUNCTION jobq.start_handlers() IS
'Lets the handlers of this database run again after COMMIT. Returns true if they were stopped.';
COMMENT ON FUNCTION jobq._handlers_changed() IS
'Trigger function: makes the scheduler read the handlers again when a change to them commits.';
