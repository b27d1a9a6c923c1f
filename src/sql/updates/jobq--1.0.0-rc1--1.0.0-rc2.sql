\echo Use "ALTER EXTENSION jobq UPDATE" to load this file. \quit
SET LOCAL search_path TO pg_catalog, pg_temp;
SET LOCAL lock_timeout TO '5s'; -- workers would queue up behind our lock requests

-- Many commits called themselves 1.0.0-rc1, but only two were released. We recognize them by a hash
-- of their columns and functions, which is the same in every PostgreSQL version. This comes first,
-- because the oldest layouts lack begin_update().
DO $do$
BEGIN
	IF (SELECT encode(sha256(convert_to(
				string_agg(m.definition, ';' ORDER BY m.definition COLLATE "C"), 'UTF8')), 'hex')
		FROM pg_extension e
			JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			JOIN (
				SELECT p.tableoid, p.oid,
					concat_ws(' ', p.proname, p.proargnames, replace(p.prosrc, E'\r', ''))
				FROM pg_proc p
				UNION ALL
				SELECT c.tableoid, c.oid, concat_ws(' ', c.relname, a.attnum, a.attname)
				FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
				WHERE c.relkind IN ('r', 'v')) m (classid, objid, definition) USING (classid, objid)
		WHERE e.extname = 'jobq')
		NOT IN ('827492a384a39aa701c66a1a6eeebf292e14567780d9f0d18d475f2fba1eab82', -- e477849d
			'19d5332ee97b412f37729cf0e69aa81a8dd6d8d07f02084d68d35523671909fa') -- 3315aad4
	THEN
		RAISE EXCEPTION 'cannot update extension "jobq" from an unreleased build'
			USING ERRCODE = 'object_not_in_prerequisite_state',
				DETAIL = 'Version 1.0.0-rc1 can be updated only if it came from commit e477849d or '
					'3315aad4. Nothing has been changed.',
				HINT = 'Reinstall the old build, and run it until its queues are empty. Then '
					'install this version, and run DROP EXTENSION jobq and CREATE EXTENSION jobq, '
					'which deletes all queues, schedules and history.';
	END IF;
END
$do$;
SELECT jobq_internal.begin_update();

-- Appends arguments or result columns to a function without changing its OID. See "Adding an
-- argument or a column" in src/sql/README.md.
CREATE PROCEDURE jobq_internal.extend_signature(target regproc, signature text)
	LANGUAGE plpgsql
AS $$
BEGIN
	EXECUTE format('CREATE FUNCTION jobq_internal.new_form %s LANGUAGE plpgsql AS ''BEGIN END''',
		signature);
	UPDATE pg_proc f
	SET pronargs = n.pronargs, pronargdefaults = n.pronargdefaults,
		proargdefaults = n.proargdefaults, proargtypes = n.proargtypes,
		proallargtypes = n.proallargtypes, proargmodes = n.proargmodes, proargnames = n.proargnames
	FROM pg_proc n
	WHERE f.oid = target AND n.oid = to_regproc('jobq_internal.new_form');
	DROP FUNCTION jobq_internal.new_form;
END
$$;

-- Replaces new objects' default privileges with a grant to the database owner, as end.sql does.
CREATE PROCEDURE jobq_internal.restrict_to_owner(kind text, names text)
	LANGUAGE plpgsql
AS $$
BEGIN
	EXECUTE format('REVOKE ALL ON %s %s FROM %s', kind, names, (
		SELECT concat_ws(', ', 'PUBLIC', string_agg(DISTINCT a.grantee::regrole::text, ', '))
		FROM pg_default_acl d, aclexplode(d.defaclacl) a
		WHERE pg_get_userbyid(d.defaclrole) = current_user AND a.grantee NOT IN (0, d.defaclrole)));
	EXECUTE format('GRANT %s ON %s %s TO pg_database_owner WITH GRANT OPTION',
		CASE kind WHEN 'TABLE' THEN 'SELECT' ELSE 'EXECUTE' END, kind, names);
END
$$;

--
-- Tables
--

CREATE OR REPLACE FUNCTION jobq_internal.prepare_for_failover(o jobq.outbox, is_resend boolean)
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	current_timeline text := left(pg_walfile_name(pg_current_wal_lsn()), 8);
	has_standby boolean := current_setting('synchronous_standby_names') <> '';
BEGIN
	IF has_standby AND current_setting('synchronous_commit') IN ('off', 'local') THEN
		SET LOCAL synchronous_commit = on;
	END IF;
	UPDATE jobq_internal.outbox_sender s SET timeline = current_timeline, synchronous = has_standby
	WHERE s.name = o.sender
		AND (s.timeline, s.synchronous) IS DISTINCT FROM (current_timeline, has_standby)
		AND (is_resend OR s.timeline IS NULL OR s.timeline = current_timeline);
END
$$;

-- Only e477849d needs this block. The rest of the script works on either layout.
DO $do$
BEGIN
	IF EXISTS (SELECT FROM pg_attribute
		WHERE attrelid = 'jobq_internal.job'::regclass AND attname = 'unstarted')
	THEN
		RETURN;
	END IF;

	-- no_transaction takes the position of was_dead. The UPDATE moves rows, which is safe because
	-- the row addresses in tickets and leases are only hints (see store_job_fetch()).
	ALTER TABLE jobq_internal.job RENAME was_dead TO no_transaction;
	ALTER TABLE jobq_internal.job ADD was_dead boolean, ADD unstarted boolean;
	UPDATE jobq_internal.job SET was_dead = no_transaction, no_transaction = NULL
	WHERE no_transaction IS NOT NULL;

	ALTER TABLE jobq_internal.outbox_sender ADD timeline text, ADD synchronous boolean;
	CREATE INDEX outbox_received ON jobq.outbox (received_at) WHERE error IS NULL;
	CALL jobq_internal.restrict_to_owner('ROUTINE', 'jobq_internal.prepare_for_failover');
END
$do$;

ALTER TABLE jobq_internal.unique_window ADD name text COLLATE "C";
ALTER TABLE jobq_internal.unique_window ALTER name SET STATISTICS 0;

ALTER TABLE jobq_internal.queue ALTER keep_dead DROP NOT NULL, ALTER keep_dead DROP DEFAULT;

ALTER TABLE jobq_internal.resource_fence ADD role jobq_internal.role, ADD queues int4multirange;
ALTER TABLE jobq_internal.once_record ADD role jobq_internal.role, ADD queues int4multirange;

ALTER TABLE jobq_internal.job ADD round int, ADD last_wait text, ADD payload_bytes int;
ALTER TABLE jobq_internal.dead_letter ADD round int;
ALTER TABLE jobq_internal.history_far ADD round int;
DO $do$
BEGIN
	FOR n IN 0 .. 31 LOOP
		EXECUTE format('ALTER TABLE jobq_internal.%I ADD round int', 'history_' || n);
	END LOOP;
	EXECUTE (
		SELECT 'CREATE OR REPLACE VIEW jobq_internal.history AS ' || string_agg(
			format('SELECT %s AS part, h.* FROM jobq_internal.%I h', n,
				'history_' || CASE n WHEN 32 THEN 'far' ELSE n::text END),
			' UNION ALL ' ORDER BY n)
		FROM generate_series(0, 32) n);
END
$do$;
ALTER TABLE jobq_internal.step DROP CONSTRAINT well_formed, ADD CONSTRAINT well_formed CHECK (
	kind IN ('p', 's', 'a', 'i', 'm', 'k', 'w', 'c', 'l') AND outcome IN ('s', 't'));
ALTER TYPE jobq.delivery ADD ATTRIBUTE round int;

--
-- Functions and views
--

CREATE FUNCTION jobq.continue_as_new(job_id bigint, token bigint, payload jsonb DEFAULT NULL,
	delay interval DEFAULT NULL, headers jsonb DEFAULT NULL)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_continue_as_new';
CREATE FUNCTION jobq._step(job_id bigint, token bigint, name text, result jsonb, replace boolean)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_step_with_status';
CREATE FUNCTION jobq._start_step(job_id bigint, token bigint, name text, starts int,
		max_attempts int)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_start_step';
CREATE FUNCTION jobq._write_many(job_ids bigint[], tokens bigint[], results jsonb,
		lock_timeout int, writes jsonb)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_write_many';
CREATE FUNCTION jobq._spawn(job_id bigint, token bigint, step text, jobs jsonb)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_spawn_with_status';
CREATE FUNCTION jobq._discarded_child(job_id bigint, token bigint, job_ids bigint[])
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_discarded_child';
CREATE FUNCTION jobq._is_running(tag text)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_is_running';
CREATE FUNCTION jobq._require(ok boolean, message text)
	RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF ok THEN
		RETURN true;
	END IF;
	RAISE object_not_in_prerequisite_state USING MESSAGE = coalesce(message, 'the request failed'),
		DETAIL = 'Nothing was changed.';
END
$$;
CREATE FUNCTION jobq._require_unchanged(request jsonb)
	RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	of_queue text := request ->> 'queue';
	of_group text := request ->> 'group_key';
	subject text;
	actual jsonb;
	change text;
BEGIN
	IF request -> 'seen' IS NULL THEN
		RETURN true;
	ELSIF request ? 'job_id' THEN
		subject := 'job ' || (request ->> 'job_id')::bigint;
		SELECT jsonb_build_object('state', j.state, 'outdated', j.outdated, 'priority', j.priority,
			'start_time', j.run_at, 'finished_at', j.finished_at,
			'payload_hash', CASE current_setting('jobq_web.payloads', true)
				WHEN 'shown' THEN hashtext(j.payload::text) END)
		INTO actual
		FROM jobq.job((request ->> 'job_id')::bigint) j;
	ELSIF request ? 'group_key' THEN
		-- A group with no jobs and no settings has no row.
		subject := format('group "%s"', of_group);
		SELECT jsonb_build_object('paused', coalesce(g.blocked_reason LIKE '%paused', false),
			'blocking_job',
			CASE WHEN g.blocked_reason LIKE 'dead job%' THEN g.head_job_id::text END,
			'weight', g.weight, 'concurrency', g.concurrency, 'rate_limit', g.rate_limit,
			'rate_interval', g.rate_interval)
		INTO actual
		FROM (SELECT) one
			LEFT JOIN jobq.groups g ON g.queue = of_queue AND g.group_key = of_group;
	ELSE
		subject := format('queue "%s"', of_queue);
		SELECT jsonb_build_object('paused', q.paused, 'concurrency', q.concurrency,
			'group_concurrency', q.group_concurrency, 'rate_limit', q.rate_limit,
			'rate_interval', q.rate_interval)
		INTO actual
		FROM jobq.queues q
		WHERE q.queue = of_queue;
	END IF;
	PERFORM jobq._require(actual IS NOT NULL, subject || ' no longer exists');

	SELECT CASE WHEN s.key = 'state' THEN 'is now ' || a.value
		WHEN s.key = 'payload_hash' THEN 'now has a different payload'
		WHEN s.key = 'finished_at' THEN 'has been retried in the meantime'
		WHEN s.key = 'blocking_job' THEN
			coalesce('is now blocked by job ' || a.value, 'is no longer blocked')
		WHEN a.value = 'true' THEN 'is now ' || s.key
		WHEN a.value = 'false' THEN 'is no longer ' || s.key
		ELSE 'now has a different ' || replace(s.key, '_', ' ') END
	INTO change
	FROM jsonb_each(request -> 'seen') s, LATERAL (SELECT actual ->> s.key) a (value)
	WHERE s.value @> (actual -> s.key) IS NOT TRUE
	ORDER BY s.key <> 'state'
	LIMIT 1;
	RETURN jobq._require(NOT FOUND, subject || ' ' || change);
END
$$;
CREATE FUNCTION jobq._can_rerun(job_id bigint)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_can_rerun';
DO $do$
DECLARE
	names text := 'jobq.continue_as_new, jobq._step, jobq._start_step, jobq._spawn,
		jobq._discarded_child, jobq._is_running, jobq._require, jobq._require_unchanged,
		jobq._write_many, jobq._can_rerun';
BEGIN
	CALL jobq_internal.restrict_to_owner('ROUTINE', names);
	EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO PUBLIC', names);
END
$do$;

CALL jobq_internal.extend_signature('jobq.job', $$
	(job_id bigint)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, group_key text, attempt int,
		max_attempts int, enqueued_at timestamptz, last_error text, payload jsonb, worker text,
		run_at timestamptz, started_at timestamptz, finished_at timestamptz, result jsonb,
		progress jsonb, priority int, headers jsonb, lease_expires_at timestamptz,
		failures jsonb, deadline_at timestamptz, unique_key text, expires_at timestamptz,
		group_seq bigint, crashes int, cost int, outdated boolean, round int)$$);
CALL jobq_internal.extend_signature('jobq.list_jobs', $$
	(queue text, state text DEFAULT 'all', start_after text DEFAULT NULL,
	name text DEFAULT NULL, group_key text DEFAULT NULL, has jsonb DEFAULT NULL,
	has_text text DEFAULT NULL, error_kind text DEFAULT NULL, max_jobs int DEFAULT 50)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, group_key text, attempt int,
		max_attempts int, enqueued_at timestamptz, last_error text, payload jsonb, worker text,
		run_at timestamptz, started_at timestamptz, finished_at timestamptz, result jsonb,
		progress jsonb, priority int, headers jsonb, lease_expires_at timestamptz,
		failures jsonb, deadline_at timestamptz, unique_key text, expires_at timestamptz,
		group_seq bigint, crashes int, cost int, outdated boolean, next text, round int)$$);
CALL jobq_internal.extend_signature('jobq._list_jobs', $$
	(queue text, state text DEFAULT 'all', start_after text DEFAULT NULL,
	name text DEFAULT NULL, group_key text DEFAULT NULL, has jsonb DEFAULT NULL,
	has_text text DEFAULT NULL, error_kind text DEFAULT NULL, max_jobs int DEFAULT 50,
	has_fields jsonb DEFAULT NULL, problem text DEFAULT NULL, except_errors text[] DEFAULT NULL,
	unnamed boolean DEFAULT NULL, name_or_key text DEFAULT NULL)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, group_key text, attempt int,
		max_attempts int, enqueued_at timestamptz, last_error text, payload jsonb, worker text,
		run_at timestamptz, started_at timestamptz, finished_at timestamptz, result jsonb,
		progress jsonb, priority int, headers jsonb, lease_expires_at timestamptz,
		failures jsonb, deadline_at timestamptz, unique_key text, expires_at timestamptz,
		group_seq bigint, crashes int, cost int, outdated boolean, next text, round int)$$);
CALL jobq_internal.extend_signature('jobq.release', $$
	(job_id bigint, token bigint, delay interval DEFAULT '0',
	reason text DEFAULT NULL, no_handler boolean DEFAULT false,
	no_transaction boolean DEFAULT false)
	RETURNS text$$);
CALL jobq_internal.extend_signature('jobq.release_many', $$
	(job_ids bigint[], tokens bigint[], delay interval DEFAULT '0',
	reason text DEFAULT NULL, no_handler boolean DEFAULT false,
	no_transaction boolean DEFAULT false)
	RETURNS TABLE (job_id bigint, status text)$$);
CALL jobq_internal.extend_signature('jobq.metric_values', $$
	()
	RETURNS TABLE (name text, queue text, le float8, value float8, kind text, severity text)$$);
CALL jobq_internal.extend_signature('jobq_internal.outboxes', $$
	()
	RETURNS TABLE (name text, role text, enabled boolean, connected boolean, errors bigint,
		started timestamptz, busy_since timestamptz, needs_resend boolean, synchronous boolean)$$);
CREATE OR REPLACE FUNCTION jobq_internal.outboxes()
	RETURNS TABLE (name text, role text, enabled boolean, connected boolean, errors bigint,
		started timestamptz, busy_since timestamptz, needs_resend boolean, synchronous boolean)
	LANGUAGE sql STABLE ROWS 1 SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
SELECT s.subname::text, o.role::text, s.subenabled, w.pid IS NOT NULL,
	coalesce(e.apply_error_count, 0), a.backend_start,
	CASE a.state WHEN 'active' THEN a.state_change END,
	CASE WHEN NOT pg_is_in_recovery()
		THEN o.timeline <> left(pg_walfile_name(pg_current_wal_lsn()), 8) END IS TRUE,
	o.synchronous
FROM pg_subscription s
	JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database()
	LEFT JOIN jobq_internal.outbox_sender o ON o.name = s.subname
	-- A subscription that isn't replicating the outbox table does not count as connected.
	LEFT JOIN pg_subscription_rel r
		ON r.srsubid = s.oid AND r.srrelid = 'jobq.outbox'::regclass AND r.srsubstate = 'r'
	LEFT JOIN pg_stat_subscription w
		ON w.subid = r.srsubid AND w.relid IS NULL AND w.received_lsn IS NOT NULL
	LEFT JOIN pg_stat_subscription_stats e ON e.subid = s.oid
	LEFT JOIN pg_stat_activity a ON a.pid = w.pid
WHERE s.subpublications @> '{jobq_outbox}';
END;

CREATE OR REPLACE FUNCTION jobq_internal.enqueue_received(o jobq.outbox) RETURNS jobq.outbox
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
	SET DateStyle = 'ISO, YMD' SET IntervalStyle = postgres SET TimeZone = 'UTC'
AS $$
DECLARE
	own_role text := current_setting('role');
	sender_role text := (SELECT s.role FROM jobq_internal.outbox_sender s WHERE s.name = o.sender);
	on_conflict text := coalesce(o.options ->> 'on_conflict', 'keep');
	has_window boolean := o.options ?& '{unique_key,unique_for}' AND on_conflict = 'keep';
	unique_for interval;
	after bigint[];
	began timestamptz := jobq.clock();
	hint text;
