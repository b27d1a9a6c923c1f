-- Managing jobs by ID with cancel(), alter_job(), run_now() and delete_jobs().
\i sql/include/setup.sql

SELECT jobq.create_queue('work');

-- A ready or delayed job is cancelled immediately and never starts.
SELECT jobq.enqueue('work', '{"n": 1}') AS a, jobq.enqueue('work', '{"n": 2}', delay => '1 h') AS b,
	jobq.enqueue('work', '{"n": 3}') AS c \gset
SELECT jobq.cancel(:a), jobq.cancel(:b);
SELECT jobq.cancel(:a), jobq.cancel(:b);
SELECT payload, state, attempt, started_at IS NULL AS never_started, finished_at IS NOT NULL AS ended
	FROM jobq.jobs WHERE queue = 'work' ORDER BY job_id;
SELECT ready, delayed, active, cancelled_total FROM jobq.queues WHERE queue = 'work';
SELECT job_id AS job, token, job_id = :c AS the_one_left FROM jobq.dequeue('work', 10) \gset
-- Cancelling an active job notifies its worker through extend(). The worker can still complete it.
SELECT :'the_one_left' AS the_one_left, jobq.extend(:job, :token), jobq.cancel(:job),
	jobq.cancel(:job), jobq.extend(:job, :token);
SET client_min_messages = warning; -- the NOTICE includes a job ID
SELECT jobq.complete(:job, :token);
RESET client_min_messages;
SELECT jobq.cancel(:job);
SELECT jobq.cancel(1), jobq.cancel(-1), jobq.cancel(9223372036854775807);
SELECT outcome('SELECT jobq.cancel(NULL)');
-- Cancelling one job does not affect the others in its lease.
SELECT count(*) FROM jobq.enqueue_many('work', '[1, 2, 3]');
CREATE TEMP TABLE batch AS SELECT * FROM jobq.dequeue('work', 3);
SELECT jobq.cancel(job_id) FROM batch WHERE payload = '2';
SELECT b.payload, e.status
	FROM jobq.extend_many((SELECT array_agg(job_id ORDER BY job_id) FROM batch),
			(SELECT array_agg(token) FROM batch)) e
		JOIN batch b USING (job_id)
	ORDER BY 1;
-- Releasing a job with a cancellation request cancels it instead of requeueing it.
SELECT jobq.release(job_id, token) FROM batch WHERE payload = '2';
SELECT jobq.cancel(job_id) FROM batch WHERE payload = '2';
SELECT c.status, count(*)
	FROM jobq.complete_many((SELECT array_agg(job_id) FROM batch),
		(SELECT array_agg(token) FROM batch)) c
	GROUP BY 1 ORDER BY 1;
-- cancel() reports a dead job as finished.
SELECT jobq.enqueue('work') AS job \gset
SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM jobq.dequeue('work');
SELECT jobq.cancel(:job);
-- A job that is cancelled during its backoff keeps its failure history.
SELECT jobq.enqueue('work') AS job \gset
SELECT jobq.fail(job_id, token, 'first', retry_in => '1 h') FROM jobq.dequeue('work');
SELECT jobq.cancel(:job);
SELECT state, attempt, last_error, failures -> 0 ->> 'error' AS failure FROM jobq.job(:job);
SELECT count(*) FROM jobq_internal.failure;
-- A transaction can cancel a job that it has just enqueued or dequeued.
BEGIN;
SELECT jobq.enqueue('work') AS job \gset
SELECT jobq.cancel(:job);
COMMIT;
SELECT state FROM jobq.job(:job);
SELECT jobq.enqueue('work') AS job \gset
BEGIN;
SELECT token FROM jobq.dequeue('work') \gset
SELECT jobq.cancel(:job), jobq.extend(:job, :token);
ROLLBACK;
-- Rolling back undoes cancel().
BEGIN;
SELECT jobq.cancel(:job);
SAVEPOINT s;
SELECT jobq.cancel(:job);
ROLLBACK;
SELECT state FROM jobq.job(:job);
SELECT job_id = :job AS it FROM jobq.dequeue('work');
SELECT * FROM jobq.verify();

-- With keep_completed => '0', a cancelled job is deleted immediately.
SELECT jobq.create_queue('forgetful', keep_completed => '0');
SELECT jobq.enqueue('forgetful') AS job \gset
SELECT jobq.cancel(:job), jobq.cancel(:job);
SELECT count(*) FROM jobq.job(:job);

