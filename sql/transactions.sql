-- Transactions: producer and worker calls take effect on commit, and not at all on rollback.
\i sql/include/setup.sql

CREATE VIEW counts AS
	SELECT queue, ready, delayed, active, dead, enqueued_total AS enqueued,
		completed_total AS completed, failed_total AS failed
	FROM jobq.queues;
SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '1 h');

-- A rolled-back enqueue leaves no job and does not change the counters.
BEGIN;
SELECT jobq.enqueue('work', '1') AS job \gset
SELECT count(*) FROM jobq.enqueue_many('work', '[2, 3]', delay => '1 h');
SELECT count(*) FROM jobq.jobs;
ROLLBACK;
SELECT count(*) FROM jobq.jobs;
SELECT * FROM counts;
SELECT next_due_at FROM jobq.queues;
SELECT count(*) FROM jobq.dequeue('work', 10);

-- Rolling back to a savepoint undoes only the enqueues after it, including their counter updates.
BEGIN;
SELECT jobq.enqueue('work', '"kept 1"') AS job \gset
SAVEPOINT a;
SELECT jobq.enqueue('work', '"gone"') AS job \gset
SELECT count(*) FROM jobq.enqueue_many('work', '["gone"]', delay => '1 h');
SAVEPOINT b;
SELECT jobq.enqueue('work', '"gone, too"') AS job \gset
RELEASE b;
ROLLBACK TO a;
SELECT jobq.enqueue('work', '"kept 2"') AS job \gset
SAVEPOINT c;
SELECT jobq.enqueue('work', '"kept 3"') AS job \gset
RELEASE c;
COMMIT;
SELECT * FROM counts;
SELECT payload FROM jobq.dequeue('work', 10);
-- A PL/pgSQL exception block behaves like a savepoint.
DO $$
BEGIN
	PERFORM jobq.enqueue('work', '"kept"');
	BEGIN
		PERFORM jobq.enqueue('work', '"gone"');
		PERFORM 1 / 0;
	EXCEPTION WHEN division_by_zero THEN
		NULL;
	END;
END
$$;
SELECT payload FROM jobq.dequeue('work', 10);
SELECT jobq.complete(job_id, token)
	FROM jobq.jobs j,
		LATERAL (SELECT token FROM jobq_internal.lease l WHERE j.job_id = ANY (l.job_ids)) l
	WHERE j.state = 'active';

-- A rolled-back dequeue makes the job available immediately, without using an attempt.
SELECT jobq.enqueue('work', '"again"') AS job \gset
BEGIN;
SELECT payload, attempt FROM jobq.dequeue('work');
ROLLBACK;
SELECT state, attempt FROM jobq.job(:job);
BEGIN;
SAVEPOINT s;
SELECT payload, attempt FROM jobq.dequeue('work');
SELECT count(*) FROM jobq.dequeue('work');
ROLLBACK TO s;
SELECT state, attempt FROM jobq.job(:job);
SELECT payload, attempt FROM jobq.dequeue('work');
COMMIT;
SELECT * FROM counts;
SELECT jobq.complete(:job, token) FROM jobq_internal.lease;

-- Three consecutive rollbacks count as a failed attempt, with backoff, because the job may be
-- causing them.
SELECT jobq.enqueue('work', '"poison"') AS job \gset
BEGIN;
SELECT payload, attempt FROM jobq.dequeue('work');
ROLLBACK;
BEGIN;
SELECT payload, attempt FROM jobq.dequeue('work');
ROLLBACK;
SELECT state, attempt FROM jobq.job(:job);
BEGIN;
SELECT payload, attempt FROM jobq.dequeue('work');
ROLLBACK;
CALL becomes_true(format('SELECT state = ''delayed'' FROM jobq.job(%s)', :job));
SELECT state, attempt, last_error, run_at - now() > '59 min' AS backs_off FROM jobq.job(:job);
SELECT * FROM counts;
-- A committed dequeue resets the rollback count.
SELECT run_now(ARRAY[:job]);
BEGIN;
SELECT payload, attempt FROM jobq.dequeue('work');
ROLLBACK;
BEGIN;
SELECT payload, attempt FROM jobq.dequeue('work');
ROLLBACK;
SELECT attempt, jobq.release(job_id, token) FROM jobq.dequeue('work');
BEGIN;
SELECT payload, attempt FROM jobq.dequeue('work');
ROLLBACK;
BEGIN;
SELECT payload, attempt FROM jobq.dequeue('work');
ROLLBACK;
SELECT attempt, jobq.complete(job_id, token) FROM jobq.dequeue('work');
-- If rollbacks use up the last attempt, the job is marked dead.
SELECT jobq.enqueue('work', '"fatal"', max_attempts => 1) AS job \gset
DO $$
BEGIN
	FOR n IN 1 .. 3 LOOP
		PERFORM jobq.dequeue('work');
		ROLLBACK;
	END LOOP;
