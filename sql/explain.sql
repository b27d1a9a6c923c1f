-- explain_job() covers every reason why a job is not running, and job() agrees with the jobs view.
\i sql/include/setup.sql

\set VERBOSITY terse
SET client_min_messages = warning;
\pset null '(null)'

-- Return a job's explanation with timestamps, tokens and IDs masked.
CREATE FUNCTION why(job_id bigint) RETURNS text LANGUAGE sql AS $$
	SELECT regexp_replace(
		regexp_replace(regexp_replace(as_postgres(explanation(job_id)),
				'\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?\+00', 'TIME', 'g'),
			'token \d+', 'token N'),
		'([Jj]ob )\d+', '\1N', 'g')
$$;
SET timezone = 'UTC';
SET datestyle = ISO;
SELECT jobq.create_queue('q', max_attempts => 3, backoff => 'fixed', backoff_base => '1 h');
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');

-- A nonexistent job is explained as unknown, and job() returns no row for it.
SELECT why(1), why(NULL);
SELECT count(*) FROM jobq.job(1);

-- Explain a ready job, before and after its queue is paused.
SELECT jobq.enqueue('q') AS job \gset
SELECT why(:job);
SELECT jobq.pause_queue('q');
SELECT why(:job);
SELECT jobq.resume_queue('q');

-- Explain an active job, a pending cancellation request, and a cancelled job.
SELECT token FROM jobq.dequeue('q', worker => 'w1') \gset
SELECT why(:job);
SELECT jobq.cancel(:job);
SELECT why(:job);
SELECT jobq.fail(:job, :token, 'nobody hears');
SELECT why(:job);

-- Explain a delayed job, a job in backoff, and a completed job.
SELECT jobq.enqueue('q', delay => '1 h') AS later \gset
SELECT why(:later);
SELECT jobq.enqueue('q') AS snoozed \gset
SELECT jobq.release(job_id, token, '1 h') FROM jobq.dequeue('q');
SELECT why(:snoozed);
SELECT status FROM jobq.delete_jobs(ARRAY[:snoozed]);
SELECT jobq.enqueue('q', max_attempts => 2) AS job \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.fail(:job, :token, repeat('é', 300));
SELECT length(why(:job)) - length(repeat('é', 200)) AS rest, left(why(:job), 90);
SELECT run_now(ARRAY[:job]);
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.complete(:job, :token, '1');
SELECT why(:job);

-- The reason passed to release() is shown until the job starts again.
SELECT jobq.enqueue('q', '{"large": true}', name => 'new_feature', unique_key => 'k') AS job \gset
SELECT token FROM jobq.dequeue('q', worker => 'w1') \gset
SELECT jobq.release(:job, :token, '1 h', 'unknown name');
SELECT why(:job);
-- Storing the reason preserves the job's content and unique key.
SELECT jobq.enqueue('q', unique_key => 'k') = :job AS same;
SELECT state, name, payload, unique_key, last_error, failures FROM jobq.job(:job);
SELECT run_now(ARRAY[:job]);
SELECT why(:job);
SELECT token FROM jobq.dequeue('q') \gset
SELECT s.status FROM jobq.release_many(ARRAY[:job], ARRAY[:token], reason => repeat('é', 5000)) s;
SELECT length(why(:job)), left(why(:job), 99);
SELECT octet_length(returned) FROM jobq_internal.job WHERE id = :job;
SELECT token FROM jobq.dequeue('q') \gset
SELECT why(:job);
-- The reason is still shown after the delay has elapsed.
SELECT jobq.release(:job, :token, '1 ms', 'not now');
CALL becomes_true(format('SELECT state = ''ready'' FROM jobq.job(%s)', :job));
SELECT why(:job);
SELECT token FROM jobq.dequeue('q') \gset
-- The old reason is not shown after a later failure, or a later release without a reason.
SELECT jobq.release(:job, :token);
SELECT why(:job);
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.release(:job, :token, reason => 'no time');
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.fail(:job, :token, 'no route', '1 h');
SELECT why(:job);
SELECT jobq.cancel(:job);
SELECT (SELECT count(*) FROM jobq_internal.job WHERE id = :job) AS rows,
		jsonb_array_length(failures) AS failures
	FROM jobq.job(:job);
