\echo Use "CREATE EXTENSION jobq" to load this file. \quit
SET LOCAL search_path TO pg_catalog, pg_temp;

-- This script runs as a superuser, also for a user who is none. Whoever owns a schema, or has an
-- object in it, could have the script and jobq's processes run their code. So the schemas are
-- always new. Tools that restore a database may have created empty ones.
DO $do$
DECLARE
	name text;
BEGIN
	FOREACH name IN ARRAY ARRAY['jobq', 'jobq_internal'] LOOP
		EXECUTE format('DROP SCHEMA IF EXISTS %I', name);
	END LOOP;
EXCEPTION WHEN dependent_objects_still_exist THEN
	RAISE EXCEPTION 'schema "%" already exists, and is not empty', name
		USING ERRCODE = 'duplicate_schema',
			HINT = 'Drop or rename the schema, then create the extension again.';
END
$do$;
CREATE SCHEMA jobq;
COMMENT ON SCHEMA jobq IS 'The functions and views of the job queue.';
CREATE SCHEMA jobq_internal;
COMMENT ON SCHEMA jobq_internal IS
'The tables of the job queue, and the views and functions that only jobq itself uses. Any version
may change them.';

-- The tables. The table that contains the ticket of a job determines the state of the job: ready,
-- delayed, or lease for an active job. The row in jobq_internal.job stays the same.
-- src/store/store.h has the columns in the same order, so a new column comes last.

-- An index of jobq_internal.dead_letter needs this function.
CREATE FUNCTION jobq._error_kind(error text)
	RETURNS text LANGUAGE C IMMUTABLE AS 'MODULE_PATHNAME', 'jobq_error_kind';
COMMENT ON FUNCTION jobq._error_kind IS
'Internal: returns what the errors of many jobs have in common: the first line, with a question mark
in place of each word that has a digit or an @. The code of an error stays, as in HTTP 503.';

-- The tables refer to roles by this type (src/base/role_ref.c). Statements use a value as its text.
-- The cast to bytea lends it the operators that indexes and logical replication need.
CREATE TYPE jobq_internal.role;
CREATE FUNCTION jobq_internal.role_in(cstring)
	RETURNS jobq_internal.role LANGUAGE C STABLE STRICT AS 'MODULE_PATHNAME', 'jobq_role_in';
COMMENT ON FUNCTION jobq_internal.role_in IS 'Internal: the input function of the type role.';
CREATE FUNCTION jobq_internal.role_out(jobq_internal.role)
	RETURNS cstring LANGUAGE C STABLE STRICT AS 'MODULE_PATHNAME', 'jobq_role_out';
COMMENT ON FUNCTION jobq_internal.role_out IS 'Internal: the output function of the type role.';
CREATE TYPE jobq_internal.role (INPUT = jobq_internal.role_in, OUTPUT = jobq_internal.role_out,
	LIKE = bytea);
COMMENT ON TYPE jobq_internal.role IS
'A role, which may be renamed. Like regrole, but also accepts the name of a role that is missing.';
CREATE CAST (jobq_internal.role AS text) WITH INOUT AS IMPLICIT;
CREATE CAST (text AS jobq_internal.role) WITH INOUT AS ASSIGNMENT;
CREATE CAST (jobq_internal.role AS bytea) WITHOUT FUNCTION AS IMPLICIT;

CREATE SEQUENCE jobq_internal.queue_id_seq AS int;
CREATE TABLE jobq_internal.queue (
	id                  int PRIMARY KEY DEFAULT nextval('jobq_internal.queue_id_seq'),
	name                text COLLATE "C" NOT NULL UNIQUE,
	owner               jobq_internal.role NOT NULL,
	paused              boolean NOT NULL DEFAULT false,
	max_attempts        int NOT NULL DEFAULT 25,
	lease               interval NOT NULL DEFAULT '30 s',
	timeout             interval,
	backoff             text NOT NULL DEFAULT 'exponential_jitter',
	backoff_base        interval NOT NULL DEFAULT '1 s',
	backoff_cap         interval,
	concurrency         int,
	rate_limit          int,
	rate_interval       interval NOT NULL DEFAULT '1 s',
	rate_burst          int,
	keep_completed      interval NOT NULL DEFAULT '1 day',
	keep_dead           interval NOT NULL DEFAULT '30 days',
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
	aging               boolean NOT NULL DEFAULT false,
	on_crash            text NOT NULL DEFAULT 'auto',
	keep_payload        boolean NOT NULL DEFAULT true,
	group_concurrency   int
);
COMMENT ON TABLE jobq_internal.queue IS
'One row per queue, with its settings. To change them, use alter_queue(). After any change,
all sessions read them again.';

CREATE TABLE jobq_internal.pause (
	queue_id  int NOT NULL,
	since     timestamptz NOT NULL,
	paused_by text NOT NULL,
	reason    text,
	group_key text COLLATE "C" NOT NULL DEFAULT '',
	PRIMARY KEY (queue_id, group_key)
);
COMMENT ON TABLE jobq_internal.pause IS
'One row per paused queue or group: who has paused it, when and why. For a queue, group_key is
empty.';

CREATE TABLE jobq_internal.queue_acl (
	queue_id   int NOT NULL,
	role       jobq_internal.role NOT NULL,
	privileges text[] NOT NULL,
	grantor    jobq_internal.role NOT NULL,
	PRIMARY KEY (queue_id, role)
);
COMMENT ON TABLE jobq_internal.queue_acl IS
'One row per queue and role that grant_queue() was called for. The role public stands for all roles.
Rows of roles that do not exist have no effect.';

