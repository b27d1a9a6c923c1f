-- The owner of the database can insert rows into the tables, to restore a dump (end.sql). Some rows
-- name a role with whose privileges jobq runs a function. Such a row takes effect only if the user
-- could become that role. The dump is still restored, and adopt() says what is left to do.

-- pg_restore does not show warnings. Not part of a dump.
CREATE TABLE jobq.restore_warning (
	message text NOT NULL,
	hint    text NOT NULL
);
ALTER TABLE jobq.restore_warning REPLICA IDENTITY FULL;
COMMENT ON TABLE jobq.restore_warning IS
'One row per warning about the restore of a dump, until adopt() raises it.';

CREATE FUNCTION jobq._may_become(role text) RETURNS boolean LANGUAGE sql STABLE
BEGIN ATOMIC
	SELECT pg_has_role(c.relowner, 'USAGE') OR EXISTS (
		SELECT FROM pg_roles r
		WHERE r.rolname::text = role AND pg_has_role(r.oid,
			CASE WHEN current_setting('server_version_num')::int >= 160000
				THEN 'SET' ELSE 'MEMBER' END))
	FROM pg_class c WHERE c.oid = 'jobq.handler'::regclass;
END;
COMMENT ON FUNCTION jobq._may_become IS
'Internal: returns whether the current user can become the role, or owns the tables. With NULL, only
the latter counts.';

CREATE FUNCTION jobq._restore_handler() RETURNS trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	INSERT INTO jobq.restore_warning VALUES (
		format('handler %s does not run, because role "%s" cannot become its role "%s"',
			NEW.handler, current_user, NEW.role),
		'Call jobq.set_handler() as the role that is to run it.');
	NEW.confirmed := false;
	RETURN NEW;
END
$$;
COMMENT ON FUNCTION jobq._restore_handler IS
'Internal: the trigger that keeps a restored handler from running as another role.';

CREATE FUNCTION jobq._restore_queue() RETURNS trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	INSERT INTO jobq.restore_warning VALUES (
		format('queue "%s" has lost its backoff function %s, because role "%s" cannot become its '
			'owner "%s"', NEW.name, NEW.backoff_function, current_user, NEW.owner),
		'Call jobq.alter_queue() as the owner of the queue to set it again.');
	NEW.backoff_function := NULL;
	IF NEW.backoff = 'function' THEN
		NEW.backoff := 'exponential_jitter';
	END IF;
	RETURN NEW;
END
$$;
COMMENT ON FUNCTION jobq._restore_queue IS
'Internal: the trigger that keeps a restored backoff function from running as another role.';

-- Triggers can be switched off, for example with session_replication_role. The constraints cannot.
-- They also hold for an UPDATE, which the members of pg_write_all_data may run.
CREATE TRIGGER restore BEFORE INSERT ON jobq.handler FOR EACH ROW
	WHEN (NEW.confirmed AND NOT jobq._may_become(NEW.role))
	EXECUTE FUNCTION jobq._restore_handler();
CREATE TRIGGER restore BEFORE INSERT ON jobq.queue FOR EACH ROW
	WHEN (NEW.backoff_function IS NOT NULL AND NOT jobq._may_become(NEW.owner))
	EXECUTE FUNCTION jobq._restore_queue();
ALTER TABLE jobq.handler ENABLE ALWAYS TRIGGER restore,
	ADD CONSTRAINT own_role CHECK (NOT confirmed OR jobq._may_become(role));
ALTER TABLE jobq.queue ENABLE ALWAYS TRIGGER restore,
	ADD CONSTRAINT own_role CHECK (backoff_function IS NULL OR jobq._may_become(owner));

-- The C code uses these values as positions in arrays, or copies them into buffers, so a restore
-- must not choose them freely. The owner of the tables can also restore a damaged one, to repair
-- it.
ALTER TABLE jobq.queue ADD CONSTRAINT well_formed CHECK (
	id > 0 AND octet_length(name) BETWEEN 1 AND 128);
ALTER TABLE jobq.ready ADD CONSTRAINT well_formed CHECK (
	lane BETWEEN 0 AND 5 OR jobq._may_become(NULL));
ALTER TABLE jobq.lease ADD CONSTRAINT well_formed CHECK (
	lane BETWEEN 0 AND 5
		AND cardinality(job_tids) = cardinality(job_ids)
		AND cardinality(attempts) = cardinality(job_ids)
	OR jobq._may_become(NULL));
