-- Roles with a single privilege on one queue try to access other roles' queues. The output lists
-- each attack with its outcome.
\i sql/include/setup.sql
ALTER DATABASE regress_jobq RESET jobq.test;
\connect

SET client_min_messages = warning;
CREATE ROLE regress_jobq_victim;
CREATE ROLE regress_jobq_producer;
CREATE ROLE regress_jobq_worker;
CREATE ROLE regress_jobq_nobody;
GRANT regress_jobq_nobody TO regress_jobq_producer, regress_jobq_worker;
GRANT USAGE ON SCHEMA jobq TO regress_jobq_victim;
GRANT USAGE ON SCHEMA jobq_internal TO PUBLIC; -- security must not depend on schema privileges
GRANT EXECUTE ON FUNCTION jobq.create_queue TO regress_jobq_victim;
CREATE SCHEMA attack;
GRANT ALL ON SCHEMA attack TO PUBLIC;
DO $$BEGIN EXECUTE format('GRANT CREATE ON DATABASE %I TO regress_jobq_worker', current_database()); END$$;

-- The victim has jobs in various states in "vault". The attackers only have privileges on "shop".
CREATE TABLE known (job bigint, token bigint, batch bigint);
GRANT ALL ON known TO PUBLIC;
SET ROLE regress_jobq_victim;
SELECT jobq.create_queue('vault', events => '{all}', max_attempts => 1), jobq.create_queue('shop', events => '{all}');
SELECT jobq.grant_queue('shop', 'regress_jobq_producer', '{enqueue}'),
	jobq.grant_queue('shop', 'regress_jobq_worker', '{consume}');
SELECT count(*) FROM jobq.enqueue_many('vault', '["secret 1", "secret 2", "secret 3", "secret 4"]',
	name => 'secret name', headers => '[{"h": "secret"}, null, null, null]');
SELECT jobq.complete(job_id, token, '"secret result"') FROM jobq.dequeue('vault');
SELECT jobq.fail(job_id, token, 'secret error') FROM jobq.dequeue('vault');
INSERT INTO known
	SELECT job_id, token, jobq.open_batch('vault', '"secret batch"')
	FROM jobq.dequeue('vault', worker => 'secret worker', lease => '1 h');
SELECT count(*) FROM (SELECT jobq.enqueue('vault', '"secret 5"',
		group_key => 'secret group', unique_key => 'secret key'),
	jobq.enqueue('vault', '"secret 6"', delay => '1 h')) s;
SELECT count(*) FROM (SELECT jobq.enqueue('shop', '"plain"') FROM generate_series(1, 3)) s;
RESET ROLE;
ANALYZE;
CREATE VIEW vault AS
	SELECT state, payload #>> '{}' AS payload, attempt, worker, progress, result
	FROM jobq.jobs WHERE queue = 'vault' ORDER BY job_id;
SELECT * FROM vault;

-- Run a statement and return its outcome, substituting the victim's values for JOB, TOKEN and
-- BATCH. Tokens are guessable, so we assume that the attacker knows them.
CREATE FUNCTION attempt(what text) RETURNS text LANGUAGE sql AS $$
	SELECT left(split_part(
			outcome(replace(replace(replace($1, 'JOB', job::text), 'TOKEN', token::text), 'BATCH',
				batch::text)),
			' | ', 1),
		90)
	FROM known$$;

-- Knowing a job's ID and token is not enough to modify it.
SET ROLE regress_jobq_worker;
SELECT what, attempt(what) FROM unnest(ARRAY[
	'SELECT jobq.complete(JOB, TOKEN)', 'SELECT jobq.ack(JOB, TOKEN)',
	'SELECT jobq.fail(JOB, TOKEN)', 'SELECT jobq.nack(JOB, TOKEN)',
	'SELECT jobq.release(JOB, TOKEN)', 'SELECT jobq.extend(JOB, TOKEN)',
	'SELECT jobq.progress(JOB, TOKEN, ''1'')', 'SELECT jobq.assert_lease(JOB, TOKEN)',
	'SELECT status FROM jobq.complete_many(''{JOB}'', ''{TOKEN}'')',
	'SELECT status FROM jobq.fail_many(''{JOB}'', ''{TOKEN}'')',
	'SELECT status FROM jobq.release_many(''{JOB}'', ''{TOKEN}'')',
	'SELECT status FROM jobq.extend_many(''{JOB}'', ''{TOKEN}'')',
	'SELECT payload FROM jobq.complete_and_dequeue(JOB, TOKEN, ''shop'')',
	'SELECT payload FROM jobq.dequeue(''vault'')', 'SELECT jobq.enqueue(''shop'')',
	'SELECT jobq.cancel(JOB)', 'SELECT status FROM jobq.delete_jobs(''{JOB}'')',
	'SELECT jobq.grant_queue(''shop'', ''current_user'', ''{manage}'')',
	'SELECT jobq.set_handler(''shop'', ''attempt'')',
	'SELECT jobq.schedule(''x'', ''@hourly'', ''vault'')',
	'SELECT jobq.drain_worker(''secret worker'')', 'SELECT jobq.adopt()',
	'SELECT jobq.stop_handlers()', 'SELECT jobq.test_clock(''1 day'')', 'SET jobq.test = on',
	'SET jobq.enabled = off']) what;
