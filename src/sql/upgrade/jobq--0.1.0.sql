\echo Use "CREATE EXTENSION jobq" to load this file. \quit
SET LOCAL search_path TO pg_catalog, pg_temp;
-- The tables. The table that contains the ticket of a job determines the state of the job: ready,
-- delayed, or lease for an active job. The row in jobq.job stays the same.
-- src/store/store.h has the columns in the same order, so a new column comes last.

CREATE SEQUENCE jobq.queue_id_seq AS int;
CREATE TABLE jobq.queue (
	id                  int PRIMARY KEY DEFAULT nextval('jobq.queue_id_seq'),
	name                text COLLATE "C" NOT NULL UNIQUE,
	owner               text NOT NULL,
	paused              boolean NOT NULL DEFAULT false,
	max_attempts        int NOT NULL DEFAULT 3,
	lease               interval NOT NULL DEFAULT '30 s',
	timeout             interval,
	backoff             text NOT NULL DEFAULT 'exponential_jitter',
	backoff_base        interval NOT NULL DEFAULT '1 s',
	backoff_cap         interval,
	backoff_function    text,
	concurrency         int,
	rate_limit          int,
	rate_interval       interval NOT NULL DEFAULT '1 s',
	rate_burst          int,
	keep_completed      interval DEFAULT '1 day',
	keep_dead           interval DEFAULT '30 days',
	dead_letter_queue   int,
	max_payload_bytes   int NOT NULL DEFAULT 262144,
	notify              boolean NOT NULL DEFAULT false,
	on_retry            text NOT NULL DEFAULT 'hold',
	on_dead             text NOT NULL DEFAULT 'block',
	group_rate_limit    int,
	group_rate_interval interval NOT NULL DEFAULT '1 s',
	group_lease         interval,
	isolate_above       int,
	created             timestamptz NOT NULL DEFAULT now(),
	events              text[],
	alert_dead          int,
	alert_dead_interval interval,
	limit_name          text COLLATE "C",
	aging              boolean NOT NULL DEFAULT false
);
COMMENT ON TABLE jobq.queue IS
'One row per queue, with its settings. To change them, use alter_queue(). After any change,
all sessions read them again.';

-- Job ids and the numbers of tickets come in blocks. A value of this sequence stands for the 256
-- numbers from value * 256 on.
CREATE SEQUENCE jobq.job_block_seq AS bigint CACHE 1;
CREATE TABLE jobq.job (
	id             bigint NOT NULL,
	created        timestamptz NOT NULL,
	queue_id       int NOT NULL,
	max_attempts   int NOT NULL,
	priority       smallint NOT NULL,
	timeout        interval,
	expires        timestamptz,
	name           text COLLATE "C",
	group_key      text COLLATE "C",
	unique_key     text COLLATE "C",
	payload        jsonb NOT NULL,
	headers        jsonb,
	unique_started boolean,
	unique_until   timestamptz,
	after_dead     "char",
	run_at         timestamptz,
	enqueued_by    text,
	group_lease    interval,
	batch          bigint,
	returned       text
);
CREATE UNIQUE INDEX job_pkey ON jobq.job (id);
ALTER TABLE jobq.job ADD PRIMARY KEY USING INDEX job_pkey;
CREATE UNIQUE INDEX job_unique_key ON jobq.job (queue_id, unique_key)
	WHERE unique_key IS NOT NULL AND unique_started IS NOT TRUE;
CREATE INDEX job_expires ON jobq.job (expires, id) WHERE expires IS NOT NULL;
COMMENT ON TABLE jobq.job IS
'One row per live job. enqueue writes it, and it is deleted when the job ends. unique_started: NULL
if the job keeps its unique_key until it ends, false if it will give up the key at its first start,
true if it has. after_dead: NULL if the job has never waited for others; otherwise what happens if
a dependency ends without completing: w wait, c cancel, r run. run_at: the earliest start of a job
that is pending, or has the column returned. enqueued_by: the role that has enqueued the job, if it
does not manage the queue. group_lease: how long a lease on its group lasts that begins with this
job. batch: the batch of which the job is a member. returned: the worker that has released the job,
and why, if it said so. This is out of date if the ticket of the job has another time than run_at.';

CREATE TABLE jobq.ready (
	seq            bigint NOT NULL,
	job_id         bigint,
	queue_id       int NOT NULL,
	attempt        int NOT NULL,
	lane           smallint NOT NULL,
	priority       smallint NOT NULL,
	job_tid        tid,
	group_id       bigint,
	from_group_seq bigint,
	since          timestamptz
);
CREATE INDEX ready_scan ON jobq.ready (queue_id, lane, priority, seq);
CREATE INDEX ready_job ON jobq.ready (job_id) WHERE lane <> 1;
-- Tickets have no key. Without this, a logical subscriber would keep each ticket for ever.
ALTER TABLE jobq.ready REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq.ready IS
'One row per ticket that workers can take, of a job or of a group. lane: 0 returned jobs, 1 new
jobs, 2 groups, 3 groups with a long backlog. The seq of a new job is its id. All other tickets draw
a new seq from the same numbers. The ticket of a group has the id of the group in job_id and in
group_id. It has a negative seq while the group has turns left because of its weight.';

CREATE TABLE jobq.delayed (
	visible_at     timestamptz NOT NULL,
	job_id         bigint,
	queue_id       int NOT NULL,
	attempt        int NOT NULL,
	priority       smallint NOT NULL,
	job_tid        tid,
	group_id       bigint,
	from_group_seq bigint
);
CREATE INDEX delayed_due ON jobq.delayed (queue_id, visible_at, job_id);
CREATE INDEX delayed_job ON jobq.delayed (job_id);
ALTER TABLE jobq.delayed REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq.delayed IS
'One row per ticket that workers cannot take before visible_at. It belongs to a delayed job, to a
job that waits for its next attempt, or to a group that waits (job_id and group_id are then the id
of the group). infinity: the job is pending. group_id 0: the job joins the backlog of its group when
it is due.';

CREATE TABLE jobq.lease (
	token       bigint NOT NULL,
	started     timestamptz NOT NULL,
	lease_until timestamptz NOT NULL,
	deadline    timestamptz,
	cancel      bigint NOT NULL,
	queue_id    int NOT NULL,
	job_ids     bigint[] NOT NULL,
	job_tids    tid[] NOT NULL,
	attempts    int[] NOT NULL,
	worker      text,
	group_id    bigint,
	group_seqs  bigint[],
	draining    boolean NOT NULL DEFAULT false,
	lane        smallint NOT NULL DEFAULT 1,
	session     bigint,
	return_seq  bigint,
	length      bigint,
	drain_told  boolean
);
CREATE UNIQUE INDEX lease_pkey ON jobq.lease (token);
ALTER TABLE jobq.lease ADD PRIMARY KEY USING INDEX lease_pkey;
CREATE INDEX lease_until ON jobq.lease (lease_until);
COMMENT ON TABLE jobq.lease IS
'One row per lease, on up to 64 jobs of one dequeue call, or on the next jobs of one group in the
order of group_seqs. A job in job_ids is active as long as its row in jobq.job exists. Bit n of
cancel is set if cancel() was called for the n-th job. return_seq: the seq with which the ticket of
the group returns; NULL: a new one. length: how long the lease lasts from an extend on, in
microseconds; NULL: as the queue sets it. draining: the worker is to give up the group. drain_told:
extend() has told the worker so; NULL means no.';

-- Groups. A group has a row in job_group while it has a ticket, which is in ready, delayed,
-- blocked_group or lease. An idle group has neither. Its jobs wait in group_backlog in the order of
-- group_seq, which they get at commit. A transaction adds jobs to the backlog, and creates or
-- deletes the row of the group, only under the stripe of the group. Settings and rates have rows of
-- their own, so that a change of them does not wait for commits.
CREATE TABLE jobq.job_group (
	id        bigint NOT NULL,
	queue_id  int NOT NULL,
	group_key text COLLATE "C" NOT NULL
);
CREATE UNIQUE INDEX job_group_pkey ON jobq.job_group (id);
ALTER TABLE jobq.job_group ADD PRIMARY KEY USING INDEX job_group_pkey;
CREATE INDEX job_group_key ON jobq.job_group (queue_id, group_key, id);
COMMENT ON TABLE jobq.job_group IS
'One row per group that has jobs in its backlog or in a lease, or is blocked. A group that was idle
gets a new, higher id.';

-- Each time a job returns to the backlog, it gets a new row with its old group_seq and a higher
-- version. The index has the newest version first. So a search for the first job reads one entry,
-- even if an old snapshot keeps vacuum from removing the dead ones.
CREATE TABLE jobq.group_backlog (
	group_id  bigint NOT NULL,
	group_seq bigint NOT NULL,
	version   bigint NOT NULL,
	job_id    bigint NOT NULL,
	attempt   int NOT NULL,
	priority  smallint NOT NULL,
	job_tid   tid NOT NULL,
	since     timestamptz
);
CREATE INDEX group_backlog_order ON jobq.group_backlog (group_id, group_seq, version DESC);
CREATE INDEX group_backlog_job ON jobq.group_backlog (job_id);
ALTER TABLE jobq.group_backlog REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq.group_backlog IS
'One row per job that waits in the backlog of its group, in the order of group_seq. A job gets its
group_seq at commit and keeps it.';

CREATE TABLE jobq.blocked_group (
	group_id       bigint NOT NULL,
	queue_id       int NOT NULL,
	priority       smallint NOT NULL,
	reason         text NOT NULL,
	since          timestamptz NOT NULL,
	from_group_seq bigint NOT NULL,
	dead_job       bigint,
	dead_group_seq bigint
);
CREATE UNIQUE INDEX blocked_group_pkey ON jobq.blocked_group (group_id);
ALTER TABLE jobq.blocked_group ADD PRIMARY KEY USING INDEX blocked_group_pkey;
COMMENT ON TABLE jobq.blocked_group IS
'One row per ticket of a group that workers cannot take, because the group is paused or a dead job
blocks it.';

CREATE TABLE jobq.group_setting (
	queue_id      int NOT NULL,
	group_key     text COLLATE "C" NOT NULL,
	weight        int,
	lease         interval,
	rate_limit    int,
	rate_interval interval,
	paused        boolean NOT NULL DEFAULT false,
	PRIMARY KEY (queue_id, group_key)
);
COMMENT ON TABLE jobq.group_setting IS
'Settings of single groups, also of idle ones. NULL means the setting of the queue.';

-- The key is not unique. The transaction that has taken the ticket of the group inserts a new row
-- and deletes the old one. If there are two, the later time counts.
CREATE TABLE jobq.group_rate (
	queue_id  int NOT NULL,
	group_key text COLLATE "C" NOT NULL,
	next_at   timestamptz NOT NULL
);
CREATE INDEX group_rate_key ON jobq.group_rate (queue_id, group_key, next_at);
ALTER TABLE jobq.group_rate REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq.group_rate IS 'When a group with a rate limit can start its next job.';

-- A queue can have several rows, because workers add some while no scheduler runs. The latest time
-- counts.
CREATE TABLE jobq.queue_rate (
	queue_id   int NOT NULL,
	used_until timestamptz NOT NULL
);
ALTER TABLE jobq.queue_rate REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq.queue_rate IS
'Up to which time the starts of jobs have used the rate limit of a queue. Only read after a start of
the server.';

CREATE TABLE jobq.draining_worker (
	worker    text COLLATE "C" PRIMARY KEY,
	step      int NOT NULL,
	pause     interval,
	requested timestamptz NOT NULL
);
COMMENT ON TABLE jobq.draining_worker IS
'One row per worker for which drain_worker() was called. Sessions that began before requested get no
jobs under this name. pause is NULL as soon as the worker has no group left to give up.';

CREATE TABLE jobq.failure (
	job_id  bigint NOT NULL,
	at      timestamptz NOT NULL,
	attempt int NOT NULL,
	error   text,
	token   bigint,
	started timestamptz,
	worker  text
);
CREATE INDEX failure_job ON jobq.failure (job_id, attempt);
ALTER TABLE jobq.failure REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq.failure IS
'One row per failed attempt of a live job. When the job ends, they move into its history or dead
letter. attempt is 0 or less for attempts from before a redrive. token, started and worker are those
of a lease that has expired. Its worker can still end the job until the job is taken again.';

-- A row is updated in place, so pages keep some space for new versions of their rows.
CREATE TABLE jobq.step (
	job_id  bigint NOT NULL,
	kind    "char" NOT NULL,
	name    text COLLATE "C" NOT NULL,
	token   bigint NOT NULL,
	at      timestamptz NOT NULL,
	until   timestamptz,
	outcome "char",
	value   jsonb
) WITH (fillfactor = 70);
CREATE UNIQUE INDEX step_pkey ON jobq.step (job_id, kind, name);
ALTER TABLE jobq.step ADD PRIMARY KEY USING INDEX step_pkey;
COMMENT ON TABLE jobq.step IS
'What the workers of a live job have stored for it. kind p: the progress of the attempt with this
token, with an empty name; s: a finished step with its result; w: a signal, or a wait for one, with
the time when the wait ends. outcome s: the signal has come; t: the wait has timed out.
The rows are deleted when the job ends. A dead letter keeps its rows of kind w.';