-- Job ids and the numbers of tickets come in blocks. A value of this sequence stands for the 256
-- numbers from value * 256 on.
CREATE SEQUENCE jobq_internal.job_block_seq AS bigint CACHE 1;
CREATE TABLE jobq_internal.job (
	id               bigint NOT NULL,
	created          timestamptz NOT NULL,
	queue_id         int NOT NULL,
	max_attempts     int,
	priority         smallint NOT NULL,
	timeout          interval,
	expires          timestamptz,
	name             text COLLATE "C",
	group_key        text COLLATE "C",
	unique_key       text COLLATE "C",
	payload          jsonb NOT NULL,
	headers          jsonb,
	outdated         boolean,
	cancel_requested boolean,
	after_dead       "char",
	run_at           timestamptz,
	enqueued_by      jobq_internal.role,
	group_lease      interval,
	batch            bigint,
	returned         text,
	crashes          int,
	free_attempts    int,
	replaces         boolean,
	cost             int,
	dependent        boolean,
	awaited          boolean,
	left_token       bigint,
	no_handler       boolean,
	was_dead         boolean
);
CREATE UNIQUE INDEX job_pkey ON jobq_internal.job (id);
ALTER TABLE jobq_internal.job ADD PRIMARY KEY USING INDEX job_pkey;
CREATE UNIQUE INDEX job_unique_key ON jobq_internal.job (queue_id, unique_key)
	WHERE unique_key IS NOT NULL AND outdated IS NOT TRUE;
CREATE INDEX job_expires ON jobq_internal.job (expires, id) WHERE expires IS NOT NULL;
CREATE INDEX job_leaving ON jobq_internal.job (queue_id, unique_key)
	WHERE unique_key IS NOT NULL AND outdated;
COMMENT ON TABLE jobq_internal.job IS
'One row per live job. enqueue writes it, and it is deleted when the job ends. outdated: the job
has a unique key, and is active but must not start again. cancel_requested: cancel() was called for
the active job, and its lease does not show it. awaited: the job has called await(). In these three,
NULL means false. left_token: the job is not active in a lease with this token or a smaller one.
after_dead: NULL if the job has never waited for others; otherwise what
happens if a dependency ends without completing: w wait, c cancel, r run. run_at: the earliest start
of a job that is pending, or has the column returned. enqueued_by: the role that has enqueued the
job, if it does not manage the queue. group_lease: how long a lease on its group lasts that begins
with this job. batch: the batch of which the job is a member. returned: the worker that has released
the job, and why, if it said so. This is out of date if the ticket of the job has another time than
run_at. crashes: how often the job has crashed in a row. free_attempts: how many attempts have
crashed, or came before its latest new step. In both, NULL means 0. replaces: it was enqueued with
on_conflict replace, which a relay passes on. cost: what each attempt pays to the rates; NULL means
1. max_attempts, timeout: NULL means that of the queue. dependent: true if it was enqueued with
after or by open_batch, else NULL. no_handler: the worker in returned had no handler for the job.
was_dead: true if it has been a dead letter, else NULL.';

CREATE TABLE jobq_internal.ready (
	seq            bigint NOT NULL,
	job_id         bigint,
	queue_id       int NOT NULL,
	attempt        int NOT NULL,
	lane           smallint NOT NULL,
	priority       smallint NOT NULL,
	job_tid        tid,
	group_id       bigint,
	from_group_seq bigint,
	since          timestamptz,
	leases         bigint,
	bytes          smallint
);
CREATE INDEX ready_scan ON jobq_internal.ready (queue_id, lane, priority, seq);
CREATE INDEX ready_job ON jobq_internal.ready (job_id) WHERE lane <> 1;
-- Tickets have no key. Without this, a logical subscriber would keep each ticket for ever.
ALTER TABLE jobq_internal.ready REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.ready IS
'One row per ticket that workers can take, of a job or of a group. lane: 0 returned jobs, 1 new
jobs, 2 groups, 3 groups with a long backlog, 4 suspects, 5 groups that begin with a suspect. The
seq of a new job is its id. All other tickets get a new seq from the same numbers. The ticket of a
group has the id of the group in job_id and in group_id. It has a negative seq while the group has
turns left because of its weight. leases: how many leases a parallel group has had; NULL means 0.
bytes: the payload and the headers of a small new job are not larger, as text.';

CREATE TABLE jobq_internal.delayed (
	visible_at     timestamptz NOT NULL,
	job_id         bigint,
	queue_id       int NOT NULL,
	attempt        int NOT NULL,
	priority       smallint NOT NULL,
	job_tid        tid,
	group_id       bigint,
	from_group_seq bigint,
	suspended      boolean,
	leases         bigint
);
CREATE INDEX delayed_due ON jobq_internal.delayed (queue_id, visible_at, job_id);
CREATE INDEX delayed_job ON jobq_internal.delayed (job_id);
ALTER TABLE jobq_internal.delayed REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.delayed IS
'One row per ticket that workers cannot take before visible_at. It belongs to a delayed job, to a
job that waits for its next attempt, or to a group that waits (job_id and group_id are then the id
of the group). infinity: the job is pending. group_id 0: the job joins the backlog of its group when
it is due. suspended: the job waits for a signal, and visible_at is the end of this wait, or the
year 9999 if it has none. With infinity, the job has called await(). NULL means false. leases: as in
jobq_internal.ready. A row with a group_id and another job_id is no ticket, but a receipt: so many
leases of this parallel group have ended. A receipt without leases only has the scheduler look at
the group. The highest group_id stands for all groups of the queue.';

