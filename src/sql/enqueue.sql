-- The functions of producers, including those for batches.

CREATE FUNCTION jobq.enqueue(queue text, payload jsonb DEFAULT '{}', name text DEFAULT NULL,
	priority int DEFAULT NULL, delay interval DEFAULT NULL, run_at timestamptz DEFAULT NULL,
	expires_in interval DEFAULT NULL, max_attempts int DEFAULT NULL, timeout interval DEFAULT NULL,
	cost int DEFAULT NULL, headers jsonb DEFAULT NULL, group_key text DEFAULT NULL,
	group_lease interval DEFAULT NULL, unique_key text DEFAULT NULL,
	unique_for interval DEFAULT NULL, on_conflict text DEFAULT 'keep',
	max_delay interval DEFAULT NULL, after bigint[] DEFAULT NULL, after_dead text DEFAULT 'wait',
	batch bigint DEFAULT NULL)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_enqueue';
COMMENT ON FUNCTION jobq.enqueue IS
'Adds a job to a queue and returns its id. If another job has the same unique key, on_conflict says
what happens. Workers can take the job after the transaction has committed.
Arguments:
- payload: any JSON value up to the queue''s max_payload_bytes
- name: the kind of job, for views and handlers, 1 .. 256 bytes
- priority: -32768 .. 32767, jobs with a smaller number start first; NULL = 1000
- delay (0 .. 100 years) or run_at: the earliest start; a past time means now
- expires_in: the job expires if it still waits after this time, 1 ms .. 100 years. It must be
  longer than delay
- max_attempts, timeout (the longest run of one attempt): NULL = those of the queue
- cost: what each attempt counts against the rate limits, 0 or more; NULL = 1
- headers: a JSON object that the worker gets beside the payload
- group_key: jobs with the same key run one at a time, in the order of their commits, 1 .. 256 bytes
- group_lease: how long a lease on the group lasts that begins with this job, 1 ms .. 30 days
- unique_key: only one job of the queue can have this key at a time, 1 .. 256 bytes
- unique_for: the unique key is reserved for this long, 1 ms .. 100 years
- on_conflict: if another job has the unique key, keep returns its id, skip returns NULL, and error
  raises 42710. replace gives that job the new content and start if it waits and has begun no
  workflow. Otherwise it adds a new job, and the old one does not start again
- max_delay: with replace, the job starts at most so long after it was first enqueued
- after: ids of up to 1000000 jobs; the new job is pending until all of them have completed. An
  id that jobq does not know raises 42704, unless after_dead is run
- after_dead: if one of these jobs ends without completing, wait keeps the new job pending, cancel
  cancels it, run counts that dependency as completed
- batch: the id of a batch that the job becomes a member of, see open_batch
If another transaction has locked the unique key, the call waits for it.
Errors: 42704 if the queue or batch does not exist, 22004 if queue or payload is NULL, JQ004 if
payload or headers are too large, 42710 if the unique key is taken and on_conflict is error or the
job that has it is no member of the batch, 42501 also if after names a job of a queue on which the
current user has no privilege, 55000 if the batch does not accept members any more, 22023 if a value
is out of range, if both delay and run_at are given, if after contains an id that was never
allocated, if a member would wait for its own batch, or if replace is combined with after or batch.
PREPARE TRANSACTION can raise 0A000 after a call with group_key, after or batch.';

CREATE FUNCTION jobq._enqueue_json(queue text, payload jsonb, options jsonb)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_enqueue_json';
COMMENT ON FUNCTION jobq._enqueue_json IS
'Internal: enqueue for schedules, the outbox and the router. options is NULL, or a JSON object with
further arguments of enqueue.';

CREATE FUNCTION jobq.enqueue_many(queue text, payloads jsonb, name text DEFAULT NULL,
	priority int DEFAULT NULL, delay interval DEFAULT NULL, run_at timestamptz DEFAULT NULL,
	expires_in interval DEFAULT NULL, max_attempts int DEFAULT NULL, timeout interval DEFAULT NULL,
	costs int[] DEFAULT NULL, headers jsonb DEFAULT NULL, group_keys text[] DEFAULT NULL,
	group_lease interval DEFAULT NULL, unique_keys text[] DEFAULT NULL,
	unique_for interval DEFAULT NULL, on_conflict text DEFAULT 'keep',
	max_delay interval DEFAULT NULL, after bigint[] DEFAULT NULL, after_dead text DEFAULT 'wait',
	batch bigint DEFAULT NULL)
	RETURNS TABLE (ord int, job_id bigint, status text)
	LANGUAGE C ROWS 1000 AS 'MODULE_PATHNAME', 'jobq_enqueue_many';
COMMENT ON FUNCTION jobq.enqueue_many IS
'Adds one job for each element of payloads, a JSON array of up to 1000000 elements, in the order of
the array.
Arguments:
- costs: NULL, or one cost or NULL per job
- headers: NULL, or a JSON array with one object or null per job
- group_keys, unique_keys: NULL, or one key or NULL per job
- all others: as in enqueue; they apply to every job
Returns one row per element: ord (from 1), job_id and status. The status is
- inserted
- duplicate or replaced: another job or element has the unique key; job_id is the id of that job, or
  NULL with skip
Errors: as in enqueue; then no job is added. 22023 also if payloads is not an array or the arrays
differ in length.';

CREATE FUNCTION jobq.open_batch(queue text, payload jsonb DEFAULT '{}', name text DEFAULT NULL,
	priority int DEFAULT NULL, delay interval DEFAULT NULL, run_at timestamptz DEFAULT NULL,
	expires_in interval DEFAULT NULL, max_attempts int DEFAULT NULL, timeout interval DEFAULT NULL,
	cost int DEFAULT NULL, headers jsonb DEFAULT NULL, group_key text DEFAULT NULL,
	group_lease interval DEFAULT NULL, unique_key text DEFAULT NULL,
	unique_for interval DEFAULT NULL, on_conflict text DEFAULT 'error',
	max_delay interval DEFAULT NULL, after bigint[] DEFAULT NULL, after_dead text DEFAULT 'wait',
	batch bigint DEFAULT NULL)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_open_batch';
COMMENT ON FUNCTION jobq.open_batch IS
'Opens a batch: adds its callback and returns the id of this job, which is also the id of the batch.
The callback is pending until the batch is closed and all members have completed. Members are jobs
that are enqueued with this id as batch, in any queue. A member can add more members.
Arguments: as in enqueue. on_conflict is error, keep or skip. after_dead says what happens if a
member does not complete.
Errors: as in enqueue.';

CREATE FUNCTION jobq.close_batch(batch bigint)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_close_batch';
COMMENT ON FUNCTION jobq.close_batch IS
'Closes a batch. After that, only its members can add jobs to it, and its callback becomes ready
when all of them have completed. If no member is unfinished, this happens at once.
Returns true if this call closed the batch, false if it was closed before or its callback does not
wait any more. Waits for another transaction that is closing the batch.
Errors: 42704 if the batch does not exist, or if the current user has no enqueue privilege on the
callback''s queue, 22004 if batch is NULL.';
