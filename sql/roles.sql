\i sql/include/setup.sql
-- jobq tracks roles by identity, not by name.
\pset tuples_only on
\pset format unaligned
CREATE ROLE regress_jobq_old;
CREATE FUNCTION whoami(jsonb) RETURNS text LANGUAGE sql AS 'SELECT current_user::text';
GRANT USAGE ON SCHEMA jobq TO regress_jobq_old;
GRANT EXECUTE ON FUNCTION jobq.create_queue TO regress_jobq_old;
SELECT jobq.create_queue('granted'), jobq.create_queue('other');
SELECT jobq.grant_queue('granted', 'regress_jobq_old', '{enqueue}');
SET ROLE regress_jobq_old;
SELECT jobq.create_queue('own');
SELECT jobq.set_handler('own', 'whoami'), jobq.schedule('s', '@yearly', 'own') > now();
SELECT jobq.enqueue('granted') AS job \gset
RESET ROLE;
CREATE VIEW roles AS
SELECT (SELECT owner FROM jobq.queues WHERE queue = 'own'), (SELECT role FROM jobq.handlers) AS handler,
	(SELECT owner FROM jobq.schedules) AS schedule, (SELECT role FROM jobq.grants WHERE queue = 'granted');

-- jobq follows a role rename, even one made from a database without the extension.
\connect postgres
ALTER ROLE regress_jobq_old RENAME TO regress_jobq_new;
CREATE ROLE regress_jobq_old;
\connect regress_jobq
TABLE roles;
SET ROLE regress_jobq_new;
SELECT state FROM jobq.jobs WHERE job_id = :job;
SELECT jobq.enqueue('own') AS run \gset
CALL jobq.wait_job(:run);
RESET ROLE;

-- A new role with the old name inherits no queues, privileges or jobs.
SELECT jobq.grant_queue('other', 'regress_jobq_old', '{enqueue}');
SET ROLE regress_jobq_old;
SELECT queue FROM jobq.queues;
RESET ROLE;
SELECT jobq.grant_queue('granted', 'regress_jobq_old', '{enqueue}');
SET ROLE regress_jobq_old;
SELECT jobq.cancel(:job);
RESET ROLE;

-- Roles are dumped under their current name, and a restore accepts names of missing roles.
COPY (SELECT enqueued_by FROM jobq_internal.job) TO stdout;
SELECT 'regress_jobq_missing'::jobq_internal.role;

-- REASSIGN OWNED transfers queues, handlers and schedules. DROP OWNED revokes privileges.
CREATE ROLE regress_jobq_heir;
DROP OWNED BY regress_jobq_old;
REASSIGN OWNED BY regress_jobq_new TO regress_jobq_heir;
DROP OWNED BY regress_jobq_new;
DROP ROLE regress_jobq_new;
TABLE roles;
SET ROLE regress_jobq_heir;
SELECT jobq.set_handler('own', 'whoami');
SELECT jobq.enqueue('own') AS run \gset
CALL jobq.wait_job(:run);
RESET ROLE;
SELECT enqueued_by::text ~ '^pg_dropped_' FROM jobq_internal.job;
SELECT * FROM jobq.verify();
