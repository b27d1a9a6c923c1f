-- For a database that a test has copied from a template. Repeats the two steps of CREATE EXTENSION
-- that depend on the database, so that jobq sees a new installation instead of a copy.
UPDATE jobq_internal.identity SET id = gen_random_uuid(), db_oid = oid
	FROM pg_database WHERE datname = current_database();
DO $$BEGIN PERFORM jobq_internal.register_database(); END$$;
