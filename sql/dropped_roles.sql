\i sql/include/setup.sql
-- DROP ROLE fails for a role that owns jobq objects. If the role is dropped anyway, the database
-- owner can take over its objects.
\pset tuples_only on
\pset format unaligned
\set VERBOSITY default
CREATE ROLE regress_jobq_app;
CREATE ROLE regress_jobq_old IN ROLE regress_jobq_app;
CREATE ROLE regress_jobq_new IN ROLE regress_jobq_app;
CREATE ROLE regress_jobq_tenant;
ALTER DATABASE regress_jobq OWNER TO regress_jobq_app;
GRANT USAGE ON SCHEMA jobq TO regress_jobq_tenant;
GRANT EXECUTE ON FUNCTION jobq.create_queue TO regress_jobq_tenant;
CREATE FUNCTION whoami(jsonb) RETURNS text LANGUAGE sql AS 'SELECT current_user::text';
CREATE VIEW protected AS
SELECT refobjid::regrole::text AS role, objid::regtype::text AS type
FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
WHERE datname = current_database() AND classid = 'pg_type'::regclass ORDER BY 1, 2;
GRANT SELECT ON protected TO PUBLIC;

SET ROLE regress_jobq_old;
SELECT jobq.create_queue('q'), jobq.set_handler('q', 'whoami');
SELECT count(jobq.schedule(name, '@yearly', 'q')) FROM unnest('{a,b}'::text[]) name;
RESET ROLE;
DROP ROLE regress_jobq_old;
CALL becomes_true('SELECT exact FROM jobq.queues');

-- A role has pg_shdepend entries for exactly as long as it owns a queue, schedule or handler.
BEGIN;
SET LOCAL ROLE regress_jobq_new;
SELECT jobq.unschedule('a'), jobq.drop_handler('q');
TABLE protected;
SELECT jobq.schedule('b', '@yearly', 'q') > now();
TABLE protected;
SELECT jobq.drop_queue('q', force => true);
TABLE protected;
ROLLBACK;

BEGIN;
REASSIGN OWNED BY regress_jobq_old TO regress_jobq_app;
DROP OWNED BY regress_jobq_old;
DROP ROLE regress_jobq_old;
TABLE protected;
ROLLBACK;

-- DROP OWNED allows the role to be dropped, but deletes no jobq objects. It requires the role's
-- privileges, not superuser.
SELECT jobq.grant_queue('q', 'regress_jobq_tenant', '{manage}');
SELECT jobq.enqueue('q', delay => '10 days') AS job \gset
SET ROLE regress_jobq_tenant;
SELECT jobq.schedule('theirs', '@yearly', 'q') > now();
\set VERBOSITY terse
DROP OWNED BY regress_jobq_old;
\set VERBOSITY default
SET ROLE regress_jobq_old;
DROP OWNED BY regress_jobq_old;
RESET ROLE;
DROP ROLE regress_jobq_old;
SELECT count(*) FROM jobq.problems() WHERE kind = 'unusable_schedule';

-- Only the database owner can take over another role's queue with create_queue(), and only if that
-- role no longer exists.
SET ROLE regress_jobq_tenant;
SELECT jobq.create_queue('q');
SELECT jobq.create_queue('theirs');
SET ROLE regress_jobq_app;
SELECT jobq.create_queue('theirs');
SELECT jobq.create_queue('q', on_conflict => 'keep');
SELECT jobq.create_queue('q');
SELECT jobq.create_queue('q');
SELECT queue, owner FROM jobq.queues ORDER BY 1;
SELECT name, owner FROM jobq.schedules ORDER BY 1;
SELECT kind FROM jobq.problems() WHERE kind IN ('unusable_schedule', 'unconfirmed_handler');
TABLE protected;
SELECT jobq.set_handler('q', 'whoami'), run_now(ARRAY[:job]);
CALL jobq.wait_job(:job);
RESET ROLE;

-- If one transaction makes many roles the owners of jobq objects, it adds pg_shdepend entries for
-- only some of them, to limit the locks that it holds. The scheduler adds the rest after the
-- commit.
BEGIN;
DO $$BEGIN
	FOR n IN 1..120 LOOP
		EXECUTE format('CREATE ROLE regress_jobq_%1$s SUPERUSER; SET ROLE regress_jobq_%1$s', n);
		PERFORM jobq.schedule('bulk' || n, '@yearly', 'q');
		RESET ROLE;
	END LOOP;
END$$;
SELECT count(*) FROM protected WHERE role ~ '\d';
COMMIT;
CALL becomes_true($$SELECT count(*) = 120 FROM protected WHERE role ~ '\d'$$);
SELECT count(jobq.unschedule('bulk' || n)) FROM generate_series(1, 120) n;
CALL becomes_true($$SELECT count(*) = 0 FROM protected WHERE role ~ '\d'$$);
SELECT * FROM jobq.verify();
