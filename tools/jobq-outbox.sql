-- Provides jobq's enqueue() on servers where the extension cannot be installed. This is plain SQL
-- for PostgreSQL 13 and later. Run it in your application's database. To upgrade, run the newer
-- file the same way; jobs are preserved, and the application can keep running.
--
--	psql -d app -v ON_ERROR_STOP=1 -f jobq-outbox.sql
--
-- Then, on the jobq server:  SELECT jobq.receive_outbox('host=.. dbname=app user=..', 'ROLE');
-- Finally, in this database: SELECT jobq.publish_outbox();
--
-- enqueue() inserts a row in your transaction. After commit, logical replication delivers the row
-- to the jobq server, where it becomes a job. Rows become jobs exactly once, in commit order.

BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL client_min_messages = warning;
DO $$BEGIN
	IF EXISTS (SELECT FROM pg_extension WHERE extname = 'jobq') THEN
		RAISE EXCEPTION 'this database already has the jobq extension, so it does not need an outbox';
	END IF;
END$$;

-- Reject objects that another role may have planted, because enqueue() would run that role's code.
-- Also remember which objects already exist, so that we leave their privileges alone.
DO $$
DECLARE
	home oid := to_regnamespace('jobq');
	existing oid[] := '{}';
	o record;
BEGIN
	FOR o IN
		SELECT a.grantee FROM pg_namespace n, aclexplode(n.nspacl) a
		WHERE n.oid = home AND a.privilege_type = 'CREATE' AND a.grantee <> n.nspowner
			AND pg_get_userbyid(a.grantee) <> current_user
	LOOP
		RAISE EXCEPTION 'other roles can create objects in schema jobq'
			USING ERRCODE = 'insufficient_privilege',
			HINT = format('Run REVOKE CREATE ON SCHEMA jobq FROM %s.',
				coalesce(nullif(o.grantee, 0)::regrole::text, 'PUBLIC'));
	END LOOP;
	FOR o IN
		SELECT x.*, r.rolname, r.rolsuper FROM (
			SELECT tableoid, oid, nspowner FROM pg_namespace WHERE oid = home
			UNION ALL SELECT tableoid, oid, relowner FROM pg_class WHERE relnamespace = home
			UNION ALL SELECT tableoid, oid, proowner FROM pg_proc WHERE pronamespace = home
			UNION ALL SELECT tableoid, oid, typowner FROM pg_type WHERE typnamespace = home
			UNION ALL SELECT tableoid, oid, pubowner FROM pg_publication
				WHERE pubname = 'jobq_outbox'
		) x (classid, objid, owner) JOIN pg_roles r ON r.oid = x.owner
	LOOP
		IF o.rolname <> current_user AND NOT o.rolsuper THEN
			RAISE EXCEPTION '% is owned by role "%"', pg_describe_object(o.classid, o.objid, 0),
				o.rolname USING ERRCODE = 'insufficient_privilege',
				HINT = 'Connect as that role to run this file, or drop the object.';
		END IF;
		existing := existing || o.objid;
	END LOOP;
	PERFORM set_config('jobq_outbox.existing', existing::text, true);
	-- CREATE SCHEMA deliberately fails if another role has created the schema since the check
	-- above.
	IF home IS NULL THEN
		CREATE SCHEMA jobq;
	END IF;
END$$;