-- When a group's lease is released, the reason applies only to the job passed to release().
SELECT jobq.enqueue('q', group_key => 'g') AS job, jobq.enqueue('q', group_key => 'g') AS second \gset
SELECT token FROM jobq.dequeue('q', 2, worker => 'w2', group_batch => 2) LIMIT 1 \gset
SELECT jobq.release(:job, :token, '1 h', 'shutting down');
SELECT why(:job), why(:second);
SELECT jobq.cancel(:job), jobq.cancel(:second);

-- Explain a dead job.
SELECT jobq.enqueue('q', max_attempts => 1) AS job \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.fail(:job, :token, 'no route');
SELECT why(:job);

-- The explanation mentions rolled-back dequeues.
SELECT jobq.enqueue('q') AS job \gset
BEGIN;
SELECT count(*) FROM jobq.dequeue('q');
ROLLBACK;
SELECT why(:job);
SELECT job_id = :job AS taken, token FROM jobq.dequeue('q') \gset
SELECT jobq.complete(:job, :token);

-- Explain jobs that are held back by a concurrency limit or a rate limit.
SELECT jobq.alter_queue('q', concurrency => 1);
SELECT jobq.enqueue('q') AS first, jobq.enqueue('q') AS second \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT why(:second);
SELECT jobq.complete(:first, :token);
SELECT jobq.alter_queue('q', rate_limit => 1, rate_interval => '1 h', rate_burst => 1, reset => '{concurrency}');
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.complete(:second, :token);
SELECT jobq.enqueue('q') AS third \gset
SELECT why(:third);
SELECT jobq.alter_queue('q', reset => '{rate_limit,rate_interval,rate_burst}');
SELECT delete_jobs(ARRAY[:third, :later]);

-- Explain grouped jobs that are uncommitted, behind another job, or in a paused, blocked or
-- rate-limited group.
SELECT jobq.enqueue('q', group_key => 'a') AS a1,
	jobq.enqueue('q', group_key => 'a', max_attempts => 1) AS a2,
	jobq.enqueue('q', group_key => 'b') AS b1 \gset
BEGIN;
SELECT jobq.enqueue('q', group_key => 'c') AS c1 \gset
SELECT why(:c1);
ROLLBACK;
SELECT why(:a1), why(:b1);
SELECT why(:a2);
SELECT token FROM jobq.dequeue('q', worker => 'w2') \gset
SELECT why(:a2);
SELECT jobq.drain_worker('w2');
SELECT why(:a1);
SELECT why(:a2);
SELECT jobq.complete(:a1, :token);
SELECT jobq.pause_group('q', 'b');
SELECT why(:b1);
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.enqueue('q', group_key => 'a') AS a3 \gset
SELECT jobq.fail(:a2, :token, 'broken');
SELECT why(:a2);
SELECT why(:a3);
SELECT jobq.unblock_group('q', 'a', head => 'skip');
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.fail(:a3, :token, 'again');
SELECT why(:a3);
SELECT jobq.resume_group('q', 'b');
SELECT jobq.alter_group('q', 'b', rate_limit => 1, rate_interval => '1 h');
SELECT jobq.enqueue('q', group_key => 'b') AS b2 \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.complete(:b1, :token);
SELECT why(:b2);
SELECT jobq.enqueue('q', group_key => 'b', delay => '1 h') AS b3 \gset
SELECT why(:b3);

-- A pending job's explanation lists its dependencies' states, fixes for those that will never
-- complete, and any other obstacles.
SELECT jobq.create_queue('p'), jobq.create_queue('none', keep_completed => '0');
SELECT jobq.enqueue('p') AS a, jobq.enqueue('p', delay => '1 h') AS b,
	jobq.enqueue('q', delay => '1 h') AS c, jobq.enqueue('none') AS d \gset
SELECT jobq.enqueue('q', after => ARRAY[:a]) AS one,
	jobq.enqueue('q',
		after => ARRAY[:a, :b, :c, :d], unique_key => 'u', expires_in => '1 h') AS four \gset
SELECT why(:one);
SELECT why(:four);
SELECT jobq.enqueue('q', after => ARRAY[:c, :one], after_dead => 'cancel', delay => '2 h') AS late,
	jobq.enqueue('q', after => ARRAY[:c], after_dead => 'run', group_key => 'g') AS grouped \gset
