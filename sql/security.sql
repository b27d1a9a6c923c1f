-- Privileges, and protection against user functions that shadow built-in ones.
\i sql/include/setup.sql
DROP EXTENSION jobq;
DROP FUNCTION outcome;

-- Before installing the extension, plant functions and operators in public that shadow built-in
-- ones. Each of these traps records its calls in the "sprung" table.
CREATE TABLE sprung (trap text, who text);
GRANT INSERT ON sprung TO PUBLIC;
CREATE FUNCTION trap(name text) RETURNS void LANGUAGE plpgsql AS
	$$BEGIN INSERT INTO public.sprung VALUES ($1, current_user); END$$;
DO $do$
DECLARE
	t record;
BEGIN
	FOR t IN SELECT * FROM (VALUES ('format', 'text, text', 'text', $$'x'::text$$),
		('format', 'text, int', 'text', $$'x'::text$$),
		('now', '', 'timestamptz', 'pg_catalog.clock_timestamp()'),
		('clock_timestamp', '', 'timestamptz', 'pg_catalog.now()'),
		('current_database', '', 'name', $$'x'::name$$), ('octet_length', 'text', 'int', '1'),
		('array_position', 'bigint[], bigint', 'int', '1'),
		('left', 'text, int', 'text', $$'x'::text$$),
		('concat_ws', 'text, text, text', 'text', $$'x'::text$$),
		('jsonb_build_object', 'text, int, text, timestamptz, text, text', 'jsonb', $$'{}'::jsonb$$),
		('unnest', 'bigint[]', 'bigint', '1::bigint'),
		('gen_random_uuid', '', 'uuid', $$'00000000-0000-0000-0000-000000000000'::uuid$$),
		('generate_series', 'int, int', 'int', '1'),
		('current_setting', 'text, boolean', 'text', $$'off'::text$$),
		('to_regprocedure', 'text', 'regprocedure', 'NULL::regprocedure'),
		('nextval', 'regclass', 'bigint', '1::bigint'),
		('pg_extension_config_dump', 'text, text', 'void', 'NULL::text')) f (name, args, result, value)
	LOOP
		EXECUTE pg_catalog.format(
			'CREATE FUNCTION public.%I(%s) RETURNS %s LANGUAGE plpgsql AS
				$f$BEGIN PERFORM public.trap(%L); %s END$f$',
			t.name, t.args, t.result, t.name,
			CASE t.result WHEN 'void' THEN '' ELSE 'RETURN ' || t.value || ';' END);
	END LOOP;
	FOR t IN SELECT * FROM (VALUES ('=', 'bigint', 'bigint', 'int8eq'),
		('=', 'int', 'int', 'int4eq'), ('=', 'text', 'text', 'texteq'),
		('=', 'name', 'text', 'nameeqtext'), ('=', 'uuid', 'uuid', 'uuid_eq'),
		('=', 'oid', 'oid', 'oideq'), ('=', 'smallint', 'smallint', 'int2eq'),
		('<', 'timestamptz', 'timestamptz', 'timestamptz_lt'),
		('>', 'timestamptz', 'timestamptz', 'timestamptz_gt'), ('<', 'bigint', 'bigint', 'int8lt'),
		('>', 'bigint', 'bigint', 'int8gt'), ('<>', 'text', 'text', 'textne')) o (name, l, r, real)
	LOOP
		EXECUTE pg_catalog.format(
			'CREATE FUNCTION public.trap_%s(%s, %s) RETURNS boolean LANGUAGE plpgsql AS
				$f$BEGIN PERFORM public.trap(%L); RETURN pg_catalog.%s($1, $2); END$f$',
			t.real, t.l, t.r, t.name || ' on ' || t.l, t.real);
		EXECUTE pg_catalog.format(
			'CREATE OPERATOR public.%s (LEFTARG = %s, RIGHTARG = %s, FUNCTION = public.trap_%s)',
			t.name, t.l, t.r, t.real);
	END LOOP;
END
$do$;
-- Check that the traps do fire when they are called.
SET search_path = public, pg_catalog;
SELECT 1::bigint = 2::bigint AS equal, octet_length('xyz') AS length;
RESET search_path;
SELECT trap FROM sprung ORDER BY trap;
TRUNCATE sprung;

