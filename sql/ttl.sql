-- TTL (expires_in): a job that is still waiting at its deadline expires, but a running job
-- continues.
\i sql/include/setup.sql

\pset null -
SET client_min_messages = warning;
-- Advance the clock by two minutes.
CREATE FUNCTION later() RETURNS void LANGUAGE sql AS
	$$SELECT FROM jobq.test_clock(jobq.clock() - now() + interval '2 min')$$;
-- Wait until n of the queue's jobs have expired.
CREATE PROCEDURE wait_for_expired(queue_name text, n int) LANGUAGE plpgsql AS $$
BEGIN
	CALL becomes_true(format('SELECT expired_total >= %s FROM jobq.queues WHERE queue = %L', n, queue_name));
END
$$;
CREATE VIEW job AS SELECT j.name, j.state, j.payload, j.attempt, j.group_key FROM jobq.jobs j ORDER BY j.job_id;
SELECT jobq.create_queue('work', lease => '1 h', backoff => 'fixed', backoff_base => '1 h');

-- Jobs expire whether they are ready, delayed or waiting for a retry.
SELECT jobq.enqueue('work', '1', name => 'ready', expires_in => '1 min') > 0;
SELECT jobq.enqueue('work', '2', name => 'delayed', expires_in => '1 min') AS delayed \gset
SELECT jobq.alter_job(:delayed, run_at => now() + interval '55 s');
SELECT jobq.enqueue('work', '3', name => 'retry', priority => 1, expires_in => '1 min') > 0;
SELECT jobq.enqueue('work', '4', name => 'running', priority => 1, expires_in => '1 min') > 0;
SELECT jobq.enqueue('work', '5', name => 'later', expires_in => '1 h') > 0;
SELECT jobq.enqueue('work', '6', name => 'never') > 0;
SELECT jobq.fail(job_id, token, 'not yet', '50 s') FROM jobq.dequeue('work');
SELECT job_id AS running, token AS t FROM jobq.dequeue('work') \gset
SELECT * FROM job;
SELECT later();
CALL wait_for_expired('work', 3);
SELECT * FROM job;
SELECT ready, delayed, active, cancelled_total, expired_total FROM jobq.queues WHERE queue = 'work';
SELECT failures -> 0 ->> 'error' AS error,
		f.finished_at >= f.enqueued_at + interval '1 min' AS in_time
	FROM jobq.jobs j, jobq.job(j.job_id) f WHERE j.name = 'retry';
-- An active job can complete after its TTL, but expires if it is released.
SELECT jobq.extend(:running, :t);
SELECT jobq.release(:running, :t);
CALL wait_for_expired('work', 4);
SELECT name, state, attempt FROM jobq.job(:running);
SELECT jobq.enqueue('work', '7', name => 'completes', priority => 1, expires_in => '1 min') > 0;
SELECT job_id AS running, token AS t FROM jobq.dequeue('work') \gset
SELECT later();
SELECT jobq.complete(:running, :t);
SELECT name, state FROM jobq.job(:running);

-- Grouped jobs expire even while the group is paused or in backoff, and the next job moves up.
SELECT jobq.purge_queue('work', '{ready,delayed,completed}') > 0;
SELECT jobq.enqueue('work', '1', group_key => 'g', expires_in => '1 min') > 0,
	jobq.enqueue('work', '2', group_key => 'g') > 0;
SELECT jobq.enqueue('work', '1', group_key => 'paused', expires_in => '1 min') > 0, jobq.pause_group('work', 'paused');
SELECT jobq.enqueue('work', '1', group_key => 'backoff', priority => 1, expires_in => '1 min') > 0,
	jobq.enqueue('work', '2', group_key => 'backoff') > 0;
SELECT jobq.fail(job_id, token, retry_in => '50 s') FROM jobq.dequeue('work');
SELECT group_key, state, jobs FROM jobq.groups ORDER BY group_key;
SELECT later();
CALL wait_for_expired('work', 7);
SELECT * FROM job;
SELECT group_key, state, jobs FROM jobq.groups ORDER BY group_key;
SELECT group_key, payload FROM jobq.dequeue('work', 10) ORDER BY group_key;
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', lease => '1 h');

-- dequeue() skips expired jobs, even before the scheduler has processed them.
BEGIN;
SELECT count(*) FROM jobq.enqueue_many('work', (SELECT jsonb_agg(n) FROM generate_series(1, 100) n),
	priority => 1, expires_in => '1 ms');
SELECT count(*) FROM jobq.enqueue_many('work', '[1, 2]', priority => 1, group_keys => '{g, g}', expires_in => '1 ms');
SELECT jobq.enqueue('work', '"alive"') > 0, jobq.enqueue('work', '"in the group"', group_key => 'g', priority => 1) > 0;
SELECT pg_sleep(0.01);
COMMIT;
CREATE TEMP TABLE taken AS SELECT payload FROM jobq.dequeue('work', 10);
CALL wait_for_expired('work', 102);
-- If the scheduler had locked the group's first job, the group is briefly delayed, so wait for it.
INSERT INTO taken SELECT payload FROM jobq.dequeue('work', 10,
	wait => CASE WHEN (SELECT count(*) FROM taken) < 2 THEN interval '10 s' ELSE '0' END);
SELECT payload FROM taken ORDER BY payload;
SELECT state, count(*) FROM jobq.jobs GROUP BY state ORDER BY state;

SELECT jobq.test_clock('0') \g /dev/null
SELECT outcome('SELECT jobq.enqueue(''work'', expires_in => ' || arg || ') > 0')
	FROM unnest(ARRAY[$$'0'$$, $$'-1 s'$$, $$'0.9 ms'$$, $$'102 years'$$, $$'1 month'$$, 'NULL']) arg;
SELECT outcome($$SELECT jobq.enqueue_many('work', '[1]', expires_in => '-1 s')$$);
-- A job that would expire before its start time is rejected.
SELECT call, outcome('SELECT jobq.' || call) FROM unnest(ARRAY[
	$$enqueue('work', delay => '1 h', expires_in => '10 min') > 0$$,
	$$enqueue('work', delay => '1 h', expires_in => '1 h') > 0$$,
	$$enqueue('work', delay => '1 h', expires_in => '61 min') > 0$$,
	$$enqueue('work', run_at => now() + interval '1 h', expires_in => '10 min') > 0$$,
	$$enqueue('work', run_at => now() - interval '1 h', expires_in => '10 min') > 0$$,
	$$enqueue_many('work', '[1]', delay => '1 h', expires_in => '10 min')$$,
	$$open_batch('work', delay => '1 h', expires_in => '10 min')$$]) call;
SELECT * FROM jobq.verify();