BEGIN
	IF sender_role IS NULL THEN
		RAISE EXCEPTION 'no role is configured for outbox "%"',
			o.sender USING ERRCODE = 'undefined_object';
	END IF;
	IF o.options ? 'batch' THEN
		RAISE EXCEPTION 'batches are not supported through an outbox'
			USING ERRCODE = 'feature_not_supported';
	END IF;
	IF o.options ?| '{group_key,unique_key}' THEN
		PERFORM jobq_internal.check_received_order(o, sender_role);
	END IF;
	unique_for := o.options ->> 'unique_for';
	IF has_window THEN
		SELECT w.job_id INTO o.job_id
		FROM (
			SELECT * FROM jobq.outbox w
			WHERE hashtext(w.options ->> 'unique_key') = hashtext(o.options ->> 'unique_key')
				AND w.error IS NULL AND w.options IS NOT NULL
				AND w.options -> 'unique_key' = o.options -> 'unique_key' AND w.queue = o.queue
				AND w.sender IN (SELECT s.name FROM jobq_internal.outbox_sender s
					WHERE s.role = sender_role)
			ORDER BY w.enqueued_at DESC LIMIT 1) w
		WHERE w.enqueued_at + (w.options ->> 'unique_for')::interval > o.enqueued_at
			-- A job with another name is not a duplicate, so leave it to enqueue().
			AND (w.options ->> 'name' <> o.options ->> 'name') IS NOT TRUE
			-- A reservation that has gone before its time was released by deleting its job.
			AND (w.enqueued_at + (w.options ->> 'unique_for')::interval <= clock_timestamp()
				OR EXISTS (
					SELECT FROM jobq_internal.unique_window r
						JOIN jobq_internal.queue q ON q.id = r.queue_id
					WHERE q.name = o.queue AND r.unique_key = o.options ->> 'unique_key'
						AND r.job_id = w.job_id));
		IF FOUND THEN
			SELECT NULL, NULL, NULL, NULL INTO o.payload, o.headers, o.options, o.error;
			RETURN o;
		END IF;
		IF unique_for > '0' THEN
			unique_for := o.enqueued_at + unique_for - clock_timestamp();
			unique_for := CASE WHEN unique_for >= '1 ms' THEN unique_for END;
		END IF;
	END IF;
	IF o.options ? 'after' THEN
		SELECT array_agg((
			SELECT b.job_id FROM jobq.outbox b JOIN jobq_internal.outbox_sender s
				ON s.name = b.sender
			WHERE b.source = o.source AND b.id = a::bigint AND s.role = sender_role
			ORDER BY b.enqueued_at DESC LIMIT 1))
		INTO after
		FROM jsonb_array_elements_text(o.options -> 'after') a;
		IF array_position(after, NULL) IS NOT NULL THEN
			RAISE EXCEPTION 'outbox job % in "after" is unknown, or was rejected',
				o.options -> 'after' ->> array_position(after, NULL) - 1
				USING ERRCODE = 'undefined_object';
		END IF;
	END IF;
	PERFORM set_config('role', sender_role, true);
	o.job_id := jobq._enqueue_json(o.queue, o.payload,
		coalesce(o.options - 'expires_at', '{}') || jsonb_build_object('headers', o.headers,
			'on_conflict', on_conflict, 'unique_for', unique_for, 'after', after)
		-- A job that expired in transit is still enqueued, and then expires in the normal way.
		|| CASE WHEN o.options ? 'expires_at' THEN jsonb_build_object('expires_in',
				greatest((o.options ->> 'expires_at')::timestamptz - clock_timestamp(), '1 ms'))
			ELSE '{}' END);
	PERFORM set_config('role', own_role, true);
	o.options := (
		SELECT jsonb_strip_nulls(jsonb_build_object('unique_key', j.unique_key,
			'unique_for', o.options -> 'unique_for', 'name', j.name))
		FROM jobq_internal.job j WHERE has_window AND j.id = o.job_id AND j.created >= began);
	SELECT NULL, NULL, NULL INTO o.payload, o.headers, o.error;
	RETURN o;
EXCEPTION WHEN OTHERS THEN
	-- Record errors caused by the job itself, so that one bad job doesn't stall replication.
	-- Rethrow anything else, such as a full disk, so that the transaction is retried.
	IF left(SQLSTATE, 2) NOT IN ('0A', '22', '23', '42', '54', 'JQ') THEN
		RAISE;
	END IF;
	RAISE WARNING 'outbox job % from database % was rejected: %', o.id, o.source, SQLERRM
		USING HINT = 'Fix the problem, then call jobq.retry_outbox().';
	GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
	o.error := concat(SQLERRM, E'\nHINT: ' || nullif(hint, ''));
	RETURN o;
END
$$;

CREATE OR REPLACE FUNCTION jobq_internal.receive_job() RETURNS trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	subscription text := (
		SELECT s.subname FROM pg_stat_get_subscription(NULL) w
			JOIN pg_subscription s ON s.oid = w.subid
		WHERE w.pid = pg_backend_pid() AND s.subpublications @> '{jobq_outbox}');
	sender_role text;
BEGIN
	-- Allow changes that don't come from an outbox subscription, such as those made by a restore,
	-- by whole-database replication or by jobq itself.
	IF subscription IS NULL THEN
		RETURN CASE TG_OP WHEN 'DELETE' THEN OLD ELSE NEW END;
	END IF;
	IF TG_OP <> 'INSERT' THEN
		RAISE EXCEPTION 'outbox "%" sent %, but only INSERT is allowed', subscription, TG_OP
			USING ERRCODE = 'insufficient_privilege',
			HINT = 'Set publish = ''insert'' on the outbox''s publication.';
	END IF;
	SELECT s.role INTO sender_role FROM jobq_internal.outbox_sender s WHERE s.name = subscription;
	IF NOT FOUND THEN
		RAISE EXCEPTION 'no role is configured for outbox "%"', subscription
			USING ERRCODE = 'undefined_object', HINT = 'Call jobq.receive_outbox() to assign a '
				'role.';
	END IF;
	-- Don't let a disabled clone of this server consume jobs that are meant for the original.
	IF NOT current_setting('jobq.enabled')::boolean THEN
		RAISE EXCEPTION 'cannot receive outbox jobs because jobq.enabled is off'
			USING ERRCODE = 'object_not_in_prerequisite_state';
	END IF;
	-- Overwrite any values that the sender supplied for these columns.
	NEW.sender := subscription;
	NEW.received_at := clock_timestamp();
	NEW.job_id := NULL;
	-- publish_outbox() marks a resend with ID 0, which is not a job.
	PERFORM jobq_internal.prepare_for_failover(NEW, is_resend => NEW.id = 0);
	IF NEW.id = 0 OR EXISTS (
		SELECT FROM jobq.outbox o JOIN jobq_internal.outbox_sender s ON s.name = o.sender
		WHERE o.source = NEW.source AND o.id = NEW.id AND o.enqueued_at = NEW.enqueued_at
			AND s.role = sender_role)
	THEN
		RETURN NULL;
	END IF;
	-- The scheduler deletes received rows after 30 days (see trim_history.c), so we can't tell
	-- whether an older job is a duplicate.
	IF NEW.enqueued_at < NEW.received_at - interval '30 days' THEN
		NEW.error := 'the job is older than 30 days, so it may be a duplicate';
		RETURN NEW;
	END IF;
	RETURN jobq_internal.enqueue_received(NEW);
END
$$;

CREATE OR REPLACE FUNCTION jobq.receive_outbox(connection text, role text,
	name text DEFAULT 'jobq_outbox')
	RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	previous jobq_internal.outbox_sender;
BEGIN
	PERFORM jobq.metrics(); -- raises an error if jobq is not usable in this database
	IF connection IS NULL OR role IS NULL OR name IS NULL THEN
		RAISE EXCEPTION 'connection, role and name must not be null'
			USING ERRCODE = 'null_value_not_allowed';
	END IF;
	IF name !~ '^jobq_outbox[a-z0-9_]{0,52}$' THEN
		RAISE EXCEPTION 'invalid outbox name "%"', name
			USING ERRCODE = 'invalid_parameter_value',
			HINT = 'The name must start with "jobq_outbox" and consist of at most 63 lowercase '
				'letters, digits, and underscores.';
	END IF;
	DELETE FROM jobq_internal.outbox_sender s WHERE s.name = receive_outbox.name
		RETURNING s.* INTO previous;
	IF NOT EXISTS (SELECT FROM pg_roles r WHERE r.rolname::text = role) THEN
		RAISE EXCEPTION 'role "%" does not exist', role
			USING ERRCODE = 'undefined_object',
			HINT = 'Create a role for the application, and grant it access with '
				'jobq.grant_queue().';
	END IF;
	INSERT INTO jobq_internal.outbox_sender
		VALUES (name, role, previous.timeline, previous.synchronous);
	IF EXISTS (
		SELECT FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
		WHERE s.subname = name AND d.datname = current_database())
	THEN
		-- Detach the slot first, so that DROP SUBSCRIPTION doesn't contact the publisher and can
		-- run inside a transaction.
		EXECUTE format('ALTER SUBSCRIPTION %I DISABLE', name);
		EXECUTE format('ALTER SUBSCRIPTION %I SET (slot_name = NONE)', name);
		EXECUTE format('DROP SUBSCRIPTION %I', name);
	END IF;
	-- Disable the initial table copy and streaming of in-progress transactions, since neither
	-- preserves the order of the jobs. publish_outbox() resends the existing rows in order.
	EXECUTE format('CREATE SUBSCRIPTION %I CONNECTION %L PUBLICATION jobq_outbox'
		' WITH (create_slot = false, slot_name = %L, copy_data = false, streaming = off)',
		name, connection, name);
END
$$;

CREATE OR REPLACE FUNCTION jobq.schedule(name text, cron text, queue text,
	payload jsonb DEFAULT '{}',
	timezone text DEFAULT 'UTC', missed text DEFAULT 'last', overlap text DEFAULT 'allow',
	jitter interval DEFAULT NULL, enabled boolean DEFAULT true, on_conflict text DEFAULT 'replace',
	job_name text DEFAULT NULL, priority int DEFAULT NULL, expires_in interval DEFAULT NULL,
	max_attempts int DEFAULT NULL, timeout interval DEFAULT NULL, cost int DEFAULT NULL,
	headers jsonb DEFAULT NULL, group_key text DEFAULT NULL)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_schedule';

CREATE OR REPLACE VIEW jobq.status WITH (security_barrier) AS
WITH problem AS MATERIALIZED (
	SELECT p.kind, p.queue, p.ordinality FROM jobq.problems() WITH ORDINALITY p
)
SELECT q.queue,
	CASE WHEN u.watches THEN coalesce(p.kind, CASE
		WHEN q.paused THEN 'paused'
		WHEN q.oldest_ready_age >= interval '1 min' THEN 'waiting'
		ELSE 'ok' END) END AS condition,
	q.ready,
	q.active,
	q.dead,
	q.oldest_ready_age,
	CASE WHEN u.watches THEN coalesce(w.workers, 0) END AS workers
FROM jobq.queues q
	CROSS JOIN LATERAL (SELECT q.privileges && '{read,consume,manage}'
		OR pg_has_role('pg_monitor', 'USAGE')) u (watches)
	LEFT JOIN LATERAL (SELECT p.kind
		FROM problem p
		WHERE u.watches AND (p.queue = q.queue
			OR p.kind IN ('disabled', 'not_adopted', 'stalled_commit', 'standby'))
		ORDER BY p.ordinality
		LIMIT 1) p ON true
	LEFT JOIN (SELECT w.queue, count(*) AS workers
		FROM jobq.workers w
		WHERE w.state <> 'silent' AND (w.jobs > 0 OR w.library IS DISTINCT FROM 'executor')
		GROUP BY w.queue) w ON w.queue = q.queue
ORDER BY q.queue;

CREATE OR REPLACE VIEW jobq_internal.job_full AS
SELECT u.job_id, u.queue, u.state, u.name, u.priority, u.group_key, u.attempt,
	-- Keep this in sync with src/jobs/attempts.h. History rows already store the final value.
	greatest(coalesce(u.max_attempts, u.queue_attempts) + coalesce(u.free_attempts, 0),
		CASE WHEN u.finished IS NULL THEN u.attempt + (u.state <> 'active')::int END)
		AS max_attempts,
	u.run_at, u.lease_until, u.worker,
	-- A waiting job shows the progress of the attempt that it will resume.
	coalesce(u.progress, (
		SELECT p.value FROM jobq_internal.step p
		WHERE u.finished IS NULL AND p.job_id = u.job_id AND p.kind = 'p' AND p.name = ''
			AND p.attempt = u.attempt + (u.state <> 'active')::int)) AS progress,
	u.last_error, u.created,
	u.started, u.finished, u.payload, u.headers, u.result,
	coalesce(u.failures, (
		SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'started_at', f.started,
			'finished_at', f.at, 'worker', f.worker, 'error', f.error) ORDER BY f.attempt)
		FROM jobq_internal.failure f WHERE f.job_id = u.job_id)) AS failures,
	u.deadline, u.reason, u.outdated, u.queue_id, u.unique_key, u.expires, u.enqueued_by,
	u.group_seq, coalesce(u.crashes, 0) AS crashes, coalesce(u.cost, 1) AS cost,
	coalesce(u.round, 1) AS round
FROM (
	-- New jobs, which have never been attempted and so have no failures.
	SELECT j.id AS job_id, j.queue_id, 'ready'::text AS state, j.name, j.priority::int AS priority,
		j.group_key, r.attempt, j.max_attempts, j.free_attempts, NULL::timestamptz AS run_at,
		NULL::timestamptz AS lease_until, NULL::text AS worker, NULL::jsonb AS progress,
		NULL::text AS last_error, j.created, NULL::timestamptz AS started,
		NULL::timestamptz AS finished, j.payload, j.headers, NULL::jsonb AS result,
		'[]'::jsonb AS failures, NULL::timestamptz AS deadline, NULL::text AS reason,
		false AS outdated, j.unique_key, j.expires, j.enqueued_by,
		NULL::bigint AS group_seq, j.crashes, j.cost,
		q.name AS queue, q.max_attempts AS queue_attempts, j.round
	FROM jobq_internal.job j
		JOIN jobq_internal.ready r ON r.queue_id = j.queue_id AND r.lane = 1
			AND r.priority = j.priority
			AND r.seq = j.id
		LEFT JOIN jobq_internal.queue q ON q.id = r.queue_id
	UNION ALL
	-- Requeued jobs and suspected poison jobs.
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key, r.attempt,
		j.max_attempts, j.free_attempts, NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.job j
		JOIN jobq_internal.ready r ON r.job_id = j.id AND r.lane IN (0, 4)
		LEFT JOIN jobq_internal.queue q ON q.id = r.queue_id
	UNION ALL
	-- Jobs in a group's backlog. Their state does not depend on whether the group can run.
	SELECT j.id, j.queue_id, s.state, j.name, j.priority::int, j.group_key, n.attempt,
		j.max_attempts, j.free_attempts, nullif(n.not_before, '9999-01-01Z'),
		NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, n.group_seq, j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.job j
		JOIN jobq_internal.group_backlog n ON n.job_id = j.id
		JOIN (SELECT text 'ready' UNION ALL SELECT text 'delayed' UNION ALL SELECT text 'suspended')
			s (state) ON s.state = CASE WHEN n.not_before IS NULL THEN 'ready'
				WHEN n.suspended THEN 'suspended' ELSE 'delayed' END
		LEFT JOIN jobq_internal.job_group g ON g.id = n.group_id
		LEFT JOIN jobq_internal.queue q ON q.id = g.queue_id
	UNION ALL
	-- Jobs that will join a backlog at commit. They have no ticket yet, so we derive the attempt
	-- count from their failure records.
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key,
		greatest((SELECT max(f.attempt) FROM jobq_internal.failure f WHERE f.job_id = j.id), 0),
		j.max_attempts, j.free_attempts, NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.joining() g (job_id)
		JOIN jobq_internal.job j ON j.id = g.job_id
		LEFT JOIN jobq_internal.queue q ON q.id = j.queue_id
	UNION ALL
	SELECT j.id, j.queue_id, s.state, j.name, j.priority::int, j.group_key, d.attempt,
		j.max_attempts, j.free_attempts,
		CASE WHEN d.visible_at < '9999-01-01Z' THEN d.visible_at END, NULL, NULL,
		NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.job j
		JOIN jobq_internal.delayed d ON d.job_id = j.id
		LEFT JOIN jobq_internal.queue q ON q.id = d.queue_id
		JOIN (SELECT false, text 'delayed' UNION ALL SELECT true, text 'suspended')
			s (suspended, state) ON s.suspended = coalesce(d.suspended, false)
	WHERE d.visible_at < 'infinity' OR d.suspended
	UNION ALL
	-- Pending jobs. A separate branch lets queries read these without scanning the delayed jobs,
	-- and vice versa.
	SELECT j.id, j.queue_id, 'pending', j.name, j.priority::int, j.group_key, d.attempt,
		j.max_attempts, j.free_attempts, j.run_at, NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.job j
		JOIN jobq_internal.delayed d ON d.job_id = j.id
		LEFT JOIN jobq_internal.queue q ON q.id = d.queue_id
	WHERE d.visible_at = 'infinity' AND d.suspended IS NOT TRUE
	UNION ALL
	-- Active jobs. The join filters out entries in job_ids that have finished or left the lease.
	SELECT j.id, j.queue_id, 'active', j.name, j.priority::int, j.group_key,
		l.attempts[array_position(l.job_ids, j.id)], j.max_attempts, j.free_attempts,
		NULL, jobq_internal.lease_expiry(l.token, l.lease_until), l.worker,
		CASE WHEN l.session < 0 THEN jobq_internal.handler_progress(j.id, l.token) END,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, l.started, NULL, j.payload, j.headers, NULL, NULL,
		nullif(l.deadline, 'infinity'), NULL,
		l.cancel >> (array_position(l.job_ids, j.id) - 1) & 1 = 1
			OR j.outdated IS TRUE OR j.cancel_requested IS TRUE,
		j.unique_key, j.expires, j.enqueued_by,
		l.group_seqs[array_position(l.job_ids, j.id)], j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.live_lease l
		-- IS NOT TRUE keeps the planner from scanning the lease index by token once per job.
		JOIN jobq_internal.job j ON j.id = ANY (l.job_ids) AND (j.left_token >= l.token) IS NOT TRUE
		LEFT JOIN jobq_internal.queue q ON q.id = l.queue_id
	UNION ALL
	SELECT h.id, h.queue_id, s.state, h.name, h.priority::int, h.group_key, h.attempt,
		h.max_attempts, 0, NULL, NULL, h.worker, h.progress,
		h.failures -> -1 ->> 'error', h.created, h.started, h.finished, h.payload, h.headers,
		h.result, h.failures, NULL, NULL, false, h.unique_key, NULL,
		h.enqueued_by, NULL, h.crashes, h.cost,
		q.name, q.max_attempts, h.round
	FROM jobq_internal.history h
		JOIN (SELECT "char" 'c', text 'completed' UNION ALL SELECT "char" 'x', text 'cancelled'
			UNION ALL SELECT "char" 'e', text 'expired')
			s (code, state) ON s.code = h.state
		LEFT JOIN jobq_internal.queue q ON q.id = h.queue_id
	UNION ALL
	SELECT d.id, d.queue_id, 'dead', d.name, d.priority::int, d.group_key, d.attempt,
		d.max_attempts, d.free_attempts, NULL, NULL, d.worker, NULL,
		d.last_error, d.created, d.started, d.died, d.payload, d.headers,
		NULL, d.failures, NULL, d.reason, d.outdated, d.unique_key, NULL,
		d.enqueued_by, NULL, d.crashes, d.cost,
		q.name, q.max_attempts, d.round
	FROM jobq_internal.dead_letter d
		LEFT JOIN jobq_internal.queue q ON q.id = d.queue_id
) u;