-- alter_job() can change the start time, the priority, or both.
SELECT jobq.create_queue('plan');
SELECT jobq.enqueue('plan', '"a"') AS a, jobq.enqueue('plan', '"b"') AS b,
	jobq.enqueue('plan', '"c"', delay => '1 h') AS c \gset
SELECT run_at FROM jobq.job(:c) \gset
SELECT jobq.alter_job(:c, priority => 7);
SELECT payload, state, priority, run_at = :'run_at' AS same_time FROM jobq.jobs WHERE queue = 'plan' ORDER BY job_id;
SELECT jobq.alter_job(:c, run_at => '2000-01-01');
SELECT jobq.alter_job(:a, run_at => now() + interval '1 h');
SELECT payload, state, priority, run_at > now() + interval '59 min' AS later
	FROM jobq.jobs WHERE queue = 'plan' ORDER BY job_id;
SELECT jobq.alter_job(:a, run_at => now(), priority => 2000);
SELECT jobq.alter_job(:b, priority => 1999);
SELECT ready, delayed FROM jobq.queues WHERE queue = 'plan';
SELECT payload, priority, attempt FROM jobq.dequeue('plan', 10);
SELECT outcome(format('SELECT jobq.alter_job(%s, run_at => now())', :a));
SELECT outcome(format('SELECT jobq.alter_job(%s)', :a));
SELECT outcome('SELECT jobq.alter_job(NULL, run_at => now())');
SELECT outcome('SELECT jobq.alter_job(1, run_at => now())');
SELECT outcome(format('SELECT jobq.alter_job(%s, priority => %s)', :a, p)) FROM unnest(ARRAY[32768, -32769]) p;
SELECT outcome(format('SELECT jobq.alter_job(%s, run_at => %L)', :a, t))
	FROM unnest(ARRAY['infinity', '-infinity', '2200-01-01']) t;
SELECT jobq.enqueue('plan') AS job \gset
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('plan');
SELECT outcome(format('SELECT jobq.alter_job(%s, run_at => now())', :job));
SELECT jobq.enqueue('plan') AS job \gset
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('plan');
SELECT outcome(format('SELECT jobq.alter_job(%s, run_at => now())', :job));
-- alter_job() preserves the attempt count, the failures and a TOASTed payload.
SELECT jobq.enqueue('plan',
	to_jsonb((SELECT string_agg(md5(n::text), '') FROM generate_series(1, 5000) n))) AS job \gset
SELECT jobq.fail(job_id, token, 'first', retry_in => '1 h') FROM jobq.dequeue('plan');
SELECT jobq.alter_job(:job, run_at => now(), priority => -32768);
SELECT job_id = :job AS it, priority, attempt,
		md5(payload::text) = md5(to_jsonb((
			SELECT string_agg(md5(n::text), '') FROM generate_series(1, 5000) n))::text) AS whole
	FROM jobq.dequeue('plan');
SELECT last_error FROM jobq.job(:job);
-- Rolling back undoes alter_job().
SELECT jobq.enqueue('plan', '"r"') AS job \gset
BEGIN;
SELECT jobq.alter_job(:job, run_at => now() + interval '1 h', priority => 1);
ROLLBACK;
SELECT payload, priority FROM jobq.dequeue('plan');
SELECT * FROM jobq.verify();

-- run_now() makes delayed jobs ready, and skips ready and active jobs.
SELECT jobq.create_queue('soon');
SELECT jobq.enqueue('soon', '"a"', delay => '1 h') AS a,
	jobq.enqueue('soon', '"b"', delay => '1 h') AS b, jobq.enqueue('soon', '"c"') AS c \gset
