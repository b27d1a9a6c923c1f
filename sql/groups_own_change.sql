-- A transaction sees its own uncommitted changes to grouped jobs.
\i sql/include/setup.sql
\i sql/include/groups.sql
\pset format unaligned
\pset tuples_only on
SELECT jobq.create_queue('ordered', lease => '1 day', keep_completed => '0'),
	jobq.create_queue('parallel', lease => '1 day', keep_completed => '0', group_concurrency => 5);

-- Enqueue jobs a, b and c in one group.
CREATE PROCEDURE fill(queue text) LANGUAGE sql AS $$
	TRUNCATE hand;
	SELECT jobq.enqueue(queue, to_jsonb(job), group_key => 'g', unique_key => job)
	FROM unnest('{a,b,c}'::text[]) job
$$;
-- Complete the active jobs, then run the remaining ones and return the order in which they ran.
CREATE PROCEDURE rest(queue text, INOUT later text DEFAULT NULL) LANGUAGE plpgsql AS $$
BEGIN
	LOOP
		PERFORM done(job) FROM jobs WHERE state = 'active';
		COMMIT;
		EXIT WHEN NOT EXISTS (SELECT FROM jobs) OR later ~ 'nothing';
		later := concat_ws(' ', later, take(queue, wait => '30 s'));
	END LOOP;
	CALL becomes_true('SELECT groups = 0 FROM left_over');
END
$$;

-- A job that was altered or replaced earlier in the transaction is dequeued in the correct order.
CALL fill('ordered');
SELECT jobq.alter_job(id('a'), max_attempts => 5), take('ordered', 3, 3);
CALL rest('ordered');
CALL fill('ordered');
SELECT jobq.alter_job(id('b'), priority => 5), take('ordered', 3, 3);
CALL rest('ordered');
CALL fill('parallel');
SELECT jobq.alter_job(id('a'), max_attempts => 5), take('parallel', 3);
CALL rest('parallel');
CALL fill('parallel');
SELECT jobq.alter_job(id('b'), max_attempts => 5), take('parallel', 3);
CALL rest('parallel');
CALL fill('ordered');
BEGIN;
SELECT jobq.enqueue('ordered', '"A"', group_key => 'g', unique_key => 'a',
	on_conflict => 'replace') > 0;
SELECT take('ordered');
COMMIT;
CALL rest('ordered');
CALL fill('ordered');
SELECT take('ordered');
BEGIN;
SELECT jobq.alter_job(id('b'), max_attempts => 5);
INSERT INTO hand (job, job_id, token) SELECT d.payload #>> '{}', d.job_id, d.token
FROM hand h, jobq.complete_and_dequeue(h.job_id, h.token, 'ordered') d RETURNING job;
COMMIT;
CALL rest('ordered');

-- Rolling back to a savepoint restores the job's position.
CALL fill('ordered');
BEGIN;
SAVEPOINT unchanged;
SELECT jobq.alter_job(id('a'), max_attempts => 5);
SAVEPOINT changed;
SELECT jobq.cancel(id('a')), take('ordered');
ROLLBACK TO changed;
SELECT take('ordered');
ROLLBACK TO unchanged;
SELECT take('ordered');
COMMIT;
CALL rest('ordered');

-- An altered job is still first in its group, so calls on other jobs do not clear its backoff.
CALL fill('ordered');
SELECT take('ordered'), failed('a', '1 day');
SELECT jobq.alter_job(id('a'), max_attempts => 5), run_now(ARRAY[id('b')]),
	jobq.cancel(id('b'));
SELECT take('ordered');
SELECT jobq.alter_job(id('a'), max_attempts => 6), run_now(ARRAY[id('a')]);
CALL rest('ordered');

-- After complete(), the same transaction can dequeue each group's next job, even in a
-- subtransaction.
CALL fill('ordered');
SELECT count(jobq.enqueue('ordered', to_jsonb(job), group_key => 'h')) FROM unnest('{x,y}'::text[]) job;
SELECT take('ordered', 2);
BEGIN;
SELECT done('a'), done('x');
SAVEPOINT completed;
SELECT take('ordered'), take('ordered'), take('ordered');
ROLLBACK TO completed;
SELECT take('ordered');
COMMIT;
CALL rest('ordered');

-- A transaction can operate on a job that it has just failed, released, suspended or marked dead.
CALL fill('ordered');
SELECT take('ordered', 3, 3);
BEGIN;
SAVEPOINT active;
SELECT failed('a', '1 day');
SELECT state, group_seq > 0 FROM jobq.job(id('a'));
SELECT jobq.purge_queue('ordered', '{delayed}'), jobq.purge_queue('ordered', '{ready}');
ROLLBACK TO active;
SELECT released('a', '1 day'), run_now(ARRAY[id('a')]);
SELECT state FROM jobq.job(id('a'));
ROLLBACK TO active;
SELECT s.status FROM hand, jobq.suspend(job_id, token, 'go') s WHERE job = 'a';
SELECT state FROM jobq.job(id('a'));
SELECT jobq.signal(id('a'), 'go') IS NOT NULL;
SELECT state FROM jobq.job(id('a'));
ROLLBACK TO active;
SELECT failed('a', retry => false);
SAVEPOINT dead;
SELECT jobq.unblock_group('ordered', 'g', 'skip');
ROLLBACK TO dead;
SELECT jobq.redrive('ordered');
COMMIT;
CALL rest('ordered');

-- Uncommitted jobs can be purged, and keep their order when altered.
BEGIN;
CALL fill('ordered');
SAVEPOINT filled;
SELECT jobq.drop_queue('ordered');
ROLLBACK TO filled;
SELECT jobq.purge_queue('parallel'), jobq.purge_queue('ordered');
CALL fill('ordered');
SELECT jobq.alter_job(id('b'), priority => 5), jobq.alter_job(id('a'), max_attempts => 5);
COMMIT;
CALL rest('ordered');

SELECT * FROM left_over;
SELECT * FROM jobq.verify();
