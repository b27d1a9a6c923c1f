-- With many schedules, such as one per user, a call reads only the schedules that it needs.
\i sql/include/setup.sql

ALTER TABLE jobq_internal.schedule SET (autovacuum_enabled = off);
SELECT jobq.create_queue(name, max_attempts => 1) FROM unnest('{big,small}'::text[]) name;
CREATE FUNCTION rows_read(tab text) RETURNS bigint LANGUAGE sql AS $$
	SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = tab$$;
CREATE FUNCTION reads_few(tab text, statement text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	before bigint := rows_read(tab);
BEGIN
	EXECUTE statement;
	RETURN rows_read(tab) - before < 50;
END
$$;

-- Have the session cache its plans while the statistics show a single schedule.
SELECT jobq.schedule('z', '@yearly', 'small', enabled => false);
VACUUM ANALYZE jobq_internal.schedule, jobq_internal.schedule_run, jobq_internal.dead_letter;
SELECT jobq.metrics() IS NOT NULL, count(*) FROM jobq.problems() WHERE kind LIKE '%schedule';

-- Changing many schedules in one transaction does not take a lock per name.
BEGIN;
SELECT count(jobq.schedule('user ' || i, '@yearly', 'big')) FROM generate_series(1, 550) i;
SELECT count(jobq.pause_schedule('user ' || i)), count(jobq.unschedule('user ' || i))
	FROM generate_series(501, 550) i;
SELECT count(*) < 20 AS few_locks FROM pg_locks
	WHERE pid = pg_backend_pid() AND locktype <> 'relation';
COMMIT;

-- Firing reads each due schedule about once. The scheduler reports its statistics when it exits.
SELECT jobq.test_clock(next_run_at - now()) IS NOT NULL FROM jobq.schedules WHERE name = 'user 1';
CALL becomes_true($$SELECT ready = 500 FROM jobq.queues WHERE queue = 'big'$$);
SELECT count(pg_terminate_backend(pid, 30000)) AS ended FROM pg_stat_activity
	WHERE datname = current_database() AND backend_type = 'jobq scheduler' \gset
SELECT pg_stat_get_tuples_fetched('jobq_internal.schedule_due'::regclass) < 1000 AS linear;

SELECT call, reads_few('schedule', 'SELECT jobq.' || call) FROM unnest(ARRAY[
	$$schedule('user 1', '@yearly', 'big')$$,
	$$schedule('user 1', '@yearly', 'big', '1')$$,
	$$run_schedule('z')$$,
	$$pause_schedule('user 2')$$,
	$$unschedule('user 2')$$,
	$$rename_queue('small', 'tiny')$$,
	'metrics()', 'problems()']) call;
SELECT name, queue FROM jobq.schedules WHERE queue = 'tiny';

ANALYZE jobq_internal.schedule, jobq_internal.schedule_run;
SELECT query, reads_few('schedule', 'SELECT * FROM jobq.' || query) FROM unnest(ARRAY[
	$$schedules WHERE queue = 'tiny'$$,
	$$schedules WHERE name > 'user 3' LIMIT 10$$,
	$$schedules WHERE queue = 'big' AND name > 'user 3' LIMIT 10$$]) query;
SELECT reads_few('schedule_run', $$SELECT * FROM jobq.schedule_runs WHERE queue = 'tiny'$$);
-- Jobs are looked up only for the rows that a query returns.
SELECT reads_few('job', 'SELECT * FROM jobq.schedules ORDER BY next_run_at LIMIT 3'),
	reads_few('job', 'SELECT * FROM jobq.schedule_runs ORDER BY at DESC LIMIT 3');

-- Setting overlap => 'skip' reads only that schedule's jobs and dead letters.
SELECT count(jobq.fail(job_id, token, 'no')) FROM jobq.dequeue('big', 60);
SELECT reads_few('job', $$SELECT jobq.schedule('user 8', '@yearly', 'big', overlap => 'skip')$$),
	reads_few('dead_letter', $$SELECT jobq.schedule('new', '@yearly', 'big', overlap => 'skip')$$);
-- The overlap check finds an unfinished job even if it is older than the last 100 runs.
SELECT count(jobq.pause_schedule('user 9')), count(jobq.resume_schedule('user 9'))
	FROM generate_series(1, 51);
SELECT jobq.schedule('user 9', '@yearly', 'big', overlap => 'skip') IS NOT NULL;
SELECT left(outcome($$SELECT jobq.run_schedule('user 9')$$), 5);

-- Once a later run has completed, monitoring stops checking the schedule's dead run.
SELECT jobq.fail(job_id, token, 'no') FROM jobq.dequeue('tiny');
SELECT jobq.run_schedule('z') IS NOT NULL;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('tiny');
SELECT jobq.test_clock(jobq.clock() - now() + '2 h') IS NOT NULL;
CALL becomes_true('SELECT count(revived) = 1 FROM jobq_internal.outcome');
SELECT count(*) FROM jobq.problems() WHERE kind = 'dead_schedule';
-- When a schedule's jobs keep dying, monitoring reads and reports only the latest.
SELECT jobq.schedule('z', '@yearly', 'tiny', enabled => true) IS NOT NULL;
SELECT jobq.run_schedule('z') IS NOT NULL;
SELECT jobq.fail(job_id, token, 'no') FROM jobq.dequeue('tiny');
SELECT jobq.run_schedule('z') AS latest \gset
SELECT jobq.fail(job_id, token, 'no') FROM jobq.dequeue('tiny');
SELECT jobq.test_clock(jobq.clock() - now() + '2 h') IS NOT NULL;
CALL becomes_true('SELECT count(revived) = 2 FROM jobq_internal.outcome');
SELECT job_id = :latest AS latest FROM jobq.problems(queue => 'tiny') WHERE kind = 'dead_schedule';

SELECT reads_few('schedule_run', $$SELECT jobq.drop_queue('tiny', force => true)$$);
SELECT count(*) FROM jobq_internal.schedule_run WHERE schedule = 'z';

SELECT * FROM jobq.verify();
