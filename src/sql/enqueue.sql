-- Functions that enqueue jobs and manage batches.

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
'Adds a job to a queue and returns its job ID. Workers see the job once your transaction commits.

Arguments:
- payload: Any JSON value, up to the queue''s max_payload_bytes and 1,000 levels deep. Must not be
  NULL.
- name: Job type, used to select a handler and shown in views, 1 to 256 bytes.
- priority: Lower numbers start first, -32768 to 32767. Default: 1000.
- delay, run_at: Earliest start, as either an interval from now (0 to 100 years) or a timestamp, but
  not both. A time in the past means now.
- expires_in: TTL, 1 ms to 100 years. The job expires if it is still waiting after this long, or
  is marked dead if it has saved a step. Must be longer than `delay`.
- max_attempts, timeout: Override the handler''s and the queue''s settings for this job.
- cost: How much each attempt counts against rate limits, 0 or greater. Default: 1.
- headers: JSON object of metadata, delivered with the payload.
- group_key: Puts the job in a group, 1 to 256 bytes. Jobs in a FIFO group run one at a time, in
  commit order. Default: no group.
- group_lease: Duration of a group lease that starts with this job, 1 ms to 30 days. Default: the
  group''s or queue''s setting.
- unique_key: Key for deduplication, 1 to 256 bytes. Only one job in the queue can have the key at a
  time.
- unique_for: Keeps the unique key reserved for this long after enqueueing, 1 ms to 100 years.
- on_conflict: What to do if the unique key is taken. `keep` returns the existing job''s ID, `skip`
  returns NULL, and `error` raises 42710. `replace` updates the existing job''s content and start
  time, provided it is waiting and has never been dequeued. Otherwise, `replace` adds a new job and
  the old job never starts again. With `keep` and `skip`, the existing job may run without seeing
  your transaction.
- max_delay: Limits debouncing with `replace`, 0 to 100 years. The job is due at most this long
  after it was first enqueued, however often it is postponed, unless it is waiting for a unique_for
  period to pass.
- after: Up to 1,000,000 job IDs. The job stays `pending` until all these dependencies complete.
- after_dead: What to do if a dependency finishes without completing. `wait` leaves the job pending,
  `cancel` cancels it, and `run` treats the dependency as completed.
- batch: ID of a batch to add the job to, from open_batch().

If another transaction has locked the unique key, the call waits for that transaction.

Errors:
- JQ004 if the payload or headers are too large.
- 42710 if the unique key is taken and on_conflict is `error`. With `batch`, `keep` also raises this
  error if the existing job is not in the batch.
- 42704 if the batch does not exist, if a dependency has left the history and after_dead is not
  `run`, or if another transaction enqueued a dependency and has not committed.
- 42501 if you have no privilege on a dependency''s queue.
- 22023 if `after` contains an ID that was never issued, if a member would depend on its own batch,
  or if the job would expire before it starts.
- 22023 if the unique key belongs to a job with another name, whatever on_conflict is.
- 22023 if you combine `replace` with `after` or `batch`, or use `replace`, `skip` or unique_for
  without a unique key.
- 22004 if `after` contains NULL.
- 55000 if the batch no longer accepts members. COMMIT can raise this error too.
- 0A000 may be raised by PREPARE TRANSACTION if you used group_key, `after` or `batch`.';

CREATE FUNCTION jobq._enqueue_json(queue text, payload jsonb, options jsonb)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_enqueue_json';
COMMENT ON FUNCTION jobq._enqueue_json IS
'Internal: enqueue() for schedules and the outbox. options is an optional JSON object of additional
enqueue() arguments.';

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
'Enqueues up to 1,000,000 jobs in one call. Each element of the JSON array `payloads` becomes a job,
in array order.

`headers`, group_keys, unique_keys and `costs` are optional arrays with one element per job. A null
element leaves that option unset. The other arguments apply to every job and work as in enqueue().
The number of jobs multiplied by the number of IDs in `after` must not exceed 1,000,000.

Returns one row per element, where `ord` is its position in `payloads`, starting at 1.

Status:
- inserted: A new job was added as job_id.
- duplicate: An existing job or another element has the unique key. job_id identifies that job, or
  is NULL with `skip`.
- replaced: The existing job with this key was updated.

Errors: 22023 if `payloads` is not an array or the array lengths differ; any error from enqueue().
One invalid element fails the whole call, and the message gives its position.';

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
'Opens a batch by enqueueing its callback job. Returns the callback''s job ID, which is also the
batch ID. The callback stays `pending` until you call close_batch() and all members have completed.

To add a member, pass the ID as `batch` to enqueue(). Members can be in any queue, and can add
further members.

The arguments describe the callback and work as in enqueue(), except that:
- on_conflict must be `error`, `skip` or `keep`. With `skip` or `keep`, no batch is opened if the
  unique key is taken.
- `after` lists jobs to wait for in addition to the members.
- after_dead applies to both the members and the jobs in `after`.
- `batch` nests this batch by making its callback a member of another batch.

Errors: same as enqueue().';

CREATE FUNCTION jobq.close_batch(batch bigint)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_close_batch';
COMMENT ON FUNCTION jobq.close_batch IS
'Closes a batch, so that its callback becomes ready as soon as all members have completed. If they
already have, it becomes ready right away. You can still add members while the callback is pending.

Returns true, or false if the batch was already closed or its callback is no longer waiting. If
another transaction is closing the same batch, the call waits for it.

Errors: 42704 if the batch does not exist or you lack the `enqueue` privilege on the callback''s
queue.';