CREATE TABLE IF NOT EXISTS jobq.outbox (
	source      uuid NOT NULL,
	-- IDs count down from -1, so that they can never be mistaken for job IDs.
	id          bigint GENERATED ALWAYS AS IDENTITY (INCREMENT BY -1),
	enqueued_at timestamptz NOT NULL DEFAULT clock_timestamp(),
	queue       text NOT NULL,
	payload     jsonb NOT NULL,
	headers     jsonb,
	options     jsonb NOT NULL,
	PRIMARY KEY (source, id)
);
-- Holds the time of the last trim_outbox() run, in seconds since the epoch. A value above 1e18
-- means that publish_outbox() created a slot but did not commit.
CREATE SEQUENCE IF NOT EXISTS jobq.outbox_trimmed;
DO $$BEGIN
	-- Avoid CREATE INDEX IF NOT EXISTS, which always locks the table and would block enqueue().
	IF to_regclass('jobq.outbox_enqueued') IS NULL THEN
		CREATE INDEX outbox_enqueued ON jobq.outbox (enqueued_at);
	END IF;
	-- The source column has the same value in every row, and identifies this database.
	IF NOT EXISTS (SELECT FROM pg_attribute
		WHERE attrelid = 'jobq.outbox'::regclass AND attname = 'source' AND atthasdef)
	THEN
		EXECUTE format('ALTER TABLE jobq.outbox ALTER source SET DEFAULT %L', gen_random_uuid());
	END IF;
	IF NOT EXISTS (SELECT FROM pg_publication WHERE pubname = 'jobq_outbox'
		AND oid = ANY (current_setting('jobq_outbox.existing')::oid[]))
	THEN
		CREATE PUBLICATION jobq_outbox FOR TABLE jobq.outbox WITH (publish = 'insert');
	END IF;
END$$;

-- Shows the outbox's replication slots and their lag. WAL is retained until the receiver catches
-- up.
CREATE OR REPLACE VIEW jobq.outbox_status AS
SELECT slot_name AS name, active AS connected, wal_status,
	pg_size_pretty(pg_wal_lsn_diff(pg_current_wal_lsn(), confirmed_flush_lsn)) AS behind
FROM pg_replication_slots
WHERE slot_name LIKE 'jobq\_outbox%' AND plugin = 'pgoutput' AND database = current_database();

-- Return an XID age such that every row with a greater age(xmin) has reached the jobq server. This
-- works because a slot's catalog_xmin covers all transactions that may still have to be sent.
-- Returns NULL if there is no slot, or if a slot is unusable (see publish_outbox()).
--
-- We don't use outbox_status here, because an upgrade that replaces the view would then have to
-- wait for every transaction that had called this function.
CREATE OR REPLACE FUNCTION jobq.received_age() RETURNS int
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
SELECT CASE WHEN bool_and(confirmed_flush_lsn <= pg_current_wal_insert_lsn()) THEN max(age(catalog_xmin)) END
FROM pg_replication_slots, jobq.outbox_trimmed
WHERE slot_name LIKE 'jobq\_outbox%' AND plugin = 'pgoutput' AND database = current_database()
	AND last_value < 1e18
$$;

-- Delete rows that have been received and are over three days old. Newer rows are kept for
-- resending.
CREATE OR REPLACE FUNCTION jobq.trim_outbox() RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	received int;
	deleted int;
BEGIN
	-- This lock also keeps publish_outbox() from running concurrently.
	IF pg_try_advisory_xact_lock(hashtext('jobq'), hashtext('outbox')) THEN
		PERFORM setval('jobq.outbox_trimmed', extract(epoch FROM clock_timestamp())::bigint);
		received := jobq.received_age();
		DELETE FROM jobq.outbox WHERE ctid = ANY (ARRAY(
			SELECT ctid FROM (SELECT ctid, xmin, enqueued_at FROM jobq.outbox
				ORDER BY enqueued_at LIMIT 10000) oldest
			WHERE enqueued_at < clock_timestamp() - interval '3 days' AND age(xmin) > received));
		GET DIAGNOSTICS deleted = ROW_COUNT;
		IF deleted = 10000 THEN
			-- There may be more rows, so backdate the timestamp to make the next enqueue() trim
			-- again.
			PERFORM setval('jobq.outbox_trimmed', extract(epoch FROM clock_timestamp())::bigint - 11);
		END IF;
	END IF;
EXCEPTION WHEN serialization_failure THEN
	-- Under REPEATABLE READ, a concurrent call may already have deleted the rows. That must not
	-- abort the application's transaction.
	NULL;
END
$$;

