\i sql/include/setup.sql
-- Only set_handler() decides which role a handler runs as.
\pset tuples_only on
\pset format unaligned
CREATE ROLE regress_jobq_leaver;
CREATE ROLE regress_jobq_admin SUPERUSER;
GRANT CREATE ON SCHEMA public TO regress_jobq_leaver;
GRANT USAGE ON SCHEMA jobq TO regress_jobq_leaver;
GRANT EXECUTE ON FUNCTION jobq.create_queue TO regress_jobq_leaver;
SET ROLE regress_jobq_leaver;
CREATE FUNCTION whoami(jsonb) RETURNS text RETURN current_user;
SELECT jobq.create_queue('work'), jobq.set_handler('work', 'whoami');

-- After REASSIGN OWNED, problems() immediately reports the handler as unconfirmed, and offers no
-- fix that would confirm it.
SET ROLE regress_jobq_admin;
REASSIGN OWNED BY regress_jobq_leaver TO regress_jobq_admin;
SELECT kind, severity, message, fix_function FROM jobq.problems('1 day');
SELECT jobq.enqueue('work') AS waits \gset
SELECT jobq.create_queue('other'), jobq.set_handler('other', 'whoami'), jobq.enqueue('other') AS runs \gset
CALL jobq.wait_job(:runs);
SELECT state, attempt FROM jobq.job(:waits);
SELECT kind, waiting FROM jobq.problems('0') WHERE queue = 'work';

SELECT jobq.set_handler('work', 'whoami');
CALL jobq.wait_job(:waits);
REASSIGN OWNED BY regress_jobq_admin TO regress_jobq_admin;
SELECT count(*) AS problems FROM jobq.problems('1 day');

-- If a handler's function is dropped and another role creates one with the same name, the new
-- function is not run, even if its owner is changed later.
DROP FUNCTION whoami;
SET ROLE regress_jobq_leaver;
CREATE FUNCTION whoami(jsonb) RETURNS text RETURN 'forged';
-- Renaming the impostor function does not update the handler.
ALTER FUNCTION whoami RENAME TO other;
SET ROLE regress_jobq_admin;
SELECT handler FROM jobq.handlers;
ALTER FUNCTION other RENAME TO whoami;
ALTER FUNCTION whoami OWNER TO regress_jobq_admin;
REASSIGN OWNED BY regress_jobq_leaver TO regress_jobq_admin;
SELECT kind, queue FROM jobq.problems('1 day');

-- A handler does not need to be confirmed again as long as it runs as the same role. For a SECURITY
-- DEFINER function, that role is the owner.
SET ROLE regress_jobq_leaver;
SET quote_all_identifiers = on;
SELECT jobq.create_queue('own'), jobq.set_handler('own', 'whoami');
SET ROLE regress_jobq_admin;
ALTER FUNCTION whoami RENAME TO "who.""am(i";
ALTER FUNCTION "who.""am(i" RENAME TO whoami;
ALTER FUNCTION whoami OWNER TO regress_jobq_leaver;
SELECT kind FROM jobq.problems('1 day') WHERE queue = 'own';
ALTER FUNCTION whoami SECURITY DEFINER;
ALTER FUNCTION whoami OWNER TO regress_jobq_admin;
SELECT kind FROM jobq.problems('1 day') WHERE queue = 'own';

-- A schema owner cannot swap one of another role's functions for a different one by renaming
-- schemas.
CREATE SCHEMA harmless AUTHORIZATION regress_jobq_leaver;
CREATE SCHEMA powerful AUTHORIZATION regress_jobq_leaver;
GRANT CREATE ON DATABASE regress_jobq TO regress_jobq_leaver;
CREATE FUNCTION harmless.run(jsonb) RETURNS int RETURN 1;
CREATE FUNCTION powerful.run(jsonb) RETURNS int RETURN 2;
SELECT jobq.set_handler('work', 'harmless.run', on_conflict => 'replace');
SET ROLE regress_jobq_leaver;
DROP FUNCTION harmless.run;
DROP SCHEMA harmless;
ALTER SCHEMA powerful RENAME TO harmless;
RESET ROLE;
SELECT kind FROM jobq.problems('1 day') WHERE queue = 'work';

-- A handler follows a renamed function even if an event trigger runs a nested rename.
CREATE FUNCTION before(jsonb) RETURNS int RETURN 1;
SELECT jobq.set_handler('work', 'before', on_conflict => 'replace');
CREATE FUNCTION rename_table() RETURNS event_trigger LANGUAGE plpgsql
	AS 'BEGIN CREATE TABLE one (); ALTER TABLE one RENAME TO two; END';
CREATE EVENT TRIGGER nested ON ddl_command_end WHEN TAG IN ('ALTER FUNCTION')
	EXECUTE FUNCTION rename_table();
ALTER FUNCTION before RENAME TO after;
SELECT handler, usable FROM jobq.handlers WHERE queue = 'work';
DROP EVENT TRIGGER nested;
SELECT * FROM jobq.verify();