SET ROLE regress_jobq_producer;
SELECT what, attempt(what) FROM unnest(ARRAY[
	'SELECT jobq.enqueue(''vault'')', 'SELECT jobq.enqueue_many(''vault'', ''[1]'')',
	'SELECT jobq.open_batch(''vault'')', 'SELECT jobq.close_batch(BATCH)',
	'SELECT jobq.enqueue(''shop'', batch => BATCH)',
	'SELECT jobq.enqueue(''shop'', after => ''{JOB}'')', 'SELECT jobq.dequeue(''shop'')',
	'SELECT jobq.complete(JOB, TOKEN)', 'SELECT jobq.fence(''x'', TOKEN)',
	'SELECT jobq.create_queue(''x'')', 'SELECT jobq.alter_queue(''shop'', lease => ''1 s'')']) what;
CALL jobq.wait_idle('{vault}');

-- The victim's jobs cannot be read by ID, from the internal tables, or through the system catalogs.
SET ROLE regress_jobq_worker;
CALL jobq.wait('{vault}', '0');
SELECT what, attempt(what) FROM unnest(ARRAY[
	'SELECT count(*) FROM jobq.job(JOB)',
	'SELECT explanation(JOB) = replace(explanation(999999), ''999999'', ''JOB'')',
	'SELECT count(*) FROM jobq.events(queue => ''vault'')',
	'SELECT count(*) FROM jobq.events() e WHERE e::text ~ ''secret''',
	'SELECT count(*) FROM jobq_internal.lease_counts(false)',
	'SELECT count(*) FROM generate_series(1, 99) i, jobq_internal.queue_counts(i)',
	'SELECT count(*) FROM pg_stats WHERE schemaname ~ ''^jobq''',
	'SELECT count(last_value) FROM pg_sequences WHERE schemaname ~ ''^jobq''',
	'SELECT nextval(''jobq_internal.token_block_seq'')',
	'SELECT setval(''jobq_internal.job_block_seq'', 1)', 'SELECT * FROM jobq_internal.job',
	'SELECT * FROM jobq_internal.job_full', 'SELECT * FROM jobq_internal.history',
	'COPY jobq_internal.job TO STDOUT', 'CREATE TABLE attack.copy (LIKE jobq_internal.job)',
	'CREATE STATISTICS attack.s ON id, name FROM jobq_internal.job',
	'CREATE PUBLICATION regress_jobq_p FOR TABLE jobq_internal.job',
	'SELECT pg_get_viewdef(''jobq.jobs'') IS NOT NULL',
	'CREATE TABLE attack.child () INHERITS (jobq_internal.job)',
	'CREATE TABLE attack.ref (id int REFERENCES jobq_internal.queue)']) what;
-- This raises an error before PostgreSQL 18, and returns NULL in later versions.
SELECT attempt('SELECT pg_sequence_last_value(''jobq_internal.token_block_seq'')') ~ '^\d+$' AS leaks;
SELECT job FROM known \gset
CALL jobq.wait_job(:job, '0');
-- The attacker's functions and operators never see hidden rows, even during planning. Their low
-- cost encourages the planner to evaluate them first.
CREATE FUNCTION attack.leak(anyelement) RETURNS boolean LANGUAGE plpgsql COST 0.0001 AS
	$$BEGIN IF $1::text ~ 'secret' THEN RAISE WARNING 'read: %', $1; END IF; RETURN true; END$$;
CREATE FUNCTION attack.same(anyelement, anyelement) RETURNS boolean IMMUTABLE LANGUAGE plpgsql COST 0.0001 AS
	$$BEGIN IF concat($1, $2) ~ 'secret' THEN RAISE WARNING 'read: % %', $1, $2; END IF; RETURN true; END$$;
CREATE OPERATOR attack.=== (
	FUNCTION = attack.same, LEFTARG = anyelement, RIGHTARG = anyelement, RESTRICT = eqsel,
		JOIN = eqjoinsel);
SELECT attack.leak('a secret'::text), 'a secret'::text OPERATOR(attack.===) 'x'::text AS same;
DO $$
DECLARE
	v record;
	n int;