SELECT ids, r.* FROM (VALUES (NULL::bigint[]), ('{}'), ('{NULL}'), ('{2,NULL,1,2}')) v (ids), jobq.run_now(ids) r;
SELECT string_agg(status, ' ') FROM jobq.run_now(ARRAY[:b, :a, :b, NULL, :c, 1]);
SELECT string_agg(status, ' ') FROM jobq.run_now(ARRAY[:a, :b]);
SELECT payload FROM jobq.dequeue('soon', 10) ORDER BY job_id;
SELECT string_agg(status, ' ') FROM jobq.run_now(ARRAY[:a, :b, :c]);
SELECT outcome('SELECT jobq.run_now(ARRAY[[1],[2]])');
-- run_now() redrives dead jobs in any queue, even outdated ones, unless their unique key is in use.
SELECT jobq.create_queue('died', max_attempts => 1);
SELECT jobq.enqueue('died', '"blocks"', group_key => 'g') AS a,
	jobq.enqueue('died', '"behind"', group_key => 'g') > 0 AS behind,
	jobq.enqueue('died', '"old"', unique_key => 'k') AS b, jobq.enqueue('soon', '"cancelled"') AS c,
	jobq.enqueue('soon', '"later"', delay => '1 h') AS d \gset
SELECT payload, jobq.fail(job_id, token, retry => false)
	FROM unnest('{died,soon}'::text[]) q, jobq.dequeue(q, 10) ORDER BY job_id;
SELECT jobq.cancel(:c), jobq.enqueue('died', '"new"', unique_key => 'k') > :b AS takes_the_key;
SELECT string_agg(status, ' ') FROM jobq.run_now(ARRAY[:a, :b, :c, :d]);
SELECT payload, attempt FROM unnest('{died,soon}'::text[]) q, jobq.dequeue(q, 10) ORDER BY job_id;
SELECT state, outdated FROM jobq.job(:b);

-- delete_jobs() deletes waiting, finished and dead jobs, but not active ones.
SELECT jobq.create_queue('del');
SELECT jobq.enqueue('del', '"done"') AS done \gset
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('del');
SELECT jobq.enqueue('del', '"dead"') AS dead \gset
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('del');
SELECT jobq.enqueue('del', '"retry"') AS retry \gset
SELECT jobq.fail(job_id, token, retry_in => '1 h') FROM jobq.dequeue('del');
SELECT jobq.enqueue('del', '"active"') AS active \gset
SELECT token FROM jobq.dequeue('del') \gset
SELECT jobq.enqueue('del', '"ready"') AS ready, jobq.enqueue('del', '"cancelled"') AS cancelled \gset
SELECT jobq.cancel(:cancelled);
SELECT payload, state FROM jobq.jobs WHERE queue = 'del' ORDER BY job_id;
SELECT ids, r.* FROM (VALUES (NULL::bigint[]), ('{}'), ('{NULL}'), ('{2,NULL,1,2}')) v (ids), jobq.delete_jobs(ids) r;
BEGIN;
\set VERBOSITY sqlstate
SELECT string_agg(status, ' ')
	FROM jobq.delete_jobs(ARRAY[:done, :dead, :retry, :active, :ready, :cancelled, :ready, 1, NULL]);
\set VERBOSITY default
SELECT payload, state FROM jobq.jobs WHERE queue = 'del';
ROLLBACK;
SELECT string_agg(status, ' ') FROM jobq.delete_jobs(ARRAY[:ready, :ready]);
\set VERBOSITY sqlstate
SELECT string_agg(status, ' ') FROM jobq.delete_jobs(ARRAY[:done, :dead, :retry, :active, :ready, :cancelled]);
\set VERBOSITY default
SELECT payload, state FROM jobq.jobs WHERE queue = 'del';
SELECT count(*) FROM jobq_internal.failure f WHERE f.job_id IN (:retry, :dead);
SELECT jobq.complete(:active, :token);
SELECT ready, delayed, active, dead FROM jobq.queues WHERE queue = 'del';

-- If a ticket or job row was deleted manually, cancel() and release() raise errors.
SELECT jobq.enqueue('del', '"waiting"') AS waiting \gset
SELECT jobq.enqueue('del', '"held"', priority => 10) IS NOT NULL AS enqueued;
SELECT job_id AS held, token FROM jobq.dequeue('del') \gset
\set VERBOSITY sqlstate
BEGIN;
DELETE FROM jobq_internal.ready WHERE job_id = :waiting;
SELECT jobq.cancel(:waiting);
ROLLBACK;
BEGIN;
DELETE FROM jobq_internal.job WHERE id = :held;
SELECT jobq.release(:held, :token, reason => 'no such name');
ROLLBACK;
\set VERBOSITY default
SELECT jobq.complete(:held, :token);
SELECT * FROM jobq.verify();