-- Raise an error if the jobq server would be unable to parse the value.
-- Rows are replicated as text, and one unparsable row would block all later ones. The text can be
-- far larger than the jsonb value (1e131071 has 131,072 digits), so add up the lengths of the
-- numbers before converting the whole value.
CREATE OR REPLACE FUNCTION jobq.check_sendable(value jsonb, what text) RETURNS void
	LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	max_bytes CONSTANT int := 16 * 1024 * 1024;
	too_large boolean;
BEGIN
	IF value @? 'strict $.**{1000} ? (@.type() == "array" || @.type() == "object")' THEN
		RAISE EXCEPTION '% exceeds the maximum nesting depth of 1000', what
			USING ERRCODE = 'invalid_parameter_value';
	END IF;
	too_large := EXISTS (
		SELECT FROM (
			SELECT sum(length(n::text)) OVER (ROWS UNBOUNDED PRECEDING) AS bytes
			FROM jsonb_path_query(value, 'strict $.** ? (@.type() == "number")') n) numbers
		WHERE bytes > max_bytes);
	-- Keep this in a separate statement, or the planner would evaluate the cast to text first.
	IF NOT too_large THEN
		too_large := octet_length(value::text) > max_bytes;
	END IF;
	IF too_large THEN
		RAISE EXCEPTION '% is too large for the outbox', what USING ERRCODE = 'JQ004',
			DETAIL = format('Its text representation exceeds %s bytes.', max_bytes),
			HINT = 'Store the data elsewhere and enqueue a reference to it.';
	END IF;
END
$$;

-- Takes the same arguments as the extension's enqueue(). It returns a negative outbox ID instead of
-- a job ID, and "after" expects such IDs too.
--
-- This runs in the application's transactions, so keep it cheap: use PL/pgSQL, which caches its
-- plans, and avoid dynamic SQL and further queries.
CREATE OR REPLACE FUNCTION jobq.enqueue(queue text, payload jsonb DEFAULT '{}', name text DEFAULT NULL,
	priority int DEFAULT NULL, delay interval DEFAULT NULL, run_at timestamptz DEFAULT NULL,
	expires_in interval DEFAULT NULL, max_attempts int DEFAULT NULL, timeout interval DEFAULT NULL,
	cost int DEFAULT NULL, headers jsonb DEFAULT NULL, group_key text DEFAULT NULL,
	group_lease interval DEFAULT NULL, unique_key text DEFAULT NULL,
	unique_for interval DEFAULT NULL, on_conflict text DEFAULT 'keep',
	max_delay interval DEFAULT NULL, after bigint[] DEFAULT NULL, after_dead text DEFAULT 'wait',
	batch bigint DEFAULT NULL)
	RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET IntervalStyle = postgres -- the receiver parses the options in this style
AS $$
#variable_conflict use_variable
DECLARE
	utc timestamp := clock_timestamp() AT TIME ZONE 'UTC'; -- the extension also adds days in UTC
	options jsonb := jsonb_strip_nulls(jsonb_build_object('name', name, 'priority', priority,
		'run_at', coalesce(run_at, (utc + delay) AT TIME ZONE 'UTC'), 'max_attempts', max_attempts,
		'timeout', timeout, 'expires_at', (utc + expires_in) AT TIME ZONE 'UTC', 'cost', cost,
		'on_conflict', on_conflict, 'unique_key', unique_key, 'unique_for', unique_for,
		'after', after, 'after_dead', after_dead, 'group_key', group_key,
		'group_lease', group_lease, 'max_delay', max_delay));
	outbox_id bigint;
	trimmed bigint;