CREATE TABLE jobq_internal.lease (
	token         bigint NOT NULL,
	started       timestamptz NOT NULL,
	lease_until   timestamptz NOT NULL,
	deadline      timestamptz,
	cancel        bigint NOT NULL,
	queue_id      int NOT NULL,
	job_ids       bigint[] NOT NULL,
	job_tids      tid[] NOT NULL,
	attempts      int[] NOT NULL,
	worker        text,
	group_id      bigint,
	group_seqs    bigint[],
	draining      boolean NOT NULL DEFAULT false,
	lane          smallint NOT NULL DEFAULT 1,
	session       bigint,
	return_seq    bigint,
	length        bigint,
	drain_told    boolean,
	extended_late boolean,
	crashes       int,
	holder        bigint
);
CREATE UNIQUE INDEX lease_pkey ON jobq_internal.lease (token);
ALTER TABLE jobq_internal.lease ADD PRIMARY KEY USING INDEX lease_pkey;
CREATE INDEX lease_until ON jobq_internal.lease (lease_until);
CREATE INDEX lease_holder ON jobq_internal.lease (holder, lease_until) WHERE holder IS NOT NULL;
COMMENT ON TABLE jobq_internal.lease IS
'One row per lease, on up to 64 jobs of one dequeue call, or on the next jobs of one group in the
order of group_seqs. A job in job_ids is active as long as its row in jobq_internal.job exists, and
has no left_token that is as great as the token. Bit n of cancel is set if cancel() was called for
the n-th job, and that has no unique key. return_seq: the seq with which the ticket of the group
returns; NULL: a new one. length: how long a lease on a group lasts from an extend on, in
microseconds. For other jobs, how long the lease lasted when its worker last extended it. NULL: as
the queue sets it. draining: the worker must release the group. drain_told: extend() has told the
worker so; NULL means no. extended_late: the lease was extended up to its deadline in the second
half of its time, so its end is a timeout and not a crash. The lease of a suspect has only this job,
with its crashes, and in holder a hash of the worker and its role.';

CREATE TABLE jobq_internal.unique_window (
	queue_id   int NOT NULL,
	unique_key text COLLATE "C" NOT NULL,
	job_id     bigint NOT NULL,
	until      timestamptz NOT NULL,
	since      timestamptz NOT NULL DEFAULT '-infinity'
);
CREATE UNIQUE INDEX unique_window_pkey
	ON jobq_internal.unique_window (queue_id, unique_key, job_id);
ALTER TABLE jobq_internal.unique_window ADD PRIMARY KEY USING INDEX unique_window_pkey;
CREATE INDEX unique_window_until ON jobq_internal.unique_window (until);
COMMENT ON TABLE jobq_internal.unique_window IS
'One row per reservation of a unique key by unique_for. A key has at most two: one that has begun,
and one that begins at its end.';

-- Jobs that wait for other jobs. The ticket of such a job is in jobq_internal.delayed, due at
-- infinity, until no dependency keeps it pending.
CREATE TABLE jobq_internal.dependency (
	job_id bigint NOT NULL,
	on_job bigint NOT NULL,
	ended  "char",
	since  bigint
);
CREATE UNIQUE INDEX dependency_pkey ON jobq_internal.dependency (job_id, on_job);
ALTER TABLE jobq_internal.dependency ADD PRIMARY KEY USING INDEX dependency_pkey;
CREATE INDEX dependency_on ON jobq_internal.dependency (on_job, job_id);
-- After one large batch or fan-out, the planner would expect that each id has that many rows.
ALTER TABLE jobq_internal.dependency
	ALTER job_id SET (n_distinct = -0.1), ALTER on_job SET (n_distinct = -0.1);
COMMENT ON TABLE jobq_internal.dependency IS
'One row per job (job_id) and dependency (on_job). The row of an open batch on itself keeps its
callback pending. A row is deleted when its dependency completes. ended is set if the dependency
ended in another way: d dead, x cancelled, e expired, r deleted. Upper case: the job stays
pending, because the dependency may be redriven. Lower case: it does not wait for it any more. since
is a number from the ids of jobs that says how old the row is, if job_id does not: see
jobq_internal.outcome.';

-- A commit resolves a limited number of dependents, and leaves the rest to the scheduler.
CREATE TABLE jobq_internal.unresolved (
	seq      bigint NOT NULL,
	job_id   bigint NOT NULL,
	from_job bigint,
	cancels  boolean NOT NULL DEFAULT false,
	since    bigint NOT NULL DEFAULT 0
);
CREATE INDEX unresolved_seq ON jobq_internal.unresolved (cancels, seq);
ALTER TABLE jobq_internal.unresolved REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.unresolved IS
'One row per job whose rows in jobq_internal.dependency may be out of date. The scheduler takes them
in the order of seq. With from_job, the job may have ended, and its dependents from this id on do
not know that yet. Without it, the job itself is a dependent, and may have nothing left to wait for.
With cancels, the scheduler has yet to cancel the members of the job from the id from_job on, or
without from_job the job itself. since is then the seq of the first row of this cancellation.
A row that has since without cancels is about a cancelled batch that may have got more members.';

-- A row of jobq_internal.dependency is deleted as soon as possible, because commits search these
-- rows. What a dependent learns about its dependencies comes from the next two tables. No commit
-- deletes their rows. At check_at the scheduler deletes a row, or sets a later time if it is still
-- needed.
CREATE TABLE jobq_internal.member (
	batch    bigint NOT NULL,
	job_id   bigint NOT NULL,
	check_at timestamptz NOT NULL,
	in_after boolean NOT NULL,
	child    boolean,
	unknown  boolean
);
CREATE UNIQUE INDEX member_pkey ON jobq_internal.member (batch, job_id);
ALTER TABLE jobq_internal.member ADD PRIMARY KEY USING INDEX member_pkey;
CREATE INDEX member_job ON jobq_internal.member (job_id);
CREATE INDEX member_check_at ON jobq_internal.member (check_at);
ALTER TABLE jobq_internal.member
	ALTER batch SET (n_distinct = -0.1), ALTER job_id SET (n_distinct = -0.1);
