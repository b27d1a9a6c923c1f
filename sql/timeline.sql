-- _timeline() shows a job's attempts, steps and waits, even after it finishes. This file also
-- covers rerun() and the job states shown for schedules.
\i sql/include/setup.sql

SET client_min_messages = warning;
\pset null '(null)'
SELECT jobq.create_queue('flow', max_attempts => 2, lease => '1 day', backoff_base => '0');
SELECT clock_timestamp() AS start \gset
CREATE FUNCTION at(hours int) RETURNS boolean LANGUAGE sql AS
	$$SELECT jobq.test_clock(hours * interval '1 hour') > now()$$;
CREATE FUNCTION shown(job bigint, start timestamptz)
	RETURNS TABLE (kind text, name text, attempt int, started numeric, ended numeric, state text,
			worker text, error text, result jsonb)
		LANGUAGE sql AS $$
	SELECT kind, name, attempt, round(extract(epoch FROM started_at - start) / 3600),
		round(extract(epoch FROM finished_at - start) / 3600), state, worker, error, result
	FROM jobq._timeline(job)
$$;

SELECT jobq.enqueue('flow', '{"order": 1}', 'ship',
	priority => 7, cost => 9, unique_key => 'one', headers => '{"trace": "t"}') AS job \gset
SELECT * FROM shown(:job, :'start');
SELECT token FROM jobq.dequeue('flow', worker => 'w1') \gset
SELECT at(1), jobq.step(:job, :token, 'pack', '"box"');
SELECT at(2), jobq.fail(:job, :token, 'no van');
SELECT at(3);
SELECT token FROM jobq.dequeue('flow', worker => 'w2', wait => '30 s') \gset
SELECT at(4), jobq.step(:job, :token, 'paid');
SELECT at(5), jobq.step(:job, :token, 'label');
SELECT status FROM jobq.suspend(:job, :token, 'paid');
SELECT * FROM shown(:job, :'start');
SELECT outcome('SELECT jobq.rerun(' || :job || ')');

-- The timeline is preserved when the job dies and is redriven.
SELECT at(7), jobq.signal(:job, 'paid', '30');
SELECT token FROM jobq.dequeue('flow', worker => 'w3', wait => '30 s') \gset
SELECT status FROM jobq.suspend(:job, :token, 'paid');
SELECT at(8), jobq.fail(:job, :token, 'no driver', retry => false);
SELECT * FROM shown(:job, :'start');
SELECT outcome('SELECT jobq.rerun(' || :job || ')');
SELECT at(9), jobq.redrive('flow');
SELECT token FROM jobq.dequeue('flow', worker => 'w4') \gset
SELECT status FROM jobq.suspend(:job, :token, 'nap', '1 hour');
SELECT at(11);
SELECT token FROM jobq.dequeue('flow', worker => 'w4', wait => '30 s') \gset
SELECT at(12), jobq.complete(:job, :token);
SELECT * FROM shown(:job, :'start');

-- rerun() creates a new job with the same unique key, so only one copy can be unfinished at a time.
SELECT jobq.rerun(:job) AS copy \gset
SELECT state, name, priority, cost, unique_key, max_attempts, payload, headers, failures FROM jobq.job(:copy);
SELECT left(outcome('SELECT jobq.rerun(' || :job || ')'), 5);
SELECT jobq.cancel(:copy), jobq.alter_queue('flow', keep_payload => false);
SELECT jobq.rerun(:copy, '{"order": 2}') AS third \gset
SELECT payload, jobq.cancel(job_id) FROM jobq.job(:third);
SELECT outcome('SELECT jobq.rerun(' || :third || ')');
SELECT outcome('SELECT jobq.rerun(1)'), outcome('SELECT jobq.rerun(NULL)');

-- A producer cannot see or rerun other roles' jobs.
CREATE ROLE regress_jobq_app;
SELECT jobq.grant_queue('flow', 'regress_jobq_app', '{enqueue}');
SET ROLE regress_jobq_app;
SELECT count(*) FROM jobq._timeline(:job);
SELECT outcome('SELECT jobq.rerun(' || :job || ')');
RESET ROLE;

-- If a scheduled job dies, its run is still shown as dead after the corresponding job in the
-- dead-letter queue completes.
SELECT jobq.create_queue('morgue'), jobq.create_queue('night', max_attempts => 1, dead_letter_queue => 'morgue');
SELECT jobq.schedule('report', '0 0 29 2 *', 'night') IS NOT NULL AS scheduled;
SELECT last_job_state FROM jobq.schedules;
SELECT jobq.run_schedule('report') > 0 AS ran;
SELECT last_job_state FROM jobq.schedules;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('night');
SELECT jobq.run_schedule('report') > 0 AS ran;
SELECT jobq.fail(job_id, token, 'no data') FROM jobq.dequeue('night');
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('morgue');
SELECT job_state, last_job_state FROM jobq.schedule_runs, jobq.schedules ORDER BY scheduled_at;
SELECT * FROM jobq.verify();