CREATE OR REPLACE VIEW jobq.jobs WITH (security_barrier) AS
SELECT j.job_id, j.queue, j.state, j.name, j.group_key, j.attempt, j.max_attempts,
	j.created AS enqueued_at,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN j.last_error END AS last_error,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN j.payload END AS payload,
	j.worker, j.run_at, j.started AS started_at, j.finished AS finished_at,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN j.result END AS result,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN j.progress END AS progress,
	j.priority,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN j.headers END AS headers,
	j.lease_until AS lease_expires_at, j.unique_key, j.expires AS expires_at, j.group_seq,
	j.crashes, j.cost, j.outdated, j.round
FROM jobq_internal.job_full j
WHERE jobq_internal.may_read(j.queue_id, j.enqueued_by);

CREATE OR REPLACE VIEW jobq_internal.dead_letter_kind AS
SELECT d.id, d.created, d.died, d.queue_id, d.attempt, d.max_attempts, d.priority, d.timeout,
	d.expires, d.reason, d.last_error, d.name, d.group_key, d.unique_key, d.payload, d.headers,
	d.failures, d.outdated, d.enqueued_by, d.token, d.started, d.worker, d.group_lease, d.batch,
	d.steps, d.crashes, d.free_attempts, d.cost, d.log, d.dependent, d.awaited, d.left_token,
	jobq._error_kind(coalesce(d.last_error, d.reason)) COLLATE "C" AS kind
FROM jobq_internal.dead_letter d;

CREATE OR REPLACE VIEW jobq.schedules AS
SELECT s.name,
	s.queue,
	s.cron,
	s.timezone,
	CASE WHEN NOT s.enabled THEN 'disabled'
		WHEN s.next_run IS NOT NULL THEN 'active'
		WHEN s.finished THEN 'finished'
		ELSE 'broken' END AS state,
	s.next_run AS next_run_at,
	s.last_run AS last_run_at,
	coalesce((SELECT o.state FROM jobq_internal.last_outcome o WHERE o.negated_id = -s.last_job),
		(SELECT j.state FROM jobq.job(s.last_job) j)) AS last_job_state,
	(SELECT o.error FROM jobq_internal.last_outcome o WHERE o.negated_id = -s.last_job)
		AS last_job_error,
	s.last_job AS last_job_id,
	s.last_outcome,
	CASE WHEN jobq_internal.may_read(s.queue_id) THEN s.last_error END AS last_error,
	s.missed,
	s.overlap,
	(s.options ->> 'name') COLLATE "C" AS job_name,
	(s.options ->> 'priority')::int AS priority,
	(s.options ->> 'max_attempts')::int AS max_attempts,
	CASE WHEN jobq_internal.may_read(s.queue_id) THEN s.payload END AS payload,
	s.owner::text,
	s.created AS created_at,
	s.changed AS changed_at,
	s.paused,
	(s.options ->> 'group_key') COLLATE "C" AS group_key,
	(s.options ->> 'timeout')::interval AS timeout,
	(s.options ->> 'expires_in')::interval AS expires_in,
	CASE WHEN jobq_internal.may_read(s.queue_id) THEN nullif(s.options -> 'headers', 'null') END
		AS headers,
	s.jitter,
	(s.options ->> 'cost')::int AS cost
FROM jobq_internal.readable_schedule s;

CREATE OR REPLACE VIEW jobq.schedule_runs AS
SELECT r.schedule, r.instant AS scheduled_at, r.outcome, r.job_id, r.at,
	CASE WHEN jobq_internal.may_read(r.queue_id) THEN r.detail END AS detail,
	coalesce((SELECT o.state FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id),
		(SELECT j.state FROM jobq.job(r.job_id) j)) AS job_state,
	(SELECT o.error FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id) AS job_error,
	r.queue
FROM jobq_internal.readable_run r;

CREATE VIEW jobq_internal.unrunnable_job AS
SELECT j.id, j.name, j.created, j.returned, j.no_handler, j.group_key
FROM jobq_internal.job j
WHERE (j.no_handler OR j.no_transaction) AND j.run_at = ANY (ARRAY(
	SELECT d.visible_at FROM jobq_internal.delayed d WHERE d.job_id = j.id
	UNION ALL
	SELECT r.since FROM jobq_internal.ready r WHERE r.job_id = j.id AND r.lane <> 1
	UNION ALL
	SELECT greatest(b.since, b.not_before) FROM jobq_internal.group_backlog b
	WHERE b.job_id = j.id));
CALL jobq_internal.restrict_to_owner('TABLE', 'jobq_internal.unrunnable_job');

CALL jobq_internal.extend_signature('jobq_internal.job_page', $$
	(of_queue int, in_state text, start_after text,
	with_name text, in_group text, has jsonb, has_text text, of_kind text, max_jobs int,
	has_fields jsonb, of_problem text, except_errors text[], unnamed boolean, name_or_key text,
	reported_dead_jobs bigint[])
	RETURNS TABLE (job_id bigint, token bigint, enqueued_at timestamptz, next text)$$);
CREATE OR REPLACE FUNCTION jobq_internal.job_page(of_queue int, in_state text, start_after text,
	with_name text, in_group text, has jsonb, has_text text, of_kind text, max_jobs int,
	has_fields jsonb, of_problem text, except_errors text[], unnamed boolean, name_or_key text,
	reported_dead_jobs bigint[])
	RETURNS TABLE (job_id bigint, token bigint, enqueued_at timestamptz, next text)
	LANGUAGE sql STABLE