BEGIN
	IF batch IS NOT NULL THEN
		RAISE EXCEPTION 'batches are not supported through an outbox'
			USING ERRCODE = 'feature_not_supported',
				HINT = 'Use the "after" argument, or enqueue the jobs directly on the jobq server.';
	END IF;
	IF on_conflict IN ('skip', 'error') THEN
		RAISE EXCEPTION 'an outbox cannot check whether a unique key is in use'
			USING ERRCODE = 'feature_not_supported', HINT = 'Use on_conflict => ''keep''.';
	END IF;
	IF delay IS NOT NULL AND run_at IS NOT NULL THEN
		RAISE EXCEPTION 'cannot specify both delay and run_at' USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Use delay for a relative start time, or run_at for an absolute one.';
	END IF;
	IF queue IS NULL OR payload IS NULL THEN
		RAISE EXCEPTION 'queue and payload must not be null' USING ERRCODE = 'null_value_not_allowed';
	END IF;
	IF octet_length(queue) > 128 THEN
		RAISE EXCEPTION 'queue name is too long' USING ERRCODE = 'invalid_parameter_value',
			DETAIL = format('The name is %s bytes long, but the maximum is 128 bytes.', octet_length(queue));
	END IF;
	IF 0 <= ANY (after) THEN
		RAISE EXCEPTION 'an outbox cannot resolve job IDs in "after"'
			USING ERRCODE = 'invalid_parameter_value',
				HINT = 'Pass the negative numbers that enqueue() returned in this database.';
	END IF;
	-- A value this small cannot exceed the limits. Building the array decompresses its elements.
	IF pg_column_size(jsonb_build_array(payload, headers, options)) > 1024 THEN
		PERFORM jobq.check_sendable(payload, 'payload'), jobq.check_sendable(headers, 'headers'),
			jobq.check_sendable(options, 'an argument');
	END IF;

	INSERT INTO jobq.outbox (queue, payload, headers, options)
		VALUES (queue, payload, nullif(headers, 'null'), options)
		RETURNING id, (SELECT last_value FROM jobq.outbox_trimmed) INTO outbox_id, trimmed;
	IF date_part('epoch', clock_timestamp()) > trimmed + 10 THEN
		PERFORM jobq.trim_outbox();
	END IF;
	RETURN outbox_id;
END
$$;

-- Takes the same arguments as the extension's enqueue_many(). job_id is an outbox ID.
CREATE OR REPLACE FUNCTION jobq.enqueue_many(queue text, payloads jsonb, name text DEFAULT NULL,
	priority int DEFAULT NULL, delay interval DEFAULT NULL, run_at timestamptz DEFAULT NULL,
	expires_in interval DEFAULT NULL, max_attempts int DEFAULT NULL, timeout interval DEFAULT NULL,
	costs int[] DEFAULT NULL, headers jsonb DEFAULT NULL, group_keys text[] DEFAULT NULL,
	group_lease interval DEFAULT NULL, unique_keys text[] DEFAULT NULL,
	unique_for interval DEFAULT NULL, on_conflict text DEFAULT 'keep',
	max_delay interval DEFAULT NULL, after bigint[] DEFAULT NULL, after_dead text DEFAULT 'wait',
	batch bigint DEFAULT NULL)
	RETURNS TABLE (ord int, job_id bigint, status text)
	LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	jobs int;
BEGIN
	IF queue IS NULL OR payloads IS NULL THEN
		RAISE EXCEPTION 'queue and payloads must not be null' USING ERRCODE = 'null_value_not_allowed';
	END IF;
	IF jsonb_typeof(payloads) <> 'array' OR jsonb_typeof(headers) <> 'array' THEN
		RAISE EXCEPTION 'payloads and headers must be JSON arrays' USING ERRCODE = 'invalid_parameter_value';
	END IF;
	jobs := jsonb_array_length(payloads);
	IF jsonb_array_length(headers) <> jobs OR cardinality(group_keys) <> jobs OR cardinality(unique_keys) <> jobs
		OR cardinality(costs) <> jobs THEN
		RAISE EXCEPTION 'headers, group_keys, unique_keys and costs must have one element per job'
			USING ERRCODE = 'invalid_parameter_value';
	END IF;

	-- Unnest the arrays together. Subscripting would read each whole array for every job.
	RETURN QUERY
	SELECT j.n::int, jobq.enqueue(queue, j.payload, name, priority, delay, run_at, expires_in,
			max_attempts, timeout, j.cost, j.job_headers, j.group_key, group_lease, j.unique_key,
			unique_for, on_conflict, max_delay, after, after_dead, batch),
		'inserted'
	FROM ROWS FROM (jsonb_array_elements(payloads), unnest(costs), jsonb_array_elements(headers),
			unnest(group_keys), unnest(unique_keys))
		WITH ORDINALITY j (payload, cost, job_headers, group_key, unique_key, n)
	ORDER BY j.n;
