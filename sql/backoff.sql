-- Backoff: how long a failed job waits before it runs again.
\i sql/include/setup.sql

-- Fail the queue's next job n times, and return the retry delays, truncated to minutes.
CREATE PROCEDURE delays(queue text, n int, INOUT delays text DEFAULT NULL)
	LANGUAGE plpgsql AS $$
DECLARE
	job record;
BEGIN
	delays := NULL;
	FOR i IN 1 .. n LOOP
		SELECT * INTO STRICT job FROM jobq.dequeue($1);
		PERFORM jobq.fail(job.job_id, job.token, 'x');
		SELECT concat_ws(' ', delays,
				date_trunc('minute',
					run_at - (failures -> -1 ->> 'finished_at')::timestamptz)::text) INTO delays
			FROM jobq.job(job.job_id);
		PERFORM run_now(ARRAY[job.job_id]);
		COMMIT;
	END LOOP;
END
$$;
-- Create a queue with the given settings, and enqueue one job.
CREATE FUNCTION queue_with(name text, settings text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.create_queue($1, max_attempts => 1000, backoff_cap => '36525 days');
	EXECUTE format('SELECT jobq.alter_queue(%L, %s)', $1, $2);
	RETURN jobq.enqueue($1) > 0;
END
$$;

-- Fixed backoff is constant, linear adds the base each time, and exponential doubles each time.
SELECT queue_with('fixed', $$backoff => 'fixed', backoff_base => '3 min'$$),
	queue_with('linear', $$backoff => 'linear', backoff_base => '3 min'$$),
	queue_with('exponential', $$backoff => 'exponential', backoff_base => '3 min'$$);
CALL delays('fixed', 4);
CALL delays('linear', 4);
CALL delays('exponential', 4);

-- backoff_cap applies to every strategy, including fixed.
SELECT jobq.alter_queue(q, backoff_cap => '20 min') FROM unnest('{linear,exponential}'::text[]) q;
SELECT jobq.alter_queue('fixed', backoff_cap => '2 min');
CALL delays('fixed', 2);
CALL delays('linear', 4);
CALL delays('exponential', 2);

-- The default is exponential_jitter with a 1 s base. Its delays are spread between 50% and 100% of
-- the exponential delay.
SELECT jobq.create_queue('jitter'),
	jobq.create_queue('jitter 2', backoff => 'exponential_jitter', backoff_base => '1 h',
		backoff_cap => '1 day', max_attempts => 1000);
SELECT backoff, backoff_base, backoff_cap FROM jobq.queues WHERE queue = 'jitter';
SELECT count(*) FROM jobq.enqueue_many('jitter 2', (SELECT jsonb_agg(n) FROM generate_series(1, 200) n));
CREATE TEMP TABLE jittered (attempt int, delay interval);
DO $$
DECLARE
	ids bigint[];
	tokens bigint[];
BEGIN
	FOR i IN 1 .. 3 LOOP
		SELECT array_agg(job_id), array_agg(token) INTO ids, tokens FROM jobq.dequeue('jitter 2', 200);
		PERFORM jobq.fail_many(ids, tokens, 'x');
		INSERT INTO jittered
			SELECT attempt, run_at - (failures -> -1 ->> 'finished_at')::timestamptz
			FROM unnest(ids) id, jobq.job(id);
		PERFORM run_now(ids);
		COMMIT;
	END LOOP;
END
$$;
SELECT attempt, count(*), min(delay) >= base / 2 AS half_at_least,
		max(delay) <= base + interval '1 min' AS all_at_most, count(DISTINCT delay) > 100 AS spread,
		min(delay) < base * 0.6 AND max(delay) > base * 0.9 AS wide
	FROM jittered, LATERAL (SELECT interval '1 h' * 2 ^ (attempt - 1) AS base) b
	GROUP BY attempt, base ORDER BY attempt;

-- Delays saturate at 100 years instead of overflowing, whatever the base and attempt count.
SELECT queue_with('endless', $$backoff => 'exponential', backoff_base => '1 s'$$),
	queue_with('steep', $$backoff => 'linear', backoff_base => '99 years'$$),
	queue_with('steeper', $$backoff => 'exponential_jitter', backoff_base => '100 years'$$);
CALL delays('steep', 3);
DO $$
DECLARE
	delays text;
BEGIN
	CALL delays('endless', 70, delays);
	RAISE NOTICE '% ... %', left(delays, 125), right(delays, 21);
	CALL delays('steeper', 5, delays);
	RAISE NOTICE '%', substring(delays FROM '(\d+) days [0-9:]+$')::int BETWEEN 18262 AND 36525;
END
$$;

-- With a zero base, fixed backoff retries immediately. The other strategies still add a short delay
-- to avoid a busy loop.
SELECT jobq.create_queue('zero ' || b, backoff => b, backoff_base => '0', max_attempts => 100)
	FROM unnest('{fixed,linear,exponential,exponential_jitter}'::text[]) b;
DO $$
DECLARE
	job record;
	id bigint;
	fails timestamptz;
	starts timestamptz;
BEGIN
	FOR job IN SELECT 'zero ' || b AS queue FROM unnest('{fixed,linear,exponential,exponential_jitter}'::text[]) b LOOP
		id := jobq.enqueue(job.queue);
		COMMIT;
		PERFORM jobq.fail(job_id, token, 'x') FROM jobq.dequeue(job.queue);
		SELECT (failures -> -1 ->> 'finished_at')::timestamptz, run_at INTO fails, starts FROM jobq.job(id);
		RAISE NOTICE '%: %', job.queue,
			CASE WHEN starts IS NULL THEN 'at once'
				WHEN starts >= fails + interval '0.5 ms' THEN 'after a pause' ELSE 'spins' END;
		COMMIT;
	END LOOP;
END
$$;
-- A zero backoff_cap overrides the minimum delay.
SELECT queue_with('capped', $$backoff => 'exponential', backoff_cap => '0'$$);
SELECT jobq.fail(job_id, token, 'x') FROM jobq.dequeue('capped');
SELECT state FROM jobq.jobs WHERE queue = 'capped';

-- fail()'s retry_in overrides the queue's backoff strategy.
SELECT jobq.fail(job_id, token, 'x', retry_in => '42 min') FROM jobq.dequeue('fixed');
SELECT date_trunc('minute', d.run_at - (d.failures -> -1 ->> 'finished_at')::timestamptz) AS delay
	FROM jobq.jobs j, jobq.job(j.job_id) d WHERE j.queue = 'fixed';

SELECT * FROM jobq.verify();