CREATE TABLE jobq.dead_letter (
	id             bigint NOT NULL,
	created        timestamptz NOT NULL,
	died           timestamptz NOT NULL,
	queue_id       int NOT NULL,
	attempt        int NOT NULL,
	max_attempts   int NOT NULL,
	priority       smallint NOT NULL,
	timeout        interval,
	expires        timestamptz,
	reason         text NOT NULL,
	last_error     text,
	name           text COLLATE "C",
	group_key      text COLLATE "C",
	unique_key     text COLLATE "C",
	payload        jsonb NOT NULL,
	headers        jsonb,
	failures       jsonb,
	unique_started boolean,
	enqueued_by    text,
	token          bigint,
	started        timestamptz,
	worker         text,
	group_lease    interval,
	batch          bigint,
	steps          jsonb
);
CREATE UNIQUE INDEX dead_letter_pkey ON jobq.dead_letter (id);
ALTER TABLE jobq.dead_letter ADD PRIMARY KEY USING INDEX dead_letter_pkey;
CREATE INDEX dead_letter_queue_id ON jobq.dead_letter (queue_id, id);
CREATE INDEX dead_letter_died ON jobq.dead_letter (queue_id, died);
COMMENT ON TABLE jobq.dead_letter IS
'One row per dead letter: the whole job, and why it died. Kept until it is redriven or deleted, or
until keep_dead has passed. token, started and worker are those of a lease that has expired. Its
worker can still end the job.';

-- Finished jobs are in a ring of 32 tables, by the day until which they are kept: day d, counted
-- from 2000-01-01, in history_(d % 32). When the day is over, TRUNCATE empties its table. Jobs that
-- are kept for more than 30 days are in history_far, from which they are deleted row by row.
DO $do$
DECLARE
	part text;
	n int;
BEGIN
	FOR n IN 0 .. 32 LOOP
		part := CASE WHEN n = 32 THEN 'history_far' ELSE 'history_' || n END;
		EXECUTE pg_catalog.format($ddl$
			CREATE TABLE jobq.%1$I (
				id           bigint NOT NULL,
				token        bigint,
				created      timestamptz NOT NULL,
				started      timestamptz,
				finished     timestamptz NOT NULL,
				expiry       timestamptz NOT NULL,
				queue_id     int NOT NULL,
				attempt      int NOT NULL,
				max_attempts int NOT NULL,
				priority     smallint NOT NULL,
				state        "char" NOT NULL,
				name         text COLLATE "C",
				group_key    text COLLATE "C",
				unique_key   text COLLATE "C",
				worker       text,
				payload      jsonb NOT NULL,
				headers      jsonb,
				result       jsonb,
				progress     jsonb,
				failures     jsonb,
				enqueued_by  text,
				batch        bigint,
				steps        jsonb
			)$ddl$, part);
		EXECUTE pg_catalog.format('CREATE INDEX %I ON jobq.%I (id)', part || '_id', part);
		EXECUTE pg_catalog.format('CREATE INDEX %I ON jobq.%I (batch) WHERE batch IS NOT NULL',
			part || '_batch', part);
		-- a publication of all tables needs this to delete rows of a table without a key
		EXECUTE pg_catalog.format('ALTER TABLE jobq.%I REPLICA IDENTITY FULL', part);
		EXECUTE pg_catalog.format('COMMENT ON TABLE jobq.%I IS %L', part,
			'Finished jobs by day of expiry. state: c completed, x cancelled, e expired.');
		EXECUTE pg_catalog.format('SELECT pg_catalog.pg_extension_config_dump(%L, %L)',
			'jobq.' || part, '');
	END LOOP;
END
$do$;
CREATE INDEX history_far_expiry ON jobq.history_far (expiry);

-- A dump contains origin, but not identity. Where the two differ, the database is a copy, which
-- runs no jobs until adopt() is called.
CREATE TABLE jobq.identity (
	id     uuid NOT NULL,
	db_oid oid NOT NULL
);
ALTER TABLE jobq.identity REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq.identity IS
'One row: a random id, and the oid of the database that it was made for. Not part of a dump.';
INSERT INTO jobq.identity SELECT pg_catalog.gen_random_uuid(), d.oid
	FROM pg_catalog.pg_database d WHERE d.datname = pg_catalog.current_database();
CREATE TABLE jobq.origin (
	id uuid NOT NULL
);
ALTER TABLE jobq.origin REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq.origin IS
'One row after the first queue was created: a copy of identity.id, which a dump contains.';

-- The parts of tokens, which src/store/ids_and_tokens.c explains. They are sequences, because a
-- rollback does not undo a change of a sequence.
CREATE SEQUENCE jobq.token_block_seq AS bigint CACHE 1;
CREATE SEQUENCE jobq.token_base AS bigint MINVALUE 0 START 0;
CREATE SEQUENCE jobq.token_generation AS bigint MINVALUE 0 START 0;
CREATE SEQUENCE jobq.token_system AS bigint MINVALUE -9223372036854775808 START 0;

CREATE TABLE jobq.resource_fence (
	resource text COLLATE "C" PRIMARY KEY,
	token    bigint NOT NULL,
	at       timestamptz NOT NULL
);
COMMENT ON TABLE jobq.resource_fence IS
'The highest token that fence() has seen for each resource.';

CREATE TABLE jobq.once_record (
	key     text COLLATE "C" PRIMARY KEY,
	created timestamptz NOT NULL,
	expires timestamptz NOT NULL,
	done    timestamptz,
	result  jsonb
);
CREATE INDEX once_record_expires ON jobq.once_record (expires);
COMMENT ON TABLE jobq.once_record IS
'One row per key of once(), until expires. done and result are set by once_done().';

DO $do$
DECLARE
	obj text;
BEGIN
	FOREACH obj IN ARRAY ARRAY['queue', 'queue_id_seq', 'job', 'job_block_seq', 'ready', 'delayed',
		'lease', 'failure', 'step', 'dead_letter', 'job_group', 'group_backlog', 'blocked_group',
		'group_setting', 'group_rate', 'queue_rate', 'draining_worker', 'origin', 'token_block_seq',
		'token_base', 'token_generation', 'token_system', 'resource_fence', 'once_record'] LOOP
		EXECUTE pg_catalog.format('SELECT pg_catalog.pg_extension_config_dump(%L, %L)',
			'jobq.' || obj, '');
	END LOOP;
	-- Each job writes and deletes rows here, so vacuum starts early and runs at full speed.
	FOREACH obj IN ARRAY ARRAY['job', 'ready', 'delayed', 'lease', 'step', 'job_group',
		'group_backlog', 'blocked_group', 'group_rate'] LOOP
		EXECUTE pg_catalog.format('ALTER TABLE jobq.%I SET (autovacuum_vacuum_scale_factor = 0.02,
			autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0,
			autovacuum_vacuum_insert_scale_factor = 0.2)', obj);
	END LOOP;
END
$do$;
REVOKE ALL ON ALL TABLES IN SCHEMA jobq FROM PUBLIC;
-- The functions of producers and workers. The names, order and types of arguments never change. A
-- new argument comes last and has a default.

CREATE FUNCTION jobq.enqueue(queue text, payload jsonb DEFAULT '{}', name text DEFAULT NULL,
	priority int DEFAULT NULL, delay interval DEFAULT NULL, run_at timestamptz DEFAULT NULL,
	group_key text DEFAULT NULL, unique_key text DEFAULT NULL, max_attempts int DEFAULT NULL,
	timeout interval DEFAULT NULL, expires_in interval DEFAULT NULL, headers jsonb DEFAULT NULL,
	on_conflict text DEFAULT 'keep', unique_until text DEFAULT 'finished',
	unique_for interval DEFAULT NULL, after bigint[] DEFAULT NULL, after_dead text DEFAULT 'wait',
	batch bigint DEFAULT NULL, group_lease interval DEFAULT NULL)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_enqueue';

CREATE FUNCTION jobq.enqueue_many(queue text, payloads jsonb, name text DEFAULT NULL,
	priority int DEFAULT NULL, delay interval DEFAULT NULL, run_at timestamptz DEFAULT NULL,
	group_keys text[] DEFAULT NULL, unique_keys text[] DEFAULT NULL, max_attempts int DEFAULT NULL,
	timeout interval DEFAULT NULL, expires_in interval DEFAULT NULL, headers jsonb DEFAULT NULL,
	on_conflict text DEFAULT 'keep', unique_until text DEFAULT 'finished',
	unique_for interval DEFAULT NULL, after bigint[] DEFAULT NULL, after_dead text DEFAULT 'wait',
	batch bigint DEFAULT NULL, group_lease interval DEFAULT NULL)
	RETURNS TABLE (ord int, job_id bigint, status text)
	LANGUAGE C ROWS 1000 AS 'MODULE_PATHNAME', 'jobq_enqueue_many';

CREATE FUNCTION jobq.dequeue(queue text, max_jobs int DEFAULT 1, lease interval DEFAULT NULL,
	worker text DEFAULT NULL, wait interval DEFAULT '0', group_batch int DEFAULT 1,
	groups text DEFAULT NULL)
	RETURNS TABLE (job_id bigint, token bigint, name text, payload jsonb, headers jsonb,
		priority int, attempt int, max_attempts int, group_key text, enqueued_at timestamptz,
		lease_until timestamptz, deadline timestamptz, steps jsonb)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_dequeue';