COMMENT ON TABLE jobq_internal.member IS
'One row per member of a batch. With in_after, the job is no member, but the job batch was enqueued
after it or has awaited it. child is true if the job has its content from spawn(), and unknown if
it was no longer kept when it was named. A row is kept while the job batch is live, a dead letter or
in the history. That of a member is also kept while the job batch is a member itself, so that a
cancellation reaches it.';

CREATE TABLE jobq_internal.outcome (
	job_id      bigint NOT NULL,
	ended       timestamptz NOT NULL,
	check_at    timestamptz NOT NULL,
	queue_id    int NOT NULL,
	state       "char" NOT NULL,
	enqueued_by jobq_internal.role,
	name        text COLLATE "C",
	result      jsonb,
	error       text,
	revived     bigint
);
CREATE INDEX outcome_job ON jobq_internal.outcome (job_id);
CREATE INDEX outcome_check_at ON jobq_internal.outcome (check_at);
ALTER TABLE jobq_internal.outcome REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.outcome IS
'How a job has ended, for an hour, and then while jobq_internal.member or jobq_internal.schedule_run
names it. check_at is -infinity until the scheduler has seen a row that commits late.
state: c completed, x cancelled, e expired, d dead, r deleted. A job can have several rows, as after
a redrive. Then its completion counts, or else the latest end. revived is a number from the ids of
jobs. It says when a dead job was redriven or completed, if some dependents did not know of its
death yet, an open transaction may have added some, or a cancellation was unfinished. The death
counts for the older rows of jobq_internal.dependency and jobq_internal.unresolved.
The row for a run has the id with a minus sign, and revived 1 if a user has cancelled or deleted the
dead letter.';

-- Groups. A group has a row in job_group while it has a ticket, which is in ready, delayed,
-- blocked_group or lease. An idle group has neither. Its jobs wait in group_backlog in the order of
-- group_seq, which they get at commit. A commit locks the row of the group to decide where the
-- ticket belongs, but not to add jobs. Settings and rates have rows of
-- their own, so that a change of them does not wait for commits.
CREATE TABLE jobq_internal.job_group (
	id        bigint NOT NULL,
	queue_id  int NOT NULL,
	group_key text COLLATE "C" NOT NULL
);
CREATE UNIQUE INDEX job_group_pkey ON jobq_internal.job_group (id);
ALTER TABLE jobq_internal.job_group ADD PRIMARY KEY USING INDEX job_group_pkey;
CREATE INDEX job_group_key ON jobq_internal.job_group (queue_id, group_key, id);
COMMENT ON TABLE jobq_internal.job_group IS
'One row per group that has jobs in its backlog or in a lease, or is blocked. A group that was idle
gets a new, higher id.';

-- Each time a job returns to the backlog, it gets a new row with its old group_seq and a higher
-- version. The index has the newest version first. So a search for the first job reads one entry,
-- even if an old snapshot keeps vacuum from removing the dead ones.
CREATE TABLE jobq_internal.group_backlog (
	group_id   bigint NOT NULL,
	group_seq  bigint NOT NULL,
	version    bigint NOT NULL,
	job_id     bigint NOT NULL,
	attempt    int NOT NULL,
	priority   smallint NOT NULL,
	job_tid    tid NOT NULL,
	since      timestamptz,
	crashes    int,
	not_before timestamptz,
	suspended  boolean,
	timeout    bigint
);
CREATE INDEX group_backlog_order ON jobq_internal.group_backlog (group_id, group_seq, version DESC);
CREATE INDEX group_backlog_job ON jobq_internal.group_backlog (job_id);
ALTER TABLE jobq_internal.group_backlog REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.group_backlog IS
'One row per job that waits in the backlog of its group, in the order of group_seq. A job gets its
group_seq at commit and keeps it. In a parallel group, the bits above the lowest 45 stand for its
priority. crashes is that of the job; NULL means 0. So is timeout, in microseconds. not_before: the
job is delayed, or suspended if that is true, until the scheduler finds it due. NULL in both: it is
ready. Only the first job of an ordered group can wait in this way.';

CREATE TABLE jobq_internal.blocked_group (
	group_id       bigint NOT NULL,
	queue_id       int NOT NULL,
	priority       smallint NOT NULL,
	reason         text NOT NULL,
	since          timestamptz NOT NULL,
	from_group_seq bigint NOT NULL,
	dead_job       bigint,
	dead_group_seq bigint
);
CREATE UNIQUE INDEX blocked_group_pkey ON jobq_internal.blocked_group (group_id);
ALTER TABLE jobq_internal.blocked_group ADD PRIMARY KEY USING INDEX blocked_group_pkey;
CREATE INDEX blocked_group_since ON jobq_internal.blocked_group (queue_id, since, group_id);
COMMENT ON TABLE jobq_internal.blocked_group IS
'One row per ticket of a group that workers cannot take, because the group is paused or a dead job
blocks it.';

-- Each change writes a new row with a higher version, for the same reason as in group_backlog.
CREATE TABLE jobq_internal.group_use (
	group_id bigint NOT NULL,
	version  bigint NOT NULL,
	started  bigint NOT NULL,
	ended    bigint NOT NULL,
	queue_id int NOT NULL,
	parked   boolean NOT NULL,
	partial  boolean NOT NULL,
	heads    bigint[]
);
CREATE INDEX group_use_version ON jobq_internal.group_use (group_id, version DESC);
ALTER TABLE jobq_internal.group_use REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.group_use IS
'One row per parallel group that has a row in job_group. started: how many leases it has had, unless
its ticket is in ready or delayed and knows of more. ended: how many of them have ended, without the
receipts in delayed. parked: this row stands for the ticket, because the group has no job or no room
for one. heads: for each priority that may have waiting jobs, a group_seq that none of them is
before. partial: there were too many priorities, so heads has only the first one.';