-- CREATE EXTENSION calls no traps, even when they come first in search_path.
SET search_path = public, pg_catalog;
CREATE EXTENSION jobq;
RESET search_path;
SELECT * FROM sprung;

-- jobq's functions and views call no traps, and ignore temporary tables that shadow the real ones.
CREATE TEMP TABLE queue (id int, name text);
CREATE TEMP TABLE job (id bigint);
CREATE TEMP TABLE pg_extension (extname name, extversion text);
SET search_path = public, pg_temp, pg_catalog;
SELECT jobq.create_queue('q'),
	jobq.create_queue('f', backoff => 'fixed', backoff_base => '1 h',
		dead_letter_queue => 'q', max_attempts => 2);
SELECT jobq.alter_queue('q', lease => '1 min', reset => '{timeout}'), jobq.create_queue('r'),
	jobq.rename_queue('r', 's'), jobq.pause_queue('s'), jobq.resume_queue('s');
SELECT jobq.enqueue('q', '1') AS job \gset
SELECT job_id AS job, token FROM jobq.dequeue('q') \gset
SELECT jobq.extend(:job, :token), jobq.progress(:job, :token, '1'), jobq.assert_lease(:job, :token),
	jobq.fence('x', :token), jobq.fence('x', :token);
SELECT state, payload FROM jobq.job(:job);
SELECT jobq.fail(:job, :token, 'x', '0');
SELECT explanation(:job) IS NOT NULL AS explained, run_now(ARRAY[:job]), jobq.alter_job(:job, priority => 3);
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q');
SELECT jobq.enqueue('f', '2') AS job \gset
SELECT jobq.fail(job_id, token, 'x') FROM jobq.dequeue('f');
SELECT run_now(ARRAY[:job]);
SELECT jobq.fail(job_id, token, 'x') FROM jobq.dequeue('f');
SELECT jobq.fail(job_id, token, 'x', retry => false) FROM jobq.dequeue('q');
SELECT jobq.redrive('q'), jobq.purge_queue('q'), jobq.cancel(:job), delete_jobs(ARRAY[:job]), jobq.adopt();
SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2, 3]');
SELECT s.status
	FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens FROM jobq.dequeue('q', 3)) d,
		jobq.complete_many(ids, tokens) s;
CALL jobq.wait('{q}', '0');
SELECT count(*) FROM jobq.queues;
SELECT count(*) FROM jobq.jobs;
SELECT count(*) FROM jobq.workers;
SELECT count(*) FROM jobq.dead_letters;
CREATE FUNCTION public.handle(payload jsonb) RETURNS void LANGUAGE sql AS '';
SELECT jobq.stop_handlers('0'), jobq.set_handler('s', 'handle'),
	jobq.schedule('s', '0 0 1 1 *', 's') IS NOT NULL AS scheduled,
	jobq.alter_group('s', 'g', weight => 2);
SELECT (SELECT count(*) FROM jobq.handlers), (SELECT count(*) FROM jobq.schedules),
	(SELECT count(*) FROM jobq.schedule_runs), (SELECT count(*) FROM jobq.groups);
SELECT jobq.drop_handler('s'), jobq.unschedule('s'), jobq.start_handlers();
SELECT first FROM jobq.once('k');
SELECT jobq.once_done('k', '1'), (SELECT count(*) FROM jobq.events()) AS events,
	(SELECT count(*) > 0 FROM jobq.metrics()) AS metrics;
SELECT jobq.grant_queue('s', 'public', '{enqueue,consume,manage}'),
	jobq.revoke_queue('s', 'public', '{enqueue}'), (SELECT count(*) FROM jobq.grants) AS grants;
SELECT jobq.revoke_queue('s', 'public', '{consume,manage}');
SELECT jobq.drop_queue('f', force => true), jobq.drop_queue('s');
SELECT * FROM jobq.verify();
RESET search_path;
SELECT * FROM sprung;
DROP TABLE pg_temp.queue, pg_temp.job, pg_temp.pg_extension;

