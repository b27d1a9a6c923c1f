\i sql/include/setup.sql
-- Routine database administration, by people and tools that are unaware of jobq.

-- Default privileges meant for the application's objects do not grant access to jobq's objects.
CREATE ROLE regress_jobq_app;
DROP EXTENSION jobq;
ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO regress_jobq_app;
ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO regress_jobq_app;
ALTER DEFAULT PRIVILEGES GRANT ALL ON ROUTINES TO regress_jobq_app;
ALTER DEFAULT PRIVILEGES GRANT ALL ON SCHEMAS TO regress_jobq_app;
CREATE EXTENSION jobq;
SELECT classid::regclass, count(*) FROM pg_shdepend WHERE refobjid = 'regress_jobq_app'::regrole GROUP BY 1;

-- Members of pg_read_all_data can see all jobs in the views.
CREATE ROLE regress_jobq_reader IN ROLE pg_read_all_data;
SELECT jobq.create_queue('work', events => '{all}'), jobq.create_queue('inside'), jobq.pause_queue('inside');
SELECT jobq.open_batch('inside') AS batch \gset
SELECT count(jobq.enqueue('work', '"secret"', batch => :batch)) FROM generate_series(1, 2);
SET ROLE regress_jobq_reader;
SELECT (SELECT count(*) FROM jobq.queues) AS queues, count(*) AS jobs FROM jobq.jobs;
SELECT viewname FROM pg_views
	WHERE schemaname = 'jobq' AND outcome('SELECT count(*) FROM jobq.' || viewname) !~ '^\d+$';
RESET ROLE;

-- A reader can inspect a handler without having USAGE on the handler's schema.
CREATE ROLE regress_jobq_clerk;
SELECT jobq.grant_queue('inside', 'regress_jobq_clerk', '{read}');
CREATE SCHEMA private;
CREATE FUNCTION private."Work"(jsonb) RETURNS int LANGUAGE sql AS 'SELECT 1';
SELECT jobq.set_handler('inside', 'private."Work"');
SELECT jobq.enqueue('inside') AS id \gset
SET ROLE regress_jobq_clerk;
SELECT handler, usable, explanation(:id) IS NOT NULL AS explained FROM jobq.handlers;
RESET ROLE;

-- An empty dequeue leaves no table locks that would block VACUUM FULL.
SELECT jobq.create_queue('idle');
BEGIN;
SELECT count(*) AS taken FROM jobq.dequeue('idle', wait => '1 ms');
SELECT relation::regclass FROM pg_locks WHERE pid = pg_backend_pid() AND relation::regclass::text ~ '^jobq';
COMMIT;

-- ANALYZE collects no statistics on job names and keys, because EXPLAIN's row estimates would leak
-- them to other roles.
SELECT count(jobq.enqueue('idle', name => 'secret', group_key => 'secret', unique_key => 'secret' || n))
	FROM generate_series(1, 20) n;
ANALYZE;
SELECT tablename, attname FROM pg_stats
	WHERE schemaname ~ '^jobq' AND concat(most_common_vals, histogram_bounds) ~ 'secret'
		AND attname !~ 'payload|result|value';

-- jobq keeps working after a test framework truncates all tables.
SELECT format('TRUNCATE %s', string_agg(schemaname || '.' || tablename, ', ')) AS empty_all
	FROM pg_tables WHERE schemaname ~ '^jobq' \gset
:empty_all;
SELECT jobq.create_queue('work'), jobq.enqueue('work', '"second"') > 0 AS enqueued;
SELECT payload, jobq.complete(job_id, token) FROM jobq.dequeue('work');

-- Enqueueing to many groups in many queues in one transaction does not exhaust the lock table.
SELECT count(jobq.create_queue('tenant' || n)) FROM generate_series(1, 80) n;
SELECT count(*) FROM (SELECT jsonb_agg(g) AS payloads, array_agg(g::text) AS keys FROM generate_series(1, 400) g) a,
	generate_series(1, 80) n, jobq.enqueue_many('tenant' || n, a.payloads, group_keys => a.keys);
SELECT * FROM jobq.verify();
DROP OWNED BY regress_jobq_app, regress_jobq_clerk;
DROP ROLE regress_jobq_app, regress_jobq_reader, regress_jobq_clerk;