CREATE TABLE jobq_internal.group_setting (
	queue_id      int NOT NULL,
	group_key     text COLLATE "C" NOT NULL,
	weight        int,
	lease         interval,
	rate_limit    int,
	rate_interval interval,
	paused        boolean NOT NULL DEFAULT false,
	concurrency   int,
	PRIMARY KEY (queue_id, group_key)
);
COMMENT ON TABLE jobq_internal.group_setting IS
'Settings of single groups, also of idle ones. NULL means the setting of the queue.';

-- The key is not unique. The transaction that has taken the ticket of the group inserts a new row
-- and deletes the old one. If there are two, the later time counts.
CREATE TABLE jobq_internal.group_rate (
	queue_id  int NOT NULL,
	group_key text COLLATE "C" NOT NULL,
	next_at   timestamptz NOT NULL,
	cost      int
);
CREATE INDEX group_rate_key ON jobq_internal.group_rate (queue_id, group_key, next_at);
ALTER TABLE jobq_internal.group_rate REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.group_rate IS
'When a group with a rate limit can start its next job. cost is that of its last job; NULL is 1.';

CREATE TABLE jobq_internal.cool_down (
	queue_id  int NOT NULL,
	group_key text COLLATE "C" NOT NULL,
	until     timestamptz NOT NULL
);
CREATE INDEX cool_down_key ON jobq_internal.cool_down (queue_id, group_key, until);
ALTER TABLE jobq_internal.cool_down REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.cool_down IS
'Until when cool_down() lets no job of a queue or group start. For a queue, group_key is empty. If
there are several rows, the latest time counts.';

-- A queue can have several rows, because workers only add rows. The latest time counts.
CREATE TABLE jobq_internal.queue_rate (
	queue_id   int NOT NULL,
	used_until timestamptz NOT NULL,
	shared     boolean NOT NULL DEFAULT false,
	reach      float8 NOT NULL DEFAULT 0
);
ALTER TABLE jobq_internal.queue_rate REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.queue_rate IS
'Up to which time the starts of jobs have used the rate limit of a queue, or the one that it shares
by its limit_name. Only read after a start of the server. A time is ignored if it is further ahead
than a cost of reach can move it, as after the clock was set back.';

CREATE TABLE jobq_internal.draining_worker (
	worker    text COLLATE "C" PRIMARY KEY,
	step      int NOT NULL,
	pause     interval,
	requested timestamptz NOT NULL
);
COMMENT ON TABLE jobq_internal.draining_worker IS
'One row per worker for which drain_worker() was called. Sessions that began before requested get no
jobs under this name. pause is NULL as soon as the worker has no group left to release.';

CREATE TABLE jobq_internal.failure (
	job_id  bigint NOT NULL,
	at      timestamptz NOT NULL,
	attempt int NOT NULL,
	error   text,
	token   bigint,
	started timestamptz,
	worker  text,
	is_free boolean NOT NULL DEFAULT false
);
CREATE INDEX failure_job ON jobq_internal.failure (job_id, attempt);
ALTER TABLE jobq_internal.failure REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.failure IS
'One row per failed attempt of a live job. When the job ends, they move into its history or dead
letter. attempt is 0 or less for attempts from before a redrive. token is that of a lease that has
expired. Its worker can still end the job until the job is taken again. is_free: it was a crash that
has used no attempt.';

-- A row is updated in place, so pages keep some space for new versions of their rows.
CREATE TABLE jobq_internal.step (
	job_id     bigint NOT NULL,
	kind       "char" NOT NULL,
	name       text COLLATE "C" NOT NULL,
	token      bigint NOT NULL,
	at         timestamptz NOT NULL,
	until      timestamptz,
	outcome    "char",
	value      jsonb,
	bytes      int, -- of the result of a step, as its limit counts them
	wait       text COLLATE "C",
	started    timestamptz, -- of the run that has stored a step, or of a wait
	signal     text COLLATE "C",
	unique_key text COLLATE "C",
	names      text[] COLLATE "C"
) WITH (fillfactor = 70);
CREATE UNIQUE INDEX step_pkey ON jobq_internal.step (job_id, kind, name);
ALTER TABLE jobq_internal.step ADD PRIMARY KEY USING INDEX step_pkey;
COMMENT ON TABLE jobq_internal.step IS
'What the workers of a live job have stored for it. kind p: the progress of the attempt with this
token, with an empty name; s: a finished step with its result;
m: a signal, named by its number in the list. wait is the wait that has read it.
w: a wait for one of names, with its deadline. outcome s: value is its answer; t: it has timed out.
i: the inbox, which is the lock for both. wait is the wait in which the job was last suspended.
c: the cost of the attempt with this token; l: lines of the log, named by the number of the last.
The rows are deleted when the job ends. A dead letter keeps its rows of the kinds i, m and w.';