CREATE FUNCTION jobq.dequeue_any(queues text[], max_jobs int DEFAULT 1,
	lease interval DEFAULT NULL, worker text DEFAULT NULL, wait interval DEFAULT '0',
	group_batch int DEFAULT 1, groups text DEFAULT NULL, max_each int[] DEFAULT NULL)
	RETURNS TABLE (job_id bigint, token bigint, name text, payload jsonb, headers jsonb,
		priority int, attempt int, max_attempts int, group_key text, enqueued_at timestamptz,
		lease_until timestamptz, deadline timestamptz, steps jsonb, queue text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_dequeue_any';

CREATE FUNCTION jobq.complete(job_id bigint, token bigint, result jsonb DEFAULT NULL)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_complete';
CREATE FUNCTION jobq.ack(job_id bigint, token bigint)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_complete';
CREATE FUNCTION jobq.fail(job_id bigint, token bigint, error text DEFAULT NULL,
	retry_in interval DEFAULT NULL, retry boolean DEFAULT true)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_fail';
CREATE FUNCTION jobq.nack(job_id bigint, token bigint)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_nack';
CREATE FUNCTION jobq.release(job_id bigint, token bigint, delay interval DEFAULT '0',
	reason text DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_release';
CREATE FUNCTION jobq.extend(job_id bigint, token bigint, lease interval DEFAULT NULL)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_extend';

CREATE FUNCTION jobq.complete_many(job_ids bigint[], tokens bigint[], results jsonb DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_complete_many';
CREATE FUNCTION jobq.fail_many(job_ids bigint[], tokens bigint[], error text DEFAULT NULL,
	retry_in interval DEFAULT NULL, errors text[] DEFAULT NULL, retry_ins interval[] DEFAULT NULL,
	retries boolean[] DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_fail_many';
CREATE FUNCTION jobq.release_many(job_ids bigint[], tokens bigint[], delay interval DEFAULT '0',
	reason text DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_release_many';
CREATE FUNCTION jobq.extend_many(job_ids bigint[], tokens bigint[], lease interval DEFAULT NULL)
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_extend_many';

CREATE FUNCTION jobq.complete_and_dequeue(job_id bigint, token bigint, queue text,
	result jsonb DEFAULT NULL, max_jobs int DEFAULT 1, lease interval DEFAULT NULL,
	worker text DEFAULT NULL, wait interval DEFAULT '0', group_batch int DEFAULT 1,
	groups text DEFAULT NULL)
	RETURNS TABLE (job_id bigint, token bigint, name text, payload jsonb, headers jsonb,
		priority int, attempt int, max_attempts int, group_key text, enqueued_at timestamptz,
		lease_until timestamptz, deadline timestamptz, steps jsonb)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_complete_and_dequeue';

CREATE FUNCTION jobq.progress(job_id bigint, token bigint, value jsonb)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_progress';
CREATE FUNCTION jobq.step(job_id bigint, token bigint, name text, result jsonb DEFAULT NULL,
	on_conflict text DEFAULT 'keep')
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_step';
CREATE FUNCTION jobq.suspend(job_id bigint, token bigint, name text, timeout interval DEFAULT NULL,
	run_at timestamptz DEFAULT NULL)
	RETURNS TABLE (status text, payload jsonb)
	LANGUAGE C ROWS 1 AS 'MODULE_PATHNAME', 'jobq_suspend';
CREATE FUNCTION jobq.signal(job_id bigint, name text, payload jsonb DEFAULT NULL)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_signal';
CREATE FUNCTION jobq.assert_lease(job_id bigint, token bigint)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_assert_lease';
CREATE PROCEDURE jobq.wait(queue text, timeout interval DEFAULT '30 s',
	INOUT ready boolean DEFAULT NULL, groups text DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait';
CREATE PROCEDURE jobq.wait_any(queues text[], timeout interval DEFAULT '30 s',
	INOUT queue text DEFAULT NULL, groups text DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait_any';
-- The functions of administrators for queues, jobs and groups.

CREATE FUNCTION jobq.create_queue(name text, max_attempts int DEFAULT 3,
	lease interval DEFAULT '30 s', timeout interval DEFAULT NULL,
	backoff text DEFAULT 'exponential_jitter', backoff_base interval DEFAULT '1 s',
	backoff_cap interval DEFAULT NULL, backoff_function text DEFAULT NULL,
	concurrency int DEFAULT NULL, rate_limit int DEFAULT NULL, rate_interval interval DEFAULT '1 s',
	rate_burst int DEFAULT NULL, keep_completed interval DEFAULT '1 day',
	keep_dead interval DEFAULT '30 days', dead_letter_queue text DEFAULT NULL,
	max_payload_bytes int DEFAULT 262144, notify boolean DEFAULT false,
	on_retry text DEFAULT 'hold', on_dead text DEFAULT 'block', group_rate_limit int DEFAULT NULL,
	group_rate_interval interval DEFAULT '1 s', group_lease interval DEFAULT NULL,
	isolate_above int DEFAULT NULL, events text[] DEFAULT NULL, alert_dead int DEFAULT NULL,
	alert_dead_interval interval DEFAULT NULL, limit_name text DEFAULT NULL,
	aging boolean DEFAULT false, on_conflict text DEFAULT 'keep')
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_create_queue';
CREATE FUNCTION jobq.alter_queue(name text, max_attempts int DEFAULT NULL,
	lease interval DEFAULT NULL, timeout interval DEFAULT NULL, backoff text DEFAULT NULL,
	backoff_base interval DEFAULT NULL, backoff_cap interval DEFAULT NULL,
	backoff_function text DEFAULT NULL, concurrency int DEFAULT NULL, rate_limit int DEFAULT NULL,
	rate_interval interval DEFAULT NULL, rate_burst int DEFAULT NULL,
	keep_completed interval DEFAULT NULL, keep_dead interval DEFAULT NULL,
	dead_letter_queue text DEFAULT NULL, max_payload_bytes int DEFAULT NULL,
	notify boolean DEFAULT NULL, on_retry text DEFAULT NULL, on_dead text DEFAULT NULL,
	group_rate_limit int DEFAULT NULL, group_rate_interval interval DEFAULT NULL,
	group_lease interval DEFAULT NULL, isolate_above int DEFAULT NULL, events text[] DEFAULT NULL,
	alert_dead int DEFAULT NULL, alert_dead_interval interval DEFAULT NULL,
	limit_name text DEFAULT NULL, aging boolean DEFAULT NULL, reset text[] DEFAULT '{}')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_alter_queue';
CREATE FUNCTION jobq.rename_queue(name text, new_name text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_rename_queue';
CREATE FUNCTION jobq.drop_queue(name text, force boolean DEFAULT false)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drop_queue';
CREATE FUNCTION jobq.pause_queue(queue text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_pause_queue';
CREATE FUNCTION jobq.resume_queue(queue text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_resume_queue';
CREATE FUNCTION jobq.purge_queue(queue text, states text[] DEFAULT '{ready,delayed}')
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_purge_queue';

CREATE FUNCTION jobq.cancel(job_id bigint)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_cancel';
CREATE FUNCTION jobq.alter_job(job_id bigint, payload jsonb DEFAULT NULL,
	priority int DEFAULT NULL, max_attempts int DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_alter_job';
CREATE FUNCTION jobq.reschedule(job_id bigint, run_at timestamptz DEFAULT NULL,
	priority int DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_reschedule';
CREATE FUNCTION jobq.run_now(job_ids bigint[])
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_run_now';
CREATE FUNCTION jobq.delete_jobs(job_ids bigint[])
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_delete_jobs';
CREATE FUNCTION jobq.redrive(queue text, job_ids bigint[] DEFAULT NULL, max_jobs int DEFAULT 1000,
	to_queue text DEFAULT NULL, keep_steps boolean DEFAULT true)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_redrive';

CREATE FUNCTION jobq.alter_group(queue text, group_key text, weight int DEFAULT NULL,
	lease interval DEFAULT NULL, rate_limit int DEFAULT NULL, rate_interval interval DEFAULT NULL,
	reset text[] DEFAULT '{}')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_alter_group';
CREATE FUNCTION jobq.pause_group(queue text, group_key text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_pause_group';
CREATE FUNCTION jobq.resume_group(queue text, group_key text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_resume_group';
CREATE FUNCTION jobq.unblock_group(queue text, group_key text, head text DEFAULT 'retry')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_unblock_group';
CREATE FUNCTION jobq.drain_worker(worker text, step int DEFAULT 5, pause interval DEFAULT '1 s')
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drain_worker';
CREATE FUNCTION jobq.undrain_worker(worker text)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_undrain_worker';

CREATE FUNCTION jobq.adopt()
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_adopt';

-- Any change of these tables makes all sessions read the settings again when it commits, and this
-- session when it is rolled back.
CREATE FUNCTION jobq._settings_changed()
	RETURNS trigger LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_settings_changed';
DO $do$
DECLARE
	obj text;
BEGIN
	FOREACH obj IN ARRAY ARRAY['queue', 'origin', 'identity', 'group_setting'] LOOP
		EXECUTE pg_catalog.format('CREATE TRIGGER settings_changed
			AFTER INSERT OR UPDATE OR DELETE ON jobq.%I
			FOR EACH ROW EXECUTE FUNCTION jobq._settings_changed()', obj);
		EXECUTE pg_catalog.format('CREATE TRIGGER settings_truncated AFTER TRUNCATE ON jobq.%I
			FOR EACH STATEMENT EXECUTE FUNCTION jobq._settings_changed()', obj);
		-- ALWAYS also runs the trigger for changes that logical replication makes.
		EXECUTE pg_catalog.format('ALTER TABLE jobq.%I ENABLE ALWAYS TRIGGER settings_changed,
			ENABLE ALWAYS TRIGGER settings_truncated', obj);
	END LOOP;
END
$do$;
-- The privileges of roles on queues. The tables contain the names of roles, not their oids, so that a
-- dump can be restored before the roles exist.
CREATE TABLE jobq.queue_acl (
	queue_id   int NOT NULL,
	role       text COLLATE "C" NOT NULL,
	privileges text[] NOT NULL,
	grantor    text NOT NULL,
	PRIMARY KEY (queue_id, role)
);
COMMENT ON TABLE jobq.queue_acl IS
'One row per queue and role that grant_queue() was called for. The role public stands for all roles.
Rows of roles that do not exist have no effect.';
SELECT pg_catalog.pg_extension_config_dump('jobq.queue_acl', '');
CREATE TRIGGER settings_changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON jobq.queue_acl
	FOR EACH STATEMENT EXECUTE FUNCTION jobq._settings_changed();
ALTER TABLE jobq.queue_acl ENABLE ALWAYS TRIGGER settings_changed;
REVOKE ALL ON jobq.queue_acl FROM PUBLIC;

CREATE FUNCTION jobq.grant_queue(queue text, role text, privileges text[])
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_grant_queue';
CREATE FUNCTION jobq.revoke_queue(queue text, role text, privileges text[])
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_revoke_queue';

-- The views read with the privileges of their owner. These functions limit them to what the current
-- user has privileges on. With enqueued_by, _may_read() is also true for the jobs that he has enqueued.
CREATE FUNCTION jobq._may_read(queue_id int, enqueued_by text DEFAULT NULL)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_may_read';
CREATE FUNCTION jobq._may_see(queue_id int)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_may_see';

CREATE VIEW jobq.grants WITH (security_barrier) AS
	SELECT q.name AS queue, a.role, a.privileges, a.grantor,
		a.role = 'public'
			OR EXISTS (SELECT FROM pg_catalog.pg_roles r WHERE r.rolname = a.role) AS usable
	FROM jobq.queue_acl a JOIN jobq.queue q ON q.id = a.queue_id
	WHERE jobq._may_read(q.id) OR jobq._may_see(q.id) AND a.role IN ('public', current_user);
COMMENT ON VIEW jobq.grants IS
'The privileges that grant_queue() has given on queues. usable: the role exists. A user without the
right to read a queue sees only his own privileges and those of public.';
-- Handlers: functions in this database that run the jobs of a queue. The table contains the names
-- of roles and functions, not their oids, so that a dump can be restored before these exist.
CREATE TABLE jobq.handler (
	queue_id    int NOT NULL,
	name        text COLLATE "C" NOT NULL,
	handler     text NOT NULL,
	role        text NOT NULL,
	search_path text NOT NULL,
	concurrency int NOT NULL,
	timeout     interval NOT NULL,
	PRIMARY KEY (queue_id, name)
);
COMMENT ON TABLE jobq.handler IS
'One row per queue and job name that has a handler. The name * stands for all jobs without a handler
of their own name, and for jobs without a name.';
SELECT pg_catalog.pg_extension_config_dump('jobq.handler', '');

-- Not part of a dump, so a restored database runs its handlers when it has been adopted.
CREATE TABLE jobq.handlers_stopped (
	at       timestamptz NOT NULL,
	only_one boolean PRIMARY KEY DEFAULT true CHECK (only_one)
);
COMMENT ON TABLE jobq.handlers_stopped IS
'Has a row while stop_handlers() has stopped the handlers of this database.';

CREATE FUNCTION jobq._handlers_changed()
	RETURNS trigger LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_handlers_changed';
DO $do$
DECLARE
	obj text;
BEGIN
	FOREACH obj IN ARRAY ARRAY['queue', 'handler', 'handlers_stopped', 'origin', 'identity'] LOOP
		EXECUTE pg_catalog.format('CREATE TRIGGER handlers_changed
			AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON jobq.%I
			FOR EACH STATEMENT EXECUTE FUNCTION jobq._handlers_changed()', obj);
		EXECUTE pg_catalog.format('ALTER TABLE jobq.%I ENABLE ALWAYS TRIGGER handlers_changed',
			obj);
	END LOOP;
END
$do$;
CREATE TRIGGER settings_changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON jobq.handler
	FOR EACH STATEMENT EXECUTE FUNCTION jobq._settings_changed();
ALTER TABLE jobq.handler ENABLE ALWAYS TRIGGER settings_changed;

-- A handler can take this type as its argument.
CREATE TYPE jobq.delivery AS (
	job_id       bigint,
	token        bigint,
	name         text,
	payload      jsonb,
	headers      jsonb,
	priority     int,
	attempt      int,
	max_attempts int,
	group_key    text,
	enqueued_at  timestamptz,
	lease_until  timestamptz,
	deadline     timestamptz,
	steps        jsonb
);
COMMENT ON TYPE jobq.delivery IS
'A job as a handler gets it, with the same columns as the result of dequeue().';

CREATE FUNCTION jobq.set_handler(queue text, handler text, name text DEFAULT '*',
	concurrency int DEFAULT 1, timeout interval DEFAULT '30 s')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_set_handler';
CREATE FUNCTION jobq.drop_handler(queue text, name text DEFAULT '*')
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drop_handler';
CREATE FUNCTION jobq.stop_handlers(timeout interval DEFAULT '30 s')
	RETURNS int LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_stop_handlers';
CREATE FUNCTION jobq.start_handlers()
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_start_handlers';

CREATE VIEW jobq.handlers WITH (security_barrier) AS
	SELECT q.name AS queue, h.name, h.handler, h.role, h.concurrency, h.timeout, h.search_path,
		pg_catalog.to_regprocedure(h.handler) IS NOT NULL
			AND EXISTS (SELECT FROM pg_catalog.pg_roles r WHERE r.rolname = h.role) AS usable
	FROM jobq.handler h JOIN jobq.queue q ON q.id = h.queue_id
	WHERE jobq._may_read(q.id);
COMMENT ON VIEW jobq.handlers IS
'Functions that run jobs, by queue and name of the jobs (* stands for all others). They run as role,
with search_path. usable: the function and the role exist.';
-- Schedules. The scheduler enqueues their jobs at the times that cron and timezone give.

-- Each run replaces the row by one with a higher version. So a search for (name, version) reads one
-- index entry, even if an old snapshot keeps vacuum from removing the dead ones. schedule() makes
-- sure that a name has only one row.
CREATE TABLE jobq.schedule (
	name         text COLLATE "C" NOT NULL,
	queue_id     int NOT NULL,
	cron         text NOT NULL,
	timezone     text NOT NULL,
	payload      jsonb NOT NULL,
	missed       text NOT NULL,
	overlap      text NOT NULL,
	job_name     text COLLATE "C",
	priority     int,
	max_attempts int,
	enabled      boolean NOT NULL,
	owner        text NOT NULL,
	created      timestamptz NOT NULL,
	changed      timestamptz NOT NULL,
	next_run     timestamptz,
	last_run     timestamptz,
	last_job     bigint,
	last_outcome text,
	last_error   text,
	finished     boolean NOT NULL,
	version      bigint NOT NULL DEFAULT 0,
	PRIMARY KEY (name, version)
);
CREATE INDEX schedule_due ON jobq.schedule (next_run) WHERE next_run IS NOT NULL;
CREATE INDEX schedule_queue ON jobq.schedule (queue_id);
COMMENT ON TABLE jobq.schedule IS
'One row per schedule: its settings, its next time and its latest time. next_run is NULL if the
schedule is disabled, finished or broken.';

CREATE TABLE jobq.schedule_run (
	schedule text COLLATE "C" NOT NULL,
	instant  timestamptz NOT NULL,
	outcome  text NOT NULL,
	at       timestamptz NOT NULL,
	job_id   bigint,
	detail   text,
	PRIMARY KEY (schedule, instant)
);
COMMENT ON TABLE jobq.schedule_run IS
'The latest 100 times of each schedule, and what happened at each of them. The scheduler never runs
a time again that has a row here.';

SELECT pg_catalog.pg_extension_config_dump('jobq.schedule', '');
SELECT pg_catalog.pg_extension_config_dump('jobq.schedule_run', '');
REVOKE ALL ON jobq.schedule, jobq.schedule_run FROM PUBLIC;

CREATE FUNCTION jobq.schedule(name text, cron text, queue text, payload jsonb DEFAULT '{}',
	timezone text DEFAULT 'UTC', missed text DEFAULT 'skip', overlap text DEFAULT 'allow',
	job_name text DEFAULT NULL, priority int DEFAULT NULL, max_attempts int DEFAULT NULL,
	enabled boolean DEFAULT true, on_conflict text DEFAULT 'replace')
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_schedule';
CREATE FUNCTION jobq.unschedule(name text)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_unschedule';
-- STABLE and not IMMUTABLE, because the rules of time zones can change.
CREATE FUNCTION jobq.schedule_next(cron text, timezone text DEFAULT 'UTC',
	after timestamptz DEFAULT now(), n int DEFAULT 5)
	RETURNS SETOF timestamptz LANGUAGE C STABLE ROWS 5 AS 'MODULE_PATHNAME', 'jobq_schedule_next';
-- Events, keys of actions that must happen only once, and waiting for the end of a job.

CREATE FUNCTION jobq.events(after bigint DEFAULT NULL, queue text DEFAULT NULL,
	max_events int DEFAULT 1000)
	RETURNS TABLE ("position" bigint, at timestamptz, queue_name text, event text, job_id bigint,
		name text, attempt int, max_attempts int, delay interval, group_key text, error text,
		count bigint, duration interval, result jsonb)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_events';

CREATE FUNCTION jobq.once(key text, ttl interval DEFAULT '1 day')
	RETURNS TABLE (first boolean, result jsonb) LANGUAGE C ROWS 1 AS 'MODULE_PATHNAME', 'jobq_once';
CREATE FUNCTION jobq.once_done(key text, result jsonb)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_once_done';

CREATE PROCEDURE jobq.wait_job(job_id bigint, timeout interval DEFAULT '30 s',
	INOUT state text DEFAULT NULL, INOUT result jsonb DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait_job';
-- Unique keys. While a job has a key, its row in jobq.job shows this. If unique_for keeps the key
-- taken for longer, a row here does.

CREATE TABLE jobq.unique_window (
	queue_id   int NOT NULL,
	unique_key text COLLATE "C" NOT NULL,
	job_id     bigint NOT NULL,
	until      timestamptz NOT NULL
);
CREATE UNIQUE INDEX unique_window_pkey ON jobq.unique_window (queue_id, unique_key);
ALTER TABLE jobq.unique_window ADD PRIMARY KEY USING INDEX unique_window_pkey;
CREATE INDEX unique_window_until ON jobq.unique_window (until);
ALTER TABLE jobq.unique_window SET (autovacuum_vacuum_scale_factor = 0.02,
	autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0,
	autovacuum_vacuum_insert_scale_factor = 0.2);
SELECT pg_catalog.pg_extension_config_dump('jobq.unique_window', '');
REVOKE ALL ON jobq.unique_window FROM PUBLIC;
COMMENT ON TABLE jobq.unique_window IS
'One row per unique key that is still taken because of unique_for, although no job has it any
more.';
-- Jobs that wait for other jobs. The ticket of such a job is in jobq.delayed, due at infinity,
-- until no dependency keeps it pending.

CREATE TABLE jobq.dependency (
	job_id bigint NOT NULL,
	on_job bigint NOT NULL,
	ended  "char"
);
CREATE UNIQUE INDEX dependency_pkey ON jobq.dependency (job_id, on_job);
ALTER TABLE jobq.dependency ADD PRIMARY KEY USING INDEX dependency_pkey;
CREATE INDEX dependency_on ON jobq.dependency (on_job, job_id);
ALTER TABLE jobq.dependency SET (autovacuum_vacuum_scale_factor = 0.02,
	autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0,
	autovacuum_vacuum_insert_scale_factor = 0.2);
SELECT pg_catalog.pg_extension_config_dump('jobq.dependency', '');
REVOKE ALL ON jobq.dependency FROM PUBLIC;
COMMENT ON TABLE jobq.dependency IS
'One row per job (job_id) and dependency (on_job). The row of an open batch on itself keeps its
callback pending. A row is deleted when its dependency completes. ended is set if the dependency
ended in another way: d dead, x cancelled, e expired, r removed. Upper case: the job stays pending,
because the dependency may be redriven. Lower case: the job does not wait for it any more.';

CREATE FUNCTION jobq.open_batch(queue text, payload jsonb DEFAULT '{}', name text DEFAULT NULL,
	priority int DEFAULT NULL, delay interval DEFAULT NULL, run_at timestamptz DEFAULT NULL,
	group_key text DEFAULT NULL, unique_key text DEFAULT NULL, max_attempts int DEFAULT NULL,
	timeout interval DEFAULT NULL, expires_in interval DEFAULT NULL, headers jsonb DEFAULT NULL,
	on_conflict text DEFAULT 'keep', unique_until text DEFAULT 'finished',
	unique_for interval DEFAULT NULL, after bigint[] DEFAULT NULL, after_dead text DEFAULT 'wait',
	batch bigint DEFAULT NULL, group_lease interval DEFAULT NULL)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_open_batch';
CREATE FUNCTION jobq.close_batch(batch bigint)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_close_batch';
-- For the tests of applications.

CREATE FUNCTION jobq.test_clock(ahead interval, local boolean DEFAULT false)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_test_clock';
CREATE PROCEDURE jobq.wait_idle(queues text[], timeout interval DEFAULT '30 s',
	INOUT idle boolean DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait_idle';

-- The time of jobq's clock. Views use it, so that they agree with test_clock().
CREATE FUNCTION jobq.clock()
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_clock_time';
-- The views. They write nothing and lock no rows. They read with the privileges of their owner and show
-- the rows that the current user has privileges on. security_barrier keeps functions in a query from
-- seeing the other rows. The ticket of a job, or its row in the backlog, is in exactly one table.
-- So one snapshot shows each job exactly once.

-- Returns the counts of all queues from shared memory. Counts the rows of the tables only if these
-- are not known, as after a start of the server.
CREATE FUNCTION jobq._queue_counts()
	RETURNS TABLE (queue_id int, ready bigint, delayed bigint, pending bigint, active bigint,
		dead bigint, enqueued_total bigint, completed_total bigint, failed_total bigint,
		retried_total bigint, dead_total bigint, cancelled_total bigint,
		expired_leases_total bigint, expired_total bigint, oldest_ready timestamptz,
		next_due timestamptz, exact boolean, totals_since timestamptz)
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_queue_counts';

-- Returns the leases that the current user can see, and the number of live jobs of each.
CREATE FUNCTION jobq._lease_counts()
	RETURNS TABLE (queue_id int, worker text, started timestamptz, lease_until timestamptz,
		draining boolean, jobs int)
	LANGUAGE C STABLE ROWS 20 AS 'MODULE_PATHNAME', 'jobq_lease_counts';

-- A job joins the backlog of its group at commit. Until then it has no ticket, and this function
-- returns its id, in the transaction that has enqueued it.
CREATE FUNCTION jobq._joining()
	RETURNS SETOF bigint LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_joining';

-- If another transaction has locked the row of a lease, extend() notes the new end in shared
-- memory.
CREATE FUNCTION jobq._lease_end(token bigint, lease_until timestamptz)
	RETURNS timestamptz LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_lease_end';

-- Returns the progress that a handler has stored in its own transaction, which is still open.
CREATE FUNCTION jobq._handler_progress(job_id bigint, token bigint)
	RETURNS jsonb LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_handler_progress';

CREATE VIEW jobq.queues WITH (security_barrier) AS
SELECT q.name AS queue,
	q.paused,
	c.ready,
	c.delayed,
	c.pending,
	c.active,
	c.dead,
	c.enqueued_total,
	c.completed_total,
	c.failed_total,
	c.retried_total,
	c.dead_total,
	c.cancelled_total,
	c.expired_leases_total,
	c.expired_total,
	CASE WHEN c.oldest_ready IS NOT NULL
		THEN greatest(jobq.clock() - c.oldest_ready, interval '0') END AS oldest_ready_age,
	c.next_due,
	CASE WHEN jobq._may_see(d.id) THEN d.name END AS dead_letter_queue,
	q.max_attempts,
	q.lease,
	q.timeout,
	q.backoff,
	q.backoff_base,
	q.backoff_cap,
	q.backoff_function,
	q.keep_completed,
	q.keep_dead,
	q.max_payload_bytes,
	q.notify,
	q.on_retry,
	q.on_dead,
	q.group_rate_limit,
	q.group_rate_interval,
	q.group_lease,
	q.isolate_above,
	q.events,
	q.alert_dead,
	q.alert_dead_interval,
	q.concurrency,
	q.rate_limit,
	q.rate_interval,
	q.rate_burst,
	q.limit_name,
	q.aging,
	q.owner,
	q.created,
	c.exact,
	c.totals_since
FROM jobq.queue q
	LEFT JOIN jobq._queue_counts() c ON c.queue_id = q.id
	LEFT JOIN jobq.queue d ON d.id = q.dead_letter_queue
WHERE jobq._may_see(q.id);

-- All history tables as one. part is the number of the table; 32 stands for history_far.
DO $do$
BEGIN
	EXECUTE (
		SELECT 'CREATE VIEW jobq.history AS ' || string_agg(
			format('SELECT %s AS part, h.* FROM jobq.%I h', n,
				'history_' || CASE n WHEN 32 THEN 'far' ELSE n::text END),
			' UNION ALL ' ORDER BY n)
		FROM generate_series(0, 32) n);
END
$do$;

-- All jobs with all their data, for the view jobs. The function job() returns the same for one job
-- (src/monitoring/job_info.c). A query by job_id uses an index in each part, except for the leases,
-- which are few. A query that does not use the column failures does not read the failures.
CREATE VIEW jobq.job_full AS
SELECT u.job_id, q.name AS queue, u.state, u.name, u.priority, u.group_key, u.attempt,
	u.max_attempts, u.run_at, u.lease_until, u.worker, u.progress, u.last_error, u.created,
	u.started, u.finished, u.payload, u.headers, u.result, u.failures, u.deadline, u.reason,
	u.cancel_requested, u.queue_id, u.unique_key, u.expires, u.enqueued_by,
	u.group_seq
FROM (
	-- new jobs: no attempts, so no failures
	SELECT j.id AS job_id, j.queue_id, 'ready'::text AS state, j.name, j.priority::int AS priority,
		j.group_key, r.attempt, j.max_attempts, NULL::timestamptz AS run_at,
		NULL::timestamptz AS lease_until, NULL::text AS worker, NULL::jsonb AS progress,
		NULL::text AS last_error, j.created, NULL::timestamptz AS started,
		NULL::timestamptz AS finished, j.payload, j.headers, NULL::jsonb AS result,
		'[]'::jsonb AS failures, NULL::timestamptz AS deadline, NULL::text AS reason,
		false AS cancel_requested, j.unique_key, j.expires, j.enqueued_by, NULL::bigint AS group_seq
	FROM jobq.job j
		JOIN jobq.ready r ON r.queue_id = j.queue_id AND r.lane = 1 AND r.priority = j.priority
			AND r.seq = j.id
	UNION ALL
	-- returned jobs
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key, r.attempt,
		j.max_attempts, NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL
	FROM jobq.job j
		JOIN jobq.ready r ON r.job_id = j.id AND r.lane = 0
	UNION ALL
	-- in the backlog of a group, whatever the group waits for
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key, n.attempt,
		j.max_attempts, NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, n.group_seq
	FROM jobq.job j
		JOIN jobq.group_backlog n ON n.job_id = j.id
	UNION ALL
	-- about to join a backlog at commit; each counted attempt has left a failure
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key,
		greatest((SELECT max(f.attempt) FROM jobq.failure f WHERE f.job_id = j.id), 0),
		j.max_attempts, NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL
	FROM jobq._joining() g (job_id)
		JOIN jobq.job j ON j.id = g.job_id
	UNION ALL
	SELECT j.id, j.queue_id, 'delayed', j.name, j.priority::int, j.group_key, d.attempt,
		j.max_attempts, d.visible_at, NULL, NULL, NULL,
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL
	FROM jobq.job j
		JOIN jobq.delayed d ON d.job_id = j.id
	WHERE d.visible_at < 'infinity'
	UNION ALL
	-- separate from the delayed jobs, so that a query for one state does not read the other
	SELECT j.id, j.queue_id, 'pending', j.name, j.priority::int, j.group_key, d.attempt,
		j.max_attempts, j.run_at, NULL, NULL, NULL,
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL
	FROM jobq.job j
		JOIN jobq.delayed d ON d.job_id = j.id
	WHERE d.visible_at = 'infinity'
	UNION ALL
	-- a job in a lease is active as long as its own row exists
	SELECT j.id, j.queue_id, 'active', j.name, j.priority::int, j.group_key,
		l.attempts[array_position(l.job_ids, j.id)], j.max_attempts,
		NULL, jobq._lease_end(l.token, l.lease_until), l.worker,
		coalesce(
			CASE WHEN l.session < 0 THEN jobq._handler_progress(j.id, l.token) END,
			(SELECT p.value FROM jobq.step p
				WHERE p.job_id = j.id AND p.kind = 'p' AND p.name = '' AND p.token = l.token)),
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, l.started, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		nullif(l.deadline, 'infinity'), NULL,
		l.cancel >> (array_position(l.job_ids, j.id) - 1) & 1 = 1, j.unique_key, j.expires,
		j.enqueued_by,
		l.group_seqs[array_position(l.job_ids, j.id)]
	FROM jobq.lease l
		JOIN jobq.job j ON j.id = ANY (l.job_ids)
	UNION ALL
	-- a join, so that a query for another state does not read the history
	SELECT h.id, h.queue_id, s.state, h.name, h.priority::int, h.group_key, h.attempt,
		h.max_attempts, NULL, NULL, h.worker, h.progress,
		h.failures -> -1 ->> 'error', h.created, h.started, h.finished, h.payload, h.headers,
		h.result, h.failures, NULL, NULL, false, h.unique_key, NULL,
		h.enqueued_by, NULL
	FROM jobq.history h
		JOIN (VALUES ('c'::"char", 'completed'::text), ('x', 'cancelled'), ('e', 'expired'))
			s (code, state) ON s.code = h.state
	UNION ALL
	SELECT d.id, d.queue_id, 'dead', d.name, d.priority::int, d.group_key, d.attempt,
		d.max_attempts, NULL, NULL, NULL, NULL,
		d.last_error, d.created, NULL, d.died, d.payload, d.headers,
		NULL, d.failures, NULL, d.reason, false, d.unique_key, NULL,
		d.enqueued_by, NULL
	FROM jobq.dead_letter d
) u
	LEFT JOIN jobq.queue q ON q.id = u.queue_id;

CREATE VIEW jobq.jobs WITH (security_barrier) AS
SELECT j.job_id, j.queue, j.state, j.name, j.priority, j.group_key, j.attempt, j.max_attempts,
	j.run_at, j.lease_until, j.worker, j.progress, j.last_error, j.created, j.started, j.finished,
	j.payload, j.headers, j.result, j.unique_key, j.expires, j.group_seq
FROM jobq.job_full j
WHERE jobq._may_read(j.queue_id, j.enqueued_by);

-- Who may not read the view jobs sees no payloads here either.
CREATE VIEW jobq.schedules WITH (security_barrier) AS
SELECT s.name,
	q.name AS queue,
	s.cron,
	s.timezone,
	CASE WHEN NOT s.enabled THEN 'disabled'
		WHEN s.next_run IS NOT NULL THEN 'active'
		WHEN s.finished THEN 'finished'
		ELSE 'broken' END AS state,
	s.next_run,
	s.last_run,
	s.last_job AS last_job_id,
	s.last_outcome,
	s.last_error,
	s.missed,
	s.overlap,
	s.job_name,
	s.priority,
	s.max_attempts,
	CASE WHEN has_table_privilege('jobq.jobs'::regclass, 'SELECT') THEN s.payload END AS payload,
	s.owner,
	s.created,
	s.changed
FROM jobq.schedule s
	LEFT JOIN jobq.queue q ON q.id = s.queue_id
WHERE jobq._may_read(s.queue_id);

CREATE VIEW jobq.schedule_runs WITH (security_barrier) AS
SELECT r.schedule, r.instant, r.outcome, r.job_id, r.at, r.detail
FROM jobq.schedule_run r
	JOIN jobq.schedule s ON s.name = r.schedule
WHERE jobq._may_read(s.queue_id);

-- If dependency.ended is in upper case, the job stays pending, because on_job may be redriven. This
-- has happened if on_job has a row in jobq.job. When on_job completes, its row here is deleted. But
-- the history knows the batch of each member, so the second part finds those that have completed.
CREATE VIEW jobq.dependencies WITH (security_barrier) AS
SELECT u.job_id, q.name AS queue, u.on_job, u.state, u.waits, u.result
FROM (
	SELECT d.job_id,
		j.queue_id,
		d.on_job,
		CASE
			WHEN d.on_job = d.job_id THEN 'open'
			WHEN d.ended IS NULL THEN 'waiting'
			WHEN d.ended IN ('D', 'X', 'E', 'R')
				AND EXISTS (SELECT FROM jobq.job o WHERE o.id = d.on_job) THEN 'waiting'
			WHEN d.ended IN ('d', 'D') THEN 'dead'
			WHEN d.ended IN ('x', 'X') THEN 'cancelled'
			WHEN d.ended IN ('e', 'E') THEN 'expired'
			ELSE 'removed'
		END AS state,
		d.ended IS NULL OR d.ended IN ('D', 'X', 'E', 'R') AS waits,
		NULL::jsonb AS result
	FROM jobq.dependency d
		JOIN jobq.job j ON j.id = d.job_id
	UNION ALL
	SELECT h.batch, j.queue_id, h.id, 'completed', false,
		CASE WHEN jobq._may_read(h.queue_id, h.enqueued_by) THEN h.result END
	FROM jobq.history h
		JOIN jobq.job j ON j.id = h.batch
	WHERE h.batch IS NOT NULL AND h.state = 'c'
) u
	LEFT JOIN jobq.queue q ON q.id = u.queue_id
WHERE jobq._may_read(u.queue_id);

CREATE VIEW jobq.steps WITH (security_barrier) AS
SELECT s.job_id, q.name AS queue, s.name, s.at, s.value AS result
FROM jobq.step s
	JOIN jobq.job j ON j.id = s.job_id
	LEFT JOIN jobq.queue q ON q.id = j.queue_id
WHERE s.kind = 's' AND jobq._may_read(j.queue_id, j.enqueued_by);

CREATE VIEW jobq.signals WITH (security_barrier) AS
SELECT s.job_id, q.name AS queue, s.name,
	CASE s.outcome WHEN 's' THEN 'signal' WHEN 't' THEN 'timeout' ELSE 'waiting' END AS status,
	s.at, s.until, s.value AS payload
FROM jobq.step s
	JOIN (
		SELECT j.id, j.queue_id, j.enqueued_by FROM jobq.job j
		UNION ALL
		SELECT d.id, d.queue_id, d.enqueued_by FROM jobq.dead_letter d) j ON j.id = s.job_id
	LEFT JOIN jobq.queue q ON q.id = j.queue_id
WHERE s.kind = 'w' AND jobq._may_read(j.queue_id, j.enqueued_by);

CREATE VIEW jobq.workers WITH (security_barrier) AS
SELECT l.worker,
	q.name AS queue,
	count(*) AS leases,
	sum(l.jobs) AS jobs,
	min(l.started) AS oldest_started,
	min(l.lease_until) AS lease_until,
	count(*) FILTER (WHERE l.lease_until < jobq.clock()) AS expired,
	count(*) FILTER (WHERE l.draining) AS draining
FROM jobq._lease_counts() l
	LEFT JOIN jobq.queue q ON q.id = l.queue_id
WHERE l.jobs > 0
GROUP BY l.worker, q.name;

CREATE VIEW jobq.dead_letters WITH (security_barrier) AS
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
	d.group_key
FROM jobq.dead_letter d
	LEFT JOIN jobq.queue q ON q.id = d.queue_id
WHERE jobq._may_read(d.queue_id);

-- The table that contains the ticket of a group determines its state. A query by key uses indexes,
-- except for the leases, which are few. Idle groups have no row in job_group, so those with
-- settings come from group_setting. security_barrier has no effect on a view that is a UNION, so
-- the UNION is in a subquery.
CREATE VIEW jobq.groups WITH (security_barrier) AS
SELECT u.queue, u.group_key, u.state, u.jobs, u.worker, u.token, u.lease_until, u.wake_at,
	u.blocked_reason, u.head_job_id, u.head_since, u.priority, u.turn, u.weight, u.lease,
	u.rate_limit, CASE WHEN u.rate_limit IS NOT NULL THEN u.rate_interval END AS rate_interval
FROM (
	SELECT q.id AS queue_id,
		q.name AS queue,
		g.group_key,
		CASE
			WHEN l.draining THEN 'MIGRATING'
			WHEN l.token IS NOT NULL THEN 'LEASED'
			WHEN h.group_id IS NOT NULL THEN 'BLOCKED'
			WHEN d.group_id IS NOT NULL THEN 'WAIT'
			ELSE 'READY'
		END AS state,
		(SELECT count(*) FROM jobq.group_backlog n WHERE n.group_id = g.id)
			+ CASE WHEN l.token IS NULL THEN 0
				ELSE (SELECT count(*) FROM jobq.job j WHERE j.id = ANY (l.job_ids)) END AS jobs,
		l.worker,
		l.token,
		jobq._lease_end(l.token, l.lease_until) AS lease_until,
		d.visible_at AS wake_at,
		nullif(concat_ws('; ',
			CASE WHEN h.reason = 'blocked' THEN format('dead job %s: %s', h.dead_job,
				coalesce((SELECT x.reason FROM jobq.dead_letter x WHERE x.id = h.dead_job),
					'no dead letter any more')) END,
			CASE WHEN s.paused OR h.reason = 'paused' THEN 'paused' END), '') AS blocked_reason,
		coalesce(h.dead_job,
			CASE WHEN l.token IS NOT NULL THEN (SELECT j.id FROM jobq.job j
				WHERE j.id = ANY (l.job_ids) ORDER BY array_position(l.job_ids, j.id) LIMIT 1) END,
			(SELECT n.job_id FROM jobq.group_backlog n WHERE n.group_id = g.id
				ORDER BY n.group_seq, n.version DESC LIMIT 1)) AS head_job_id,
		coalesce(h.since, l.started,
			CASE WHEN d.group_id IS NOT NULL THEN (SELECT coalesce(n.since, j.created)
				FROM jobq.group_backlog n
					JOIN jobq.job j ON j.id = n.job_id
				WHERE n.group_id = g.id
				ORDER BY n.group_seq, n.version DESC LIMIT 1) END) AS head_since,
		r.priority::int AS priority,
		r.seq AS turn,
		coalesce(s.weight, 1) AS weight,
		coalesce(s.lease,
			(SELECT j.group_lease FROM jobq.group_backlog n JOIN jobq.job j ON j.id = n.job_id
				WHERE n.group_id = g.id ORDER BY n.group_seq, n.version DESC LIMIT 1),
			q.group_lease, q.lease) AS lease,
		coalesce(s.rate_limit, q.group_rate_limit) AS rate_limit,
		coalesce(s.rate_interval, q.group_rate_interval) AS rate_interval
	FROM jobq.queue q
		JOIN jobq.job_group g ON g.queue_id = q.id
		LEFT JOIN jobq.ready r ON r.job_id = g.id AND r.lane > 1
		LEFT JOIN jobq.lease l ON l.group_id = g.id
		LEFT JOIN jobq.blocked_group h ON h.group_id = g.id
		LEFT JOIN jobq.delayed d ON d.job_id = g.id AND d.group_id = g.id
		LEFT JOIN jobq.group_setting s ON s.queue_id = g.queue_id AND s.group_key = g.group_key
	UNION ALL
	SELECT q.id, q.name, s.group_key, 'IDLE', 0::bigint, NULL, NULL::bigint, NULL::timestamptz,
		NULL::timestamptz, CASE WHEN s.paused THEN 'paused' END, NULL::bigint, NULL::timestamptz,
		NULL::int, NULL::bigint, coalesce(s.weight, 1), coalesce(s.lease, q.group_lease, q.lease),
		coalesce(s.rate_limit, q.group_rate_limit),
		coalesce(s.rate_interval, q.group_rate_interval)
	FROM jobq.queue q
		JOIN jobq.group_setting s ON s.queue_id = q.id
	WHERE NOT EXISTS (SELECT FROM jobq.job_group g
		WHERE g.queue_id = s.queue_id AND g.group_key = s.group_key)
) u
WHERE jobq._may_read(u.queue_id);

-- The longest backlogs, without counting all of them. _long_backlogs() finds each group that fills
-- two pages of the index, which are less than 500 jobs. Among shorter backlogs, the view compares
-- only some. The subquery with OFFSET 0 reads the view groups by key.
CREATE FUNCTION jobq._long_backlogs()
	RETURNS TABLE (group_id bigint, pages bigint)
	LANGUAGE C STABLE ROWS 1000 AS 'MODULE_PATHNAME', 'jobq_long_backlogs';
CREATE VIEW jobq.biggest_groups WITH (security_barrier) AS
SELECT q.name AS queue, d.*
FROM jobq.queue q
	CROSS JOIN LATERAL (
		SELECT c.group_key
		FROM (
			(SELECT g.id, g.group_key
				FROM jobq._long_backlogs() b
					JOIN jobq.job_group g ON g.id = b.group_id
				WHERE g.queue_id = q.id
				ORDER BY b.pages DESC
				LIMIT 500)
			UNION
			(SELECT g.id, g.group_key
				FROM jobq.job_group g
				WHERE g.queue_id = q.id
				ORDER BY g.group_key
				LIMIT 500)
		) c
		ORDER BY (SELECT count(*) FROM jobq.group_backlog n WHERE n.group_id = c.id) DESC
		LIMIT 100
	) k
	CROSS JOIN LATERAL (
		SELECT v.group_key, v.state, v.jobs, v.worker, v.token, v.lease_until, v.wake_at,
			v.blocked_reason, v.head_job_id, v.head_since, v.priority, v.turn, v.weight, v.lease,
			v.rate_limit, v.rate_interval
		FROM jobq.groups v
		WHERE v.queue = q.name AND v.group_key = k.group_key
		OFFSET 0
	) d
WHERE jobq._may_read(q.id);
-- Functions that show one job, and fence().

-- job() does not use the view job_full: to plan a query on this view takes far longer than to read
-- the tables.
CREATE FUNCTION jobq.job(job_id bigint)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, priority int, group_key text,
		attempt int, max_attempts int, run_at timestamptz, lease_until timestamptz, worker text,
		progress jsonb, last_error text, created timestamptz, started timestamptz,
		finished timestamptz, payload jsonb, headers jsonb, result jsonb, failures jsonb,
		deadline timestamptz, unique_key text, expires timestamptz, group_seq bigint)
	LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_job';
CREATE FUNCTION jobq.find_job(queue text, unique_key text)
	RETURNS bigint LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_find_job';

-- The last 100 jobs of a queue. Those that have ended are searched among the last 10,000 of all
-- queues.
CREATE VIEW jobq.newest_jobs WITH (security_barrier) AS
SELECT q.name AS queue, j.job_id, j.state, j.name, j.priority, j.group_key, j.attempt,
	j.max_attempts, j.run_at, j.lease_until, j.worker, j.progress, j.last_error, j.created,
	j.started, j.finished, j.payload, j.headers, j.result, j.unique_key, j.expires, j.group_seq
FROM jobq.queue q
	CROSS JOIN LATERAL (
		(SELECT o.id FROM jobq.job o WHERE o.queue_id = q.id ORDER BY o.id DESC LIMIT 100)
		UNION ALL
		(SELECT o.id FROM jobq.dead_letter o WHERE o.queue_id = q.id ORDER BY o.id DESC LIMIT 100)
		UNION ALL
		(SELECT o.id
			FROM (SELECT h.id, h.queue_id FROM jobq.history h ORDER BY h.id DESC LIMIT 10000) o
			WHERE o.queue_id = q.id
			ORDER BY o.id DESC
			LIMIT 100)
		ORDER BY id DESC
		LIMIT 100
	) i
	CROSS JOIN LATERAL jobq.job(i.id) j
WHERE jobq._may_read(q.id);
CREATE FUNCTION jobq.explain_job(job_id bigint)
	RETURNS text LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_explain_job';

-- Two callers with the same resource run one after the other, because the first one locks the row
-- until it commits. A call with the highest token so far writes nothing.
CREATE FUNCTION jobq.fence(resource text, token bigint)
	RETURNS void
	LANGUAGE plpgsql SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $fn$
DECLARE
	highest bigint;
BEGIN
	IF $1 IS NULL OR $2 IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN $1 IS NULL THEN 'resource' ELSE 'token' END
			USING ERRCODE = 'null_value_not_allowed';
	END IF;
	IF octet_length($1) NOT BETWEEN 1 AND 256 THEN
		RAISE EXCEPTION 'resource name has % bytes', octet_length($1)
			USING ERRCODE = 'invalid_parameter_value',
				DETAIL = 'A resource name has 1 to 256 bytes.';
	END IF;
	INSERT INTO jobq.resource_fence AS f (resource, token, at)
		VALUES ($1, $2, clock_timestamp())
		ON CONFLICT ON CONSTRAINT resource_fence_pkey
			DO UPDATE SET token = EXCLUDED.token, at = EXCLUDED.at WHERE f.token < EXCLUDED.token;
	IF NOT FOUND THEN
		SELECT f.token INTO STRICT highest FROM jobq.resource_fence f WHERE f.resource = $1;
		IF highest > $2 THEN
			RAISE EXCEPTION 'token % for resource "%" is stale: token % has been there',
				$2, $1, highest
				USING ERRCODE = 'JQ001',
					HINT = 'The job was taken over by another worker. '
						'Stop working on it and write nothing.';
		END IF;
	END IF;
END
$fn$;
-- Functions for monitoring systems. They read shared memory, and the first ticket of each queue.

CREATE FUNCTION jobq.metrics()
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_metrics';

-- The same as columns, for exporters that run queries.
CREATE FUNCTION jobq.queue_metrics()
	RETURNS TABLE (queue text, paused float8, exact float8, ready float8, delayed float8,
		pending float8, active float8, dead float8, oldest_ready_age_seconds float8,
		groups_ready float8, groups_waiting float8, groups_leased float8, groups_migrating float8,
		groups_blocked float8, waiters float8, executors float8, dead_alert float8,
		cursor_distance float8, cursor_intervals float8, enqueued_total float8,
		completed_total float8, failed_total float8, retried_total float8, dead_total float8,
		cancelled_total float8, expired_total float8, expired_leases_total float8,
		claims_total float8, claim_buffers_total float8, wait_seconds float8[],
		wait_seconds_bucket bigint[], wait_seconds_sum float8, wait_seconds_count bigint,
		run_seconds float8[], run_seconds_bucket bigint[], run_seconds_sum float8,
		run_seconds_count bigint)
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_queue_metrics';
CREATE FUNCTION jobq.database_metrics()
	RETURNS TABLE (enabled float8, adopted float8, handlers_stopped float8,
		scheduler_running float8, executors float8, executors_free float8, executors_max float8,
		queues float8, horizon_age_seconds float8, horizon_age_transactions float8,
		totals_start_time_seconds float8)
	LANGUAGE C ROWS 1 AS 'MODULE_PATHNAME', 'jobq_database_metrics';

CREATE FUNCTION jobq.queue_rates()
	RETURNS TABLE (queue text, seconds float8, enqueued float8, completed float8, failed float8,
		retried float8, dead float8, cancelled float8, expired_leases float8, wait_seconds float8,
		run_seconds float8)
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_queue_rates';

-- Reads only the tickets of blocked groups, so the number of other groups does not matter.
CREATE VIEW jobq.blocked_groups AS
SELECT q.name AS queue,
	g.group_key,
	h.reason,
	h.dead_job,
	h.since
FROM jobq.blocked_group h
	JOIN jobq.job_group g ON g.id = h.group_id
	JOIN jobq.queue q ON q.id = g.queue_id;

COMMENT ON FUNCTION jobq.metrics IS
'Returns all metrics of this database in the text format of Prometheus. Reads no jobs, except for
the first one of each queue.';
COMMENT ON FUNCTION jobq.queue_metrics IS
'Returns the metrics of each queue as columns, with the names of metrics() but without jobq_queue_.
A histogram has four columns: the upper bounds of its buckets in seconds, their cumulative counts,
the sum in seconds, and the count.';
COMMENT ON FUNCTION jobq.database_metrics IS
'Returns the metrics of the database as columns, with the names of metrics() but without jobq_.';
COMMENT ON FUNCTION jobq.queue_rates IS
'Returns how fast the totals of each queue grow, per second, since the last call in any session (at
least half a second before). NULL at the first call. wait_seconds and run_seconds are the average
times that the jobs since then have waited and run.';
COMMENT ON VIEW jobq.blocked_groups IS
'Groups that wait for unblock_group() or resume_group(), and since when. reason: blocked (by
dead_job) or paused.';
-- verify() checks the rules that jobq's tables always follow. It returns one row per violation, so
-- no rows if all is well. The tests call it after everything they do.
--
-- One statement reads all tables, so with one snapshot. A transaction that commits meanwhile is
-- seen completely or not at all, and cannot look like a violation. Sequences have no snapshot, but
-- they only grow, so it does no harm to read them later.
--
-- The counters in shared memory have no snapshot either. verify() compares them only if no
-- transaction can have changed them between the snapshot and the reading:
-- - the snapshot has no transaction in progress
-- - no transaction is just ending: it keeps the lock on its id until it has changed the counters
-- - after the reading, the next transaction id is still that of the snapshot, so age() returns 0.
--   age() reads this id once per transaction, so the call must be the first statement of its
--   transaction
--
-- A transaction that has changed jobs of a group sees this group without a ticket until it commits.
-- So it should not call verify().
--
-- The statement reads all rows, so hash joins are best, whatever the statistics say.
CREATE FUNCTION jobq.verify()
	RETURNS TABLE (rule text, detail text)
	LANGUAGE sql STABLE SECURITY DEFINER ROWS 10
	SET search_path = pg_catalog, pg_temp
	SET enable_nestloop = off
	SET jit = off
BEGIN ATOMIC
	WITH RECURSIVE
	-- the state of each live job; leases also list jobs that have ended, whose rows are gone
	job_state AS MATERIALIZED (
		SELECT 'ready' AS kind, CASE r.lane WHEN 1 THEN r.seq ELSE r.job_id END AS job_id,
			r.queue_id, r.priority, r.attempt
		FROM jobq.ready r WHERE r.group_id IS NULL
		UNION ALL
		SELECT CASE WHEN d.visible_at = 'infinity' THEN 'pending' ELSE 'delayed' END, d.job_id,
			d.queue_id, d.priority, d.attempt
		FROM jobq.delayed d WHERE coalesce(d.group_id, 0) = 0
		UNION ALL
		SELECT 'group_backlog', n.job_id, g.queue_id, n.priority, n.attempt
		FROM jobq.group_backlog n
			LEFT JOIN jobq.job_group g ON g.id = n.group_id
		UNION ALL
		SELECT 'lease', h.job_id, h.queue_id, NULL, h.attempt
		FROM (
			SELECT unnest(l.job_ids) AS job_id, unnest(l.attempts) AS attempt, l.queue_id
			FROM jobq.lease l) h
			JOIN jobq.job j ON j.id = h.job_id
	),
	-- dependencies that keep a job pending
	awaited AS MATERIALIZED (
		SELECT d.job_id, d.on_job, d.ended FROM jobq.dependency d
		WHERE d.ended IS NULL OR d.ended IN ('D', 'X', 'E', 'R')
	),
	-- the ticket of each group, or its lease
	group_ticket AS MATERIALIZED (
		SELECT 'ready' AS kind, r.group_id, r.job_id, r.queue_id, r.from_group_seq
		FROM jobq.ready r WHERE r.group_id IS NOT NULL
		UNION ALL
		SELECT 'delayed', d.group_id, d.job_id, d.queue_id, d.from_group_seq
		FROM jobq.delayed d WHERE d.group_id <> 0
		UNION ALL
		SELECT 'blocked_group', h.group_id, h.group_id, h.queue_id, h.from_group_seq
		FROM jobq.blocked_group h
		UNION ALL
		SELECT 'lease', l.group_id, l.group_id, l.queue_id, NULL
		FROM jobq.lease l WHERE l.group_id IS NOT NULL
	),
	-- unfinished jobs of group leases
	leased AS MATERIALIZED (
		SELECT h.group_id, h.job_id, h.group_seq
		FROM (
			SELECT l.group_id, unnest(l.job_ids) AS job_id, unnest(l.group_seqs) AS group_seq
			FROM jobq.lease l WHERE l.group_id IS NOT NULL) h
			JOIN jobq.job j ON j.id = h.job_id
	),
	leased_group AS (
		SELECT l.group_id, max(l.group_seq) AS last FROM leased l GROUP BY l.group_id
	),
	backlog AS MATERIALIZED (
		SELECT n.group_id, min(n.group_seq) AS first FROM jobq.group_backlog n GROUP BY n.group_id
	),
	state_count AS (
		SELECT s.job_id, count(*) AS n,
			count(*) FILTER (WHERE s.kind = 'ready') AS ready,
			count(*) FILTER (WHERE s.kind = 'delayed') AS delayed,
			count(*) FILTER (WHERE s.kind = 'pending') AS pending,
			count(*) FILTER (WHERE s.kind = 'lease') AS lease,
			count(*) FILTER (WHERE s.kind = 'group_backlog') AS backlog
		FROM job_state s
		GROUP BY s.job_id
	),
	dead_letter_chain AS (
		SELECT q.id AS start, q.dead_letter_queue AS id
		FROM jobq.queue q WHERE q.dead_letter_queue IS NOT NULL
		UNION
		SELECT c.start, q.dead_letter_queue
		FROM dead_letter_chain c
			JOIN jobq.queue q ON q.id = c.id
		WHERE q.dead_letter_queue IS NOT NULL
	),
	last_block AS MATERIALIZED (
		SELECT s.last_value - CASE WHEN s.is_called THEN 0 ELSE 1 END AS block
		FROM jobq.job_block_seq s
	),
	true_counts AS (
		SELECT q.id AS queue_id, coalesce(s.ready, 0) AS ready, coalesce(s.delayed, 0) AS delayed,
			coalesce(s.pending, 0) AS pending, coalesce(s.active, 0) AS active,
			coalesce(d.dead, 0) AS dead
		FROM jobq.queue q
			LEFT JOIN (
				SELECT s.queue_id,
					count(*) FILTER (WHERE s.kind IN ('ready', 'group_backlog')) AS ready,
					count(*) FILTER (WHERE s.kind = 'delayed') AS delayed,
					count(*) FILTER (WHERE s.kind = 'pending') AS pending,
					count(*) FILTER (WHERE s.kind = 'lease') AS active
				FROM job_state s
				GROUP BY s.queue_id) s ON s.queue_id = q.id
			LEFT JOIN (
				SELECT d.queue_id, count(*) AS dead
				FROM jobq.dead_letter d
				GROUP BY d.queue_id) d ON d.queue_id = q.id
	),
	-- has a row only if the counters can be compared
	quiet AS MATERIALIZED (
		SELECT pg_snapshot_xmax(pg_current_snapshot())::xid AS next_xid
		WHERE now() = statement_timestamp()
			AND pg_current_xact_id_if_assigned() IS NULL
			AND NOT EXISTS (SELECT FROM pg_snapshot_xip(pg_current_snapshot()))
			AND NOT EXISTS (SELECT FROM pg_locks l
				WHERE l.locktype = 'transactionid' AND l.mode = 'ExclusiveLock' AND l.granted)
	),
	-- _queue_counts() is in the select list, so that it runs after quiet
	counts AS MATERIALIZED (
		SELECT jobq._queue_counts() AS c, q.next_xid FROM quiet q
	)

	-- A live job has exactly one state. Before the commit that adds it to a backlog, it has none.
	SELECT 'job_state',
		format('Job %s has %s states instead of one: '
			'ready %s, delayed %s, pending %s, backlog %s, lease %s.',
		j.id, coalesce(s.n, 0), coalesce(s.ready, 0), coalesce(s.delayed, 0),
		coalesce(s.pending, 0), coalesce(s.backlog, 0), coalesce(s.lease, 0))
	FROM jobq.job j
		LEFT JOIN state_count s ON s.job_id = j.id
		LEFT JOIN jobq._joining() g (job_id) ON g.job_id = j.id
	WHERE coalesce(s.n, 0) <> CASE WHEN g.job_id IS NULL THEN 1 ELSE 0 END
	UNION ALL
	-- Each ticket belongs to a live job.
	SELECT 'ticket_without_job',
		format('A row of %s in queue %s belongs to job %s, which does not exist.',
		s.kind, s.queue_id, coalesce(s.job_id::text, 'NULL'))
	FROM job_state s
		LEFT JOIN jobq.job j ON j.id = s.job_id
	WHERE j.id IS NULL
	UNION ALL
	-- It has the same queue and priority as the job.
	SELECT 'ticket_differs', format('Job %s has queue %s and priority %s, '
		'but its row in %s has queue %s and priority %s.',
		j.id, j.queue_id, j.priority, s.kind, s.queue_id, coalesce(s.priority::text, 'none'))
	FROM job_state s
		JOIN jobq.job j ON j.id = s.job_id
	WHERE s.queue_id <> j.queue_id OR s.priority <> j.priority
	UNION ALL
	-- Jobs have lanes 0 and 1, groups 2 and 3. The seq of a new job is its id.
	SELECT 'ticket_lane', format('Ready ticket %s has lane %s and job id %s, which do not match.',
		r.seq, r.lane, coalesce(r.job_id::text, 'NULL'))
	FROM jobq.ready r
	WHERE CASE WHEN r.group_id IS NULL THEN r.lane NOT IN (0, 1) OR r.lane = 1 AND r.job_id <> r.seq
		ELSE r.lane NOT IN (2, 3) END
	UNION ALL
	SELECT 'ticket_seq', format('%s ready tickets have the same seq %s.', count(*), r.seq)
	FROM jobq.ready r
	GROUP BY r.seq
	HAVING count(*) > 1
	UNION ALL
	-- A job is live, finished or dead, and only once.
	SELECT 'job_twice', format('Job %s is stored %s times: '
		'as a live job %s, in the history %s, as a dead letter %s.', f.id, count(*),
		count(*) FILTER (WHERE f.kind = 1), count(*) FILTER (WHERE f.kind = 2),
		count(*) FILTER (WHERE f.kind = 3))
	FROM (
		SELECT j.id, 1 AS kind FROM jobq.job j
		UNION ALL
		SELECT h.id, 2 FROM jobq.history h
		UNION ALL
		SELECT d.id, 3 FROM jobq.dead_letter d) f
	GROUP BY f.id
	HAVING count(*) > 1
	UNION ALL
	SELECT 'history', format('Job %s in the history has state %s and attempt %s of %s.',
		h.id, h.state, h.attempt, h.max_attempts)
	FROM jobq.history h
	WHERE h.state NOT IN ('c', 'x', 'e') OR h.attempt NOT BETWEEN 0 AND h.max_attempts
	UNION ALL
	-- A finished job is in the table of its day, because these tables are emptied as a whole.
	SELECT 'history_day', format('Job %s is in history_%s, the table of another day than %s.',
		h.id, h.part, h.expiry)
	FROM jobq.history h
	WHERE h.part < 32
		AND (NOT isfinite(h.expiry)
			OR floor(extract(epoch FROM h.expiry - timestamptz '2000-01-01 00:00:00+00') / 86400)
				% 32 <> h.part)
	UNION ALL
	SELECT 'dead_letter',
		format('Dead job %s has attempt %s of %s.', d.id, d.attempt, d.max_attempts)
	FROM jobq.dead_letter d
	WHERE d.attempt NOT BETWEEN 0 AND d.max_attempts
	UNION ALL
	SELECT 'lease_arrays',
		format('Lease %s lists %s jobs, %s addresses and %s attempts, with cancel bits %s.',
		l.token, cardinality(l.job_ids), cardinality(l.job_tids), cardinality(l.attempts), l.cancel)
	FROM jobq.lease l
	WHERE cardinality(l.job_ids) NOT BETWEEN 1 AND 64
		OR cardinality(l.job_tids) <> cardinality(l.job_ids)
		OR cardinality(l.attempts) <> cardinality(l.job_ids)
		OR array_position(l.job_ids, NULL) IS NOT NULL
		OR array_position(l.attempts, NULL) IS NOT NULL
		OR cardinality(l.job_ids) < 64 AND l.cancel >> cardinality(l.job_ids) <> 0
	UNION ALL
	-- A group with a row in job_group has exactly one ticket.
	SELECT 'group_ticket', format('Group %s has %s tickets instead of one: %s.',
		g.id, count(t.kind), coalesce(string_agg(t.kind, ', '), 'none'))
	FROM jobq.job_group g
		LEFT JOIN group_ticket t ON t.group_id = g.id
	GROUP BY g.id
	HAVING count(t.kind) <> 1
	UNION ALL
	-- Without such a row, it has none.
	SELECT 'group_ticket',
		format('A ticket in %s of queue %s belongs to group %s, which does not exist.',
		t.kind, t.queue_id, t.group_id)
	FROM group_ticket t
		LEFT JOIN jobq.job_group g ON g.id = t.group_id AND g.queue_id = t.queue_id
	WHERE g.id IS NULL
	UNION ALL
	-- The index on job_id finds the ticket of a group, too.
	SELECT 'group_ticket',
		format('The ticket in %s of group %s has job id %s instead of that of the group.',
		t.kind, t.group_id, coalesce(t.job_id::text, 'NULL'))
	FROM group_ticket t
	WHERE t.job_id IS DISTINCT FROM t.group_id
	UNION ALL
	-- Only jobs can be pending.
	SELECT 'group_ticket', format('The delayed ticket of group %s is never due.', d.group_id)
	FROM jobq.delayed d
	WHERE d.group_id <> 0 AND d.visible_at = 'infinity'
	UNION ALL
	SELECT 'group_key',
		format('Group "%s" of queue %s is stored %s times.', g.group_key, g.queue_id, count(*))
	FROM jobq.job_group g
	GROUP BY g.queue_id, g.group_key
	HAVING count(*) > 1
	UNION ALL
	-- A group has a job, unless a dead job blocks it. A delayed ticket may wait for the scheduler
	-- to delete the group.
	SELECT 'group_empty', format('Group %s has a ticket in %s, but no jobs.', t.group_id, t.kind)
	FROM group_ticket t
		LEFT JOIN backlog b ON b.group_id = t.group_id
		LEFT JOIN leased_group w ON w.group_id = t.group_id
		LEFT JOIN jobq.blocked_group h ON h.group_id = t.group_id
	WHERE b.group_id IS NULL AND w.group_id IS NULL AND t.kind <> 'delayed'
		AND h.reason IS DISTINCT FROM 'blocked'
	UNION ALL
	SELECT 'group_backlog_job',
		format('The backlog of group %s contains job %s, which belongs to queue %s and group %s.',
		n.group_id, n.job_id, j.queue_id, coalesce(j.group_key, 'none'))
	FROM jobq.group_backlog n
		JOIN jobq.job j ON j.id = n.job_id
		LEFT JOIN jobq.job_group g ON g.id = n.group_id
	WHERE (g.queue_id, g.group_key) IS DISTINCT FROM (j.queue_id, j.group_key)
	UNION ALL
	SELECT 'lease_job',
		format('The lease of group %s contains job %s, which belongs to queue %s and group %s.',
		l.group_id, l.job_id, j.queue_id, coalesce(j.group_key, 'none'))
	FROM leased l
		JOIN jobq.job j ON j.id = l.job_id
		JOIN jobq.job_group g ON g.id = l.group_id
	WHERE (g.queue_id, g.group_key) IS DISTINCT FROM (j.queue_id, j.group_key)
	UNION ALL
	SELECT 'group_backlog_order', format('Group %s has %s jobs with the same group_seq %s.',
		n.group_id, count(*), n.group_seq)
	FROM (
		SELECT n.group_id, n.group_seq FROM jobq.group_backlog n
		UNION ALL
		SELECT l.group_id, l.group_seq FROM leased l WHERE l.group_seq IS NOT NULL) n
	GROUP BY n.group_id, n.group_seq
	HAVING count(*) > 1
	UNION ALL
	-- Leased jobs come before all jobs in the backlog.
	SELECT 'group_backlog_order',
		format('Group %s has a leased job with group_seq %s, but its backlog begins at %s.',
		w.group_id, w.last, b.first)
	FROM leased_group w
		JOIN backlog b ON b.group_id = w.group_id
	WHERE w.last > b.first
	UNION ALL
	SELECT 'group_backlog_from',
		format('The ticket in %s of group %s starts at group_seq %s, but the backlog begins at %s.',
		t.kind, t.group_id, t.from_group_seq, b.first)
	FROM group_ticket t
		JOIN backlog b ON b.group_id = t.group_id
	WHERE t.from_group_seq > b.first
	UNION ALL
	SELECT 'lease_group_seqs', format('Lease %s of group %s has group_seqs %s for jobs %s.',
		l.token, coalesce(l.group_id::text, 'none'), coalesce(l.group_seqs::text, 'none'),
		l.job_ids)
	FROM jobq.lease l
	WHERE (l.group_id IS NULL) <> (l.group_seqs IS NULL)
		OR l.group_id IS NOT NULL
			AND (cardinality(l.group_seqs) <> cardinality(l.job_ids)
				OR array_position(l.group_seqs, NULL) IS NOT NULL
				OR EXISTS (SELECT FROM generate_subscripts(l.group_seqs, 1) i
					WHERE l.group_seqs[i] >= l.group_seqs[i + 1]))
	UNION ALL
	-- Workers give up only groups. These come from the lanes of groups.
	SELECT 'lease_lane',
		format('Lease %s of group %s has lane %s and draining %s, which do not match.',
		l.token, coalesce(l.group_id::text, 'none'), l.lane, l.draining)
	FROM jobq.lease l
	WHERE CASE WHEN l.group_id IS NULL THEN l.lane NOT IN (0, 1) OR l.draining
		ELSE l.lane NOT IN (2, 3) END
		OR l.drain_told AND NOT l.draining
	UNION ALL
	SELECT 'blocked_group',
		format('Group %s is blocked with reason %s and dead job %s, which do not match.',
		h.group_id, h.reason, coalesce(h.dead_job::text, 'none'))
	FROM jobq.blocked_group h
	WHERE h.reason NOT IN ('paused', 'blocked')
		OR h.reason = 'blocked' AND (h.dead_job IS NULL OR h.dead_group_seq IS NULL)
		OR h.reason = 'paused' AND (h.dead_job IS NOT NULL OR h.dead_group_seq IS NOT NULL)
	UNION ALL
	-- Nothing would ever unblock such a group.
	SELECT 'blocked_group',
		format('The ticket of group %s is paused, but group "%s" is not, so it never continues.',
		h.group_id, g.group_key)
	FROM jobq.blocked_group h
		JOIN jobq.job_group g ON g.id = h.group_id
		LEFT JOIN jobq.group_setting s ON s.queue_id = g.queue_id AND s.group_key = g.group_key
	WHERE h.reason = 'paused' AND s.paused IS DISTINCT FROM true
	UNION ALL
	SELECT 'blocked_group', format('Group %s is blocked by job %s, which is not dead.',
		h.group_id, h.dead_job)
	FROM jobq.blocked_group h
		JOIN jobq.job j ON j.id = h.dead_job
	UNION ALL
	-- The dead job comes before all jobs in the backlog.
	SELECT 'group_backlog_order',
		format('Group %s is blocked at group_seq %s, but its backlog begins at %s.',
		h.group_id, h.dead_group_seq, b.first)
	FROM jobq.blocked_group h
		JOIN backlog b ON b.group_id = h.group_id
	WHERE h.dead_group_seq >= b.first
	UNION ALL
	SELECT 'delayed_group', format('Delayed job %s has group %s, but its ticket joins %s.', j.id,
		coalesce(j.group_key, 'none'),
		CASE WHEN d.group_id = 0 THEN 'a group' ELSE 'no group' END)
	FROM jobq.delayed d
		JOIN jobq.job j ON j.id = d.job_id
	WHERE (d.group_id IS NOT NULL) <> (j.group_key IS NOT NULL)
	UNION ALL
	SELECT 'job_outside_group',
		format('Job %s of group "%s" has a ticket or a lease that ignores the group.',
		j.id, j.group_key)
	FROM jobq.job j
		JOIN (
			SELECT CASE r.lane WHEN 1 THEN r.seq ELSE r.job_id END AS job_id
			FROM jobq.ready r WHERE r.group_id IS NULL
			UNION ALL
			SELECT unnest(l.job_ids) FROM jobq.lease l WHERE l.group_id IS NULL) t
			ON t.job_id = j.id
	WHERE j.group_key IS NOT NULL
	UNION ALL
	SELECT 'lease_deadline', format('Lease %s ends at %s, after its deadline %s.',
		l.token, l.lease_until, l.deadline)
	FROM jobq.lease l
	WHERE l.lease_until > l.deadline
	UNION ALL
	-- A waiting job has at least one attempt left. An active job has the number of the running one.
	SELECT 'attempt',
		format('The row in %s of job %s has attempt %s of %s.',
		s.kind, j.id, s.attempt, j.max_attempts)
	FROM job_state s
		JOIN jobq.job j ON j.id = s.job_id
	WHERE CASE s.kind WHEN 'lease' THEN s.attempt NOT BETWEEN 1 AND j.max_attempts
		ELSE s.attempt NOT BETWEEN 0 AND j.max_attempts - 1 END
	UNION ALL
	-- Failures from before a redrive have the numbers 0 and less.
	SELECT 'failure', format('There is a failure of attempt %s of job %s, which %s.',
		f.attempt, f.job_id,
		CASE WHEN j.id IS NULL THEN 'is not live' ELSE format('is at attempt %s', s.attempt) END)
	FROM jobq.failure f
		LEFT JOIN jobq.job j ON j.id = f.job_id
		LEFT JOIN job_state s ON s.job_id = f.job_id
	WHERE j.id IS NULL OR f.attempt > s.attempt
	UNION ALL
	-- What is kept of an expired lease is complete, or there is nothing.
	SELECT f.kind, format('Attempt %s of job %s has token %s, but was started at %s by worker %s.',
		f.attempt, f.id, coalesce(f.token::text, 'none'), coalesce(f.started::text, 'no time'),
		coalesce(f.worker, 'none'))
	FROM (
		SELECT 'failure' AS kind, f.job_id AS id, f.attempt, f.token, f.started, f.worker
		FROM jobq.failure f
		UNION ALL
		SELECT 'dead_letter', d.id, d.attempt, d.token, d.started, d.worker
		FROM jobq.dead_letter d) f
	WHERE (f.token IS NULL) <> (f.started IS NULL) OR f.token IS NULL AND f.worker IS NOT NULL
	UNION ALL
	SELECT 'failure',
		format('There are %s failures of attempt %s of job %s.', count(*), f.attempt, f.job_id)
	FROM jobq.failure f
	GROUP BY f.job_id, f.attempt
	HAVING count(*) > 1
	UNION ALL
	SELECT 'step', format('There is a row of kind %s with name "%s" in step for job %s, which %s.',
		p.kind, p.name, p.job_id,
		CASE WHEN j.id IS NULL THEN 'is not live' ELSE 'has no such rows' END)
	FROM jobq.step p
		LEFT JOIN jobq.job j ON j.id = p.job_id
	-- A signal that comes while its job ends leaves a row behind, for some time.
	WHERE (j.id IS NULL AND p.kind <> 'w') OR p.kind NOT IN ('p', 's', 'w')
		OR (p.kind = 'p') <> (p.name = '') OR (p.kind = 'p' AND p.value IS NULL)
		OR (p.kind <> 'w' AND (p.until IS NOT NULL OR p.outcome IS NOT NULL))
		OR (p.kind = 'w' AND coalesce(p.outcome NOT IN ('s', 't'), p.until IS NULL))
	UNION ALL
	SELECT 'missing_queue',
		format('The %s %s refers to queue %s, which does not exist.', u.kind, u.id, u.queue_id)
	FROM (
		SELECT 'job' AS kind, j.id, j.queue_id FROM jobq.job j
		UNION ALL
		SELECT 'row in ' || s.kind || ' of job', s.job_id, s.queue_id
		FROM job_state s WHERE s.kind <> 'group_backlog'
		UNION ALL
		SELECT 'group', g.id, g.queue_id FROM jobq.job_group g
		UNION ALL
		SELECT DISTINCT 'settings of groups of queue', s.queue_id, s.queue_id
		FROM jobq.group_setting s
		UNION ALL
		SELECT DISTINCT 'rates of groups of queue', r.queue_id, r.queue_id FROM jobq.group_rate r
		UNION ALL
		SELECT 'rate of queue', r.queue_id, r.queue_id FROM jobq.queue_rate r
		UNION ALL
		SELECT 'window of the unique key of job', w.job_id, w.queue_id FROM jobq.unique_window w
		UNION ALL
		SELECT DISTINCT 'row in queue_acl for queue', a.queue_id, a.queue_id FROM jobq.queue_acl a
		UNION ALL
		SELECT 'dead_letter_queue of queue', q.id, q.dead_letter_queue
		FROM jobq.queue q WHERE q.dead_letter_queue IS NOT NULL) u
		LEFT JOIN jobq.queue q ON q.id = u.queue_id
	WHERE q.id IS NULL
	UNION ALL
	-- A job is pending exactly while a dependency keeps it so. If another transaction has locked
	-- its ticket, the scheduler checks the job again later.
	SELECT 'pending_without_dependency',
		format('Job %s is pending, but has no dependency.', s.job_id)
	FROM job_state s
		LEFT JOIN awaited a ON a.job_id = s.job_id
	WHERE s.kind = 'pending' AND a.job_id IS NULL
		AND NOT EXISTS (SELECT FROM jobq.delayed d WHERE d.job_id = s.job_id AND d.xmax <> '0')
	UNION ALL
	SELECT 'dependency_not_pending', format('Job %s waits for job %s, but is not pending.',
		a.job_id, a.on_job)
	FROM awaited a
		JOIN jobq.job j ON j.id = a.job_id
		LEFT JOIN job_state s ON s.job_id = a.job_id AND s.kind = 'pending'
	WHERE s.job_id IS NULL
	UNION ALL
	SELECT 'dependency_without_job',
		format('Job %s has a dependency on job %s, but does not exist any more.',
		d.job_id, d.on_job)
	FROM jobq.dependency d
		LEFT JOIN jobq.job j ON j.id = d.job_id
	WHERE j.id IS NULL
	UNION ALL
	-- ended agrees with the after_dead of the job.
	SELECT 'dependency_ended',
		format('Job %s with after_dead %s has a dependency on job %s with ended %s.',
		d.job_id, coalesce(j.after_dead::text, 'none'), d.on_job, d.ended)
	FROM jobq.dependency d
		JOIN jobq.job j ON j.id = d.job_id
	WHERE d.ended IS NOT NULL AND (d.on_job = d.job_id
		OR CASE WHEN d.ended IN ('d', 'x', 'e', 'r') THEN j.after_dead IS DISTINCT FROM 'r'
			WHEN d.ended IN ('D', 'X', 'E', 'R') THEN coalesce(j.after_dead, 'r') = 'r'
			ELSE true END)
	UNION ALL
	-- Nothing would ever resolve such a dependency.
	SELECT 'dependency_unresolved', format('Job %s still waits for job %s, which %s.',
		a.job_id, a.on_job, coalesce(e.state, 'does not exist'))
	FROM awaited a
		LEFT JOIN jobq.job j ON j.id = a.on_job
		LEFT JOIN (
			SELECT h.id, 'has completed' AS state FROM jobq.history h WHERE h.state = 'c') e
			ON e.id = a.on_job
	WHERE j.id IS NULL AND (a.ended IS NULL OR e.id IS NOT NULL)
	UNION ALL
	SELECT 'after_dead', format('Job %s, which is %s, has after_dead %s.', j.id,
		CASE WHEN s.job_id IS NULL THEN 'not pending' ELSE 'pending' END,
		coalesce(j.after_dead::text, 'none'))
	FROM jobq.job j
		LEFT JOIN job_state s ON s.job_id = j.id AND s.kind = 'pending'
	WHERE j.after_dead NOT IN ('w', 'c', 'r') OR s.job_id IS NOT NULL AND j.after_dead IS NULL
	UNION ALL
	-- The index ensures that only one job has a unique key.
	SELECT 'unique_key',
		format('Job %s has no unique_key, but has unique_started or unique_until.', j.id)
	FROM jobq.job j
	WHERE j.unique_key IS NULL AND (j.unique_started IS NOT NULL OR j.unique_until IS NOT NULL)
	UNION ALL
	SELECT 'unique_started', format('Job %s has started, but still has the unique key "%s".',
		j.id, j.unique_key)
	FROM job_state s
		JOIN jobq.job j ON j.id = s.job_id
	WHERE s.kind = 'lease' AND j.unique_started IS FALSE
	UNION ALL
	-- A window begins when a job gives up its unique key, and ends when another job gets the key.
	SELECT 'unique_window',
		format('The unique key "%s" of queue %s is kept for job %s, but job %s has it.',
		w.unique_key, w.queue_id, w.job_id, j.id)
	FROM jobq.unique_window w
		JOIN jobq.job j ON j.queue_id = w.queue_id AND j.unique_key = w.unique_key
	WHERE j.unique_started IS NOT TRUE
	UNION ALL
	SELECT 'dead_letter_loop',
		format('The dead letters of queue %s return to the same queue.', c.start)
	FROM dead_letter_chain c
	WHERE c.id = c.start
	UNION ALL
	-- No number is greater than those already drawn, so none is drawn twice.
	SELECT 'id_sequence',
		format('The table %s contains number %s, which is after block %s of job_block_seq.',
		m.kind, m.highest, b.block)
	FROM (
		SELECT 'job' AS kind, (SELECT max(j.id) FROM jobq.job j) AS highest
		UNION ALL
		SELECT 'ready', (SELECT max(r.seq) FROM jobq.ready r)
		UNION ALL
		SELECT 'group', (SELECT max(g.id) FROM jobq.job_group g)
		UNION ALL
		SELECT 'group_backlog',
			(SELECT max(greatest(n.group_seq, n.version)) FROM jobq.group_backlog n)
		UNION ALL
		SELECT 'blocked_group', (SELECT max(h.dead_group_seq) FROM jobq.blocked_group h)
		UNION ALL
		SELECT 'lease', (SELECT max(l.group_seqs[cardinality(l.group_seqs)]) FROM jobq.lease l)
		UNION ALL
		SELECT 'dependency', (SELECT max(d.on_job) FROM jobq.dependency d)
		UNION ALL
		SELECT 'dead_letter', (SELECT max(d.id) FROM jobq.dead_letter d)
		UNION ALL
		SELECT 'history', (SELECT max(h.id) FROM jobq.history h)) m
		CROSS JOIN last_block b
	WHERE m.highest >> 8 > b.block
	UNION ALL
	SELECT 'token_sequence',
		format('The table %s has token %s, which is after generation %s and block %s of the '
			'sequences.', l.kind, l.token, g.last_value, t.last_value)
	FROM (
		SELECT 'lease' AS kind, h.token FROM jobq.lease h
		UNION ALL
		SELECT 'step', p.token FROM jobq.step p) l
		CROSS JOIN jobq.token_generation g
		CROSS JOIN jobq.token_block_seq t
	WHERE l.token >= (g.last_value << 40) + (t.last_value + 1) * 16384
	UNION ALL
	SELECT 'counters', format('Queue %s has ready %s, delayed %s, pending %s, active %s, dead %s, '
		'but its counters are %s, %s, %s, %s, %s.',
		t.queue_id, t.ready, t.delayed, t.pending, t.active, t.dead,
		(c.c).ready, (c.c).delayed, (c.c).pending, (c.c).active, (c.c).dead)
	FROM counts c
		JOIN true_counts t ON t.queue_id = (c.c).queue_id
	WHERE (c.c).exact
		AND ((c.c).ready, (c.c).delayed, (c.c).pending, (c.c).active, (c.c).dead)
			IS DISTINCT FROM (t.ready, t.delayed, t.pending, t.active, t.dead)
		AND age(c.next_xid) = 0;
END;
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
COMMENT ON FUNCTION jobq.pause_queue IS
'Stops workers and handlers from taking jobs of a queue until resume_queue. Active jobs continue,
and enqueue works.
Errors: 42704 if the queue does not exist, 22004 if queue is NULL.';
COMMENT ON FUNCTION jobq.resume_queue IS
'Lets workers and handlers take jobs of a paused queue again.
Errors: 42704 if the queue does not exist, 22004 if queue is NULL.';
COMMENT ON FUNCTION jobq.purge_queue IS
'Deletes the jobs of a queue that are in one of the states, and returns how many it has deleted.
states: ready, delayed, pending, dead, and completed, which stands for the whole history. The call
skips jobs that another transaction has locked. If it deletes a dead letter that blocks a group, the
group continues.
Errors: 42704 if the queue does not exist, 22023 if a state is unknown or active, 22004 if queue or
a state is NULL.';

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
COMMENT ON FUNCTION jobq._lease_counts IS
'Returns the leases of the queues whose jobs the current user can read, and the number of unfinished
jobs in each. For the view workers.';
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
COMMENT ON COLUMN jobq.schedule_runs.outcome IS
'enqueued; skipped: the previous job was not finished; missed: no scheduler was running, and the
schedule''s setting missed does not ask for this job; failed: the job could not be enqueued.';
COMMENT ON COLUMN jobq.schedule_runs.at IS 'When the scheduler processed it.';
COMMENT ON COLUMN jobq.schedule_runs.detail IS
'If failed, the error. If skipped, the job that was not finished. If missed, since when all times
were missed.';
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
-- Privileges. At first, only superusers and the owner of the extension can call the functions. Members
-- of pg_monitor can read the views, including the payloads, headers and results of jobs. PUBLIC has
-- no privileges. grant_queue() and create_queue() give the other roles what they need
-- (src/cache/privileges.c).

-- The owner of the schema could replace the functions in it by his own. So the schema must not
-- belong to a role that is no superuser.
DO $do$
DECLARE
	schema_owner name;
BEGIN
	SELECT r.rolname INTO schema_owner
		FROM pg_namespace n JOIN pg_roles r ON r.oid = n.nspowner
		WHERE n.nspname = 'jobq' AND NOT r.rolsuper AND r.rolname <> current_user;
	IF FOUND THEN
		RAISE EXCEPTION 'schema "jobq" belongs to role "%", who is no superuser', schema_owner
			USING ERRCODE = 'insufficient_privilege',
				HINT = 'Drop the schema or give it to a superuser, '
					'then create the extension again.';
	END IF;
END
$do$;

REVOKE ALL ON SCHEMA jobq FROM PUBLIC;
REVOKE ALL ON ALL TABLES IN SCHEMA jobq FROM PUBLIC;
REVOKE ALL ON ALL SEQUENCES IN SCHEMA jobq FROM PUBLIC;
REVOKE ALL ON ALL ROUTINES IN SCHEMA jobq FROM PUBLIC;

GRANT USAGE ON SCHEMA jobq TO pg_monitor;
GRANT SELECT ON jobq.queues, jobq.jobs, jobq.dependencies, jobq.groups, jobq.biggest_groups,
	jobq.blocked_groups, jobq.handlers, jobq.workers, jobq.dead_letters, jobq.schedules,
	jobq.schedule_runs, jobq.steps, jobq.signals, jobq.grants TO pg_monitor;
GRANT EXECUTE ON FUNCTION jobq.metrics, jobq.queue_metrics, jobq.database_metrics,
	jobq.queue_rates, jobq._queue_counts, jobq._lease_counts, jobq._lease_end,
	jobq._handler_progress, jobq._joining, jobq._long_backlogs, jobq.events, jobq._may_read,
	jobq._may_see, jobq.clock TO pg_monitor;
-- Tells the launcher of this database when the transaction commits.
CREATE FUNCTION jobq._register_database()
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_register_database';
COMMENT ON FUNCTION jobq._register_database IS
'Internal. CREATE EXTENSION calls it to tell the launcher of this database.';
REVOKE ALL ON FUNCTION jobq._register_database() FROM PUBLIC;
SELECT jobq._register_database();
