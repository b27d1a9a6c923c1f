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
- payload: any JSON value up to the queue''s max_payload_bytes, with at most 1,000 levels; not NULL
- name: the kind of job, for views and handlers; 1 .. 256 bytes
- priority: -32768 .. 32767; jobs with a smaller number start first; NULL: 1000
- delay, run_at: the earliest start, as an interval from now (0 .. 100 years) or as a time; give
  only one of them; a past time means now
- expires_in: the job expires if it still waits after this time; longer than `delay`,
  1 ms .. 100 years
- max_attempts, timeout: override the settings of the queue for this job; NULL: the queue''s
- cost: what each attempt counts against the rate limits; 0 or more, NULL: 1
- headers: a JSON object that the worker gets beside the payload
- group_key: the group of the job, 1 .. 256 bytes; jobs of a group run one at a time, in the order
  of their commits; NULL: no group
- group_lease: how long a lease on the job''s group lasts if it begins with this job,
  1 ms .. 30 days; NULL: as the group or the queue sets it
- unique_key: a unique key, which only one job of the queue can have at a time; 1 .. 256 bytes
- unique_for: the unique key is reserved for this long after the enqueue; 1 ms .. 100 years
- on_conflict: what to do if another job has the unique key: `keep` returns its id; `skip` returns
  NULL; `error` raises 42710; `replace` puts the new content and start in place of the old, if that
  job waits and has begun no workflow. Otherwise `replace` adds a new job, and the old one does not
  start again
- max_delay: with `replace`: the job starts at most so long after it was first enqueued, however
  often it is delayed again, unless it waits for a reservation; 0 .. 100 years
- after: ids of up to 1,000,000 jobs; the new job is pending until all of them have completed
- after_dead: what happens if one of these jobs ends without completing: with `wait` the new job
  stays pending, with `cancel` it is cancelled, with `run` that dependency counts as completed
- batch: the id of a batch that the job becomes a member of

If another transaction has locked the unique key, the call waits for it.

Errors:
- JQ004 if the payload or the headers are too large.
- 42710 if the unique key is taken and on_conflict is `error`. With `batch` also for `keep`, if the
  job that has the key is no member.
- 42704 if the batch does not exist, or if `after` names a job that is no longer kept and after_dead
  is not `run`. Also if another transaction has enqueued that job and is still open.
- 42501 if `after` names a job of a queue on which the caller has no privilege.
- 22023 if `after` contains an id that was never allocated, if a member would wait for its own
  batch, if `replace` is combined with `after` or `batch`, or if the job would expire before it
  starts.
- 22023 if `replace`, `skip` or unique_for is given without a unique key.
- 22004 if `after` contains NULL.
- 55000 if the batch does not accept members any more. This can also happen at COMMIT.
- PREPARE TRANSACTION can raise 0A000 after a call with group_key, `after` or `batch`.';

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
'Adds one job for each element of `payloads`, and returns one row for each element. `payloads` is a
JSON array of up to 1,000,000 elements. The jobs are enqueued in the order of the array.

`headers`, group_keys, unique_keys and `costs` are NULL or have one element per job; one that is
null leaves that job without. All other arguments apply to every job and work as in enqueue(). The
number of jobs times the number of ids in `after` can be at most 1,000,000.

`ord` is the position in `payloads`, starting at 1. `status` says what happened to the element.

Status:
- inserted: The job was added; job_id is its id
- duplicate: Another job or element has the unique key; job_id is the id of that job, or NULL with
  `skip`
- replaced: Another job has the key, and now has the new content

Errors: as in enqueue(). One bad element fails the whole call, and the message names its position.
22023 also if `payloads` is not an array, or if the arrays differ in length.';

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
'Opens a batch: adds its callback, and returns the id of this job, which is also the id of the
batch. The callback is a job that stays pending until the batch is closed and all members have
completed. Jobs become members by enqueue() with `batch`, in any queue. A member can add more
members.

The arguments are those of enqueue(), with these differences:
- on_conflict is `error`, `skip` or `keep`. With the last two, a call that finds the unique key
  taken opens no batch.
- `after` names further jobs that the callback waits for.
- after_dead applies to the members and to the jobs in `after`.
- `batch` makes the callback itself a member of another batch.

Errors: as in enqueue().';

CREATE FUNCTION jobq.close_batch(batch bigint)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_close_batch';
COMMENT ON FUNCTION jobq.close_batch IS
'Closes a batch. You can still add members while the callback is pending. The callback becomes ready
when all members have completed; if no member is unfinished, this happens at once. The call requires
the `enqueue` privilege on the queue of the callback.

The result is true if this call closed the batch. It is false if the batch was already closed, or if
its callback does not wait any more. If another transaction is just closing the batch, the call
waits for it.

Errors: 42704 if the batch does not exist, or if the caller lacks the `enqueue` privilege on the
callback''s queue.';