CREATE TABLE jobq_internal.dead_letter (
	id               bigint NOT NULL,
	created          timestamptz NOT NULL,
	died             timestamptz NOT NULL,
	queue_id         int NOT NULL,
	attempt          int NOT NULL,
	max_attempts     int,
	priority         smallint NOT NULL,
	timeout          interval,
	expires          timestamptz,
	reason           text NOT NULL,
	last_error       text,
	name             text COLLATE "C",
	group_key        text COLLATE "C",
	unique_key       text COLLATE "C",
	payload          jsonb NOT NULL,
	headers          jsonb,
	failures         jsonb,
	outdated         boolean NOT NULL DEFAULT false,
	enqueued_by      jobq_internal.role,
	token            bigint,
	started          timestamptz,
	worker           text,
	group_lease      interval,
	batch            bigint,
	steps            jsonb,
	crashes          int,
	free_attempts    int,
	cost             int,
	log              jsonb,
	dependent        boolean,
	awaited          boolean,
	left_token       bigint
);
CREATE UNIQUE INDEX dead_letter_pkey ON jobq_internal.dead_letter (id);
ALTER TABLE jobq_internal.dead_letter ADD PRIMARY KEY USING INDEX dead_letter_pkey;
CREATE INDEX dead_letter_queue_id ON jobq_internal.dead_letter (queue_id, id);
CREATE INDEX dead_letter_died ON jobq_internal.dead_letter (queue_id, died, id);
CREATE INDEX dead_letter_error ON jobq_internal.dead_letter
	(queue_id, (jobq._error_kind(coalesce(last_error, reason)) COLLATE "C"), died, id);
CREATE INDEX dead_letter_key ON jobq_internal.dead_letter (queue_id, unique_key)
	WHERE unique_key IS NOT NULL AND NOT outdated;
-- Those that need a person, for problems().
CREATE INDEX dead_letter_open ON jobq_internal.dead_letter (queue_id, died)
	WHERE NOT outdated OR reason = 'expired';
COMMENT ON TABLE jobq_internal.dead_letter IS
'One row per dead letter: the whole job, and why it died. Kept until it is redriven or deleted, or
until keep_dead has passed. started and worker are those of the last attempt. token is set if its
lease has expired. Its worker can still end the job.';

-- Finished jobs are in 32 tables, by the period in which they expire (src/store/store_history.c).
-- When a period is over, TRUNCATE empties its table. Jobs that are kept for more than 35 days are
-- in history_far, from which they are deleted row by row.
DO $do$
DECLARE
	part text;
	n int;
BEGIN
	FOR n IN 0 .. 32 LOOP
		part := CASE WHEN n = 32 THEN 'history_far' ELSE 'history_' || n END;
		EXECUTE pg_catalog.format($ddl$
			CREATE TABLE jobq_internal.%1$I (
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
				payload      jsonb,
				headers      jsonb,
				result       jsonb,
				progress     jsonb,
				failures     jsonb,
				enqueued_by  jobq_internal.role,
				batch        bigint,
				steps        jsonb,
				crashes      int,
				cost         int,
				log          jsonb,
				-- What the producer has given, for rerun().
				given_attempts int,
				given_cost     int,
				timeout        interval,
				group_lease    interval,
				dependent      boolean,
				CONSTRAINT well_formed CHECK (state IN ('c', 'x', 'e'))
			)$ddl$, part);
		EXECUTE pg_catalog.format('CREATE INDEX %I ON jobq_internal.%I (id)', part || '_id', part);
		-- a publication of all tables needs this to delete rows of a table without a key
		EXECUTE pg_catalog.format('ALTER TABLE jobq_internal.%I REPLICA IDENTITY FULL', part);
		EXECUTE pg_catalog.format('COMMENT ON TABLE jobq_internal.%I IS %L', part,
			'Finished jobs by time of expiry. state: c completed, x cancelled, e expired.');
		EXECUTE pg_catalog.format('SELECT pg_catalog.pg_extension_config_dump(%L, %L)',
			'jobq_internal.' || part, '');
	END LOOP;
END
$do$;
CREATE INDEX history_far_expiry ON jobq_internal.history_far (expiry);

-- The rows have no key, so that no completion waits for another one. The latest time counts.
CREATE TABLE jobq_internal.history_expiry (
	part   smallint NOT NULL CHECK (part BETWEEN 0 AND 31),
	expiry timestamptz NOT NULL
);
ALTER TABLE jobq_internal.history_expiry REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.history_expiry IS
'When all jobs in the history table with the number part have expired.';

CREATE TABLE jobq_internal.lost_job (
	job_id   bigint NOT NULL,
	queue_id int NOT NULL,
	found    timestamptz NOT NULL
);
ALTER TABLE jobq_internal.lost_job REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.lost_job IS
'One row per job of which jobq has found only the ticket, because a user or a tool has deleted the
row in jobq_internal.job. problems() and verify() report it until purge_queue() deletes it.';

-- All history tables as one. part is the number of the table; 32 stands for history_far.
DO $do$
BEGIN
	EXECUTE (
		SELECT 'CREATE VIEW jobq_internal.history AS ' || string_agg(
			format('SELECT %s AS part, h.* FROM jobq_internal.%I h', n,
				'history_' || CASE n WHEN 32 THEN 'far' ELSE n::text END),
			' UNION ALL ' ORDER BY n)
		FROM generate_series(0, 32) n);
END
$do$;
COMMENT ON VIEW jobq_internal.history IS
'All history tables as one, for the other views. part is the number of the table; 32 stands for
history_far.';

-- A dump contains origin, but not identity. Where the two differ, the database is a copy, which
-- runs no jobs until adopt() is called.
CREATE TABLE jobq_internal.identity (
	id     uuid NOT NULL,
	db_oid oid NOT NULL
);
ALTER TABLE jobq_internal.identity REPLICA IDENTITY FULL;
INSERT INTO jobq_internal.identity SELECT pg_catalog.gen_random_uuid(), d.oid
	FROM pg_catalog.pg_database d WHERE d.datname = pg_catalog.current_database();
COMMENT ON TABLE jobq_internal.identity IS
'One row: a random id, and the oid of the database that it was made for, or 0 in a logical
subscriber. Not part of a dump.';

