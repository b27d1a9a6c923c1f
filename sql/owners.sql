\i sql/include/setup.sql
-- Only a superuser can replace or overload jobq's objects.
\pset tuples_only on
\pset format unaligned
CREATE ROLE regress_jobq_app;
CREATE ROLE regress_jobq_admin SUPERUSER;
ALTER DATABASE regress_jobq OWNER TO regress_jobq_app;
DROP EXTENSION jobq;
SET ROLE regress_jobq_app;
CREATE EXTENSION jobq;
SELECT jobq.create_queue('q');
RESET ROLE;
SELECT rolname AS bootstrap FROM pg_roles WHERE oid = 10 \gset

SELECT outcome('ALTER SCHEMA jobq OWNER TO regress_jobq_app');
SELECT split_part(outcome('ALTER SCHEMA jobq_internal OWNER TO regress_jobq_app'), ' | ', 1);

-- No extension member can be given to an ordinary role, including added schemas and object types
-- that jobq does not use.
CREATE SCHEMA second;
CREATE TABLE second.t (n int);
CREATE DOMAIN public.d AS int;
CREATE OPERATOR public.=== (FUNCTION = int4eq, LEFTARG = int, RIGHTARG = int);
ALTER EXTENSION jobq ADD SCHEMA second;
ALTER EXTENSION jobq ADD TABLE second.t;
ALTER EXTENSION jobq ADD DOMAIN d;
ALTER EXTENSION jobq ADD OPERATOR === (int, int);
-- Skip casts, which have no owner, and row and array types, which follow their table or element
-- type.
CREATE VIEW members AS
	SELECT o.type, o.identity
	FROM pg_extension e
		JOIN pg_depend d ON d.refobjid = e.oid AND d.deptype = 'e',
			pg_identify_object(d.classid, d.objid, 0) o
	WHERE e.extname = 'jobq' AND o.type <> 'cast'
		AND NOT EXISTS (SELECT FROM pg_depend i
			WHERE (i.classid, i.objid, i.deptype) = (d.classid, d.objid, 'i'));
SELECT DISTINCT type, left(outcome(format('ALTER %s %s OWNER TO %s', type, identity, role)), 5)
FROM members, unnest('{regress_jobq_app,pg_database_owner}'::text[]) role ORDER BY 1;
SELECT split_part(outcome(statement), ' | ', 1)
FROM unnest(ARRAY['ALTER SCHEMA second RENAME TO third', 'ALTER TABLE second.t ADD m int']) statement;

-- An ordinary role's objects cannot be added to the extension or placed in its schemas.
GRANT ALL ON SCHEMA jobq, second TO regress_jobq_app;
SET ROLE regress_jobq_app;
CREATE FUNCTION enqueue(text, text) RETURNS int RETURN 1;
CREATE TABLE own ();
SELECT split_part(outcome(statement), ' | ', 1) FROM unnest(ARRAY[
	'ALTER EXTENSION jobq ADD TABLE own',
	'CREATE FUNCTION jobq.enqueue(text, text) RETURNS int RETURN 1',
	'CREATE DOMAIN jobq.cancel AS int',
	'CREATE VIEW second.v AS SELECT',
	'ALTER FUNCTION enqueue SET SCHEMA jobq',
	'ALTER TABLE own SET SCHEMA jobq']) statement;
RESET ROLE;
SELECT split_part(outcome('ALTER EXTENSION jobq ADD TABLE own'), ' | ', 1);

-- Another superuser can own an extension member, but cannot reassign it to an ordinary role.
ALTER SCHEMA jobq_internal OWNER TO regress_jobq_admin;
ALTER FUNCTION jobq_internal.timeline_rows OWNER TO regress_jobq_admin;
SELECT split_part(outcome('REASSIGN OWNED BY regress_jobq_admin TO regress_jobq_app'), ' | ', 1);
SELECT jobq.enqueue('q') > 0;

-- If an owner loses SUPERUSER, jobq calls fail, even in open sessions, until all its members are
-- reassigned.
ALTER ROLE regress_jobq_admin NOSUPERUSER;
SELECT left(outcome($$SELECT jobq.enqueue('q')$$), 5);
SET ROLE regress_jobq_admin;
SELECT split_part(outcome('ALTER FUNCTION jobq_internal.timeline_rows SET search_path = public'), ' | ', 1);
RESET ROLE;
ALTER SCHEMA jobq_internal OWNER TO :"bootstrap";
SELECT outcome('SELECT jobq.start_handlers()');
REASSIGN OWNED BY regress_jobq_admin TO :"bootstrap";
SELECT jobq.enqueue('q') > 0;

-- The ownership check is cached across sessions, so a new session does not look up every member.
\connect
SELECT jobq.enqueue('q') > 0;
\connect
SELECT jobq.enqueue('q') > 0, pg_stat_get_xact_numscans('pg_proc_oid_index'::regclass) < 30;
-- Despite the cache, jobq notices when an altered or added member's owner loses SUPERUSER, even
-- from another database.
ALTER ROLE regress_jobq_admin SUPERUSER;
ALTER FUNCTION jobq.fence OWNER TO regress_jobq_admin;
\connect
SELECT jobq.enqueue('q') > 0;
\connect :main
ALTER ROLE regress_jobq_admin NOSUPERUSER;
\connect regress_jobq
SELECT left(outcome($$SELECT jobq.enqueue('q')$$), 5);
-- If a transaction gives the object back to a superuser and then rolls back, the ownership check
-- fails again. The successful check must not stay cached.
BEGIN;
ALTER FUNCTION jobq.fence OWNER TO :"bootstrap";
SELECT jobq.enqueue('q') > 0;
ROLLBACK;
\connect
SELECT left(outcome($$SELECT jobq.enqueue('q')$$), 5);
ALTER FUNCTION jobq.fence OWNER TO :"bootstrap";
ALTER ROLE regress_jobq_admin SUPERUSER;
CREATE SCHEMA added AUTHORIZATION regress_jobq_admin;
\connect
SELECT jobq.enqueue('q') > 0;
ALTER EXTENSION jobq ADD SCHEMA added;
ALTER ROLE regress_jobq_admin NOSUPERUSER;
\connect
SELECT left(outcome($$SELECT jobq.enqueue('q')$$), 5);
ALTER EXTENSION jobq DROP SCHEMA added;

-- The extension itself can belong to any role, and maintenance works as usual.
REASSIGN OWNED BY regress_jobq_app TO regress_jobq_admin;
SET ROLE regress_jobq_admin;
VACUUM FULL own, jobq_internal.job, pg_class, pg_depend, pg_extension;
RESET ROLE;
SELECT * FROM jobq.verify();
