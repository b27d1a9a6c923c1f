-- Dead letters: what is stored, and how they are redriven.
\i sql/include/setup.sql

-- Dequeue and fail the next job until it runs out of attempts.
CREATE PROCEDURE kill(queue text, error text, INOUT result text DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
	job record;
BEGIN
	LOOP
		SELECT * INTO STRICT job FROM jobq.dequeue($1);
		result := jobq.fail(job.job_id, job.token, $2 || ' ' || job.attempt, retry_in => '0');
		COMMIT;
		EXIT WHEN result <> 'retry';
	END LOOP;
END
$$;

-- After its last attempt, a job appears in dead_letters with its content and failure history.
SELECT jobq.create_queue('work', max_attempts => 2);
SELECT jobq.enqueue('work', '{"n": 1}', name => 'add', priority => 5, headers => '{"trace": "x"}') AS job \gset
CALL kill('work', 'broken');
SELECT job_id = :job AS it, queue, name, reason, last_error, attempt, max_attempts, priority,
		payload, headers, finished_at >= enqueued_at AS dates
	FROM jobq.dead_letters;
SELECT f.value - '{started_at,finished_at}'::text[] AS failure,
		(f.value ->> 'finished_at')::timestamptz <= now() AS dated
	FROM jobq.dead_letters, jsonb_array_elements(failures) f;
SELECT count(*) FROM jobq_internal.failure;
-- With retry => false, a job dies immediately, with the reason "rejected".
SELECT jobq.enqueue('work', '{"n": 2}') > 0 AS job;
SELECT jobq.fail(job_id, token, 'no good', retry => false) FROM jobq.dequeue('work');
SELECT payload, reason, last_error, attempt FROM jobq.dead_letters ORDER BY job_id;
SELECT dead, dead_total, failed_total, retried_total FROM jobq.queues WHERE queue = 'work';

-- redrive() requeues the same job, resetting its attempts but keeping its failure history.
SELECT enqueued_at FROM jobq.dead_letters WHERE job_id = :job \gset
SELECT jobq.redrive('work', ARRAY[:job]);
SELECT state, name, priority, attempt, max_attempts, payload, last_error,
		enqueued_at = :'enqueued_at' AS same_age, headers -> 'trace' AS trace,
		(headers -> 'jobq_origin') - '{job_id,finished_at}'::text[] AS origin,
		(headers -> 'jobq_origin' ->> 'job_id')::bigint = job_id AS origin_job,
		(headers -> 'jobq_origin' ->> 'finished_at')::timestamptz <= now() AS died
	FROM jobq.job(:job);
SELECT f.value - '{started_at,finished_at}'::text[] AS failure FROM jobq.job(:job), jsonb_array_elements(failures) f;
SELECT ready, dead FROM jobq.queues WHERE queue = 'work';
-- Past failures remain visible after the job completes.
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('work');
SELECT state, attempt, f.value - '{started_at,finished_at}'::text[] AS failure
	FROM jobq.job(:job), jsonb_array_elements(failures) f;
SELECT count(*) FROM jobq_internal.failure;
SELECT outcome(format('SELECT jobq.redrive(''work'', ARRAY[%s])', :job));
-- A job that is redriven twice keeps all its failures and its first jobq_origin header.
SELECT jobq.enqueue('work', '{"n": 3}') AS job \gset
CALL kill('work', 'one');
SELECT jobq.redrive('work', ARRAY[:job]);
CALL kill('work', 'two');
SELECT f.value - '{started_at,finished_at}'::text[] AS failure
	FROM jobq.dead_letters, jsonb_array_elements(failures) f WHERE job_id = :job;
SELECT jobq.redrive('work', ARRAY[:job]);
SELECT last_error, f.value - '{started_at,finished_at}'::text[] AS failure
	FROM jobq.job(:job), jsonb_array_elements(failures) f;
SELECT headers -> 'jobq_origin' ->> 'reason' AS reason FROM jobq.job(:job);
SELECT jobq.cancel(:job);
SELECT * FROM jobq.verify();

-- Each failure records its attempt's worker and timestamps, even across a redrive.
SELECT jobq.enqueue('work') AS job \gset
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('work', worker => 'w1');
SELECT jobq.redrive('work', ARRAY[:job]);
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('work', worker => 'w2');
SELECT j.worker, d.worker, f ->> 'worker' AS failed_on, (f ->> 'started_at')::timestamptz = j.started_at AS last
FROM jobq.job(:job) j JOIN jobq.dead_letters d USING (job_id, started_at), jsonb_array_elements(j.failures) f
WHERE (f ->> 'started_at')::timestamptz <= (f ->> 'finished_at')::timestamptz;
SELECT delete_jobs(ARRAY[:job]);

-- redrive() handles up to max_jobs jobs per call, oldest first.
SELECT jobq.create_queue('many', max_attempts => 1, keep_completed => '0'), jobq.create_queue('other');
SELECT count(*) FROM jobq.enqueue_many('many', (SELECT jsonb_agg(n) FROM generate_series(1, 200) n));
SELECT status, count(*)
	FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens
			FROM jobq.dequeue('many', 200)) d,
		jobq.fail_many(d.ids, d.tokens, 'broken')
	GROUP BY 1;
SELECT jobq.redrive('many', max_jobs => 50);
SELECT min(payload::int), max(payload::int) FROM jobq.jobs WHERE queue = 'many' AND state = 'ready';
BEGIN;
SELECT jobq.redrive('many');
ROLLBACK;
SELECT queue, ready, dead FROM jobq.queues WHERE queue IN ('many', 'other') ORDER BY queue;
-- redrive() ignores IDs that are not dead jobs in the given queue.
SELECT array_agg(job_id ORDER BY job_id) AS ids
	FROM (SELECT job_id FROM jobq.dead_letters WHERE queue = 'many' ORDER BY job_id LIMIT 10) d \gset
SELECT jobq.redrive('other', :'ids');
SELECT jobq.redrive('many', :'ids', max_jobs => 4), jobq.redrive('many', :'ids'), jobq.redrive('many', :'ids');
SELECT jobq.redrive('many', NULL), jobq.redrive('many', '{}'), jobq.redrive('many', '{NULL,1}');
SELECT jobq.redrive('many'), jobq.redrive('many');
SELECT count(*), count(DISTINCT payload) FROM jobq.dequeue('many', 1000);
SELECT outcome('SELECT jobq.redrive(' || args || ')')
	FROM unnest(ARRAY[$$'no such'$$, 'NULL', $$'many', max_jobs => 0$$, $$'many', max_jobs => -1$$,
		$$'many', max_jobs => NULL$$, $$'many', max_jobs => 1000001$$]) args;

-- By default, dead jobs are kept forever, and redrive() retries them all.
SELECT jobq.create_queue('kept', max_attempts => 1), jobq.create_queue('brief', max_attempts => 1,
	keep_dead => '30 days');
SELECT count(jobq.enqueue('kept')), jobq.enqueue('brief') > 0 AS brief FROM generate_series(1, 1500);
SELECT count(jobq.fail(job_id, token)) FROM generate_series(1, 2) n, jobq.dequeue_any('{kept,brief}', 998 + n);
SELECT jobq.test_clock('50 years') > now();
CALL becomes_true($$SELECT dead = 0 FROM jobq.queues WHERE queue = 'brief'$$);
SELECT keep_dead, jobq.redrive('kept', ARRAY(SELECT job_id FROM jobq.dead_letters))
	FROM jobq.queues WHERE queue = 'kept';
SELECT * FROM jobq.verify();