CREATE TABLE jobq_internal.origin (
	id          uuid NOT NULL,
	id_floor    bigint NOT NULL DEFAULT 0,
	token_floor bigint NOT NULL DEFAULT 0
);
ALTER TABLE jobq_internal.origin REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.origin IS
'One row after the first queue was created: a copy of identity.id, which a dump contains. A logical
subscriber learns from the floors how far ids and tokens have come.';

-- Rows of jobq_internal.queue can conflict with those that a database already has, and pg_restore
-- continues after such an error. This table has no unique key, so its rows always arrive. They also
-- arrive first, because pg_dump sorts the tables by name.
CREATE TABLE jobq_internal.announced_queue (
	queue_id int NOT NULL,
	created  timestamptz NOT NULL,
	origin   uuid
);
ALTER TABLE jobq_internal.announced_queue REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq_internal.announced_queue IS
'One row per queue, by which adopt() sees whether all queues of a dump have arrived, and whether
the database had others before. origin is the id in jobq_internal.origin.';

-- The parts of tokens, which src/store/ids_and_tokens.c explains. They are sequences, because a
-- rollback does not undo a change of a sequence.
CREATE SEQUENCE jobq_internal.token_block_seq AS bigint CACHE 1;
CREATE SEQUENCE jobq_internal.token_base AS bigint MINVALUE 0 START 0;
CREATE SEQUENCE jobq_internal.token_generation AS bigint MINVALUE 0 START 0;
CREATE SEQUENCE jobq_internal.token_system AS bigint MINVALUE -9223372036854775808 START 0;

CREATE TABLE jobq_internal.resource_fence (
	resource text COLLATE "C" PRIMARY KEY,
	token    bigint NOT NULL,
	at       timestamptz NOT NULL
);
COMMENT ON TABLE jobq_internal.resource_fence IS
'The highest token that fence() has seen for each resource.';

CREATE TABLE jobq_internal.once_record (
	key     text COLLATE "C",
	created timestamptz NOT NULL,
	expires timestamptz NOT NULL,
	done    timestamptz,
	result  jsonb,
	role    text COLLATE "C",
	PRIMARY KEY (key, role)
);
CREATE INDEX once_record_expires ON jobq_internal.once_record (expires);
COMMENT ON TABLE jobq_internal.once_record IS
'One row per key of once(), until expires. done and result are set by once_done(), and role is
empty. A row with a role stands for a job that a relay has enqueued as this role.';

-- Handlers: functions in this database that run the jobs of a queue. The table contains the names
-- of functions, not their oids, so that a dump can be restored before these exist.
CREATE TABLE jobq_internal.handler (
	queue_id    int NOT NULL,
	name        text COLLATE "C" NOT NULL,
	handler     text NOT NULL,
	role        jobq_internal.role NOT NULL,
	search_path text NOT NULL,
	concurrency int NOT NULL,
	timeout     interval,
	confirmed   boolean NOT NULL DEFAULT true,
	PRIMARY KEY (queue_id, name)
);
COMMENT ON TABLE jobq_internal.handler IS
'One row per queue and job name that has a handler. The name * stands for all jobs without a handler
of their own name, and for jobs without a name. confirmed is false if set_handler() has yet to
confirm the role, after a restore or a change of owner. The handlers of such a queue do not run.';

-- Not part of a dump, so a restored database runs its handlers when it has been adopted.
CREATE TABLE jobq_internal.handlers_stopped (
	at       timestamptz NOT NULL,
	only_one boolean PRIMARY KEY DEFAULT true CHECK (only_one)
);
COMMENT ON TABLE jobq_internal.handlers_stopped IS
'Has a row while stop_handlers() has stopped the handlers of this database.';

-- Each run replaces the row by one with a higher version. So a search for (name, version) reads one
-- index entry, even if an old snapshot keeps vacuum from removing the dead ones. schedule() makes
-- sure that a name has only one row.
CREATE TABLE jobq_internal.schedule (
	name             text COLLATE "C" NOT NULL,
	queue_id         int NOT NULL,
	cron             text NOT NULL,
	timezone         text NOT NULL,
	payload          jsonb NOT NULL,
	options          jsonb NOT NULL,
	missed           text NOT NULL,
	overlap          text NOT NULL,
	enabled          boolean NOT NULL,
	owner            jobq_internal.role NOT NULL,
	created          timestamptz NOT NULL,
	changed          timestamptz NOT NULL,
	next_run         timestamptz,
	last_run         timestamptz,
	last_job         bigint,
	last_outcome     text,
	last_error       text,
	finished         boolean NOT NULL,
	version          bigint NOT NULL DEFAULT 0,
	declared_enabled boolean NOT NULL DEFAULT true,
	paused           boolean NOT NULL DEFAULT false,
	jitter           interval,
	earlier_jobs     bigint[],
	PRIMARY KEY (name, version)
);
CREATE INDEX schedule_due ON jobq_internal.schedule (next_run) WHERE next_run IS NOT NULL;
CREATE INDEX schedule_queue ON jobq_internal.schedule (queue_id);
COMMENT ON TABLE jobq_internal.schedule IS
'One row per schedule: its settings, its next time and its latest time. next_run is NULL if the
schedule is disabled, finished or broken. enabled follows from declared_enabled, which schedule()
has set, and from pause_schedule() and resume_schedule(). earlier_jobs: jobs that were live when
overlap became skip or the queue changed, and so lack the unique key of the schedule. options: the
other arguments of enqueue() for its jobs.';

CREATE TABLE jobq_internal.schedule_run (
	schedule text COLLATE "C" NOT NULL,
	instant  timestamptz NOT NULL,
	outcome  text NOT NULL,
	at       timestamptz NOT NULL,
	job_id   bigint,
	detail   text,
	PRIMARY KEY (schedule, instant)
);
CREATE INDEX schedule_run_job ON jobq_internal.schedule_run (job_id);
COMMENT ON TABLE jobq_internal.schedule_run IS
'The latest 100 times of each schedule, and what happened at each of them. The scheduler never runs
a time again that has a row here.';

