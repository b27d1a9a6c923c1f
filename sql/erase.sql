-- Deleting a job by any means erases its content, except for results that a dependent still needs.
\i sql/include/setup.sql
\pset format unaligned
\pset tuples_only on
SET client_min_messages = warning;

-- Return the internal tables that contain the word "secret".
CREATE FUNCTION traces() RETURNS text[] LANGUAGE sql AS $$
	SELECT ARRAY(SELECT regexp_replace(relname, '_\d+', '') FROM pg_class
		WHERE CASE WHEN relkind = 'r' AND relnamespace = 'jobq_internal'::regnamespace
			AND pg_relation_size(oid) > 0
			THEN outcome(format('SELECT string_agg(r::text, '''') FROM %s r', oid::regclass)) ~ 'secret' END
		ORDER BY 1)$$;
CREATE VIEW complete AS SELECT jobq.complete(job_id, token, '"secret"') FROM jobq.dequeue('q');
SELECT jobq.create_queue('q', keep_dead => '30 days'), jobq.create_queue('next', keep_completed => '30 days');
SELECT jobq.schedule('s', to_char(now() + '1 year', '"at" YYYY-MM-DD HH24:MI'), 'q') IS NOT NULL;

-- Deleting, purging or dropping the queue leaves no trace of a dead, redriven or cancelled job.
SELECT jobq.run_schedule('s') AS job \gset
SELECT jobq.signal(:job, 'address', '"secret"');
SELECT jobq.fail(job_id, token, 'secret', retry => false) FROM jobq.dequeue('q');
BEGIN;
SAVEPOINT dead;
SELECT delete_jobs(ARRAY[:job]), traces();
SELECT job_state, job_error FROM jobq.schedule_runs;
ROLLBACK TO dead;
SELECT jobq.purge_queue('q', '{dead}'), traces();
ROLLBACK TO dead;
SELECT jobq.drop_queue('q', force => true), traces();
ROLLBACK TO dead;
SELECT jobq.redrive('q');
SAVEPOINT ready;
SELECT delete_jobs(ARRAY[:job]), traces();
ROLLBACK TO ready;
SELECT jobq.purge_queue('q', '{ready}'), traces();
ROLLBACK TO ready;
SELECT jobq.drop_queue('q', force => true), traces();
ROLLBACK TO ready;
SELECT jobq.cancel(:job);
SAVEPOINT finished;
SELECT delete_jobs(ARRAY[:job]), traces();
ROLLBACK TO finished;
SELECT jobq.purge_queue('q', '{completed}'), traces();
ROLLBACK TO finished;
SELECT jobq.drop_queue('q', force => true), traces();
ROLLBACK;
SELECT traces();
SELECT jobq.test_clock('31 days') > now();
CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.dead_letter)');
SELECT traces();

-- No content remains after a late worker completes a dead job in a queue without history.
SELECT jobq.create_queue('brief', keep_completed => '0', max_attempts => 1, on_crash => 'fail');
SELECT jobq.signal(jobq.enqueue('brief'), 'address', '"secret"');
SELECT job_id, token FROM jobq.dequeue('brief') \gset
SELECT jobq.test_clock('32 days') > now();
CALL becomes_true('SELECT EXISTS (SELECT FROM jobq_internal.dead_letter)');
-- The warning about unread signals has the job ID, which varies.
\set VERBOSITY sqlstate
SELECT jobq.complete(:job_id, :token), traces();
\set VERBOSITY default

-- If a job's row was deleted manually, drop_queue() and purging "lost" jobs erase its remaining
-- data.
SELECT jobq.enqueue('q') AS job \gset
SELECT jobq.signal(:job, 'address', '"secret"');
SELECT jobq.fail(job_id, token, 'secret', retry_in => '0') FROM jobq.dequeue('q');
DELETE FROM jobq_internal.job WHERE id = :job;
SET client_min_messages = error;
SELECT count(*), traces() FROM jobq.dequeue('q');
SET client_min_messages = warning;
BEGIN;
SELECT jobq.drop_queue('q', force => true), traces();
ROLLBACK;
SELECT jobq.purge_queue('q', '{lost}'), traces();

-- A deleted job's result is retained until its unfinished and dead dependents are deleted too.
SELECT jobq.enqueue('q') AS job \gset
SELECT jobq.enqueue('next', after => ARRAY[:job]) AS dead \gset
TABLE complete;
SELECT jobq.fail(job_id, token, 'failed', retry => false) FROM jobq.dequeue('next');
SELECT jobq.enqueue('next', after => ARRAY[:job]) AS live \gset
SELECT delete_jobs(ARRAY[:job]), traces();
SELECT state, result FROM jobq.dependencies;
SELECT delete_jobs(ARRAY[:live]), traces();
SELECT delete_jobs(ARRAY[:dead]), traces();

-- Once a dependent has completed, purging its dependencies erases their results, even in a large
-- purge.
SELECT jobq.open_batch('next') AS batch \gset
SELECT count(jobq.enqueue('q', batch => :batch)), jobq.close_batch(:batch) FROM generate_series(1, 1001);
SELECT count(jobq.complete(job_id, token, '"secret"')) FROM jobq.dequeue('q', 1000);
TABLE complete;
CALL becomes_true($$SELECT count(jobq.complete(job_id, token)) = 1 FROM jobq.dequeue('next')$$);
SELECT jobq.purge_queue('q', '{completed}'), traces();
SELECT state, result, count(*) FROM jobq.members(:batch) GROUP BY 1, 2;

-- When a job expires from the history, the scheduler erases its saved result once the dependent has
-- finished.
SELECT jobq.enqueue('q') AS job \gset
SELECT jobq.enqueue('next', after => ARRAY[:job]) > 0;
TABLE complete;
SELECT jobq.test_clock('34 days') > now();
CALL becomes_true($$SELECT min(check_at) > jobq.clock() AND traces() = '{outcome}' FROM jobq_internal.outcome$$);
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('next');
SELECT jobq.test_clock('35 days 1 h') > now();
CALL becomes_true($$SELECT traces() = '{}'$$);

SELECT * FROM jobq.verify();
