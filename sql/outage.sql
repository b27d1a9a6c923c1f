-- With the default settings, jobs survive an outage, and problems() reports what needs an
-- operator's attention.
\i sql/include/setup.sql
\set ECHO none
\i sql/include/rates.sql
\set ECHO all
CREATE VIEW shown AS
	SELECT kind, waiting, regexp_replace(masked(message), 'than \d+ s', 'than N s') AS message,
		fix_function
	FROM jobq.problems();

-- Twenty FIFO groups depend on a service that is down for an hour. Afterward, all jobs complete in
-- order.
SELECT jobq.create_queue('shop');
SELECT count(jobq.enqueue('shop', to_jsonb(n), group_key => 'customer ' || c))
	FROM generate_series(1, 3) n, generate_series(1, 20) c;
CREATE TABLE done (n serial, group_key text, payload jsonb);
CREATE PROCEDURE work(length interval, service_is_up boolean) LANGUAGE plpgsql AS $$
DECLARE
	until timestamptz := jobq.clock() + length;
BEGIN
	WHILE jobq.clock() < until LOOP
		INSERT INTO done (group_key, payload)
			SELECT group_key, payload FROM jobq.dequeue('shop', 20, lease => '1 h')
			WHERE CASE WHEN service_is_up THEN jobq.complete(job_id, token)
				ELSE jobq.fail(job_id, token, 'HTTP 503') IS NULL END;
		COMMIT;
		PERFORM pass(greatest('10 s', length / 60));
		CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.delayed WHERE visible_at <= jobq.clock())');
	END LOOP;
END
$$;
CALL work('50 s', false);
SELECT kind FROM shown WHERE kind = 'retrying_jobs';
CALL work('1 h', false);
SELECT dead, failed_total > 20 * 10 AS tried_often FROM jobq.queues;
CALL work('16 min', true);
SELECT jobs, count(*)
	FROM (SELECT string_agg(payload::text, ' ' ORDER BY n) AS jobs FROM done GROUP BY group_key) g
	GROUP BY 1;
TABLE shown;

-- A job that runs far longer than usual is reported as hung, even though its lease is valid.
SELECT jobq.create_queue('mail', lease => '30 days');
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
SELECT jobq.enqueue('mail', name => 'send') > 0;
SELECT starts('mail');
SELECT jobq.enqueue('mail', name => 'send') > 0;
SELECT count(*) FROM jobq.dequeue('mail', worker => 'w');
SELECT pass('5 min');
TABLE shown;
SELECT pass('10 min');
TABLE shown;
SELECT queue, floor(value / 300) * 5 AS minutes
	FROM jobq.metric_values() WHERE name = 'jobq_queue_oldest_active_age_seconds' ORDER BY 1;
SELECT fix FROM jobq.problems() \gexec
SELECT starts('mail');

-- If no job with the same name has finished yet, a job is reported as hung after an hour, or sooner
-- if others are waiting. The waiting jobs are not also reported as a backlog.
SELECT jobq.enqueue('mail', name => 'export') > 0;
SELECT job_id, token FROM jobq.dequeue('mail') \gset
SELECT pass('40 min');
TABLE shown;
SELECT jobq.enqueue('mail', name => 'export') > 0;
SELECT pass('2 min');
TABLE shown;

-- After one long run has completed, similar jobs are no longer reported as hung.
SELECT jobq.complete(:job_id, :token);
SELECT job_id, token FROM jobq.dequeue('mail') \gset
SELECT pass('2 h');
TABLE shown;
SELECT jobq.complete(:job_id, :token);

-- An open batch is only reported once its members have been finished for a while.
SELECT jobq.open_batch('mail') AS batch \gset
SELECT jobq.enqueue('mail', batch => :batch) > 0;
SELECT job_id, token FROM jobq.dequeue('mail') \gset
SELECT pass('5 min');
TABLE shown;
SELECT jobq.complete(:job_id, :token);
TABLE shown;
SELECT pass('5 min');
TABLE shown;
SELECT outcome(ltrim(fix, '- ')) FROM jobq.problems();
TABLE shown;

-- If a failed job would expire before its retry, problems() reports it, but does not suggest a
-- redrive.
SELECT jobq.enqueue('shop', expires_in => '1 h') > 0;
SELECT jobq.fail(job_id, token, 'down', retry_in => '2 h') FROM jobq.dequeue('shop');
SELECT * FROM shown WHERE kind = 'dead_jobs';

-- Replacing a failed job's content moves it to the back, so it cannot hold up its group
-- indefinitely.
PREPARE save AS SELECT jobq.enqueue('shop', '"save"',
	group_key => 'g', unique_key => 'k', on_conflict => 'replace', max_delay => '0') > 0;
EXECUTE save;
SELECT jobq.enqueue('shop', '"other"', group_key => 'g') > 0;
SELECT jobq.fail(job_id, token, retry_in => '1 h') FROM jobq.dequeue('shop');
EXECUTE save;
SELECT starts('shop');

-- Repeated failures are reported, but the job ID and error are only shown to roles that can read
-- the queue.
SELECT jobq.create_queue('api');
SELECT jobq.enqueue('api') AS job \gset
PREPARE try AS SELECT jobq.fail(job_id, token, E'HTTP 503\nat line 1', '0') FROM jobq.dequeue('api', wait => '1 min');
EXECUTE try;
EXECUTE try;
BEGIN;
SELECT jobq.enqueue('api', delay => '1 day') > 0;
SAVEPOINT s;
EXECUTE try;
RELEASE s;
COMMIT;
PREPARE retrying AS SELECT masked(message), job_id = :job, error FROM jobq.problems() WHERE kind = 'retrying_jobs';
EXECUTE retrying;
SET ROLE pg_monitor;
EXECUTE retrying;
RESET ROLE;
SELECT * FROM jobq.verify();