DO $do$
DECLARE
	obj text;
BEGIN
	FOREACH obj IN ARRAY ARRAY['queue', 'queue_id_seq', 'job', 'job_block_seq', 'ready', 'delayed',
		'lease', 'failure', 'step', 'dead_letter', 'job_group', 'group_backlog', 'blocked_group',
		'group_setting', 'group_rate', 'queue_rate', 'draining_worker', 'origin', 'token_block_seq',
		'token_base', 'token_generation', 'token_system', 'resource_fence', 'once_record',
		'queue_acl', 'handler', 'schedule', 'schedule_run', 'unique_window', 'dependency',
		'pause', 'history_expiry', 'lost_job', 'unresolved', 'member', 'outcome',
		'group_use', 'cool_down', 'announced_queue'] LOOP
		EXECUTE pg_catalog.format('SELECT pg_catalog.pg_extension_config_dump(%L, %L)',
			'jobq_internal.' || obj, '');
	END LOOP;
	-- Each job writes and deletes rows here, so vacuum starts early and runs at full speed.
	FOREACH obj IN ARRAY ARRAY['job', 'ready', 'delayed', 'lease', 'step', 'job_group',
		'group_backlog', 'blocked_group', 'group_rate', 'unique_window', 'dependency',
		'unresolved', 'group_use'] LOOP
		EXECUTE pg_catalog.format('ALTER TABLE jobq_internal.%I
			SET (autovacuum_vacuum_scale_factor = 0.02,
			autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0,
			autovacuum_vacuum_insert_scale_factor = 0.2)', obj);
	END LOOP;
END
$do$;

-- Any change of these tables makes all sessions read the settings again when it commits, and this
-- session when it is rolled back.
CREATE FUNCTION jobq_internal.settings_changed()
	RETURNS trigger LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_settings_changed';
COMMENT ON FUNCTION jobq_internal.settings_changed IS
'Internal: the trigger that makes every session read the settings again when a change to them
commits.';

DO $do$
DECLARE
	obj text;
BEGIN
	FOREACH obj IN ARRAY ARRAY['queue', 'origin', 'identity', 'group_setting', 'cool_down'] LOOP
		EXECUTE pg_catalog.format('CREATE TRIGGER settings_changed
			AFTER INSERT OR UPDATE OR DELETE ON jobq_internal.%I
			FOR EACH ROW EXECUTE FUNCTION jobq_internal.settings_changed()', obj);
		EXECUTE pg_catalog.format('CREATE TRIGGER settings_truncated AFTER TRUNCATE
			ON jobq_internal.%I
			FOR EACH STATEMENT EXECUTE FUNCTION jobq_internal.settings_changed()', obj);
		-- ALWAYS also runs the trigger for changes that logical replication makes.
		EXECUTE pg_catalog.format('ALTER TABLE jobq_internal.%I
			ENABLE ALWAYS TRIGGER settings_changed,
			ENABLE ALWAYS TRIGGER settings_truncated', obj);
	END LOOP;
END
$do$;

CREATE TRIGGER settings_changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE
	ON jobq_internal.queue_acl
	FOR EACH STATEMENT EXECUTE FUNCTION jobq_internal.settings_changed();
ALTER TABLE jobq_internal.queue_acl ENABLE ALWAYS TRIGGER settings_changed;

CREATE TRIGGER settings_changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE
	ON jobq_internal.handler
	FOR EACH STATEMENT EXECUTE FUNCTION jobq_internal.settings_changed();
ALTER TABLE jobq_internal.handler ENABLE ALWAYS TRIGGER settings_changed;

CREATE FUNCTION jobq_internal.handlers_changed()
	RETURNS trigger LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_handlers_changed';
COMMENT ON FUNCTION jobq_internal.handlers_changed() IS
'Internal: the trigger that makes the scheduler read the handlers again when a change to them
commits.';

DO $do$
DECLARE
	obj text;
BEGIN
	FOREACH obj IN ARRAY ARRAY['queue', 'handler', 'handlers_stopped', 'origin', 'identity'] LOOP
		EXECUTE pg_catalog.format('CREATE TRIGGER handlers_changed
			AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON jobq_internal.%I
			FOR EACH STATEMENT EXECUTE FUNCTION jobq_internal.handlers_changed()', obj);
		EXECUTE pg_catalog.format('ALTER TABLE jobq_internal.%I
			ENABLE ALWAYS TRIGGER handlers_changed',
			obj);
	END LOOP;
END
$do$;

-- With pglz, the default, four fifths of the server's work for a large job are compression. So the
-- columns get lz4, unless an administrator has chosen a method.
DO $do$
DECLARE
	obj record;
BEGIN
	FOR obj IN SELECT c.oid::regclass AS name,
			pg_catalog.string_agg(pg_catalog.format('ALTER %I SET COMPRESSION lz4', a.attname), ',')
				AS commands
		FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid
		WHERE c.relnamespace = 'jobq_internal'::regnamespace AND c.relkind = 'r'
			AND a.atttypid = 'jsonb'::regtype
			AND (SELECT s.source FROM pg_catalog.pg_settings s
				WHERE s.name = 'default_toast_compression') = 'default'
		GROUP BY c.oid
	LOOP
		EXECUTE pg_catalog.format('ALTER TABLE %s %s', obj.name, obj.commands);
	END LOOP;
EXCEPTION WHEN feature_not_supported THEN
	NULL; -- The server was built without lz4.
END
$do$;
