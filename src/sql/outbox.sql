-- The receiving side of the outbox. An application whose server doesn't have jobq writes its jobs
-- to a local table (see tools/jobq-outbox.sql). Logical replication delivers the rows here, and a
-- trigger enqueues them.
--
-- The sender controls what is published, and the changes are applied as a superuser, so we must
-- treat them as untrusted. The subscription is restricted to inserting into jobq.outbox, and each
-- job is enqueued as the role passed to receive_outbox().

CREATE TABLE jobq_internal.outbox_sender (
	name text PRIMARY KEY,
	role jobq_internal.role NOT NULL,
	timeline text,
	synchronous boolean
);
SELECT pg_catalog.pg_extension_config_dump('jobq_internal.outbox_sender', '');
COMMENT ON TABLE jobq_internal.outbox_sender IS
'Subscriptions created by receive_outbox(), each with the role that enqueues its jobs.
timeline is the WAL timeline on which jobs were received. If the server is now on another one, a
failover or restore may have lost some. That is unlikely if they were received synchronously.';

CREATE TABLE jobq.outbox (
	source      uuid NOT NULL,
	id          bigint NOT NULL,
	enqueued_at timestamptz NOT NULL,
	queue       text,
	payload     jsonb,
	headers     jsonb,
	options     jsonb,
	job_id      bigint,
	received_at timestamptz,
	error       text,
	sender      text NOT NULL,
	PRIMARY KEY (source, id, enqueued_at, sender)
);
CREATE INDEX outbox_error ON jobq.outbox (sender, received_at) WHERE error IS NOT NULL;
CREATE INDEX outbox_received ON jobq.outbox (received_at) WHERE error IS NULL;
-- Index hashes of the keys, because a sender could supply a key that is too long for an index.
CREATE INDEX outbox_refused_group ON jobq.outbox (hashtext(options ->> 'group_key'), received_at)
	WHERE error IS NOT NULL;
CREATE INDEX outbox_refused_key ON jobq.outbox (hashtext(options ->> 'unique_key'), received_at)
	WHERE error IS NOT NULL;
CREATE INDEX outbox_window ON jobq.outbox (hashtext(options ->> 'unique_key'), enqueued_at)
	WHERE error IS NULL AND options IS NOT NULL;
SELECT pg_catalog.pg_extension_config_dump('jobq.outbox', '');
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

-- Raise 23000 if the job would overtake a rejected job with the same group or unique key.
CREATE FUNCTION jobq_internal.check_received_order(o jobq.outbox, sender_role text) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	earlier bigint := (
		SELECT e.id
		FROM (
			SELECT * FROM jobq.outbox
			WHERE hashtext(options ->> 'group_key') = hashtext(o.options ->> 'group_key')
				AND options -> 'group_key' = o.options -> 'group_key' AND error IS NOT NULL
			UNION ALL
			SELECT * FROM jobq.outbox
			WHERE hashtext(options ->> 'unique_key') = hashtext(o.options ->> 'unique_key')
				AND options -> 'unique_key' = o.options -> 'unique_key' AND error IS NOT NULL) e
		WHERE e.source = o.source AND e.queue = o.queue
			AND (e.received_at, o.id) < (o.received_at, e.id) -- IDs count down
			AND e.sender IN (SELECT s.name FROM jobq_internal.outbox_sender s
				WHERE s.role = sender_role)
		LIMIT 1);
BEGIN
	IF earlier IS NOT NULL THEN
		RAISE EXCEPTION 'the job must wait for rejected outbox job %, which has the same group key '
			'or unique key', earlier
			USING ERRCODE = 'integrity_constraint_violation';
	END IF;
END
$$;
COMMENT ON FUNCTION jobq_internal.check_received_order IS
'Internal: rejects a job that would overtake a rejected job with the same group or unique key.';

-- Enqueue a received job with the sender's options, and return the row to store in jobq.outbox. All
-- times, including unique_for, are measured from the application's enqueue() call, so replication
-- lag does not affect them.
--
-- A sender can forge the source column, so all lookups on its behalf are restricted to senders with
-- the same role. The SET clauses ensure that every session parses the options the same way.
CREATE FUNCTION jobq_internal.enqueue_received(o jobq.outbox) RETURNS jobq.outbox
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
	SET DateStyle = 'ISO, YMD' SET IntervalStyle = postgres SET TimeZone = 'UTC'
AS $$
DECLARE
	own_role text := current_setting('role');
	sender_role text := (SELECT s.role FROM jobq_internal.outbox_sender s WHERE s.name = o.sender);
	-- Rows that 1.0.0-rc1 stored can have `error`, which meant `keep`.
	on_conflict text := coalesce(nullif(o.options ->> 'on_conflict', 'error'), 'keep');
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
COMMENT ON FUNCTION jobq_internal.enqueue_received IS
'Internal: enqueues a job received from another database and returns its updated row.';