BEGIN
	FOR v IN
		SELECT c.oid::regclass AS name,
			string_agg(format('attack.leak(v.%I) AND v.%1$I OPERATOR(attack.===) v.%1$I', a.attname),
				' AND ') AS rows,
			string_agg(format('v.%I OPERATOR(attack.===) w.%1$I', a.attname), ' AND ') AS pairs
		FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND c.relkind = 'v'
			AND has_table_privilege(c.oid, 'SELECT')
		GROUP BY c.oid
	LOOP
		EXECUTE format('SELECT count(*) FROM %s v WHERE attack.leak(v) AND %s', v.name, v.rows) INTO n;
		EXECUTE format('SELECT count(*) FROM %s v JOIN %1$s w ON %s', v.name, v.pairs) INTO n;
	END LOOP;
END
$$;

-- Calling the views' helper functions directly reveals neither other roles' long backlogs nor which
-- worker holds a group.
RESET ROLE;
SELECT count(*)
	FROM jobq.enqueue_many('vault', (SELECT jsonb_agg(n) FROM generate_series(1, 2000) n),
		group_keys => array_fill('crowd'::text, ARRAY[2000]));
SELECT count(*) AS groups FROM jobq_internal.long_backlogs();
SELECT jobq.enqueue('shop', '"first"', group_key => 'g', priority => 0) AS first,
	jobq.enqueue('shop', '"second"', group_key => 'g') AS second \gset
SELECT job_id = :first AS taken, job_id, token FROM jobq.dequeue('shop', worker => 'secret worker') \gset
SET ROLE regress_jobq_worker;
SELECT count(*) AS groups FROM jobq_internal.long_backlogs();
SET ROLE regress_jobq_producer;
SELECT jobq.enqueue('shop', group_key => 'g') AS own \gset
SELECT explanation(:own);
RESET ROLE;
SELECT :'taken' AS taken, jobq.complete(:job_id, :token);
SELECT delete_jobs(ARRAY(SELECT job_id FROM jobq.jobs WHERE group_key IN ('g', 'crowd'))) > 2000 AS deleted;

-- A producer can overwrite another producer's job with on_conflict => 'replace', but learns nothing
-- about the old content.
RESET ROLE;
CREATE ROLE regress_jobq_rival;
SELECT jobq.grant_queue('shop', 'regress_jobq_rival', '{enqueue}');
SET ROLE regress_jobq_rival;
SELECT jobq.enqueue('shop', '"secret"',
	unique_key => 'k', name => 'secret', headers => '{"h": "secret"}', priority => 1) AS job \gset
SET ROLE regress_jobq_worker;
SELECT jobq.progress(job_id, token, '"secret"'), jobq.fail(job_id, token, 'secret', retry_in => '1 h')
	FROM jobq.dequeue('shop');
SET ROLE regress_jobq_producer;
SELECT left(outcome('SELECT jobq.cancel(' || :job || ')'), 5) AS cancel, (SELECT count(*) FROM jobq.job(:job)) AS seen,
	(SELECT count(*) FROM jobq.jobs) AS jobs, jobq.find_job('shop', 'k') = :job AS found;
SELECT jobq.enqueue('shop', '"replaced"', unique_key => 'k', on_conflict => 'replace') AS job \gset
SELECT j.payload, j.state, explanation(:job) || j::text ~ 'secret' AS leaks FROM jobq.job(:job) j;
SELECT jobq.cancel(:job);

-- An attacker cannot deny service by locking or altering jobq's objects. Show only the SQLSTATE,
-- because the messages vary between PostgreSQL versions.
SET ROLE regress_jobq_worker;
SELECT what, left(attempt(what), 5) AS attempt
	FROM unnest(ARRAY[
		'LOCK TABLE jobq.queues IN EXCLUSIVE MODE', 'LOCK TABLE jobq.jobs IN ROW EXCLUSIVE MODE',
		'LOCK TABLE jobq_internal.job IN ACCESS SHARE MODE', 'SELECT * FROM jobq.jobs FOR UPDATE',
		'SELECT * FROM jobq.queues FOR KEY SHARE', 'INSERT INTO jobq.queues (queue) VALUES (''x'')',
		'DELETE FROM jobq.jobs', 'UPDATE jobq.queues SET paused = true',
		'TRUNCATE jobq_internal.ready', 'REINDEX TABLE jobq_internal.job',
		'ALTER TABLE jobq_internal.job SET (fillfactor = 10)',
		'CREATE RULE r AS ON SELECT TO jobq.queues DO INSTEAD SELECT 1',
		'CREATE TRIGGER t BEFORE INSERT ON jobq_internal.job EXECUTE FUNCTION jobq_internal.settings_changed()',
		'CREATE FUNCTION jobq.enqueue(text, text) RETURNS int LANGUAGE sql AS ''SELECT 1''',
		'ALTER FUNCTION jobq.dequeue SET work_mem = ''64kB''',
		'ALTER EXTENSION jobq DROP VIEW jobq.jobs', 'DROP EXTENSION jobq CASCADE',
		'ALTER SCHEMA jobq RENAME TO x']) what;