SELECT why(:late);
SELECT why(:grouped);
SELECT token FROM jobq.dequeue('p') \gset
SELECT jobq.fail(:a, :token, 'no', retry => false);
SELECT why(:one);
SELECT jobq.cancel(:b), jobq.cancel(:d);
SELECT why(:four);
SELECT jobq.redrive('p');
SELECT why(:one);
SELECT jobq.open_batch('q') AS batch \gset
SELECT why(:batch);
SELECT jobq.enqueue('p', batch => :batch) AS member \gset
SELECT why(:batch);
SELECT jobq.close_batch(:batch);
SELECT why(:batch);
SELECT jobq.pause_queue('q');
SELECT why(:batch);
SELECT jobq.resume_queue('q');
-- job() and the view agree on pending jobs, and neither shows an infinite run_at.
SELECT state, count(*), count(run_at) AS later, count(expires_at) AS expires,
		bool_and(run_at < 'infinity') AS finite
	FROM jobq.jobs WHERE state = 'pending' GROUP BY state;
SELECT j.job_id FROM jobq.jobs j LEFT JOIN LATERAL jobq.job(j.job_id) f ON true
	WHERE to_jsonb(j) IS DISTINCT FROM to_jsonb(f) - 'failures' - 'deadline_at';
-- Explain a dependency cycle, which two concurrent transactions can create.
BEGIN;
SELECT jobq.enqueue('q', after => ARRAY[:one]) AS ring1 \gset
SELECT jobq.enqueue('q', after => ARRAY[:ring1]) AS ring2 \gset
INSERT INTO jobq_internal.dependency VALUES (:one, :ring2);
SELECT why(:ring1);
SELECT why(:ring2);
ROLLBACK;
-- The dependency count is capped, and dependencies that will never complete are listed first.
SELECT array_agg(job_id) AS many
	FROM jobq.enqueue_many('p', (SELECT jsonb_agg(n) FROM generate_series(1, 1100) n)) \gset
SELECT (:'many'::bigint[])[20] AS odd, (:'many'::bigint[])[900] AS far,
	(:'many'::bigint[])[1050] AS farther, jobq.enqueue('q', after => :'many') AS all_of_them \gset
SELECT jobq.cancel(:farther), jobq.cancel(:far), jobq.cancel(:odd);
SELECT why(:all_of_them);
SELECT run_now(ARRAY[:all_of_them]);
SELECT why(:all_of_them);
SELECT count(jobq.drop_queue(q, force => true)) FROM unnest('{p,none}'::text[]) q;
SELECT why(:one);
SELECT delete_jobs(ARRAY[:one, :four, :late, :batch, :all_of_them]);

-- Explain jobs whose handler is stopped, is not set, or has had its function dropped.
SELECT jobq.stop_handlers();
SELECT jobq.create_queue('h');
CREATE FUNCTION handle(payload jsonb) RETURNS void LANGUAGE sql AS '';
SELECT jobq.set_handler('h', 'public.handle', 'greet');
SELECT jobq.enqueue('h', name => 'greet') AS known, jobq.enqueue('h', name => 'other') AS other \gset
SELECT why(:known);
SELECT why(:other);
DROP FUNCTION handle(jsonb);
SELECT why(:known);
SELECT delete_jobs(ARRAY[:known, :other]);
SELECT jobq.start_handlers();
SELECT jobq.drop_handler('h', 'greet');

-- A job whose ticket is missing is reported as unable to run.
SELECT jobq.enqueue('q') AS lost \gset
BEGIN;
DELETE FROM jobq_internal.ready WHERE seq = :lost;
SELECT why(:lost);
SELECT jobq._is_retryable(:lost);
SELECT count(*) FROM jobq.job(:lost);
ROLLBACK;

-- The explanation mentions when the database is a copy that has not been adopted.
SELECT id FROM jobq_internal.identity \gset
UPDATE jobq_internal.identity SET id = gen_random_uuid();
SELECT why(:lost);
UPDATE jobq_internal.identity SET id = :'id';

-- job() agrees with the jobs view for every remaining job.
SELECT string_agg(DISTINCT state, ' ') AS states FROM jobq.jobs;
SELECT j.job_id FROM jobq.jobs j LEFT JOIN LATERAL jobq.job(j.job_id) f ON true
	WHERE to_jsonb(j) IS DISTINCT FROM to_jsonb(f) - 'failures' - 'deadline_at';
SELECT j.job_id FROM jobq_internal.job_full j CROSS JOIN LATERAL jobq.job(j.job_id) f
	WHERE coalesce(j.failures, '[]') <> f.failures OR j.deadline IS DISTINCT FROM f.deadline_at;

SELECT * FROM jobq.verify();