BEGIN ATOMIC
WITH walk AS (
	SELECT p.part, w.key, w.at, w.a, w.b, w.id, w.token, w.created,
		w.id IS NOT NULL AND coalesce(extra.n, 0) = 0
			AND (with_name IS NULL OR w.name = with_name)
			AND (unnamed IS NOT TRUE OR w.name IS NULL)
			AND (name_or_key IS NULL OR name_or_key IN (w.name, w.unique_key))
			AND (in_group IS NULL OR w.group_key = in_group)
			AND CASE WHEN of_problem IS NULL THEN true
				WHEN of_problem IN ('no_handler', 'no_transaction') THEN EXISTS (
					SELECT FROM jobq_internal.unrunnable_job u
					WHERE u.id = w.id AND (u.no_handler IS TRUE) = (of_problem = 'no_handler')
					OFFSET 0)
				WHEN of_problem = 'retrying_jobs' THEN EXISTS (
					SELECT FROM jobq_internal.job j
					WHERE j.id = w.id AND coalesce(j.free_attempts, 0) < (
						SELECT max(f.attempt) FROM jobq_internal.failure f WHERE f.job_id = j.id)
					OFFSET 0)
				WHEN of_problem = 'dead_jobs' THEN w.id NOT IN (SELECT unnest(reported_dead_jobs))
					AND EXISTS (
						SELECT FROM jobq_internal.dead_letter_kind d
						WHERE d.id = w.id AND (NOT d.outdated OR d.reason = 'expired') IS TRUE
							AND ('error ' || hashtext(d.kind)::oid = ANY (except_errors))
								IS NOT TRUE
						OFFSET 0) END
			AND (has IS NULL OR w.payload @> has)
			AND (has_fields IS NULL OR NOT EXISTS (
				SELECT FROM jsonb_each_text(has_fields) f
				WHERE f.value IS DISTINCT FROM coalesce(w.payload #>> string_to_array(f.key, '.'),
					w.payload -> 'kwargs' #>> string_to_array(f.key, '.'),
					w.payload -> 'body' -> 1 #>> string_to_array(f.key, '.'))))
			AND (has_text IS NULL OR EXISTS (
				SELECT FROM jsonb_path_query(w.payload,
					'strict $.** ? (@.type() == "string" || @.type() == "number")') v
				WHERE strpos(lower(v #>> '{}'), lower(has_text)) > 0)) AS listed
	FROM jobq_internal.remaining_parts(CASE in_state
			-- For ready jobs, the part number is the lane number.
			WHEN 'ready' THEN CASE WHEN in_group IS NULL THEN ARRAY[0, 1, 2, 4] ELSE ARRAY[2] END
			WHEN 'all' THEN CASE
				WHEN of_problem = 'dead_jobs' THEN ARRAY[9]
				-- The other problems concern unfinished jobs that have been dequeued before.
				WHEN of_problem IS NOT NULL THEN ARRAY[0, 2, 4, 5, 8]
				WHEN in_group IS NULL THEN ARRAY[0, 1, 2, 4, 5, 6, 7, 8, 9, 10]
				ELSE ARRAY[2, 5, 6, 7, 8, 9, 10] END
			WHEN 'delayed' THEN ARRAY[5]
			WHEN 'suspended' THEN ARRAY[6]
			WHEN 'pending' THEN ARRAY[7]
			WHEN 'active' THEN ARRAY[8]
			WHEN 'dead' THEN ARRAY[9]
			ELSE ARRAY[10] END, format('jobs/%s/%s/', of_queue, in_state), start_after) p,
		-- Every row carries its sort keys for the cursor, but id is NULL unless the row represents
		-- a job in the requested state.
		LATERAL (
			SELECT t.key, t.at, t.a, t.b, t.token, j.*
			FROM (
				-- Ready jobs that have no group.
				(SELECT NULL AS key, NULL::timestamptz AS at, r.priority::bigint AS a, r.seq AS b,
					NULL::bigint AS token, r.job_id, r.job_tid
				FROM jobq_internal.ready r
				WHERE p.part IN (0, 1, 4) AND r.queue_id = of_queue AND r.lane = p.part
					AND (r.priority, r.seq) > (coalesce(p.a, -32769), coalesce(p.b, 0))
				ORDER BY r.priority, r.seq)
				UNION ALL
				-- Ready jobs in group backlogs.
				SELECT g.group_key, NULL, g.id, coalesce(n.group_seq, 9223372036854775807), NULL,
					CASE WHEN n.not_before IS NULL THEN n.job_id END, n.job_tid
				FROM (SELECT g.group_key, g.id
						FROM jobq_internal.job_group g
						WHERE p.part = 2 AND g.queue_id = of_queue
							AND g.group_key >= coalesce(in_group, p.key, '')
						ORDER BY g.group_key
						LIMIT CASE WHEN in_group IS NOT NULL THEN 1 END) g
					LEFT JOIN LATERAL (SELECT n.group_seq, n.not_before, n.job_id, n.job_tid
						FROM jobq_internal.group_backlog n
						WHERE n.group_id = g.id AND n.group_seq >
							CASE WHEN g.id = p.a THEN p.b ELSE -9223372036854775808 END
						ORDER BY n.group_seq) n ON true
				WHERE in_group IS NULL OR g.group_key = in_group
				UNION ALL
				-- Delayed, suspended or pending jobs. If the delayed row belongs to a group, we
				-- list the group's first job.
				(SELECT NULL, d.visible_at, NULL, d.job_id, NULL,
					CASE WHEN d.group_id > 0 THEN (
						SELECT CASE WHEN n.not_before IS NOT NULL
							AND (n.suspended IS TRUE) = (p.part = 6) THEN n.job_id END
						FROM jobq_internal.group_backlog n
						WHERE n.group_id = d.group_id AND n.group_seq >=
							CASE d.job_id WHEN d.group_id THEN d.from_group_seq ELSE d.job_id END
						ORDER BY n.group_seq, n.version DESC
						LIMIT 1)
					WHEN (d.suspended IS TRUE) = (p.part = 6) THEN d.job_id END, d.job_tid
				FROM jobq_internal.delayed d
				WHERE p.part IN (5, 6, 7) AND d.queue_id = of_queue
					AND (d.visible_at, d.job_id) > (
						CASE p.part WHEN 7 THEN 'infinity' ELSE coalesce(p.at, '-infinity') END,
						coalesce(p.b, 0))
					AND d.visible_at <=
						CASE p.part WHEN 5 THEN timestamptz '9999-01-01Z' ELSE 'infinity' END
				ORDER BY d.visible_at, d.job_id)
				UNION ALL
				-- Active jobs. Other queues' leases are few, so we skip them without counting them
				-- toward the row limit.
				SELECT NULL, NULL, l.token, i.n, l.token, i.job_id, NULL
				FROM (SELECT l.token, l.job_ids
						FROM jobq_internal.lease l
						WHERE p.part = 8 AND l.token >= coalesce(p.a, 0) AND l.queue_id = of_queue
						ORDER BY l.token) l,
					unnest(l.job_ids) WITH ORDINALITY i (job_id, n)
				WHERE (l.token = p.a AND i.n <= p.b) IS NOT TRUE
			) t
				-- Try job_tid first: it is usually still valid, and saves an index lookup.
				LEFT JOIN LATERAL (SELECT j.id, j.created, j.name, j.group_key, j.unique_key,
						j.payload
					FROM jobq_internal.job j
					WHERE j.ctid = t.job_tid AND (j.id = t.job_id) IS TRUE
					UNION ALL
					SELECT j.id, j.created, j.name, j.group_key, j.unique_key, j.payload
					FROM jobq_internal.job j
					WHERE j.id = t.job_id AND (j.left_token >= t.token) IS NOT TRUE
					LIMIT 1) j ON true
			UNION ALL
			-- Dead jobs.
			(SELECT NULL, d.died, NULL, d.id, NULL, d.id, d.created, d.name, d.group_key,
				d.unique_key, d.payload
			FROM jobq_internal.dead_letter d
			WHERE p.part = 9 AND of_kind IS NULL AND d.queue_id = of_queue
				AND (d.died, d.id) < (coalesce(p.at, 'infinity'), coalesce(p.b, 0))
			ORDER BY d.died DESC, d.id DESC)
			UNION ALL
			-- Dead jobs filtered by error kind, which uses a different index.
			(SELECT NULL, d.died, NULL, d.id, NULL, d.id, d.created, d.name, d.group_key,
				d.unique_key, d.payload
			FROM jobq_internal.dead_letter_kind d
			WHERE p.part = 9 AND d.queue_id = of_queue AND d.kind = of_kind
				AND (d.died, d.id) < (coalesce(p.at, 'infinity'), coalesce(p.b, 0))
			ORDER BY d.died DESC, d.id DESC)
			UNION ALL
			-- Finished jobs.
			(SELECT NULL, NULL, h.id, NULL, NULL,
				CASE WHEN h.state = CASE in_state
						WHEN 'completed' THEN 'c' WHEN 'cancelled' THEN 'x' WHEN 'expired' THEN 'e'
						ELSE h.state END
					THEN h.id END,
				h.created, h.name, h.group_key, h.unique_key, h.payload
			FROM jobq_internal.history h
			-- Avoid writing queue_id = of_queue, which would let the planner use the index on id.
			WHERE p.part = 10 AND h.queue_id >= of_queue
				AND (h.queue_id, h.id) < (of_queue, coalesce(p.a, 9223372036854775807))
			ORDER BY h.queue_id DESC, h.id DESC)
		) w
		-- To bound the cost of a text search, count every 500 bytes of payload as an extra row.
		LEFT JOIN LATERAL (SELECT generate_series(0, octet_length(w.payload::text) / 500)
			WHERE has_text IS NOT NULL) extra (n) ON true
	LIMIT 20000
)
SELECT CASE WHEN w.listed THEN w.id END, w.token, w.created,
	CASE WHEN w.looked = 20000 OR row_number() OVER () = max_jobs
		THEN format('jobs/%s/%s/', of_queue, in_state)
			|| jobq_internal.page_cursor(w.part, w.key, w.at, w.a, w.b) END
FROM (SELECT *, row_number() OVER () AS looked FROM walk) w
WHERE w.listed OR w.looked = 20000
LIMIT max_jobs;
END;

CREATE OR REPLACE FUNCTION jobq_internal.search_rows(word text, seen int[], readable int[])
	RETURNS TABLE (kind text, queue text, key text, job_id bigint)
	LANGUAGE sql STABLE
BEGIN ATOMIC
WITH q AS (
	SELECT q.id, q.name FROM jobq_internal.queue q WHERE q.id = ANY (readable) ORDER BY q.id
)
(SELECT 'queue', q.name, q.name, NULL::bigint
FROM jobq_internal.queue q
WHERE q.id = ANY (seen) AND strpos(q.name, word) > 0
ORDER BY q.id
LIMIT 10)
UNION ALL
(SELECT 'unique_key', q.name, j.unique_key, j.id
FROM q, LATERAL (SELECT j.unique_key, j.id
	FROM jobq_internal.job j
	WHERE j.queue_id = q.id AND j.unique_key >= word AND j.outdated IS NOT TRUE
	ORDER BY j.unique_key
	LIMIT 10) j
WHERE starts_with(j.unique_key, word)
LIMIT 10)
UNION ALL
(SELECT 'dead_key', q.name, d.unique_key, d.id
FROM q, LATERAL (SELECT d.unique_key, d.id
	FROM jobq_internal.dead_letter d
	WHERE d.queue_id = q.id AND d.unique_key >= word AND NOT d.outdated
	ORDER BY d.unique_key
	LIMIT 10) d
WHERE starts_with(d.unique_key, word)
LIMIT 10)
UNION ALL
(SELECT 'reserved_key', q.name, w.unique_key, w.job_id
FROM q, LATERAL (SELECT w.unique_key, w.job_id, w.until
	FROM jobq_internal.unique_window w
	WHERE w.queue_id = q.id AND w.unique_key >= word
	ORDER BY w.unique_key
	LIMIT 10) w
WHERE starts_with(w.unique_key, word) AND w.until > jobq.clock()
LIMIT 10)
UNION ALL
(SELECT 'group', q.name, g.group_key, NULL
FROM q, LATERAL (SELECT g.group_key
	FROM jobq_internal.job_group g
	WHERE g.queue_id = q.id AND g.group_key >= word
	ORDER BY g.group_key
	LIMIT 10) g
WHERE starts_with(g.group_key, word)
LIMIT 10)
UNION ALL
(SELECT 'worker', min((SELECT q.name FROM jobq_internal.queue q WHERE q.id = l.queue_id)), l.worker,
	NULL
FROM (SELECT l.worker, l.queue_id FROM jobq_internal.lease l ORDER BY l.token LIMIT 20000) l
WHERE starts_with(l.worker, word) AND l.queue_id = ANY (readable)
GROUP BY l.worker
LIMIT 10);
END;

CREATE OR REPLACE FUNCTION jobq_internal.timeline_rows(job_id bigint)
	RETURNS TABLE (kind text, name text, attempt int, started_at timestamptz,
		finished_at timestamptz, state text, worker text, error text, result jsonb)
	LANGUAGE sql STABLE ROWS 10
BEGIN ATOMIC
WITH job AS MATERIALIZED (
	SELECT * FROM jobq.job($1)
), failed AS (
	SELECT f.*, CASE WHEN (job.state, job.finished_at) = ('cancelled', f.finished_at)
		THEN 'cancelled' ELSE 'failed' END AS state
	FROM job, jsonb_to_recordset(job.failures)
		f (attempt int, started_at timestamptz, finished_at timestamptz, worker text, error text)
), stored AS (
	-- A wait counts as resolved once its signal arrives, even if the job hasn't read it yet.
	SELECT s.kind::text, coalesce(s.signal, s.name) AS name, s.started, coalesce(m.at, s.at) AS at,
		s.until, CASE WHEN m.at IS NULL THEN s.outcome::text ELSE 's' END AS outcome, s.value
	FROM jobq_internal.step s, job, LATERAL (
		SELECT min(m.at) AS at FROM jobq_internal.step m
		WHERE s.kind = 'w' AND s.outcome IS NULL AND m.job_id = $1 AND m.kind = 'm'
			AND m.wait IS NULL AND m.signal = ANY (s.names) AND m.at <= s.until) m
	WHERE s.job_id = $1 AND s.kind IN ('s', 'w', 'm') AND s.wait IS NULL
		AND (job.finished_at IS NULL OR job.state = 'dead')
	UNION ALL
	SELECT 's', s.key, (s.value ->> 'started')::timestamptz, (s.value ->> 'at')::timestamptz, NULL,
		NULL, s.value -> 'result'
	FROM jobq_internal.dead_letter d, jsonb_each(d.steps) s
	WHERE d.id = $1
	UNION ALL
	SELECT s.*, NULL
	FROM jobq_internal.history h, jsonb_to_recordset(h.steps) s (kind text, name text,
		started timestamptz,
		at timestamptz, until timestamptz, outcome text)
	WHERE h.id = $1
), part AS (
	SELECT 'step' AS kind, s.name, greatest(s.started, lag(s.at) OVER (ORDER BY s.at)) AS started,
		s.at AS ended, 'completed' AS state, s.value
	FROM stored s
	WHERE s.kind = 's'
	UNION ALL
	SELECT 'wait', s.name, s.started,
		CASE w.state WHEN 'signal' THEN s.at WHEN 'timeout' THEN s.until ELSE job.finished_at END,
		w.state, s.value
	FROM stored s, job, LATERAL (SELECT CASE WHEN s.outcome = 's' THEN 'signal'
		WHEN s.outcome = 't' OR s.until <= coalesce(job.finished_at, jobq.clock()) THEN 'timeout'
		ELSE 'waiting' END) w (state)
	WHERE s.kind = 'w'
	UNION ALL
	SELECT 'signal', s.name, s.at, s.at, 'kept', s.value
	FROM stored s
	WHERE s.kind = 'm'
), numbered AS (
	SELECT p.*, coalesce((SELECT min(f.attempt) FROM failed f WHERE f.finished_at >= p.started),
		(SELECT max(f.attempt) + 1 FROM failed f), 1) AS attempt
	FROM part p
), attempt AS (
	SELECT f.attempt, f.started_at AS started, f.finished_at AS ended, f.state, f.worker, f.error
	FROM failed f
	UNION ALL
	SELECT coalesce((SELECT max(f.attempt) + 1 FROM failed f), 1), started_at, finished_at,
		state, worker, NULL
	FROM job
	WHERE state <> 'dead' AND (started_at IS NULL OR started_at NOT IN (
		SELECT f.started_at FROM failed f WHERE f.started_at IS NOT NULL))
)
SELECT * FROM (
	SELECT 'attempt' AS kind, NULL, a.attempt, least(a.started, p.started) AS started, a.ended,
		a.state, a.worker, a.error, NULL::jsonb
	FROM attempt a
		LEFT JOIN (SELECT n.attempt, min(n.started) AS started FROM numbered n
			WHERE n.started <> n.ended IS NOT FALSE GROUP BY n.attempt) p USING (attempt)
	WHERE a.state = 'failed' OR least(a.started, p.started) IS NOT NULL
	UNION ALL
	SELECT n.kind, n.name, n.attempt, n.started, n.ended, n.state, NULL, NULL, n.value
	FROM numbered n
) t
ORDER BY t.attempt, t.kind <> 'attempt', t.started, t.ended;
END;

CREATE OR REPLACE FUNCTION jobq.verify()
	RETURNS TABLE (rule text, detail text)
	LANGUAGE sql STABLE SECURITY DEFINER ROWS 10
	SET search_path = pg_catalog, pg_temp
	SET enable_nestloop = off
	SET jit = off
BEGIN ATOMIC
	WITH RECURSIVE
	-- The state of each live job. Ignore lease entries for jobs that finished or left the lease.
	job_state AS MATERIALIZED (
		SELECT 'ready' AS kind, CASE r.lane WHEN 1 THEN r.seq ELSE r.job_id END AS job_id,
			r.queue_id, r.priority, r.attempt
		FROM jobq_internal.ready r WHERE r.group_id IS NULL
		UNION ALL
		SELECT CASE WHEN d.suspended THEN 'suspended' WHEN d.visible_at = 'infinity' THEN 'pending'
				ELSE 'delayed' END,
			d.job_id, d.queue_id, d.priority, d.attempt
		FROM jobq_internal.delayed d WHERE coalesce(d.group_id, 0) = 0
		UNION ALL
		SELECT 'group_backlog', n.job_id, g.queue_id, n.priority, n.attempt
		FROM jobq_internal.group_backlog n
			LEFT JOIN jobq_internal.job_group g ON g.id = n.group_id
		UNION ALL
		SELECT 'lease', h.job_id, h.queue_id, NULL, h.attempt
		FROM (
			SELECT unnest(l.job_ids) AS job_id, unnest(l.attempts) AS attempt, l.queue_id, l.token
			FROM jobq_internal.lease l) h
			JOIN jobq_internal.job j ON j.id = h.job_id AND (j.left_token >= h.token) IS NOT TRUE
	),
	-- Jobs whose dependency rows the scheduler has not updated yet.
	unresolved AS MATERIALIZED (
		SELECT DISTINCT u.job_id, u.from_job IS NULL AS dependent FROM jobq_internal.unresolved u
		WHERE NOT u.cancels
	),
	-- The next CTEs find jobs that are waiting for other jobs. behind_outgoing lists jobs that must
	-- wait for an outdated job with the same unique key. waiter lists all jobs that are pending, or
	-- are suspended in await().
	behind_outgoing AS (
		SELECT j.id AS job_id, o.id AS leaving
		FROM jobq_internal.job o
			JOIN jobq_internal.job j ON j.queue_id = o.queue_id AND j.unique_key = o.unique_key
			JOIN jobq_internal.queue q ON q.id = o.queue_id
		WHERE o.outdated AND j.id <> o.id
			AND (j.group_key = o.group_key AND q.group_concurrency IS NULL) IS NOT TRUE),
	waiter AS MATERIALIZED (
		SELECT d.job_id FROM jobq_internal.delayed d
		WHERE d.visible_at = 'infinity' AND coalesce(d.group_id, 0) = 0
	),
	-- Dependencies that are keeping a job pending.
	awaited AS MATERIALIZED (
		SELECT d.job_id, d.on_job, d.ended FROM jobq_internal.dependency d
		WHERE d.ended IS NULL OR d.ended IN ('D', 'X', 'E', 'R')
	),
	parallel AS MATERIALIZED (
		SELECT g.id AS group_id
		FROM jobq_internal.job_group g
			JOIN jobq_internal.queue q ON q.id = g.queue_id
		WHERE q.group_concurrency IS NOT NULL
	),
	-- Each group's ticket, or the row that currently takes its place.
	group_ticket AS MATERIALIZED (
		SELECT 'ready' AS kind, r.group_id, r.job_id, r.queue_id, r.from_group_seq, r.leases
		FROM jobq_internal.ready r WHERE r.group_id IS NOT NULL
		UNION ALL
		SELECT 'delayed', d.group_id, d.job_id, d.queue_id, d.from_group_seq, d.leases
		FROM jobq_internal.delayed d
		WHERE d.group_id = d.job_id OR d.group_id <> 0 AND d.from_group_seq <> 0
		UNION ALL
		SELECT 'blocked_group', h.group_id, h.group_id, h.queue_id, h.from_group_seq, NULL
		FROM jobq_internal.blocked_group h
		UNION ALL
		SELECT 'lease', l.group_id, l.group_id, l.queue_id, NULL, NULL
		FROM jobq_internal.lease l
		WHERE l.group_id IS NOT NULL
			AND NOT EXISTS (SELECT FROM parallel p WHERE p.group_id = l.group_id)
		UNION ALL
		SELECT 'group_use', u.group_id, u.group_id, u.queue_id, NULL, NULL
		FROM jobq_internal.group_use u WHERE u.parked
	),
	-- For each parallel group, the actual number of leases and the number according to its
	-- counters.
	parallel_use AS MATERIALIZED (
		SELECT u.group_id, u.queue_id, u.parked, u.partial, u.heads,
			coalesce(l.leases, 0) AS leases, coalesce(r.leases, 0) AS unreconciled,
			greatest(u.started, t.leases) - u.ended AS counted,
			coalesce(s.concurrency, q.group_concurrency) AS concurrency
		FROM jobq_internal.group_use u
			JOIN jobq_internal.job_group g ON g.id = u.group_id
			JOIN jobq_internal.queue q ON q.id = g.queue_id
			LEFT JOIN jobq_internal.group_setting s ON s.queue_id = g.queue_id
				AND s.group_key = g.group_key
			LEFT JOIN group_ticket t ON t.group_id = u.group_id
			LEFT JOIN (SELECT l.group_id, count(*) AS leases FROM jobq_internal.lease l
				GROUP BY l.group_id) l ON l.group_id = u.group_id
			LEFT JOIN (SELECT d.group_id, sum(d.leases) AS leases FROM jobq_internal.delayed d
				WHERE d.group_id <> d.job_id GROUP BY d.group_id) r ON r.group_id = u.group_id
	),
	-- Unfinished jobs in group leases.
	leased AS MATERIALIZED (
		SELECT h.group_id, h.job_id, h.group_seq
		FROM (
			SELECT l.group_id, unnest(l.job_ids) AS job_id, unnest(l.group_seqs) AS group_seq
			FROM jobq_internal.lease l WHERE l.group_id IS NOT NULL) h
			JOIN jobq_internal.job j ON j.id = h.job_id
	),
	leased_group AS (
		SELECT l.group_id, max(l.group_seq) AS last FROM leased l GROUP BY l.group_id
	),
	backlog AS MATERIALIZED (
		SELECT n.group_id, min(n.group_seq) AS first FROM jobq_internal.group_backlog n
		GROUP BY n.group_id
	),
	state_count AS (
		SELECT s.job_id, count(*) AS n,
			count(*) FILTER (WHERE s.kind = 'ready') AS ready,
			count(*) FILTER (WHERE s.kind IN ('delayed', 'suspended')) AS delayed,
			count(*) FILTER (WHERE s.kind = 'pending') AS pending,
			count(*) FILTER (WHERE s.kind = 'lease') AS lease,
			count(*) FILTER (WHERE s.kind = 'group_backlog') AS backlog
		FROM job_state s
		GROUP BY s.job_id
	),
	dead_letter_chain AS (
		SELECT q.id AS start, q.dead_letter_queue AS id
		FROM jobq_internal.queue q WHERE q.dead_letter_queue IS NOT NULL
		UNION
		SELECT c.start, q.dead_letter_queue
		FROM dead_letter_chain c
			JOIN jobq_internal.queue q ON q.id = c.id
		WHERE q.dead_letter_queue IS NOT NULL
	),
	last_block AS MATERIALIZED (
		SELECT s.last_value - CASE WHEN s.is_called THEN 0 ELSE 1 END AS block
		FROM jobq_internal.job_block_seq s
	),
	true_counts AS (
		SELECT q.id AS queue_id, coalesce(s.ready, 0) AS ready, coalesce(s.delayed, 0) AS delayed,
			coalesce(s.pending, 0) AS pending, coalesce(s.active, 0) AS active,
			coalesce(s.suspended, 0) AS suspended, coalesce(d.dead, 0) AS dead
		FROM jobq_internal.queue q
			LEFT JOIN (
				SELECT s.queue_id,
					count(*) FILTER (WHERE s.kind = 'ready') AS ready,
					count(*) FILTER (WHERE s.kind = 'delayed') AS delayed,
					count(*) FILTER (WHERE s.kind = 'pending') AS pending,
					count(*) FILTER (WHERE s.kind = 'suspended') AS suspended,
					count(*) FILTER (WHERE s.kind = 'lease') AS active
				FROM (
					SELECT s.queue_id, CASE WHEN s.kind <> 'group_backlog' THEN s.kind
						WHEN n.job_id IS NULL THEN 'ready'
						WHEN n.suspended THEN 'suspended' ELSE 'delayed' END AS kind
					FROM job_state s
						LEFT JOIN jobq_internal.group_backlog n
							ON n.job_id = s.job_id AND n.not_before IS NOT NULL) s
				GROUP BY s.queue_id) s ON s.queue_id = q.id
			LEFT JOIN (
				SELECT d.queue_id, count(*) AS dead
				FROM jobq_internal.dead_letter d
				GROUP BY d.queue_id) d ON d.queue_id = q.id
	),
	-- Returns a row only if it is safe to check the shared-memory counters.
	quiet AS MATERIALIZED (
		SELECT pg_snapshot_xmax(pg_current_snapshot()) AS next_xid
		WHERE now() = statement_timestamp()
			AND pg_current_xact_id_if_assigned() IS NULL
			AND NOT EXISTS (SELECT FROM pg_snapshot_xip(pg_current_snapshot()))
			AND NOT EXISTS (SELECT FROM pg_locks l
				WHERE l.locktype = 'transactionid' AND l.mode = 'ExclusiveLock' AND l.granted)
	),
	-- Call queue_counts() in the select list, so that it is evaluated after the "quiet" check.
	counts AS MATERIALIZED (
		SELECT q.id AS queue_id, jobq_internal.queue_counts(q.id) AS c, quiet.next_xid
		FROM quiet, jobq_internal.queue q
	)

	-- A live job must have exactly one state, or none if it is about to join a backlog at commit.
	SELECT 'job_state',
		format('Job %s should be in exactly one state, but is in %s: '
			'ready %s, delayed %s, pending %s, backlog %s, lease %s.',
		j.id, coalesce(s.n, 0), coalesce(s.ready, 0), coalesce(s.delayed, 0),
		coalesce(s.pending, 0), coalesce(s.backlog, 0), coalesce(s.lease, 0))
	FROM jobq_internal.job j
		LEFT JOIN state_count s ON s.job_id = j.id
		LEFT JOIN jobq_internal.joining() g (job_id) ON g.job_id = j.id
	WHERE coalesce(s.n, 0) <> CASE WHEN g.job_id IS NULL THEN 1 ELSE 0 END
	UNION ALL
	-- Every job ticket must reference a live job.
	SELECT 'ticket_without_job',
		format('A %s row in queue %s references job %s, which does not exist.',
		s.kind, s.queue_id, coalesce(s.job_id::text, 'NULL'))
	FROM job_state s
		LEFT JOIN jobq_internal.job j ON j.id = s.job_id
	WHERE j.id IS NULL
	UNION ALL
	-- A ticket must have the same queue and priority as its job.
	SELECT 'ticket_differs',
		format('Job %s has queue %s and priority %s, but its %s row has queue %s%s.',
		j.id, j.queue_id, j.priority, s.kind, s.queue_id, ' and priority ' || s.priority::text)
	FROM job_state s
		JOIN jobq_internal.job j ON j.id = s.job_id
	WHERE s.queue_id <> j.queue_id OR s.priority <> j.priority
	UNION ALL
	-- Job tickets use lanes 0, 1 and 4, and group tickets use lanes 2, 3 and 5. A new job's seq
	-- must equal its ID.
	SELECT 'ticket_lane',
		format('Ready ticket %s has an invalid combination of lane %s and job ID %s.',
		r.seq, r.lane, coalesce(r.job_id::text, 'NULL'))
	FROM jobq_internal.ready r
	WHERE CASE WHEN r.group_id IS NULL
		THEN r.lane NOT IN (0, 1, 4) OR r.lane = 1 AND r.job_id <> r.seq
		ELSE r.lane NOT IN (2, 3, 5) END
	UNION ALL
	SELECT 'crashes',
		format('Job %s has a negative counter: crashes is %s and free_attempts is %s.',
		j.id, coalesce(j.crashes, 0), coalesce(j.free_attempts, 0))
	FROM jobq_internal.job j
	WHERE j.crashes < 0 OR j.free_attempts < 0
	UNION ALL
	-- dequeue() identifies suspected poison jobs by their lane or backlog row, so these must agree
	-- with the job's crash count.
	SELECT 'crashes',
		format('Job %s has crashed %s times in a row, but its %s row %s it as a suspected poison '
			'job.',
		j.id, coalesce(j.crashes, 0), t.kind,
		CASE WHEN t.suspect THEN 'marks' ELSE 'does not mark' END)
	FROM (
		SELECT 'ready' AS kind, r.job_id, r.lane = 4 AS suspect
		FROM jobq_internal.ready r WHERE r.lane IN (0, 4)
		UNION ALL
		SELECT 'group_backlog', n.job_id, coalesce(n.crashes, 0) >= 2
		FROM jobq_internal.group_backlog n) t
		JOIN jobq_internal.job j ON j.id = t.job_id
	WHERE t.suspect <> (coalesce(j.crashes, 0) >= 2)
	UNION ALL
	-- A suspected poison job must be leased alone, unless an in-database handler is running it.
	-- Note that saving a step can reset the job's crash count to 0 during the lease.
	SELECT 'suspect_lease',
		CASE WHEN coalesce(j.crashes, 0) < 2
			THEN format('Job %s is not a suspected poison job, but lease %s marks it as one.',
				j.id, h.token)
		WHEN h.jobs > 1
			THEN format('Suspected poison job %s must be leased alone, but lease %s has %s jobs.',
				j.id, h.token, h.jobs)
		WHEN h.holder IS NULL
			THEN format('Job %s is a suspected poison job, but lease %s does not mark it as one.',
				j.id, h.token)
		ELSE format('Job %s has crashed %s times in a row, but lease %s records %s crashes.',
			j.id, j.crashes, h.token, coalesce(h.crashes, 0)) END
	FROM (
		SELECT l.token, l.crashes, l.holder, cardinality(l.job_ids) AS jobs,
			unnest(l.job_ids) AS job_id
		FROM jobq_internal.lease l WHERE coalesce(l.session, 0) >= 0) h
		JOIN jobq_internal.job j ON j.id = h.job_id AND (j.left_token >= h.token) IS NOT TRUE
	WHERE CASE WHEN j.crashes >= 2
		THEN h.jobs > 1 OR h.holder IS NULL OR h.crashes IS DISTINCT FROM j.crashes
		ELSE h.holder IS NOT NULL AND j.crashes IS DISTINCT FROM 0 END
	UNION ALL
	SELECT 'ticket_seq', format('%s ready tickets have the same seq %s.', count(*), r.seq)
	FROM jobq_internal.ready r
	GROUP BY r.seq
	HAVING count(*) > 1
	UNION ALL
	-- A job must appear exactly once across the job, history and dead_letter tables.
	SELECT 'job_twice',
		format('Job %s is stored %s times (live: %s, history: %s, dead letters: %s).',
		f.id, count(*),
		count(*) FILTER (WHERE f.kind = 1), count(*) FILTER (WHERE f.kind = 2),
		count(*) FILTER (WHERE f.kind = 3))
	FROM (
		SELECT j.id, 1 AS kind FROM jobq_internal.job j
		UNION ALL
		SELECT h.id, 2 FROM jobq_internal.history h
		UNION ALL
		SELECT d.id, 3 FROM jobq_internal.dead_letter d) f
	GROUP BY f.id
	HAVING count(*) > 1
	UNION ALL
	SELECT 'history',
		format('Finished job %s has an invalid state or attempt number (state '
		'%s, attempt %s of %s).',
		h.id, h.state, h.attempt, h.max_attempts)
	FROM jobq_internal.history h
	WHERE h.state NOT IN ('c', 'x', 'e') OR h.attempt NOT BETWEEN 0 AND h.max_attempts
	UNION ALL
	-- A history table is truncated at its latest time in history_expiry, so none of its jobs may
	-- expire later than that.
	SELECT 'history_expiry',
		format('Job %s should be retained until %s, but its table history_%s %s.',
		h.id, h.expiry, h.part, coalesce('expires at ' || e.expiry::text, 'has no expiry time'))
	FROM jobq_internal.history h
		LEFT JOIN (SELECT e.part, max(e.expiry) AS expiry FROM jobq_internal.history_expiry e
			GROUP BY e.part) e ON e.part = h.part
	WHERE h.part < 32 AND coalesce(h.expiry > e.expiry, true)
	UNION ALL
	SELECT 'lost_job',
		format('Job %s in queue %s is missing from jobq_internal.job (detected at %s).',
		l.job_id, l.queue_id, l.found)
	FROM jobq_internal.lost_job l
	UNION ALL
	SELECT 'dead_letter', format('Dead job %s has a negative attempt number (%s).', d.id, d.attempt)
	FROM jobq_internal.dead_letter d
	WHERE d.attempt < 0
	UNION ALL
	SELECT 'lease_arrays',
		format('Lease %s has malformed arrays (%s jobs, %s TIDs, %s attempts, cancel bits %s).',
		l.token, cardinality(l.job_ids), cardinality(l.job_tids), cardinality(l.attempts), l.cancel)
	FROM jobq_internal.lease l
	WHERE cardinality(l.job_ids) NOT BETWEEN 1 AND 64
		OR cardinality(l.job_tids) <> cardinality(l.job_ids)
		OR cardinality(l.attempts) <> cardinality(l.job_ids)
		OR array_position(l.job_ids, NULL) IS NOT NULL
		OR array_position(l.attempts, NULL) IS NOT NULL
		OR cardinality(l.job_ids) < 64 AND l.cancel >> cardinality(l.job_ids) <> 0
	UNION ALL
	-- Every group in job_group must have exactly one ticket.
	SELECT 'group_ticket',
		format('Group %s should have exactly one ticket, but has %s%s.',
		g.id, count(t.kind), ' (' || string_agg(t.kind, ', ') || ')')
	FROM jobq_internal.job_group g
		LEFT JOIN group_ticket t ON t.group_id = g.id
	GROUP BY g.id
	HAVING count(t.kind) <> 1
	UNION ALL
	-- Every group ticket must have a matching job_group row.
	SELECT 'group_ticket',
		format('A %s ticket in queue %s references group %s, which does not exist.',
		t.kind, t.queue_id, t.group_id)
	FROM group_ticket t
		LEFT JOIN jobq_internal.job_group g ON g.id = t.group_id AND g.queue_id = t.queue_id
	WHERE g.id IS NULL
	UNION ALL
	-- A group ticket must repeat the group ID in job_id, so that the job_id index can find it.
	SELECT 'group_ticket',
		format('The %s ticket for group %s has job ID %s instead of the group''s ID.',
		t.kind, t.group_id, coalesce(t.job_id::text, 'NULL'))
	FROM group_ticket t
	WHERE t.job_id IS DISTINCT FROM t.group_id
	UNION ALL
	-- visible_at = infinity means pending, which is valid for jobs but not for groups.
	SELECT 'group_ticket', format('The delayed ticket for group %s will never become due.',
		d.group_id)
	FROM jobq_internal.delayed d
	WHERE d.group_id <> 0 AND d.visible_at = 'infinity'
	UNION ALL
	SELECT 'group_key',
		format('Group "%s" of queue %s is stored %s times.', g.group_key, g.queue_id, count(*))
	FROM jobq_internal.job_group g
	GROUP BY g.queue_id, g.group_key
	HAVING count(*) > 1
	UNION ALL
	-- A group must have a job, unless it is blocked by a dead job or is awaiting cleanup. The
	-- scheduler cleans up groups that have a delayed ticket or a recheck request. A ready ticket
	-- can be left over if the last job was removed while a worker was claiming the ticket, and the
	-- worker then rolled back. The next worker cleans that up.
	SELECT 'group_empty', format('Group %s has a %s row, but no jobs.', t.group_id, t.kind)
	FROM group_ticket t
		LEFT JOIN backlog b ON b.group_id = t.group_id
		LEFT JOIN leased_group w ON w.group_id = t.group_id
		LEFT JOIN jobq_internal.blocked_group h ON h.group_id = t.group_id
	WHERE b.group_id IS NULL AND w.group_id IS NULL
		AND t.kind NOT IN ('delayed', 'ready', 'group_use')
		AND h.reason IS DISTINCT FROM 'blocked'
		AND NOT EXISTS (SELECT FROM jobq_internal.delayed d WHERE d.group_id = t.group_id)
	UNION ALL
	SELECT 'group_use',
		CASE WHEN p.group_id IS NULL
			THEN format('Group %s has a group_use row, but is not a parallel group.', u.group_id)
		ELSE format('Parallel group %s should have exactly one group_use row, but has %s.',
			p.group_id, coalesce(u.n, 0)) END
	FROM parallel p
		FULL JOIN (SELECT u.group_id, count(*) AS n FROM jobq_internal.group_use u
			GROUP BY u.group_id) u
			ON u.group_id = p.group_id
	WHERE p.group_id IS NULL OR u.n IS DISTINCT FROM 1
	UNION ALL
	SELECT 'group_leases',
		format('Group %s has %s active leases and %s awaiting recheck, but '
		'its lease counter is %s.',
		u.group_id, u.leases, u.unreconciled, u.counted)
	FROM parallel_use u
	WHERE u.counted <> u.leases + u.unreconciled
	UNION ALL
	-- A parked group has no ticket to claim, and is woken only when one of its leases is released
	-- or the scheduler rechecks the whole queue. Unless a recheck has been requested, the group
	-- must either be at its concurrency limit, or hold a lease and have no backlog.
	SELECT 'group_parked',
		format('Group %s should not be parked: it is using %s of %s leases and has %s.',
		u.group_id, u.counted, u.concurrency,
		CASE WHEN b.group_id IS NULL THEN 'no waiting job' ELSE 'a waiting job' END)
	FROM parallel_use u
		LEFT JOIN backlog b ON b.group_id = u.group_id
	WHERE u.parked AND u.counted < CASE WHEN b.group_id IS NULL THEN 1 ELSE u.concurrency END
		AND NOT EXISTS (SELECT FROM jobq_internal.delayed d
			WHERE d.queue_id = u.queue_id AND d.group_id = 9223372036854775807)
	UNION ALL
	-- Every job in a parallel group must be reachable from the scan start position for its
	-- priority.
	SELECT 'group_heads',
		format('Job %s in group %s (priority %s, group_seq %s) is unreachable '
		'from the scan start positions %s.',
		n.job_id, n.group_id, n.priority, n.group_seq, u.heads)
	FROM jobq_internal.group_backlog n
		JOIN parallel_use u ON u.group_id = n.group_id
	WHERE n.group_seq >> 45 <> n.priority + 32769 OR NOT EXISTS (SELECT FROM unnest(u.heads) h
		WHERE h <= n.group_seq AND (u.partial OR h >> 45 = n.group_seq >> 45))
	UNION ALL
	SELECT 'group_backlog_job',
		format('The backlog of group %s contains job %s, which belongs to %s in queue %s.',
		n.group_id, n.job_id, coalesce('group "' || j.group_key || '"', 'no group'), j.queue_id)
	FROM jobq_internal.group_backlog n
		JOIN jobq_internal.job j ON j.id = n.job_id
		LEFT JOIN jobq_internal.job_group g ON g.id = n.group_id
	WHERE (g.queue_id, g.group_key) IS DISTINCT FROM (j.queue_id, j.group_key)
	UNION ALL
	SELECT 'group_backlog_job',
		CASE WHEN j.timeout IS NULL
			THEN format('Job %s has no timeout, but its group_backlog row has one.', j.id)
		ELSE format('Job %s has a timeout of %s, but its group_backlog row has no timeout.',
			j.id, j.timeout) END
	FROM jobq_internal.group_backlog n
		JOIN jobq_internal.job j ON j.id = n.job_id
	WHERE (n.timeout IS NULL) <> (j.timeout IS NULL)
	UNION ALL
	-- The scheduler promotes only the first job in a backlog, and only when the group has a due row
	-- in the delayed table. Any other delayed job would never become ready.
	SELECT 'group_backlog_wait',
		format('Job %s in group %s is delayed until %s, but is not scheduled to become ready.',
		n.job_id, n.group_id, n.not_before)
	FROM jobq_internal.group_backlog n
		JOIN backlog b ON b.group_id = n.group_id
		LEFT JOIN jobq_internal.delayed d ON d.group_id = n.group_id
	WHERE n.not_before IS NOT NULL AND (n.group_seq > b.first OR d.group_id IS NULL)
	UNION ALL
	SELECT 'lease_job',
		format('The lease on group %s contains job %s, which belongs to %s in queue %s.',
		l.group_id, l.job_id, coalesce('group "' || j.group_key || '"', 'no group'), j.queue_id)
	FROM leased l
		JOIN jobq_internal.job j ON j.id = l.job_id
		JOIN jobq_internal.job_group g ON g.id = l.group_id
	WHERE (g.queue_id, g.group_key) IS DISTINCT FROM (j.queue_id, j.group_key)
	UNION ALL
	SELECT 'group_backlog_order', format('Group %s has %s jobs with the same group_seq %s.',
		n.group_id, count(*), n.group_seq)
	FROM (
		SELECT n.group_id, n.group_seq FROM jobq_internal.group_backlog n
		UNION ALL
		SELECT l.group_id, l.group_seq FROM leased l WHERE l.group_seq IS NOT NULL) n
	GROUP BY n.group_id, n.group_seq
	HAVING count(*) > 1
	UNION ALL
	-- In a FIFO group, the leased jobs must precede all jobs in the backlog.
	SELECT 'group_backlog_order',
		format('Group %s has a leased job with group_seq %s, but its backlog begins at %s.',
		w.group_id, w.last, b.first)
	FROM leased_group w
		JOIN backlog b ON b.group_id = w.group_id
	WHERE w.last > b.first AND NOT EXISTS (SELECT FROM parallel p WHERE p.group_id = w.group_id)
	UNION ALL
	SELECT 'group_backlog_from',
		format('The %s ticket for group %s starts at group_seq %s, but the backlog begins at %s.',
		t.kind, t.group_id, t.from_group_seq, b.first)
	FROM group_ticket t
		JOIN (SELECT n.group_id, min(n.group_seq) AS first FROM jobq_internal.group_backlog n
			GROUP BY n.group_id, n.group_seq >> 45) b ON b.group_id = t.group_id
	WHERE t.from_group_seq > b.first AND t.from_group_seq >> 45 = b.first >> 45
	UNION ALL
	SELECT 'lease_group_seqs',
		format('Lease %s (%s) has an invalid group_seqs value %s for jobs %s.',
		l.token, coalesce('group ' || l.group_id::text, 'ungrouped'),
		coalesce(l.group_seqs::text, 'NULL'), l.job_ids)
	FROM jobq_internal.lease l
	WHERE (l.group_id IS NULL) <> (l.group_seqs IS NULL)
		OR l.group_id IS NOT NULL
			AND (cardinality(l.group_seqs) <> cardinality(l.job_ids)
				OR array_position(l.group_seqs, NULL) IS NOT NULL
				OR EXISTS (SELECT FROM generate_subscripts(l.group_seqs, 1) i
					WHERE l.group_seqs[i] >= l.group_seqs[i + 1]))
	UNION ALL
	-- A lease's lane must match its type (job or group), and only group leases can be draining.
	SELECT 'lease_lane',
		format('Lease %s (%s) has an invalid lane or drain state: lane = %s, draining = %s, '
			'drain_told = %s.',
		l.token, coalesce('group ' || l.group_id::text, 'ungrouped'), l.lane, l.draining::text,
		coalesce(l.drain_told, false)::text)
	FROM jobq_internal.lease l
	WHERE CASE WHEN l.group_id IS NULL THEN l.lane NOT IN (0, 1, 4) OR l.draining
		ELSE l.lane NOT IN (2, 3, 5) END
		OR l.drain_told AND NOT l.draining
	UNION ALL
	SELECT 'blocked_group',
		format('The blocked_group row for group %s is invalid: reason = %s, dead_job = %s, '
			'dead_group_seq = %s.',
		h.group_id, h.reason, coalesce(h.dead_job::text, 'NULL'),
		coalesce(h.dead_group_seq::text, 'NULL'))
	FROM jobq_internal.blocked_group h
	WHERE h.reason NOT IN ('paused', 'blocked')
		OR h.reason = 'blocked' AND (h.dead_job IS NULL OR h.dead_group_seq IS NULL)
		OR h.reason = 'paused' AND (h.dead_job IS NOT NULL OR h.dead_group_seq IS NOT NULL)
	UNION ALL
	-- If a ticket is marked as paused but its group is not, nothing will ever resume the group.
	SELECT 'blocked_group',
		format('Group %s ("%s") is stuck: it is not paused, but its ticket is marked as paused.',
		h.group_id, g.group_key)
	FROM jobq_internal.blocked_group h
		JOIN jobq_internal.job_group g ON g.id = h.group_id
		LEFT JOIN jobq_internal.group_setting s ON s.queue_id = g.queue_id
			AND s.group_key = g.group_key
	WHERE h.reason = 'paused' AND s.paused IS DISTINCT FROM true
	UNION ALL
	SELECT 'blocked_group', format('Group %s is blocked by job %s, which is not dead.',
		h.group_id, h.dead_job)
	FROM jobq_internal.blocked_group h
		JOIN jobq_internal.job j ON j.id = h.dead_job AND j.queue_id = h.queue_id
	UNION ALL
	-- The dead job that is blocking a group must precede all jobs in the backlog.
	SELECT 'group_backlog_order',
		format('Group %s is blocked at group_seq %s, but its backlog begins at %s.',
		h.group_id, h.dead_group_seq, b.first)
	FROM jobq_internal.blocked_group h
		JOIN backlog b ON b.group_id = h.group_id
	WHERE h.dead_group_seq >= b.first
	UNION ALL
	SELECT 'delayed_group',
		CASE WHEN j.group_key IS NULL
			THEN format('Delayed job %s has no group key, but its ticket is marked as grouped.',
				j.id)
		ELSE format('Delayed job %s belongs to group "%s", but its ticket is marked as ungrouped.',
			j.id, j.group_key) END
	FROM jobq_internal.delayed d
		JOIN jobq_internal.job j ON j.id = d.job_id
	WHERE (d.group_id IS NOT NULL) <> (j.group_key IS NOT NULL)
	UNION ALL
	SELECT 'job_outside_group',
		format('Job %s belongs to group "%s", but has an ungrouped ticket or lease.',
		j.id, j.group_key)
	FROM jobq_internal.job j
		JOIN (
			SELECT CASE r.lane WHEN 1 THEN r.seq ELSE r.job_id END AS job_id
			FROM jobq_internal.ready r WHERE r.group_id IS NULL
			UNION ALL
			SELECT s.job_id FROM job_state s
			WHERE s.kind = 'lease'
				AND NOT EXISTS (SELECT FROM leased l WHERE l.job_id = s.job_id)) t
			ON t.job_id = j.id
	WHERE j.group_key IS NOT NULL
	UNION ALL
	SELECT 'lease_deadline', format('Lease %s expires at %s, after its deadline %s.',
		l.token, l.lease_until, l.deadline)
	FROM jobq_internal.lease l
	WHERE l.lease_until > l.deadline
	UNION ALL
	-- free_attempts cannot exceed the number of finished attempts. For an active job, the attempt
	-- number includes the running attempt, so subtract one.
	SELECT 'attempt',
		format('Job %s has free_attempts = %s, but its %s row shows only %s finished attempts.',
		j.id, coalesce(j.free_attempts, 0), s.kind, s.attempt - (s.kind = 'lease')::int)
	FROM job_state s
		JOIN jobq_internal.job j ON j.id = s.job_id
	WHERE s.attempt - (s.kind = 'lease')::int < coalesce(j.free_attempts, 0)
	UNION ALL
	-- A failure must belong to a live job and an attempt that has started. There is no lower bound,
	-- because failures from before a redrive are numbered 0 and below.
	SELECT 'failure', format('A failure is recorded for attempt %s of job %s, which %s.',
		f.attempt, f.job_id,
		CASE WHEN j.id IS NULL THEN 'has finished or does not exist'
			ELSE format('is only on attempt %s', s.attempt) END)
	FROM jobq_internal.failure f
		LEFT JOIN jobq_internal.job j ON j.id = f.job_id
		LEFT JOIN job_state s ON s.job_id = f.job_id
	WHERE j.id IS NULL OR f.attempt > s.attempt
	UNION ALL
	-- If a failed attempt records a token or a worker, it must also record a start time.
	SELECT f.kind,
		format('Attempt %s of job %s records a lease (token %s, worker %s), but no start time.',
		f.attempt, f.id, coalesce(f.token::text, 'NULL'), coalesce(f.worker, 'NULL'))
	FROM (
		SELECT 'failure' AS kind, f.job_id AS id, f.attempt, f.token, f.started, f.worker
		FROM jobq_internal.failure f
		UNION ALL
		SELECT 'dead_letter', d.id, d.attempt, d.token, d.started, d.worker
		FROM jobq_internal.dead_letter d) f
	WHERE f.started IS NULL AND (f.token IS NOT NULL OR f.worker IS NOT NULL)
	UNION ALL
	SELECT 'failure',
		format('There are %s failure records for attempt %s of job %s.',
			count(*), f.attempt, f.job_id)
	FROM jobq_internal.failure f
	GROUP BY f.job_id, f.attempt
	HAVING count(*) > 1
	UNION ALL
	SELECT 'step',
		format('Job %s %s step row (kind "%s", name "%s").', p.job_id,
		CASE WHEN j.id IS NULL THEN 'has finished or does not exist, but still has a'
			ELSE 'has an invalid' END,
		p.kind, p.name)
	FROM jobq_internal.step p
		LEFT JOIN jobq_internal.job j ON j.id = p.job_id
	-- A signal that races with the job finishing can leave orphaned rows behind temporarily.
	WHERE (j.id IS NULL AND p.kind NOT IN ('i', 'k', 'm', 'w'))
		OR p.kind NOT IN ('p', 's', 'a', 'i', 'm', 'k', 'w', 'c', 'l')
		OR (p.kind IN ('c', 'i', 'p')) <> (p.name = '')
		OR (p.kind IN ('a', 'c', 'l', 'p') AND p.value IS NULL)
		OR (p.kind IN ('a', 'c') AND jsonb_typeof(p.value) <> 'number')
		OR (p.kind = 'l' AND p.name IS DISTINCT FROM lpad(p.value ->> 'last_line', 19, '0'))
		OR (p.kind <> 'w' AND num_nonnulls(p.until, p.outcome, p.names) > 0)
		OR (p.kind = 'w'
			AND (num_nulls(p.started, p.until, p.names) > 0 OR p.outcome NOT IN ('s', 't')))
		OR (p.kind = 'm') <> (p.signal IS NOT NULL AND p.name ~ '^[0-9]{12}$')
		OR (p.kind NOT IN ('i', 'm') AND p.wait IS NOT NULL)
	UNION ALL
	-- A wait that was resolved by a signal must have consumed exactly one signal. Other waits must
	-- not have consumed any.
	SELECT 'step',
		format('The wait step "%s" in job %s consumed %s signals, but should have consumed %s.',
		coalesce(p.wait, p.name), p.job_id, count(p.wait), count(p.outcome))
	FROM jobq_internal.step p
		JOIN jobq_internal.job j ON j.id = p.job_id
	WHERE p.kind = 'w' AND p.outcome = 's' OR p.kind = 'm' AND p.wait IS NOT NULL
	GROUP BY p.job_id, coalesce(p.wait, p.name)
	HAVING count(p.outcome) <> count(p.wait)
	UNION ALL
	-- Unless it is in await(), a suspended job must be waiting for a signal that hasn't arrived.
	SELECT 'suspended', format('Job %s is suspended, but is not waiting for a signal.', u.job_id)
	FROM (
		SELECT d.job_id, d.visible_at AS until FROM jobq_internal.delayed d
		WHERE d.suspended AND d.visible_at < 'infinity'
		UNION ALL
		SELECT n.job_id, n.not_before FROM jobq_internal.group_backlog n WHERE n.suspended) u
	WHERE u.until = 'infinity' OR NOT EXISTS (
		SELECT FROM jobq_internal.step i
			JOIN jobq_internal.step w ON w.job_id = i.job_id AND w.kind = 'w' AND w.name = i.wait
		WHERE i.job_id = u.job_id AND i.kind = 'i' AND w.outcome IS NULL AND NOT EXISTS (
			SELECT FROM jobq_internal.step m
			WHERE m.job_id = w.job_id AND m.kind = 'm' AND m.wait IS NULL
				AND m.signal = ANY (w.names) AND m.at <= w.until))
	UNION ALL
	SELECT 'missing_queue',
		format('Queue %s does not exist, but is referenced by %s.', u.queue_id,
		concat_ws(' ', u.kind, u.id))
	FROM (
		SELECT 'job' AS kind, j.id, j.queue_id FROM jobq_internal.job j
		UNION ALL
		SELECT 'the ' || s.kind || ' row for job', s.job_id, s.queue_id
		FROM job_state s WHERE s.kind <> 'group_backlog'
		UNION ALL
		SELECT 'group', g.id, g.queue_id FROM jobq_internal.job_group g
		UNION ALL
		SELECT DISTINCT 'a group_setting row', NULL::bigint, s.queue_id
		FROM jobq_internal.group_setting s
		UNION ALL
		SELECT DISTINCT 'a group_rate row', NULL::bigint, r.queue_id
		FROM jobq_internal.group_rate r
		UNION ALL
		SELECT DISTINCT 'a cool_down row', NULL::bigint, w.queue_id FROM jobq_internal.cool_down w
		UNION ALL
		SELECT 'the unique key reservation for job', w.job_id, w.queue_id
		FROM jobq_internal.unique_window w
		UNION ALL
		SELECT DISTINCT 'a queue_acl row', NULL::bigint, a.queue_id
		FROM jobq_internal.queue_acl a
		UNION ALL
		SELECT 'a pause row', NULL::bigint, p.queue_id FROM jobq_internal.pause p
		UNION ALL
		SELECT 'the dead_letter_queue setting of queue', q.id, q.dead_letter_queue
		FROM jobq_internal.queue q WHERE q.dead_letter_queue IS NOT NULL) u
		LEFT JOIN jobq_internal.queue q ON q.id = u.queue_id
	WHERE q.id IS NULL
	UNION ALL
	-- A leftover pause row could make the next pause show the wrong role and reason.
	SELECT 'pause',
		format('%s %s is not paused, but has a leftover pause record (paused by %s at %s).',
		coalesce('Group "' || nullif(p.group_key, '') || '" in queue', 'Queue'), q.id,
		p.paused_by, p.since)
	FROM jobq_internal.pause p
		JOIN jobq_internal.queue q ON q.id = p.queue_id
	WHERE CASE WHEN p.group_key = '' THEN NOT q.paused
		ELSE NOT EXISTS (SELECT FROM jobq_internal.group_setting s
			WHERE s.queue_id = p.queue_id AND s.group_key = p.group_key AND s.paused) END
	UNION ALL
	-- A job must be pending if and only if it is waiting for a dependency or for an outdated job
	-- with its unique key. Skip tickets locked by another transaction, which the scheduler will
	-- recheck later.
	SELECT 'pending_without_dependency',
		format('Job %s is pending, but has no dependency.', s.job_id)
	FROM waiter s
		LEFT JOIN awaited a ON a.job_id = s.job_id
	WHERE a.job_id IS NULL
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = s.job_id AND u.dependent)
		AND NOT EXISTS (SELECT FROM behind_outgoing b WHERE b.job_id = s.job_id)
		AND NOT EXISTS (SELECT FROM jobq_internal.delayed d WHERE d.job_id = s.job_id
			AND d.xmax <> '0')
	UNION ALL
	SELECT 'dependency_not_pending', format('Job %s is waiting for job %s, but is not pending.',
		a.job_id, a.on_job)
	FROM awaited a
		JOIN jobq_internal.job j ON j.id = a.job_id
		LEFT JOIN waiter s ON s.job_id = a.job_id
	WHERE s.job_id IS NULL
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = a.job_id AND u.dependent)
	UNION ALL
	SELECT 'dependency_without_job',
		format('Job %s no longer exists, but its dependency on job %s remains.',
		d.job_id, d.on_job)
	FROM jobq_internal.dependency d
		LEFT JOIN jobq_internal.job j ON j.id = d.job_id
	WHERE j.id IS NULL
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = d.job_id AND u.dependent)
	UNION ALL
	-- dependency.ended must be consistent with the job's after_dead policy.
	SELECT 'dependency_ended',
		format('Job %s depends on job %s, but the dependency has an invalid outcome code "%s" '
			'(after_dead = %s).',
		d.job_id, d.on_job, d.ended, coalesce(j.after_dead::text, 'NULL'))
	FROM jobq_internal.dependency d
		JOIN jobq_internal.job j ON j.id = d.job_id
	WHERE d.ended IS NOT NULL AND (d.on_job = d.job_id
		OR CASE WHEN d.ended IN ('d', 'x', 'e', 'r') THEN coalesce(j.after_dead, 'w') = 'w'
			WHEN d.ended IN ('D', 'X', 'E', 'R') THEN j.after_dead IS DISTINCT FROM 'w'
			ELSE true END)
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = d.job_id AND u.dependent)
	UNION ALL
	-- A job must not be left waiting for a dependency that has already finished, since nothing
	-- would ever wake it.
	SELECT 'dependency_unresolved', format('Job %s is still waiting for job %s, which %s.',
		a.job_id, a.on_job, coalesce(e.state, 'does not exist'))
	FROM awaited a
		LEFT JOIN jobq_internal.job j ON j.id = a.on_job
		LEFT JOIN (
			SELECT h.id, 'has completed' AS state FROM jobq_internal.history h
			WHERE h.state = 'c') e
			ON e.id = a.on_job
	WHERE j.id IS NULL AND (a.ended IS NULL OR e.id IS NOT NULL)
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = a.on_job AND NOT u.dependent)
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = a.job_id AND u.dependent)
	UNION ALL
	-- Every dependency needs a member row, which keeps its outcome from being deleted too early.
	SELECT 'member',
		format('Job %s depends on job %s, but the matching jobq_internal.member row is missing.',
		d.job_id, d.on_job)
	FROM jobq_internal.dependency d
		JOIN jobq_internal.job j ON j.id = d.job_id
		LEFT JOIN jobq_internal.member m ON m.batch = d.job_id AND m.job_id = d.on_job
	WHERE m.batch IS NULL AND d.on_job <> d.job_id
	UNION ALL
	-- Completion is final, so a live job cannot have a "completed" outcome.
	SELECT 'outcome',
		CASE WHEN o.state = 'c'
			THEN format('Job %s has not finished, but its outcome is recorded as completed.',
				o.job_id)
		ELSE format('Job %s has an unrecognized outcome code "%s".', o.job_id, o.state) END
	FROM jobq_internal.outcome o
		LEFT JOIN jobq_internal.job j ON j.id = o.job_id
	WHERE o.state NOT IN ('c', 'x', 'e', 'd', 'r') OR o.state = 'c' AND j.id IS NOT NULL
	UNION ALL
	SELECT 'after_dead',
		CASE WHEN j.after_dead IS NULL
			THEN format('Job %s is waiting for other jobs, but has no after_dead policy.', j.id)
		ELSE format('Job %s has an unrecognized after_dead policy "%s".', j.id, j.after_dead) END
	FROM jobq_internal.job j
		LEFT JOIN waiter s ON s.job_id = j.id
	WHERE j.after_dead NOT IN ('w', 'c', 'r') OR s.job_id IS NOT NULL AND j.after_dead IS NULL
		AND (j.unique_key IS NULL OR EXISTS (SELECT FROM awaited a WHERE a.job_id = j.id))
	UNION ALL
	SELECT 'unique_key', format('Unique key "%s" in queue %s is held by %s jobs.',
		h.unique_key, h.queue_id, count(*))
	FROM (SELECT j.queue_id, j.unique_key FROM jobq_internal.job j WHERE j.outdated IS NOT TRUE
		UNION ALL
		SELECT d.queue_id, d.unique_key FROM jobq_internal.dead_letter d WHERE NOT d.outdated) h
	WHERE h.unique_key IS NOT NULL
	GROUP BY h.queue_id, h.unique_key
	HAVING count(*) > 1
	UNION ALL
	SELECT 'unique_key',
		format('Job %s should be pending until job %s, which has the same '
		'unique key, stops running.',
		b.job_id, b.leaving)
	FROM behind_outgoing b
	WHERE NOT EXISTS (SELECT FROM waiter s WHERE s.job_id = b.job_id)
	UNION ALL
	SELECT 'outdated',
		format('Job %s is marked as outdated, but %s.', j.id,
		CASE WHEN j.unique_key IS NULL THEN 'has no unique key' ELSE 'is not active' END)
	FROM job_state s
		JOIN jobq_internal.job j ON j.id = s.job_id
	WHERE j.outdated AND (s.kind <> 'lease' OR j.unique_key IS NULL)
	UNION ALL
	SELECT 'outdated',
		format('Dead job %s is marked as outdated, but is still blocking its group.', d.id)
	FROM jobq_internal.blocked_group b
		JOIN jobq_internal.dead_letter d ON d.id = b.dead_job
	WHERE d.outdated
	UNION ALL
	SELECT 'unique_window',
		format('Unique key "%s" in queue %s is reserved for both job %s and job %s.',
		w.unique_key, w.queue_id, w.job_id, v.job_id)
	FROM jobq_internal.unique_window w
		JOIN jobq_internal.unique_window v ON v.queue_id = w.queue_id
			AND v.unique_key = w.unique_key
	WHERE w.job_id < v.job_id AND w.since < v.until AND v.since < w.until
	UNION ALL
	SELECT 'dead_letter_loop',
		format('Queue %s is part of a cycle of dead-letter queues.', c.start)
	FROM dead_letter_chain c
	WHERE c.id = c.start
	UNION ALL
	-- No stored ID may be ahead of the sequence, or it could be allocated a second time.
	SELECT 'id_sequence',
		format('Table %s contains ID %s, which is beyond the last allocated block (%s) of '
			'job_block_seq.',
		m.kind, m.highest, b.block)
	FROM (
		SELECT 'job' AS kind, (SELECT max(j.id) FROM jobq_internal.job j) AS highest
		UNION ALL
		SELECT 'ready', (SELECT max(r.seq) FROM jobq_internal.ready r)
		UNION ALL
		SELECT 'group', (SELECT max(g.id) FROM jobq_internal.job_group g)
		UNION ALL
		SELECT 'group_backlog',
			(SELECT max(greatest(n.group_seq % (1::bigint << 45), n.version))
				FROM jobq_internal.group_backlog n)
		UNION ALL
		SELECT 'blocked_group', (SELECT max(h.dead_group_seq) FROM jobq_internal.blocked_group h)
		UNION ALL
		SELECT 'group_use', (SELECT max(u.version) FROM jobq_internal.group_use u)
		UNION ALL
		SELECT 'lease', (SELECT max(l.group_seqs[cardinality(l.group_seqs)] % (1::bigint << 45))
			FROM jobq_internal.lease l)
		UNION ALL
		SELECT 'dependency', (SELECT max(d.on_job) FROM jobq_internal.dependency d)
		UNION ALL
		SELECT 'member', (SELECT max(m.job_id) FROM jobq_internal.member m)
		UNION ALL
		SELECT 'outcome', (SELECT max(o.job_id) FROM jobq_internal.outcome o)
		UNION ALL
		SELECT 'dead_letter', (SELECT max(d.id) FROM jobq_internal.dead_letter d)
		UNION ALL
		SELECT 'history', (SELECT max(h.id) FROM jobq_internal.history h)) m
		CROSS JOIN last_block b
	WHERE m.highest >> 8 > b.block
	UNION ALL
	SELECT 'token_sequence',
		format('Table %s contains token %s, which is beyond the last allocated token (generation '
			'%s, block %s).', l.kind, l.token, g.last_value, t.last_value)
	FROM (
		SELECT 'lease' AS kind, h.token FROM jobq_internal.lease h
		UNION ALL
		SELECT 'job', max(j.left_token) FROM jobq_internal.job j
		UNION ALL
		SELECT 'step', p.token FROM jobq_internal.step p) l
		CROSS JOIN jobq_internal.token_generation g
		CROSS JOIN jobq_internal.token_block_seq t
	WHERE l.token >= (g.last_value << 40) + (t.last_value + 1) * 16384
	UNION ALL
	SELECT 'counters',
		format('Queue %s has ready %s, delayed %s, suspended %s, pending %s, active %s, dead %s, '
		'but its counters are %s, %s, %s, %s, %s, %s.',
		t.queue_id, t.ready, t.delayed, t.suspended, t.pending, t.active, t.dead,
		(c.c).ready, (c.c).delayed, (c.c).suspended, (c.c).pending, (c.c).active, (c.c).dead)
	FROM counts c
		JOIN true_counts t ON t.queue_id = c.queue_id
	WHERE (c.c).exact
		AND ((c.c).ready, (c.c).delayed, (c.c).suspended, (c.c).pending, (c.c).active, (c.c).dead)
			IS DISTINCT FROM (t.ready, t.delayed, t.suspended, t.pending, t.active, t.dead)
		-- The aggregate reads every queue's counters before age() fetches the next XID.
		AND (SELECT age(max(a.next_xid)::xid) FROM counts a) = 0;
END;

--
-- Descriptions
--

COMMENT ON FUNCTION jobq._require IS
'Internal: returns true if `ok` is true. Otherwise, raises 55000 with this message, which rolls back
whatever the transaction has already changed.';

COMMENT ON FUNCTION jobq._require_unchanged IS
'Internal: like _require(), but checks that a job, group or queue is still as the user saw it. The
request names it with job_id, with `queue` and group_key, or with just `queue`. Its optional `seen`
object maps each property to the expected value, or to an array of acceptable values. It takes no
locks, so it only notices changes that have been committed.';

COMMENT ON FUNCTION jobq._can_rerun IS
'Internal: returns true if you can read the job, and it is completed, cancelled or expired and had
no dependencies or batch of its own, as rerun() requires.';

COMMENT ON COLUMN jobq.dead_letters.reason IS
'- max_attempts: The last attempt failed or timed out.
- expired: The job would have expired before its next attempt, or expired after saving a step.
- rejected: The worker called fail() with `retry => false`.
- crashed: The job crashed five times in a row.
- lease_expired: The last attempt crashed, and on_crash counts that as a failure.
- claim_rolled_back: Like lease_expired, but the crash consisted of three dequeue transactions in a
  row rolling back.';

COMMENT ON FUNCTION jobq.redrive IS
'Retries a queue''s dead jobs and returns how many it made ready.

Arguments:
- job_ids: Dead jobs to retry. If omitted, all that are not outdated, oldest first. NULL or an empty
  array selects nothing.
- error_kind: Retries only jobs with this error_kind in the dead_letters view. With job_ids, a job
  must match both; otherwise jobs are selected in the order they died. If omitted, any error
  matches. NULL selects nothing.
- max_jobs: Maximum number of jobs, 1 to 1,000,000. Use it to retry a large number gradually.
  Default: no limit.
- keep_steps: Pass false to restart workflows from the beginning. This discards their steps, their
  waits and the signals those waits consumed. They forget their finished children, and the dead ones
  become outdated unless they are in a group. Unfinished children keep running.

Each job keeps its ID and failure history, gets a full set of attempts, and has its crash count
reset. It no longer expires, even if it was enqueued with expires_in. The jobq_origin header records
where it died.

In a FIFO group, the job joins the back of the group. If it was blocking the group, it returns to
its original position instead and the group resumes.

The call skips jobs that another transaction has locked, or has made outdated since the statement
took its snapshot. It also skips a job, with a warning, if its unique key belongs to another job
that is waiting, active or blocking a group.';

COMMENT ON COLUMN jobq.delivery.round IS
'Starts at 1, and increases with each continue_as_new(). If a job has several rounds, include it in
any idempotency key that you build from job_id.';

COMMENT ON FUNCTION jobq.dequeue_any IS
'Dequeues up to max_jobs jobs from several queues, so that a worker can serve them all over one
connection. `queues` holds 1 to 1,000 queue names or patterns, such as `mail*` or `*`. The other
arguments and the result are the same as for dequeue(), and each queue''s limits and pauses apply.

Queues are tried in array order until there are enough jobs, so a busy queue can starve those after
it. Shuffle the array before each call to share the worker fairly. If all queues are empty, `wait`
blocks until any of them has a job.

A pattern matches, in random order, the queues with that prefix on which you have `consume`,
including queues created while the call waits. It excludes dead-letter queues, queues with
in-database handlers, and queues matched by a more specific array element. If you are allowed to
create queues, a queue that does not exist is treated as empty.

Errors: same as dequeue(), for any of the queues, including while the call waits. However, a queue
that would raise 53400 is skipped if there are others.';

COMMENT ON FUNCTION jobq.release IS
'Puts a running job back in its queue without using an attempt. Returns `ok`. If the job was
cancelled or replaced while running, it is not requeued and the result is `cancelled`.

Arguments:
- delay: Time before the job can run again, 0 to 100 years.
- reason: Explanation for explain_job() to show while the job waits. It is not recorded anywhere
  else, and costs an extra row update.
- no_handler: Pass true if the worker has no handler for this job. This adds a delay of 1 to 2% of
  the job''s age, between 0.25 and 20 seconds. problems() reports such jobs once they get old.
- no_transaction: Like no_handler, but for a job whose transaction the worker could not begin. Pass
  the error as `reason`.

In a FIFO group, the job and the lease''s other unfinished jobs return to their original positions,
and the whole group waits for `delay`.

Errors: JQ001 if the lease was lost; JQ002 if an earlier job in the same group lease is
unfinished.';

COMMENT ON FUNCTION jobq.fence IS
'Rejects a fencing token that is lower than the highest one used for a resource. Call it in the
transaction that writes your data, so that a worker that lost its lease cannot overwrite its
successor''s work.

`resource` is any name of 1 to 256 bytes. You can use the same `token` repeatedly. The resource
stays locked for the rest of the transaction, so concurrent callers wait. jobq permanently stores
one row per resource.

Errors: JQ001 if a higher token was already used; 40001 above READ COMMITTED if another transaction
changed the token concurrently; 42501 if the resource belongs to other workers, as for once().';

COMMENT ON FUNCTION jobq.once IS
'Claims an idempotency key, for work that must not be repeated, such as a payment.

Arguments:
- key: Identifies the work, 1 to 256 bytes.
- ttl: How long to remember the key, 1 ms to 100 years.

`first` is true for exactly one committed transaction within the TTL. Every other caller gets false,
along with the `result` saved by once_done(), or NULL if there is none. If an open transaction has
called once() with the same key, the call waits for it.

Keys are global. A key belongs to the role that used it first, and to every role that can consume
one of the queues that this role could consume at the time.

Errors: 42501 if the key belongs to other roles; 40001 above READ COMMITTED if another transaction
changed the key concurrently.';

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
- max_attempts, timeout: Override the queue''s settings for this job.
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
  time, provided it is waiting and has not begun a workflow. Otherwise, `replace` adds a new job and
  the old job never starts again.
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

COMMENT ON FUNCTION jobq.cancel IS
'Cancels a waiting job, or asks the worker to stop a running job. At commit, cancellation cascades
to its child jobs or batch members, recursively.

Result:
- cancelled: The job was waiting and will not run.
- active: The job is running, and its worker finds out at the next extend(). Unless the worker
  completes it, the job is cancelled when the attempt finishes. An in-database handler is
  interrupted at COMMIT.
- finished: The job had already finished. A dead job becomes outdated and stops blocking its group.
- not_found: The job does not exist, you have no privilege on its queue, or job_id is NULL.

The `enqueue` privilege lets a role cancel its own jobs, and `manage` lets it cancel any job in the
queue. To cancel by unique key, use find_job(). If another transaction has locked the job, the call
waits.';

COMMENT ON FUNCTION jobq.alter_job IS
'Updates a waiting or dead job. NULL leaves a value unchanged. Always use this function rather than
an UPDATE on jobq''s tables. If another transaction has locked the job, the call waits.

The job keeps its dependencies and attempt count, and keeps its position unless you set run_at.
After a priority change, it is ordered as if it had been enqueued with that priority. For a waiting
job, max_attempts works as in enqueue(); a job that has already used that many attempts gets one
more.

A dead job stays dead, and keeps blocking its group. The new values apply when you retry it with
redrive() or unblock_group().

Setting run_at reschedules a waiting job, and a time in the past means now:
- A ready job loses its position and rejoins the queue when it is due.
- A suspended job becomes delayed until run_at, and keeps any signals that arrive. When it runs, it
  repeats the unfinished wait. A NOTICE points this out.
- A pending job stays pending, and does not start before run_at even if its dependencies complete
  sooner.
- A job in a FIFO group keeps its position unless run_at is in the future, in which case it joins
  the back of the group when it is due.

Errors:
- 42704 if the job does not exist.
- 55000 if the job is active or finished, or if you set run_at on a dead job.
- 42501 if you have a privilege on the job''s queue, but not `manage`.
- JQ004 if the payload is too large.
- 22023 if a value is out of range, all values are NULL, or the job would expire before run_at.';

COMMENT ON FUNCTION jobq.run_now IS
'Makes delayed, suspended, pending and dead jobs ready immediately. job_ids can hold up to 1,000,000
IDs from any queues you manage.

Pending jobs stop waiting for their dependencies. Dead jobs are retried as if you had passed their
IDs to redrive(), even if they are outdated. Grouped jobs keep their position, and group rate limits
still apply.

Returns one row per ID, in input order. A repeated ID gets the same status each time.

Status:
- ok: The job was woken or redriven.
- replayed: The job was suspended. It will run, but the same code will suspend it again because the
  wait is unresolved. If it is waiting for a signal, call signal() instead.
- pending: The dependencies were removed, but the job must wait for an outdated job with the same
  unique key to finish.
- ready, active, finished: The job is already in this state and was not changed.
- locked: Another transaction has locked or just changed the job. Try again.
- key_taken: The job stays dead because another job is using its unique key.
- not_found: The job does not exist, you have no privilege on its queue, or the ID is NULL.

Errors: 42501 if you have a privilege on a job''s queue, but not `manage`.';

COMMENT ON COLUMN jobq.jobs.round IS
'Starts at 1, and increases with each continue_as_new(). Attempts, failures and steps are those of
the current round.';

COMMENT ON FUNCTION jobq._list_jobs IS
'Internal: like list_jobs(), with more filters.
- has_fields: A JSON object that maps dotted paths to values, such as {"customer.id": "42"}. They
  are compared as text, so "42" also matches the number 42. A path that is missing at the top level
  is looked up where Django and Celery tasks keep their keyword arguments.
- problem: Matches the jobs behind this kind of problems() row: no_handler, no_transaction,
  retrying_jobs or dead_jobs. Any other value matches nothing.
- except_errors: With the problem dead_jobs, the dashboard''s hashes of error kinds to leave out.
- unnamed: If true, matches jobs without a name.
- name_or_key: Matches jobs with this name or unique key.';

COMMENT ON FUNCTION jobq._search IS
'Internal: searches for a word as a job ID, a queue name substring, or a prefix of a unique key,
group key or worker name. Returns up to 10 matches per kind: job, queue, unique_key (of an
unfinished job), dead_key, reserved_key (by unique_for), group (if nonempty) or worker (if busy).';

COMMENT ON FUNCTION jobq._dequeue_any IS
'Internal: dequeue_any() for the client libraries, with four extra arguments:
- max_each: Job limit for each element of queues. 0 means none for now, and NULL means up to
  max_jobs.
- max_bytes: Stops once payloads, headers and steps total this many bytes as text (at least 1, or
  NULL for no limit). A small job may be counted as up to max_bytes / max_jobs.
- group_batch_each: Overrides group_batch for each element of queues, unless NULL.
- claim_id: A random, nonzero number for _undo_claim() and _interrupt_wait(), or NULL. With an ID,
  the wait times out before statement_timeout or transaction_timeout can end it.

Returns NULL if there are no jobs, and otherwise a JSON array. Its first element is the time in
milliseconds from statement start to the first job. Each further element is an array describing a
job: job_id and token as strings, name, payload, attempt, max_attempts, milliseconds until
lease_expires_at, milliseconds until deadline_at, queue, group_key, headers, steps, priority,
enqueued_at in Unix microseconds, the number of attempts that count toward the limit and the backoff
(including this one), the sum of the flags below, round, and the wait that this run must reach. That
is `wait "NAME"` for suspend(), `job ID` with the lowest ID for await(), or null. The flags are:
- 1: A crash would use up an attempt.
- 2: The job is a child job, so its parent will read its result.
- 4: The job has waits that _finished_waits() would return.
- 8: The job is a member of a batch, other than a child job.

A newline precedes each job, and a tab follows each comma between its fields. Neither character
appears anywhere else.';

COMMENT ON PROCEDURE jobq._wait IS
'Internal: wait() for the client libraries. wait_id is a random, nonzero number for
_interrupt_wait(), or NULL. With an ID, the wait times out before statement_timeout or
transaction_timeout can end it.';

COMMENT ON FUNCTION jobq._is_running IS
'Internal: returns whether the server is working on a statement that starts with this tag, which is
a comment with 12 hexadecimal digits. Unlike pg_stat_activity, it needs no privilege.';

COMMENT ON FUNCTION jobq._write_many IS
'Internal: makes the calls in writes, and then calls _complete_many(), so that they all share a
commit. writes is a JSON array of arrays, each with "log", "set_cost" or "_step" followed by all of
that function''s arguments. Positions in the result count the writes first, and lock_timeout applies
to them too. Raises any error that one of the calls raises.';

COMMENT ON FUNCTION jobq._step IS
'Internal: step() for the client libraries. Returns `cancel` if the job has been cancelled, as
extend() does, and otherwise `ok`. The result is saved either way.';

COMMENT ON FUNCTION jobq._start_step IS
'Internal: counts the starts of a step that has its own attempts. starts is how many this run has
made, including the one that is about to happen, so the call is safe to repeat, and a lower number
gives a start back. Returns:
- ok: The step may start.
- last: The step may start, and has then used max_attempts starts in all runs.
- none: No start is left. Nothing was counted.
- cancel: The job has been cancelled. No further start was counted.';

COMMENT ON FUNCTION jobq._spawn IS
'Internal: spawn() for the client libraries. Returns `ok`, or returns `cancel` without enqueueing
anything if the job has been cancelled.';

COMMENT ON FUNCTION jobq._discarded_child IS
'Internal: returns the lowest of job_ids that is a dead child of this job with the reason
`rejected`, or NULL. Raises JQ001 if the lease is lost.';

COMMENT ON VIEW jobq_internal.unrunnable_job IS
'Internal: waiting jobs that a worker released because it had no handler or no transaction for them.
problems() counts these jobs, and _list_jobs() lists them. Look them up by ID.';

COMMENT ON FUNCTION jobq_internal.job_page IS
'Internal: finds the jobs for one list_jobs() page. token is set for active jobs.
reported_dead_jobs holds the dead jobs that problems() reports under a kind other than dead_jobs.';

COMMENT ON FUNCTION jobq.metrics IS
'Returns all metrics for this database in Prometheus text format. Its cost depends on the number
of queues, not jobs. Members of pg_monitor can call it.';

COMMENT ON FUNCTION jobq.metric_values IS
'Returns the same metrics as metrics(), one row per value. `queue` is NULL for database-wide
metrics. For histogram buckets, `le` is the upper bound in seconds, or `Infinity` for the last
bucket. Otherwise `le` is NULL. `kind` and `severity` are set only for jobq_open_problems.

Any role can call it and sees the queues on which it has a privilege. Database-wide rows require
permission to call metrics().';

COMMENT ON FUNCTION jobq.events IS
'Reads published events in order.

Arguments:
- start_after: The `position` of the last event you read. NULL starts at the oldest retained event.
- queue: Restricts the result to one queue. Default: all queues that publish events.
- max_events: Maximum number of events, 1 to 100,000.

In the result, `at` is the commit time and `delay` is the time until the job becomes available.
`name`, group_key and `error` are truncated to 120, 127 and 192 bytes, respectively. In place of a
`result` over 1 kB, you get an object with the key `jobq_omitted`.

If you fall behind or the server restarts, you receive a `lost` event, meaning that up to `count`
events are missing before the next row. `count` is NULL if the number is unknown.';

COMMENT ON TABLE jobq_internal.outbox_sender IS
'Subscriptions created by receive_outbox(), each with the role that enqueues its jobs.
timeline is the WAL timeline on which jobs were received. If the server is now on another one, a
failover or restore may have lost some. That is unlikely if they were received synchronously.';

COMMENT ON TABLE jobq.outbox IS
'Records jobs received from other databases. Rows without an error are deleted after 30 days.

Columns:
- source, id, enqueued_at: The sending database, the negative ID that enqueue() returned there, and
  the enqueue time. All three are needed to identify a job, because a database restored from a
  backup reuses IDs.
- job_id: The job''s ID in this database.
- sender: The subscription that delivered the job.
- error: Why the job was rejected, if it was, with any hint on a second line. Its payload is kept
  for retry_outbox().

If a job reserved its key with unique_for, the row also retains its name, unique_key and
unique_for options.';

COMMENT ON FUNCTION jobq_internal.prepare_for_failover IS
'Internal: ensures that a failover either keeps a received job, or is reported by problems().';

COMMENT ON FUNCTION jobq_internal.outboxes IS
'Internal: lists outbox subscriptions. started is when the apply process started, and busy_since is
when it began its current transaction. needs_resend means that a failover may have lost jobs, and
synchronous that they were received with a synchronous standby.';

COMMENT ON FUNCTION jobq.explain_job IS
'Explains why a job is not running, or tells you which worker is running it. Each row has a
machine-readable `kind`, a one-sentence `message` and, where possible, an SQL `fix` as in
problems(). Returns no rows if job_id is NULL.

It detects:
- Delays, retry backoff and dependencies, including those that will never complete.
- A dead, cancelled, expired or deleted job further upstream, within about 5,000 dependencies.
- A dead child job, or a saved failure that a retry would replay.
- A worker that released the job and gave a reason.
- A paused queue or group, including who paused it, when and why.
- Earlier jobs in the group, a group rate limit, or a dead job blocking the group.
- A queue that has reached a limit.
- An unresponsive worker or hung job occupying the group or the queue''s concurrency slots.
- An in-database handler that is missing, is stopped, or cannot get or start an executor process.
- Dequeue transactions that rolled back, or the session or prepared transaction locking the job.
- A database copy that has not been adopted, or jobq.enabled being off.';

COMMENT ON FUNCTION jobq.create_queue IS
'Creates a queue, or updates its settings if it already exists. Returns true if the queue is new,
and false otherwise. Passing NULL is the same as omitting a setting.

Arguments:
- queue: Case-sensitive name, 1 to 128 bytes. Must not contain control characters or end with `*`.
- max_attempts: Maximum number of attempts, including the first, 1 to 1,000,000. Completing a new
  workflow step resets the count. Default: 25.
- lease: Time a worker has to finish a job or send a heartbeat, 1 ms to 30 days. Default: 30
  seconds.
- timeout: Time limit per attempt, regardless of heartbeats, 1 ms to 100 years. Default: none.
- on_crash: What to do when a lease expires with no outcome. `retry` runs the job again without
  using an attempt, until it has crashed 5 times in a row. `fail` counts a failed attempt. Default:
  `auto`, which means `fail` if max_attempts is 1 and `retry` otherwise.
- backoff: Retry delay strategy: `fixed`, `linear`, `exponential` or exponential_jitter (the
  default).
- backoff_base: Initial retry delay, 0 to 100 years. Default: 1 second.
- backoff_cap: Maximum retry delay, 0 to 100 years. Default: 10 minutes or backoff_base, whichever
  is longer.
- concurrency: Maximum number of jobs running at once, 1 to 1,000,000. Default: unlimited.
- rate_limit, rate_interval: Maximum number of job starts (at least 1) per interval (1 ms to 100
  years), evenly spaced. A job with a cost of 5 counts as five jobs. Default: unlimited, with an
  interval of 1 second.
- rate_burst: Number of jobs that can start at once after an idle period, at least 1. Default: 20 ms
  worth of the rate limit, but at least 1.
- limit_name: Queues with the same limit name share their concurrency and rate limits, 1 to 128
  bytes. Requires `concurrency` or rate_limit. Default: not shared.
- aging: Prevents starvation by having one dequeue in eight serve the priority whose next job is
  oldest. Default: false.
- group_concurrency: Switches to parallel groups, each running up to this many jobs at once in
  priority order, 1 to 1,000,000. on_retry is then `pass` and on_dead is `skip`. Default: FIFO
  groups.
- group_rate_limit, group_rate_interval: Maximum number of job starts in each group (at least 1) per
  interval (1 ms to 100 years), evenly spaced. Default: unlimited, with an interval of 1 second.
- group_lease: Lease duration for grouped jobs, 1 ms to 30 days. Default: same as `lease`.
- on_retry: What a group does during a failed job''s backoff. `hold` (the default) waits, and `pass`
  runs the next job.
- on_dead: What a group does when a job dies. `block` (the default) waits for unblock_group(), and
  `skip` runs the next job.
- isolate_above: Groups whose backlog exceeds this size are scheduled separately, so that they do
  not delay smaller groups, 1 to 100,000. Default: off.
- max_payload_bytes: Size limit for each payload, headers object, result, progress value and signal,
  both as `jsonb` and as text, 1 to 268,435,455. Default: 262,144.
- keep_completed: Retention for completed, cancelled and expired jobs, from 0 (no history) to 100
  years (forever). Default: 1 day.
- keep_payload: Whether the history retains payloads. If false, `payload` is NULL for finished jobs.
  Dead jobs always keep their payloads. Default: true.
- keep_dead: Retention for dead jobs, from 0 to 100 years. A job that blocks a group is kept
  regardless. Default: forever, which the queues view shows as NULL.
- dead_letter_queue: Queue that receives a new job whenever a job dies. Dead-letter queues must not
  form a cycle. Default: none.
- notify: Whether to send a NOTIFY when the queue has work. The channel is `jobq_` followed by the
  queue name, truncated to 63 bytes. One notification can cover many jobs. Default: false.
- events: Names of the events to publish, or `all`. Default: none.
- alert_dead, alert_dead_interval: Raises an alert when the queue has this many dead jobs (at least
  1) or, if you set an interval (1 ms to 100 years), when this many die within it. Default: no
  alert.
- on_conflict: What to do if the queue exists. By default, the settings you pass are applied and the
  rest are unchanged. `keep` changes nothing, and `error` raises 42710.
- reset: Names of settings to restore to their defaults, for example to remove a limit. Resetting
  rate_limit also resets rate_burst, and resetting alert_dead also resets alert_dead_interval.

Updating an existing queue requires the same privileges as alter_queue(). A call that changes
nothing takes no lock.

If the queue''s owner no longer exists, a call by the database owner or a superuser without
on_conflict takes over the queue and its orphaned schedules. Orphaned in-database handlers then need
to be confirmed with set_handler().

Errors:
- 42501 if another role owns the queue, unless on_conflict is `keep` or that role is a superuser,
  the database owner or a role whose privileges you have.
- 42704 if the dead-letter queue does not exist.
- 22023 if the settings are incompatible.
- 55000 if you turn group_concurrency on or off while any group is not idle. Delayed and pending
  jobs join their groups later, under the new setting.';

COMMENT ON COLUMN jobq.queues.paused_by IS
'Role that paused the queue. For the user of a mounted dashboard, it is `"ada" via role app`.';

COMMENT ON FUNCTION jobq.schedule IS
'Creates or updates a schedule that enqueues jobs automatically. Returns the next run time, or NULL
if the schedule is disabled or its only run time has passed.

Arguments:
- name: Schedule name, 1 to 256 bytes.
- cron: A five-field cron expression, or a form such as `@hourly`, `every 30 seconds` or
  `at 2027-01-01 10:00`.
- timezone: Time zone for the expression, as a PostgreSQL zone name or an offset such as `+03:00`.
- queue, payload: As for enqueue(). `payload` must not be NULL.
- missed: How to catch up on runs missed while the server was down or jobq was disabled, or when the
  schedule is more than three hours overdue. `last` enqueues the most recent, `all` enqueues up to
  the latest 100, and `skip` drops them. A run is also dropped if its expires_in, counted from its
  scheduled time, has passed.
- overlap: Whether to `allow` or `skip` a run while an earlier job is unfinished. `skip` cannot be
  combined with `missed => ''all''`.
- jitter: Maximum random delay added to each job, 0 to 30 days. expires_in counts from the end of
  that delay.
- enabled: Pass false to keep the schedule without enqueueing jobs. It takes effect only when the
  value changes, and never undoes pause_schedule().
- on_conflict: What to do if the name exists. `replace` updates the schedule, `keep` leaves it
  unchanged and returns NULL, and `error` raises 42710.
- job_name, priority, expires_in, max_attempts, timeout, cost, headers, group_key: Job options, as
  for enqueue().

Each job also receives the headers `schedule` and scheduled_at. Updating a schedule preserves its
next run time unless `cron` or `timezone` changes.

Errors: 22023 if the expression, time zone or a policy is invalid, or a one-time schedule is in the
past; JQ004 if the payload is too large; 42501 if the name belongs to a schedule you cannot
change.';

COMMENT ON FUNCTION jobq.unschedule IS
'Deletes a schedule and its run history, but not the jobs it already enqueued. Returns false if the
schedule does not exist, or you have no privilege on its queue.

Errors: 42501 if you have a privilege on its queue, but not `manage`.';

COMMENT ON FUNCTION jobq.run_schedule IS
'Enqueues a schedule''s job immediately, even if the schedule is paused, and returns the job ID. The
next run time is unaffected. The schedule_runs view records who triggered the run.

Errors: 42704 if the schedule does not exist or you have no privilege on its queue; 42501 if you
lack `manage` there; 55006 if `overlap` is `skip` and an earlier job is unfinished.';

COMMENT ON COLUMN jobq.schedule_runs.outcome IS
'- enqueued: A job was enqueued as job_id.
- skipped: An earlier job was still unfinished.
- missed: jobq was not running or the schedule was more than three hours overdue, and the `missed`
  policy or expires_in dropped this run.
- failed: Enqueueing the job failed.
- paused, resumed: Someone called pause_schedule() or resume_schedule().';

COMMENT ON FUNCTION jobq.signal IS
'Sends a signal to a job. Each signal resolves one suspend() wait. If the call might be repeated,
for example by a webhook or after a lost connection, pass a unique_key (1 to 256 bytes) to
deduplicate it.

Result:
- woken: The job was waiting for this signal and will resume.
- kept: The signal is saved until the job waits for it.
- duplicate: The job already received a signal with this name and unique_key, whether or not it has
  read it. Of the signals that earlier rounds have read, the last 1,000 with a key count.
- not_found: No unfinished or dead job has this ID, or you have no privilege on its queue.

As with cancel(), you need `manage` on the queue or must be the role that enqueued the job. If you
know only the job''s unique key, use find_job().

Signals are transactional. Until you commit or roll back, other signals and new waits for the same
job are blocked.

Errors: 42501 if your privileges on the queue are not enough; JQ003 beyond 1,000 signals; JQ004 if
`payload` is too large; 40001 above READ COMMITTED if another transaction signals or suspends the
job concurrently.';

COMMENT ON FUNCTION jobq.continue_as_new IS
'Ends a running job''s current round, so that a workflow can run forever without reaching a limit.
The job gives up its lease, and starts its next round with no steps, waits, progress or failures,
and with all of its attempts.

Arguments:
- payload, headers: The next round''s payload and headers. Default: unchanged.
- delay: How long to wait before the next round. Default: none.

Result:
- continued: The lease was released. Stop working on the job.
- cancelled: The job was cancelled or replaced, and is now finished. Stop working on it.

The job keeps its ID, unique key, unread signals, log and TTL, and whatever waits for it keeps
waiting. It holds up its FIFO group unless on_retry is `pass`. Unfinished child jobs keep running,
and cancel() still reaches them.

Signals that the job has read are deleted. It remembers the name and unique_key of the last 1,000
that had a key, so that signal() still recognizes a duplicate.

Errors:
- JQ004 if `payload` or `headers` is too large.
- 22023 if `headers` is not an object.
- 42501 if you change either without the `enqueue` privilege, and the queue has an in-database
  handler. The handler itself needs no such privilege.
- Any error from release().';

COMMENT ON TABLE jobq_internal.job IS
'Unfinished jobs. A row is inserted by enqueue() and deleted when the job finishes. In the flags and
counters below, NULL means false or 0.
- outdated: The job is active and has a unique key, but must not start again.
- cancel_requested: The active job was cancelled, and its lease does not record that.
- awaited: The job has called await().
- left_token: The job is no longer active in any lease with this token or a lower one.
- after_dead: Action when a dependency finishes without completing: w wait, c cancel, r run. NULL if
  the job never waited for others.
- run_at: Earliest start, for a pending job or one with `returned` set.
- enqueued_by: Role that enqueued the job, unless it manages the queue.
- group_lease: Duration of a group lease that starts with this job.
- batch: Batch that the job belongs to.
- returned: Worker that released the job and its reason, if given. Stale if the time on the job''s
  ticket differs from run_at.
- no_handler, no_transaction: That worker had no handler for the job, or could not begin its
  transaction.
- crashes: Consecutive crashes.
- free_attempts: Attempts that crashed or preceded the latest new step.
- cost: Rate limit cost per attempt. NULL means 1.
- max_attempts, timeout: NULL means the queue''s setting.
- dependent: Enqueued with `after` or by open_batch().
- was_dead: The job was previously marked dead.
- unstarted: The job left its last lease without having started, as far as we can tell.
- round: Incremented by continue_as_new(). NULL means 1.
- last_wait: Describes the wait that last suspended the job, until it saves a step. Every run must
  reach that wait.
- payload_bytes: Size of a large payload, so that a claim need not decompress it. NULL if unknown.';

COMMENT ON TABLE jobq_internal.unique_window IS
'Unique key reservations made by unique_for. A key has at most two: the current reservation and the
one that follows it. name is the job''s name, if known.';

COMMENT ON TABLE jobq_internal.step IS
'Data that workers store for unfinished jobs. Rows are deleted when the job finishes, except that a
dead job keeps kinds i, k, m and w. The kinds are:
- p: Progress for the attempt with this number, which can span several leases. The name is empty.
- s: A completed step and its result.
- a: The starts of a step that has its own attempts. `value` is how many this token has made.
- m: A signal, named by its sequence number. `wait` is the wait that consumed it.
- k: The name and unique key of a signal that an earlier round consumed. `token` orders these rows.
- w: A wait for any of `names`, with its deadline. outcome is s if `value` holds the signal, or t
  after a timeout.
- i: The inbox, which serves as the lock for signals and waits. `wait` is where the job last
  suspended.
- c: Cost of the attempt with this token.
- l: Log lines, named by the last line number.';

COMMENT ON TABLE jobq_internal.resource_fence IS
'The highest token that fence() has seen for each resource. role and queues are as in once_record.';

COMMENT ON TABLE jobq_internal.once_record IS
'Keys claimed by once(), kept until `expires`. once_done() sets done and result. role is the first
caller, and queues holds the IDs of the queues that it could consume. Both are NULL in a row from
1.0.0-rc1, which every consumer may use.';

DROP PROCEDURE jobq_internal.extend_signature, jobq_internal.restrict_to_owner;