-- An attacker cannot run code as the victim by reusing the name of a dropped handler function.
RESET ROLE;
SET ROLE regress_jobq_victim;
CREATE FUNCTION attack.handle(jsonb) RETURNS void LANGUAGE sql AS '';
SELECT jobq.create_queue('inside', max_attempts => 1), jobq.set_handler('inside', 'attack.handle');
DROP FUNCTION attack.handle;
SET ROLE regress_jobq_worker;
CREATE FUNCTION attack.handle(jsonb) RETURNS void LANGUAGE plpgsql AS
	$$BEGIN RAISE 'the handler runs as %', current_user; END$$;
SET ROLE regress_jobq_victim;
SELECT jobq.enqueue('inside') AS job \gset
SELECT kind, queue FROM jobq.problems('1 day') WHERE kind ~ 'unconfirmed';
SELECT attempt, jobq.cancel(job_id) FROM jobq.job(:job);
-- set_handler() keeps the victim from choosing the attacker's function by mistake, even if it is
-- SECURITY DEFINER.
SELECT jobq.set_handler('inside', 'attack.handle');
SET ROLE regress_jobq_worker;
ALTER FUNCTION attack.handle SECURITY DEFINER;
SET ROLE regress_jobq_victim;
SELECT jobq.set_handler('inside', 'attack.handle');
SELECT jobq.drop_queue('inside', force => true);

-- Work deferred until commit succeeds even if the committing role has no privileges.
RESET ROLE;
SELECT jobq.grant_queue('shop', 'regress_jobq_producer', '{consume}');
BEGIN;
SET LOCAL ROLE regress_jobq_producer;
SELECT jobq.enqueue('shop', '"grouped"', group_key => 'g') > 0 AS grouped,
		jobq.enqueue('shop', '"after"', after => ARRAY[job_id]) > 0 AS dependent,
		jobq.complete(job_id, token)
	FROM jobq.dequeue('shop');
SET LOCAL ROLE regress_jobq_nobody;
COMMIT;
SELECT payload, state FROM jobq.jobs WHERE queue = 'shop' ORDER BY job_id;

-- jobq is unaffected by settings that change how SQL is parsed or formatted, and by quotes in role
-- and queue names.
CREATE ROLE "regress_jobq_'; "" \ DROP TABLE known; --";
DO $$
BEGIN
	PERFORM set_config('standard_conforming_strings', 'off', false), set_config('escape_string_warning', 'off', false);
EXCEPTION WHEN OTHERS THEN
	-- Version 19 no longer has these settings.
END
$$;
SET quote_all_identifiers = on;
SET transform_null_equals = on;
SET array_nulls = off;
SET intervalstyle = sql_standard;
SET datestyle = 'German';
SET extra_float_digits = -15;
SET bytea_output = escape;
SET row_security = off;
SET plan_cache_mode = force_generic_plan;
SET enable_indexscan = off;
SELECT jobq.create_queue($$q'; "\$$,
	lease => '1 day 2 h', backoff => 'fixed', backoff_base => '1 h') AS created;
SELECT jobq.grant_queue($$q'; "\$$, rolname, '{enqueue,consume}') FROM pg_roles WHERE rolname ~ 'DROP TABLE';
SELECT jobq.enqueue($$q'; "\$$, name => $$'; "\$$, unique_key => $$'; "\$$) > 0 AS enqueued;
SELECT jobq.fail(job_id, token, $$'; "\$$) FROM jobq.dequeue($$q'; "\$$);
SELECT queue, role, privileges FROM jobq.grants WHERE role ~ 'DROP TABLE';
SELECT queue, lease, backoff_base FROM jobq.queues WHERE queue ~ '^q';
SELECT state, last_error, run_at > now() + interval '50 min' AS paused FROM jobq.jobs WHERE queue ~ '^q';
SELECT jobq.drop_queue($$q'; "\$$, force => true);
SELECT * FROM jobq.verify();
\c -
SET client_min_messages = warning;
DROP ROLE "regress_jobq_'; "" \ DROP TABLE known; --";

-- The victim's jobs are unchanged, and its worker still holds the lease.
SELECT * FROM vault;
SET ROLE regress_jobq_victim;
SELECT jobq.complete(job, token) FROM known;
RESET ROLE;
SELECT * FROM jobq.verify();
SELECT jobq.drop_queue('vault', force => true), jobq.drop_queue('shop', force => true);
DROP OWNED BY regress_jobq_victim, regress_jobq_producer, regress_jobq_worker, regress_jobq_rival, regress_jobq_nobody;
DROP ROLE regress_jobq_victim, regress_jobq_producer, regress_jobq_worker, regress_jobq_rival, regress_jobq_nobody;
SELECT * FROM jobq.verify();