END
$$;
CALL becomes_true(format('SELECT state = ''dead'' FROM jobq.job(%s)', :job));
SELECT reason, attempt, last_error FROM jobq.dead_letters;
SELECT * FROM counts;

-- Rolling back complete(), fail(), release() or progress() leaves the job active and unchanged.
SELECT count(*) FROM jobq.enqueue_many('work', '[1, 2, 3, 4]');
CREATE TEMP TABLE hand AS SELECT payload::int AS n, job_id, token FROM jobq.dequeue('work', 4);
BEGIN;
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 1;
SELECT jobq.fail(job_id, token, 'x') FROM hand WHERE n = 2;
SELECT jobq.release(job_id, token) FROM hand WHERE n = 3;
SELECT jobq.progress(job_id, token, '1') FROM hand WHERE n = 4;
SELECT count(*) FROM counts WHERE active = 4; -- counters only change at commit
ROLLBACK;
SELECT n, state, attempt, progress FROM hand, jobq.job(job_id) ORDER BY n;
SELECT * FROM counts;
BEGIN;
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 1;
SAVEPOINT s;
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 2;
SELECT jobq.fail(job_id, token, 'x', retry => false) FROM hand WHERE n = 3;
ROLLBACK TO s;
SELECT jobq.release(job_id, token, '1 h') FROM hand WHERE n = 2;
COMMIT;
SELECT n, state, attempt FROM hand, jobq.job(job_id) ORDER BY n;
-- After a rolled-back completion, complete() returns true again.
BEGIN;
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 3;
ROLLBACK;
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 3;
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 4;
SELECT * FROM counts;

-- A job can be dequeued, processed and completed in one transaction.
SELECT jobq.enqueue('work', '"one go"') AS job \gset
BEGIN;
SELECT token FROM jobq.dequeue('work') \gset
SELECT jobq.progress(:job, :token, '0.5'), jobq.extend(:job, :token), jobq.complete(:job, :token, '"ok"');
COMMIT;
SELECT state, progress, result FROM jobq.job(:job);
-- A released job cannot be dequeued again until the release commits.
SELECT jobq.enqueue('work', '"back"') AS job \gset
BEGIN;
SELECT token FROM jobq.dequeue('work') \gset
SELECT jobq.release(:job, :token);
SELECT count(*) FROM jobq.dequeue('work');
COMMIT;
SELECT payload, attempt, jobq.complete(job_id, token) FROM jobq.dequeue('work');

-- Enqueueing works at every isolation level.
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT jobq.enqueue('work', '"serializable"') AS a \gset
SELECT count(*) FROM jobq.enqueue_many('work', '["serializable", "too"]', delay => '1 h');
SELECT state FROM jobq.job(:a);
COMMIT;
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT count(*) FROM jobq.jobs WHERE queue = 'work' AND state = 'ready';
SELECT jobq.enqueue('work', '"repeatable"') AS b \gset
SELECT count(*) FROM jobq.jobs WHERE queue = 'work' AND state = 'ready';
COMMIT;
SELECT payload FROM jobq.dequeue('work', 10);

-- Closing a cursor over dequeue() early still claims exactly max_jobs jobs.
SELECT count(*) FROM jobq.enqueue_many('work', '[1, 2, 3]');
BEGIN;
DECLARE c CURSOR FOR SELECT payload FROM jobq.dequeue('work', 2);
FETCH 1 FROM c;
CLOSE c;
COMMIT;
SELECT ready FROM counts;

-- Thousands of dequeues in one transaction return distinct jobs in order.
SELECT count(*) FROM jobq.enqueue_many('work', (SELECT jsonb_agg(n) FROM generate_series(1, 3000) n), priority => 1);
BEGIN;
SELECT count(*), count(DISTINCT d.job_id), bool_and(d.payload = to_jsonb(g)) AS in_order
	FROM generate_series(1, 3000) g, LATERAL (SELECT * FROM jobq.dequeue('work', least(g, 1))) d;
COMMIT;

SELECT * FROM jobq.verify();