-- The sender considers a row delivered once we have committed it, even if our standby lacks it.
--
-- If there is a synchronous standby, make the transaction wait for it. Subscriptions don't by
-- default, and we leave it at that otherwise, because a flush per transaction is slow.
--
-- Either way, record the timeline, so that problems() can ask for a resend when it changes. A
-- promoted server can't tell whether it was the synchronous standby, or is a restored backup.
CREATE FUNCTION jobq_internal.prepare_for_failover(o jobq.outbox, is_resend boolean) RETURNS void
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
COMMENT ON FUNCTION jobq_internal.prepare_for_failover IS
'Internal: ensures that a failover either keeps a received job, or is reported by problems().';

-- This trigger runs in the same transaction that records replication progress, so each job is
-- enqueued exactly once. publish_outbox() resends rows, so we skip any that we already have.
CREATE FUNCTION jobq_internal.receive_job() RETURNS trigger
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
COMMENT ON FUNCTION jobq_internal.receive_job IS
'Internal: trigger that enqueues rows arriving in jobq.outbox and rejects any other change by a
sender.';

CREATE TRIGGER receive_job BEFORE INSERT ON jobq.outbox
	FOR EACH ROW EXECUTE FUNCTION jobq_internal.receive_job();
ALTER TABLE jobq.outbox ENABLE ALWAYS TRIGGER receive_job;
CREATE TRIGGER receive_change BEFORE UPDATE OR DELETE ON jobq.outbox
	FOR EACH ROW WHEN (current_setting('session_replication_role') = 'replica')
	EXECUTE FUNCTION jobq_internal.receive_job();
ALTER TABLE jobq.outbox ENABLE ALWAYS TRIGGER receive_change;
CREATE TRIGGER receive_truncate BEFORE TRUNCATE ON jobq.outbox
	EXECUTE FUNCTION jobq_internal.receive_job();
ALTER TABLE jobq.outbox ENABLE ALWAYS TRIGGER receive_truncate;

CREATE FUNCTION jobq.retry_outbox() RETURNS bigint
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	o jobq.outbox;
	enqueued bigint := 0;
BEGIN
	FOR o IN SELECT * FROM jobq.outbox WHERE error IS NOT NULL ORDER BY received_at, id DESC
		FOR UPDATE LOOP
		o := jobq_internal.enqueue_received(o);
		UPDATE jobq.outbox
			SET job_id = o.job_id, payload = o.payload, headers = o.headers, options = o.options,
				error = o.error
			WHERE source = o.source AND id = o.id AND enqueued_at = o.enqueued_at
				AND sender = o.sender;
		IF o.error IS NULL THEN
			enqueued := enqueued + 1;
		END IF;
	END LOOP;
	RETURN enqueued;
END
$$;
COMMENT ON FUNCTION jobq.retry_outbox IS
'Tries again to enqueue rejected outbox jobs, and returns how many succeeded. Jobs that are rejected
again stay in jobq.outbox, each with a warning. Requires a superuser.';

CREATE FUNCTION jobq.discard_outbox(source uuid, ids bigint[]) RETURNS bigint
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
WITH discarded AS (
	UPDATE jobq.outbox o SET payload = NULL, headers = NULL, options = NULL, error = NULL
	WHERE o.source = discard_outbox.source AND o.id = ANY (ids) AND o.error IS NOT NULL
	RETURNING 1)
SELECT count(*) FROM discarded
$$;
COMMENT ON FUNCTION jobq.discard_outbox IS
'Discards rejected jobs, identified by their `source` and `id` in jobq.outbox, and returns how many
it discarded. Jobs that were not rejected are ignored. Requires a superuser.';

CREATE FUNCTION jobq.receive_outbox(connection text, role text, name text DEFAULT 'jobq_outbox')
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
COMMENT ON FUNCTION jobq.receive_outbox IS
'Subscribes to the outbox of another database, such as one on managed PostgreSQL, and enqueues its
jobs here. Requires a superuser.

Arguments:
- connection: Connection string for the source database, as in CREATE SUBSCRIPTION.
- role: Local role that enqueues the jobs. They can reach only queues on which it has the `enqueue`
  privilege.
- name: Name for both the subscription and the source''s replication slot. Must start with
  jobq_outbox.

Next, call publish_outbox() in the source database. Repeat both calls, in that order, if the
replication slot is lost or the source is moved or restored. Doing so neither loses nor duplicates
jobs.

Errors: 42501 if the source''s publication includes other tables; 42704 if the role does not
exist.';

CREATE FUNCTION jobq_internal.outboxes()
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
COMMENT ON FUNCTION jobq_internal.outboxes IS
'Internal: lists outbox subscriptions. started is when the apply process started, and busy_since is
when it began its current transaction. needs_resend means that a failover may have lost jobs, and
synchronous that they were received with a synchronous standby.';
