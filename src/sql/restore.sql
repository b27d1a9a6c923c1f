-- Triggers and constraints that check direct SQL writes to jobq's tables, such as during a restore.
-- jobq itself bypasses the executor for most writes, so these checks add no per-job overhead.

CREATE FUNCTION jobq_internal.write_guard()
	RETURNS trigger LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_write_guard';
COMMENT ON FUNCTION jobq_internal.write_guard IS
'Internal: trigger that restricts direct writes to jobq''s tables to superusers.';

-- Use ENABLE ALWAYS, so that the trigger can't be bypassed by setting session_replication_role.
DO $do$
DECLARE
	guarded regclass;
BEGIN
	FOR guarded IN SELECT oid FROM pg_class
		WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind = 'r'
	LOOP
		EXECUTE format('CREATE TRIGGER write_guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE
			ON %s FOR EACH STATEMENT EXECUTE FUNCTION jobq_internal.write_guard()', guarded);
		EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER write_guard', guarded);
	END LOOP;
END
$do$;

-- A restored handler may refer to a role that doesn't exist. Mark it as unconfirmed, so that it
-- won't run as an unrelated role that is later created with that name. The restore still succeeds,
-- and adopt() lists the handlers that need confirming.
CREATE FUNCTION jobq_internal.unconfirm() RETURNS trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	NEW.confirmed := false;
	RETURN NEW;
END
$$;
COMMENT ON FUNCTION jobq_internal.unconfirm IS
'Internal: trigger that prevents restored code from running as another role.';

CREATE TRIGGER restore BEFORE INSERT ON jobq_internal.handler FOR EACH ROW
	WHEN (to_regrole(quote_ident(NEW.role::text)) IS NULL)
	EXECUTE FUNCTION jobq_internal.unconfirm();
ALTER TABLE jobq_internal.handler ENABLE ALWAYS TRIGGER restore;

-- Detect the restore of a dump that uses INSERT statements, which loads announced_queue first. A
-- restore that uses COPY is detected without this trigger, whichever table it starts with.
CREATE FUNCTION jobq_internal.queue_announced()
	RETURNS trigger LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_queue_announced';
COMMENT ON FUNCTION jobq_internal.queue_announced IS
'Internal: trigger that detects the start of a restore.';
CREATE TRIGGER restore AFTER INSERT ON jobq_internal.announced_queue
	FOR EACH ROW EXECUTE FUNCTION jobq_internal.queue_announced();
ALTER TABLE jobq_internal.announced_queue ENABLE ALWAYS TRIGGER restore;

-- A FOR ALL TABLES publication includes the publisher's identity row. Discard that row, or the
-- subscriber could mistake itself for the original database and run the same jobs.
CREATE FUNCTION jobq_internal.skip_row() RETURNS trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION jobq_internal.skip_row IS
'Internal: trigger that prevents logical replication from copying the database identity.';
CREATE TRIGGER restore BEFORE INSERT ON jobq_internal.identity FOR EACH ROW
	WHEN (pg_replication_origin_session_is_setup()) EXECUTE FUNCTION jobq_internal.skip_row();
ALTER TABLE jobq_internal.identity ENABLE ALWAYS TRIGGER restore;

-- Validate the values that the C code branches on, uses as array indexes or copies into buffers.
-- The history tables get their constraint in tables.sql.
ALTER TABLE jobq_internal.queue ADD CONSTRAINT well_formed CHECK (
	id > 0 AND octet_length(name) BETWEEN 1 AND 128
	AND backoff IN ('fixed', 'linear', 'exponential', 'exponential_jitter')
	AND on_retry IN ('hold', 'pass') AND on_dead IN ('block', 'skip')
	AND on_crash IN ('auto', 'retry', 'fail')
	AND events <@ '{all, waiting, active, suspended, completed, failed, retrying, dead, cancelled,
		expired, deleted, group_blocked, group_unblocked, dead_alert}');
ALTER TABLE jobq_internal.queue_acl ADD CONSTRAINT well_formed CHECK (
	privileges <@ '{enqueue,consume,manage,read}');
ALTER TABLE jobq_internal.job ADD CONSTRAINT well_formed CHECK (after_dead IN ('w', 'c', 'r'));
ALTER TABLE jobq_internal.ready ADD CONSTRAINT well_formed CHECK (lane BETWEEN 0 AND 5);
ALTER TABLE jobq_internal.lease ADD CONSTRAINT well_formed CHECK (
	lane BETWEEN 0 AND 5
	AND cardinality(job_tids) = cardinality(job_ids)
	AND cardinality(attempts) = cardinality(job_ids));
ALTER TABLE jobq_internal.dependency ADD CONSTRAINT well_formed CHECK (
	ended IN ('d', 'x', 'e', 'r', 'D', 'X', 'E', 'R'));
ALTER TABLE jobq_internal.outcome
	ADD CONSTRAINT well_formed CHECK (state IN ('c', 'x', 'e', 'd', 'r'));
ALTER TABLE jobq_internal.group_backlog ADD CONSTRAINT well_formed CHECK (
	suspended IS NULL OR suspended AND not_before IS NOT NULL);
ALTER TABLE jobq_internal.blocked_group
	ADD CONSTRAINT well_formed CHECK (reason IN ('paused', 'blocked'));
ALTER TABLE jobq_internal.step ADD CONSTRAINT well_formed CHECK (
	kind IN ('p', 's', 'a', 'i', 'm', 'k', 'w', 'c', 'l') AND outcome IN ('s', 't'));
ALTER TABLE jobq_internal.dead_letter ADD CONSTRAINT well_formed CHECK (
	reason IN ('max_attempts', 'rejected', 'crashed', 'expired', 'lease_expired',
		'claim_rolled_back'));
-- Scheduled jobs are enqueued as a superuser, so their options must not reference other jobs. The
-- casts reject values that would make the schedules view fail. enqueue() validates the rest.
ALTER TABLE jobq_internal.schedule ADD CONSTRAINT well_formed CHECK (
	missed IN ('skip', 'last', 'all') AND overlap IN ('allow', 'skip')
	AND last_outcome IN ('enqueued', 'skipped', 'missed', 'failed')
	AND jsonb_typeof(options) = 'object' AND NOT options ?| '{after,batch}'
	AND num_nulls((options ->> 'priority')::int, (options ->> 'max_attempts')::int,
		(options ->> 'cost')::int, (options ->> 'timeout')::interval,
		(options ->> 'expires_in')::interval) >= 0);
ALTER TABLE jobq_internal.schedule_run ADD CONSTRAINT well_formed CHECK (
	outcome IN ('enqueued', 'skipped', 'missed', 'failed', 'paused', 'resumed'));