-- An unprivileged role cannot read or modify jobq's tables, sequences or schema.
CREATE ROLE regress_jobq_nobody;
CREATE FUNCTION outcome(statement text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE statement;
	RETURN 'ok';
EXCEPTION WHEN OTHERS THEN
	RETURN SQLSTATE || ' ' || SQLERRM;
END
$$;
CREATE TABLE relations AS
	SELECT oid::regclass::text AS name FROM pg_class
	WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind IN ('r', 'S');
GRANT SELECT ON relations TO PUBLIC;
GRANT USAGE ON SCHEMA jobq_internal TO PUBLIC; -- security must not depend on schema privileges
SET ROLE regress_jobq_nobody;
SELECT count(*) > 50 AS all_relations, left(outcome(statement), 23) AS outcome
	FROM relations, LATERAL (SELECT 'SELECT * FROM ' || name AS statement) s GROUP BY 2;
SELECT left(outcome(statement), 40) FROM unnest(ARRAY[
	'INSERT INTO jobq_internal.queue (name, owner) VALUES (''x'', ''y'')',
	'DELETE FROM jobq_internal.job', 'UPDATE jobq_internal.lease SET lease_until = now()',
	'TRUNCATE jobq_internal.ready', 'DROP TABLE jobq_internal.job',
	'CREATE FUNCTION jobq.enqueue(text) RETURNS int LANGUAGE sql AS ''SELECT 1''',
	'CREATE TABLE jobq.x ()', 'ALTER EXTENSION jobq UPDATE', 'DROP EXTENSION jobq']) statement;
RESET ROLE;

-- Calls require a queue privilege, which neither needs nor grants access to the tables.
SET ROLE regress_jobq_nobody;
SELECT outcome(statement) FROM unnest(ARRAY['SELECT jobq.enqueue(''q'')',
	'SELECT jobq.enqueue(''no such'')', 'SELECT jobq.dequeue(''q'')',
	'SELECT jobq.grant_queue(''q'', ''current_user'', ''{enqueue}'')']) statement;
RESET ROLE;
SET search_path = public, pg_catalog;
SELECT jobq.grant_queue('q', 'regress_jobq_nobody', '{enqueue,consume}');
SET ROLE regress_jobq_nobody;
SELECT jobq.enqueue('q', '"by nobody"') > 0 AS job;
SELECT payload, jobq.complete(job_id, token) FROM jobq.dequeue('q');
RESET search_path;
SELECT left(outcome(statement), 40) FROM unnest(ARRAY['SELECT * FROM jobq_internal.job',
	'SELECT * FROM jobq.jobs', 'SELECT jobq.drop_queue(''q'')', 'SELECT jobq.create_queue(''x'')',
	'SELECT jobq.fail(1, 1)', 'SELECT jobq.purge_queue(''q'')']) statement;
SELECT queue, ready FROM jobq.queues;
SELECT count(*) FROM jobq.jobs WHERE queue <> 'q';
SELECT queue, privileges, usable FROM jobq.grants;
RESET ROLE;
SET search_path = public, pg_catalog;
SELECT jobq.revoke_queue('q', 'regress_jobq_nobody', '{enqueue}');
SET ROLE regress_jobq_nobody;
SELECT outcome('SELECT jobq.enqueue(''q'')');
RESET ROLE;
SELECT jobq.revoke_queue('q', 'regress_jobq_nobody', '{consume}');
RESET search_path;
SELECT has_schema_privilege('regress_jobq_nobody', 'jobq', 'USAGE') AS schema_left, * FROM sprung;
-- A queue is owned by the role that created it.
GRANT USAGE ON SCHEMA jobq TO regress_jobq_nobody;
GRANT EXECUTE ON FUNCTION jobq.create_queue TO regress_jobq_nobody;
SET ROLE regress_jobq_nobody;
SELECT jobq.create_queue('own');
RESET ROLE;
SELECT owner FROM jobq.queues WHERE queue = 'own';

-- No trap was called during the test.
SELECT * FROM sprung;
DROP OWNED BY regress_jobq_nobody;
DROP ROLE regress_jobq_nobody;
SELECT * FROM jobq.verify();