END
$$;

-- Used by the client libraries to enqueue a single job. The caller needs EXECUTE on enqueue().
CREATE OR REPLACE FUNCTION jobq._enqueue(queue text, payload text, name text, options text) RETURNS text
	LANGUAGE plpgsql
AS $$
DECLARE
	o jsonb;
	unknown jsonb;
BEGIN
	IF options IS NULL THEN
		RETURN jobq.enqueue(queue, payload::jsonb, name)::text;
	END IF;
	o := options::jsonb;
	unknown := o - '{priority,delay,run_at,expires_in,max_attempts,timeout,cost,headers,group_key,
		group_lease,unique_key,unique_for,on_conflict,max_delay,after,after_dead,batch}'::text[];
	IF unknown <> '{}' THEN
		RAISE EXCEPTION 'this outbox does not support the option "%"',
			(SELECT min(key) FROM jsonb_object_keys(unknown) key)
			USING ERRCODE = 'invalid_parameter_value',
				HINT = 'Run the jobq-outbox.sql that matches your client library.';
	END IF;
	RETURN jobq.enqueue(queue, payload::jsonb, name, (o ->> 'priority')::int,
		(o ->> 'delay')::interval, (o ->> 'run_at')::timestamptz, (o ->> 'expires_in')::interval,
		(o ->> 'max_attempts')::int, (o ->> 'timeout')::interval, (o ->> 'cost')::int, o -> 'headers',
		o ->> 'group_key', (o ->> 'group_lease')::interval, o ->> 'unique_key',
		(o ->> 'unique_for')::interval, coalesce(o ->> 'on_conflict', 'keep'),
		(o ->> 'max_delay')::interval, (o ->> 'after')::bigint[],
		coalesce(o ->> 'after_dead', 'wait'), (o ->> 'batch')::bigint)::text;
END
$$;

-- Like _enqueue(), but returns an empty string for a job that might be too large. The library then
-- calls _enqueue() in a savepoint.
CREATE OR REPLACE FUNCTION jobq._try_enqueue(queue text, payload text, name text, options text)
	RETURNS text LANGUAGE plpgsql
AS $$
BEGIN
	IF greatest(octet_length(payload), octet_length(options)) > 1024 * 1024 THEN
		RETURN '';
	END IF;
	RETURN jobq._enqueue(queue, payload, name, options);
END
$$;

-- Start replicating jobs to the jobq server, and resend all rows still in the outbox. The receiver
-- skips duplicates, so it is safe to retry after a failure.
CREATE OR REPLACE FUNCTION jobq.publish_outbox(name text DEFAULT 'jobq_outbox') RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	usable boolean;
	received int;
