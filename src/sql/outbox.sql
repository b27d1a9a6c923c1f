-- Jobs that other databases enqueue. An application whose server has no jobq writes them to a table
-- of its own (tools/jobq-outbox.sql). They come here by logical replication, and a trigger
-- enqueues them.

CREATE TABLE jobq.outbox (
	source   uuid NOT NULL,
	id       bigint NOT NULL,
	created  timestamptz NOT NULL,
	queue    text,
	payload  jsonb,
	headers  jsonb,
	options  jsonb,
	job_id   bigint,
	received timestamptz,
	error    text,
	PRIMARY KEY (source, id, created)
);
CREATE INDEX outbox_error ON jobq.outbox (received) WHERE error IS NOT NULL;
SELECT pg_catalog.pg_extension_config_dump('jobq.outbox', '');
COMMENT ON TABLE jobq.outbox IS
'The jobs that have come from other databases: source is the database, id the number that it has
given to the job, and job_id the job here. A database that is restored from a backup gives the same
numbers again, so created belongs to the key. If a job was refused, error says why, and its payload
is kept for retry_outbox(). Rows without an error are deleted after 30 days.';

-- Enqueues a job as the application has asked for it, and returns its row as it is to be stored.
-- The times count from the call of the application.
CREATE FUNCTION jobq._enqueue_received(o jobq.outbox) RETURNS jobq.outbox
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	o.job_id := jobq.enqueue(o.queue, o.payload,
		name => o.options ->> 'name',
		priority => (o.options ->> 'priority')::int,
		run_at => (o.options ->> 'run_at')::timestamptz,
		group_key => o.options ->> 'group_key',
		unique_key => o.options ->> 'unique_key',
		max_attempts => (o.options ->> 'max_attempts')::int,
		timeout => (o.options ->> 'timeout')::interval,
		-- A job that has expired on the way is still enqueued, and then expires here.
		expires_in => CASE WHEN o.options ? 'expires_at' THEN
			greatest((o.options ->> 'expires_at')::timestamptz - clock_timestamp(), '1 ms') END,
		headers => o.headers,
		on_conflict => coalesce(o.options ->> 'on_conflict', 'keep'),
		unique_until => coalesce(o.options ->> 'unique_until', 'finished'),
		unique_for => (o.options ->> 'unique_for')::interval,
		after => (
			SELECT array_agg(coalesce((
				SELECT b.job_id FROM jobq.outbox b WHERE b.source = o.source AND b.id = a::bigint
				ORDER BY b.created DESC LIMIT 1), 0))
			FROM jsonb_array_elements_text(o.options -> 'after') a),
		after_dead => coalesce(o.options ->> 'after_dead', 'wait'),
		group_lease => (o.options ->> 'group_lease')::interval);
	o.payload := NULL;
	o.headers := NULL;
	o.options := NULL;
	o.error := NULL;
	RETURN o;
EXCEPTION WHEN OTHERS THEN
	-- A job that cannot be enqueued must not stop the others. But a server that is out of disk, for
	-- example, tries again.
	IF left(SQLSTATE, 2) NOT IN ('22', '23', '42', 'JQ') THEN
		RAISE;
	END IF;
	RAISE WARNING 'job % of database % was refused: %', o.id, o.source, SQLERRM
		USING HINT = 'Correct the cause, then call jobq.retry_outbox().';
	o.error := SQLERRM;
	RETURN o;
END
$$;
COMMENT ON FUNCTION jobq._enqueue_received IS
'Internal: enqueues a job that has come from another database, and returns its changed row.';

-- Runs in the transaction in which the server notes how much it has received. So each job is
-- enqueued once. publish_outbox() sends rows again, and those known are left out.
CREATE FUNCTION jobq._receive_job() RETURNS trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF NEW.received IS NOT NULL THEN
		RETURN NEW; -- it comes from a dump of this table
	END IF;
	-- A copy of this server must not take jobs away from the original.
	IF NOT current_setting('jobq.enabled')::boolean THEN
		RAISE EXCEPTION 'jobq.enabled is off, so the jobs of other databases wait there'
			USING ERRCODE = 'object_not_in_prerequisite_state';
	END IF;
	IF EXISTS (
		SELECT FROM jobq.outbox o
		WHERE o.source = NEW.source AND o.id = NEW.id AND o.created = NEW.created)
	THEN
		RETURN NULL;
	END IF;
	NEW.received := clock_timestamp();
	-- The scheduler deletes known rows after this time (trim_history.c).
	IF NEW.created < NEW.received - interval '30 days' THEN
		NEW.error := 'the job is older than 30 days, so it may have come before';
		RETURN NEW;
	END IF;
	RETURN jobq._enqueue_received(NEW);
