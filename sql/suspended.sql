-- The suspended state, and deadlines that have passed before the scheduler has noticed.
\i sql/include/setup.sql
\i sql/include/groups.sql
\i sql/include/dependencies.sql
CREATE FUNCTION suspended(job text, timeout interval DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
	SELECT s.status
	FROM (SELECT * FROM hand WHERE job = $1 ORDER BY n DESC LIMIT 1) h,
		jobq.suspend(h.job_id, h.token, 'go', $2) s$$;
-- Page through list_jobs() one job at a time, and return the payloads.
CREATE FUNCTION listed(state text) RETURNS text LANGUAGE sql AS $$
	WITH RECURSIVE page AS (
		SELECT payload, next FROM jobq.list_jobs('q', state, max_jobs => 1)
		UNION ALL
		SELECT j.payload, j.next FROM page p, jobq.list_jobs('q', $1, p.next, max_jobs => 1) j WHERE p.next IS NOT NULL)
	SELECT string_agg(payload #>> '{}', ' ') FROM page
$$;
SELECT jobq.create_queue('q', events => '{suspended}', lease => '1 day');
SELECT count(*) FROM jobq.enqueue_many('q', '["plain", "first", "second"]', group_keys => '{NULL,g,g}');
SELECT take('q', 2) IS NOT NULL AS taken;
SELECT suspended('plain'), suspended('first');
SELECT next_due_at FROM jobq.queues;
SELECT jobq.enqueue('q', '"timed"') > 0 AS enqueued, jobq.enqueue('q', '"later"', delay => '2 h') > 0 AS enqueued;
SELECT take('q');
SELECT suspended('timed', '1 h');

-- All views, functions and metrics report the suspended state. A job behind a suspended one in its
-- group counts as ready.
SELECT v.payload, v.state, v.run_at IS NOT NULL AS run_at,
		(j.state, j.run_at) IS NOT DISTINCT FROM (v.state, v.run_at) AS job_agrees
	FROM jobq.jobs v, jobq.job(v.job_id) j ORDER BY v.job_id;
SELECT listed('suspended') AS suspended, listed('delayed') AS delayed, listed('ready') AS ready;
SELECT ready, delayed, suspended FROM jobq.queues UNION ALL
SELECT sum(value) FILTER (WHERE name = 'jobq_queue_ready'), sum(value) FILTER (WHERE name = 'jobq_queue_delayed'),
	sum(value) FILTER (WHERE name = 'jobq_queue_suspended') FROM jobq.metric_values();
SELECT event, group_key, delay IS NOT NULL AS delay FROM jobq.events();
SELECT id('plain') AS plain, id('first') AS first \gset
CALL jobq.wait_job(:plain, '0');
CALL jobq.wait_job(:first, '0');
SELECT explained('timed') UNION ALL SELECT explained('first');
SELECT outcome($$SELECT jobq.drop_queue('q')$$);

-- A job stays suspended when it is altered or its group is paused.
SELECT jobq.alter_job(id('plain'), priority => 5), jobq.alter_job(id('timed'), priority => 5),
	jobq.alter_job(id('first'), max_attempts => 5);
SELECT jobq.pause_group('q', 'g');
SELECT states();

-- purge_queue() deletes suspended jobs only on explicit request.
BEGIN;
SELECT jobq.purge_queue('q', '{suspended}');
SELECT states();
ROLLBACK;
SELECT jobq.purge_queue('q');
SELECT states();

-- A signal or run_now() makes a suspended job ready, even in a paused group.
SELECT jobq.signal(id('first'), 'go'), run_now(ids('plain'));
SELECT states();
SELECT jobq.resume_group('q', 'g');
SELECT take('q'), done('plain');
SELECT take('q'), suspended('first'), done('first');

-- Deadlines take effect without the scheduler. Advance only this transaction's clock, so that the
-- scheduler cannot act on them.
SELECT jobq.enqueue('q', '"grouped"', group_key => 'g') > 0 AS enqueued;
SELECT take('q'), suspended('grouped', '1 h');
SELECT jobq.enqueue('q', '"short"', expires_in => '1 h', unique_key => 'k', unique_for => '1 h') > 0 AS enqueued;
SELECT take('q'), suspended('short');
SELECT jobq.open_batch('q', '"batch"', expires_in => '1 h') > 0 AS opened;
BEGIN;
SELECT jobq.test_clock('90 min', true) IS NOT NULL AS ahead;
SELECT status, at = timeout_at AS since_the_deadline FROM jobq.signals WHERE job_id IN (id('timed'), id('grouped'));
SELECT jobq.signal(id('timed'), 'go'), jobq.signal(id('grouped'), 'go'), jobq.signal(id('short'), 'go');
SELECT state FROM jobq.job(id('grouped'));
SELECT outcome($$SELECT jobq.enqueue('q', batch => id('batch'))$$);
ROLLBACK;

-- A suspended job becomes ready when its timeout expires.
SELECT jobq.test_clock('90 min') IS NOT NULL AS ahead;
CALL becomes_true($$SELECT (ready, suspended) = (2, 0) FROM jobq.queues$$);
SELECT explained('timed') ~ 'timed out waiting for signal "go"' AS explained;

SELECT * FROM jobq.verify();