BEGIN
	IF current_setting('wal_level') <> 'logical' THEN
		RAISE EXCEPTION 'the outbox requires logical replication' USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'Set wal_level = logical (or the equivalent parameter on RDS or Cloud SQL), '
				'and restart the server.';
	END IF;
	IF current_setting('transaction_isolation') <> 'read committed' THEN
		RAISE EXCEPTION 'publish_outbox() requires the READ COMMITTED isolation level'
			USING ERRCODE = 'invalid_transaction_state';
	END IF;
	IF name NOT LIKE 'jobq\_outbox%' THEN
		RAISE EXCEPTION 'replication slot name must begin with "jobq_outbox"' USING ERRCODE = 'invalid_parameter_value';
	END IF;
	-- Keep trim_outbox() from running concurrently.
	PERFORM pg_advisory_xact_lock(hashtext('jobq'), hashtext('outbox'));
	received := jobq.received_age();
	-- After this database is restored from a backup, a receiver that remembers its old position can
	-- advance the slot past the end of our WAL. Such a slot is unusable, as it would skip all jobs
	-- up to that position.
	SELECT wal_status <> 'lost' AND confirmed_flush_lsn <= pg_current_wal_insert_lsn()
		AND (SELECT last_value < 1e18 FROM jobq.outbox_trimmed) INTO usable
	FROM pg_replication_slots WHERE slot_name = name;
	-- The receiver can reconnect at any time, so terminate its connection before every attempt.
	WHILE NOT usable LOOP
		PERFORM pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = name;
		BEGIN
			PERFORM pg_drop_replication_slot(name);
			EXIT;
		EXCEPTION WHEN object_in_use THEN
			PERFORM pg_sleep(0.01);
		END;
	END LOOP;
	IF usable IS NOT TRUE THEN
		-- Creating a slot waits for all open transactions. Jobs enqueued in the meantime could
		-- overtake older rows that predate the slot. To preserve the order, block enqueue(),
		-- advance the slot past those jobs, and resend everything below.
		PERFORM pg_create_logical_replication_slot('jobq_outbox_new', 'pgoutput', true);
		LOCK TABLE jobq.outbox IN SHARE ROW EXCLUSIVE MODE;
		PERFORM pg_replication_slot_advance('jobq_outbox_new', pg_current_wal_lsn());
		-- The slot survives a rollback, so flag it as incomplete with setval(), which survives too.
		-- Do both in one statement, so that we cannot be interrupted in between.
		PERFORM setval('jobq.outbox_trimmed', 2000000000000000000)
			FROM pg_copy_logical_replication_slot('jobq_outbox_new', name, false);
		PERFORM pg_drop_replication_slot('jobq_outbox_new');
	END IF;
	DELETE FROM jobq.outbox
	WHERE enqueued_at < clock_timestamp() - interval '3 days' AND age(xmin) > received;
	WITH sent AS (DELETE FROM jobq.outbox RETURNING *)
	INSERT INTO jobq.outbox OVERRIDING SYSTEM VALUE SELECT * FROM sent ORDER BY id DESC;
	-- Tell the receiver that it is up to date. The publication only sends the INSERT.
	INSERT INTO jobq.outbox (id, queue, payload, options) OVERRIDING SYSTEM VALUE
		VALUES (0, '', '{}', '{}');
	DELETE FROM jobq.outbox WHERE id = 0;
	IF usable IS NOT TRUE THEN
		ALTER SEQUENCE jobq.outbox_trimmed RESTART; -- transactional, unlike setval()
	END IF;
END
$$;

-- The client libraries call this on every enqueue. It always returns false, because queues exist
-- only on the jobq server.
CREATE OR REPLACE FUNCTION jobq._can_create_queue(queue text) RETURNS boolean
	LANGUAGE sql IMMUTABLE AS 'SELECT false';

-- Revoke anything that ALTER DEFAULT PRIVILEGES granted on the new objects. For example, a role
-- with TRIGGER privilege on the table could run its own code as the owner of enqueue().
DO $$
DECLARE
	home oid := 'jobq'::regnamespace;
	command text;
BEGIN
	FOR command IN
		SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', o.name,
			coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM (
			SELECT oid, 'SCHEMA jobq', nspacl FROM pg_namespace WHERE oid = home
			UNION ALL SELECT oid, 'TABLE ' || oid::regclass, relacl FROM pg_class
				WHERE relnamespace = home
			UNION ALL SELECT oid, 'ROUTINE ' || oid::regprocedure, proacl FROM pg_proc
				WHERE pronamespace = home
		) o (oid, name, acl), aclexplode(o.acl) a
		WHERE a.grantee <> a.grantor
			AND o.oid <> ALL (current_setting('jobq_outbox.existing')::oid[])
	LOOP
		EXECUTE command;
	END LOOP;
END$$;
REVOKE ALL ON ALL ROUTINES IN SCHEMA jobq FROM PUBLIC;
GRANT EXECUTE ON FUNCTION jobq._enqueue, jobq._try_enqueue, jobq._can_create_queue TO PUBLIC;
COMMIT;