END
$$;
COMMENT ON FUNCTION jobq._receive_job IS
'Internal: the trigger that enqueues what arrives in the table outbox.';

CREATE TRIGGER receive_job BEFORE INSERT ON jobq.outbox
	FOR EACH ROW EXECUTE FUNCTION jobq._receive_job();
ALTER TABLE jobq.outbox ENABLE ALWAYS TRIGGER receive_job;

CREATE FUNCTION jobq.retry_outbox() RETURNS bigint
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	o jobq.outbox;
	enqueued bigint := 0;
BEGIN
	FOR o IN SELECT * FROM jobq.outbox WHERE error IS NOT NULL ORDER BY received, id FOR UPDATE LOOP
		o := jobq._enqueue_received(o);
		UPDATE jobq.outbox
			SET job_id = o.job_id, payload = o.payload, headers = o.headers, options = o.options,
				error = o.error
			WHERE source = o.source AND id = o.id AND created = o.created;
		IF o.error IS NULL THEN
			enqueued := enqueued + 1;
		END IF;
	END LOOP;
	RETURN enqueued;
END
$$;
COMMENT ON FUNCTION jobq.retry_outbox IS
'Enqueues the jobs of other databases that were refused when they came, and returns how many. Those
that are refused again stay where they are, each with a warning.';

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
'Discards jobs of another database that were refused when they came, and returns how many.
- source, ids: as in the table outbox
It leaves out jobs that were not refused.';

CREATE FUNCTION jobq.receive_outbox(connection text, name text DEFAULT 'jobq_outbox') RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM jobq.database_metrics(); -- raises an error if jobq cannot work here
	IF EXISTS (
		SELECT FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
		WHERE s.subname = name AND d.datname = current_database())
	THEN
		-- Without a slot name, this leaves the other server alone, and can run in a transaction.
		EXECUTE format('ALTER SUBSCRIPTION %I DISABLE', name);
		EXECUTE format('ALTER SUBSCRIPTION %I SET (slot_name = NONE)', name);
		EXECUTE format('DROP SUBSCRIPTION %I', name);
	END IF;
	-- publish_outbox() sends what is already there, in its order. A copy of the table would have
	-- none. Transactions that are applied before they commit would come in another order, too.
	EXECUTE format('CREATE SUBSCRIPTION %I CONNECTION %L PUBLICATION jobq_outbox'
		' WITH (create_slot = false, slot_name = %L, copy_data = false, streaming = off)',
		name, connection, name);
END
$$;
COMMENT ON FUNCTION jobq.receive_outbox IS
'Begins to enqueue the jobs that the application in another database writes to its outbox.
- connection: how to reach that database, as in CREATE SUBSCRIPTION
- name: of the subscription here and of the replication slot there
Then call publish_outbox() there. Call both again, in this order, if the slot was lost, or if the
other database has moved or was restored. No job is lost or enqueued twice by that. Needs a
superuser.';

CREATE FUNCTION jobq.outbox_metrics()
	RETURNS TABLE (outboxes float8, outboxes_connected float8, outbox_refused float8)
	LANGUAGE sql STABLE SECURITY DEFINER ROWS 1 SET search_path = pg_catalog, pg_temp
AS $$
SELECT count(s.oid), count(a.pid), (SELECT count(*) FROM jobq.outbox WHERE error IS NOT NULL)
FROM pg_subscription s
	JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database()
	-- Without this row, the subscription is connected, but leaves out the table.
	LEFT JOIN pg_subscription_rel r
		ON r.srsubid = s.oid AND r.srrelid = 'jobq.outbox'::regclass AND r.srsubstate = 'r'
	LEFT JOIN pg_stat_subscription a
		ON a.subid = r.srsubid AND a.relid IS NULL AND a.last_msg_receipt_time IS NOT NULL
WHERE s.subpublications @> '{jobq_outbox}'
$$;
COMMENT ON FUNCTION jobq.outbox_metrics IS
'Returns the metrics of the databases whose jobs are received, with the names of metrics() but
without jobq_.';
