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
the group returns; NULL: a new one. length: how long a lease on a group lasts from an extend on, in
microseconds. For other jobs, how long the lease lasted when its worker last extended it. NULL: as
the queue sets it. draining: the worker is to give up the group. drain_told: extend() has told the
worker so; NULL means no.';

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
