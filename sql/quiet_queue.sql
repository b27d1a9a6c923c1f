-- Working with one queue does not read the jobs of another, whatever the planner statistics say.
\i sql/include/setup.sql
SET client_min_messages = warning;
SET jit = off;
SELECT jobq.create_queue(q, backoff => 'fixed', backoff_base => '1 day')
	FROM unnest('{quiet,busy,unused}'::text[]) q;

CREATE FUNCTION add(queue text, n int) RETURNS bigint[]
RETURN ARRAY(SELECT job_id FROM jobq.enqueue_many(queue, to_jsonb(array_fill(0, ARRAY[n])), priority => -1));

-- Add at least n jobs in every state except active, along with n groups, steps, signals and
-- dependencies.
CREATE PROCEDURE fill(queue text, n int) LANGUAGE plpgsql AS $$
DECLARE
	j record;
BEGIN
	PERFORM add(queue, 4 * n);
	COMMIT;
	PERFORM jobq.complete(job_id, token) FROM jobq.dequeue(queue, n, lease => '1 h');
	PERFORM jobq.fail(job_id, token, 'no', retry => false) FROM jobq.dequeue(queue, n, lease => '1 h');
	PERFORM jobq.fail(job_id, token, 'later') FROM jobq.dequeue(queue, n, lease => '1 h');
	FOR j IN SELECT * FROM jobq.dequeue(queue, n, lease => '1 h') LOOP
		PERFORM jobq.spawn(j.job_id, j.token, 'ship', '[{}]'), jobq.signal(j.job_id, 'paid');
		PERFORM jobq.suspend(j.job_id, j.token, 'approval');
		PERFORM jobq.enqueue(queue, after => ARRAY[j.job_id]), jobq.enqueue(queue, group_key => j.job_id::text);
	END LOOP;
END
$$;
CALL fill('quiet', 1);
CALL fill('busy', 2000);
SELECT count(jobq.schedule('s' || n, '@yearly', 'busy')), count(jobq.pause_schedule('s' || n))
	FROM generate_series(1, 600) n;
SELECT cardinality(add('quiet', 1));
SELECT count(*) FROM jobq.dequeue('quiet', lease => '1 h');

CREATE FUNCTION rows_read() RETURNS numeric
RETURN (SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class
	WHERE relnamespace = 'jobq_internal'::regnamespace AND relkind IN ('r', 'i'));

-- Run a statement and roll it back. Return its result, and the number of rows read if that exceeds
-- 1,000.
CREATE FUNCTION try(statement text, OUT result text, OUT too_many numeric) LANGUAGE plpgsql AS $$
DECLARE
	before numeric := rows_read();
BEGIN
	EXECUTE 'SELECT ' || statement INTO result;
	too_many := nullif(greatest(rows_read() - before, 1000), 1000);
	RAISE SQLSTATE 'UNDO0';
EXCEPTION WHEN SQLSTATE 'UNDO0' THEN
END
$$;
CREATE TABLE calls AS SELECT unnest(ARRAY[
	$$count(j) FROM jobq.jobs j WHERE queue = 'quiet'$$,
	$$count(*) FROM jobq.jobs WHERE queue = 'quiet' AND state IN ('ready', 'completed')$$,
	$$count(*) FROM jobq.jobs WHERE queue IN ('quiet', 'unused') AND state = 'completed'$$,
	$$count(*) FROM jobq.dead_letters WHERE queue = 'quiet'$$,
	$$count(f) FROM jobq.failures f WHERE queue = 'quiet'$$,
	$$count(*) FROM jobq._list_failures('quiet', '-infinity', 'infinity')$$,
	$$count(g) FROM jobq.groups g WHERE queue = 'quiet'$$,
	$$count(*) FROM jobq.biggest_groups WHERE queue = 'quiet'$$,
	$$count(*) FROM jobq.steps WHERE queue = 'quiet'$$,
	$$count(*) FROM jobq.signals WHERE queue = 'quiet'$$,
	$$count(*) FROM jobq.dependencies WHERE queue = 'quiet'$$,
	$$count(job_id) FROM jobq.list_jobs('quiet')$$,
	$$(completed, failed, dead, exact) FROM jobq._job_stats('quiet')$$,
	$$string_agg(queue || ' ' || kind, ', ') FROM jobq.problems('1 day', 'quiet')$$,
	$$jobq.purge_queue('quiet', '{ready,delayed,suspended,pending,dead,completed}')$$,
	$$jobq.drop_queue('quiet', force => true)$$,
	$$jobq.drop_queue('unused')$$]) AS call;

-- Without planner statistics, no call reads more than 1,000 rows.
SELECT * FROM calls, try(call);

-- The calls stay cheap when the statistics show that nearly all jobs are in one queue.
DO $$BEGIN
	EXECUTE (SELECT 'ANALYZE ' || string_agg(oid::regclass::text, ',') FROM pg_class
		WHERE relnamespace = 'jobq_internal'::regnamespace AND relkind = 'r');
END$$;
SELECT * FROM calls, try(call) WHERE too_many IS NOT NULL;

-- Selective queries on the busy queue are cheap too.
SELECT max(job_id) AS id FROM jobq.jobs WHERE queue = 'busy' \gset
SELECT t.* FROM unnest(ARRAY['job_id = ' || :id, $$state = 'active'$$]) filter,
	try($$count(*) FROM jobq.jobs WHERE queue = 'busy' AND $$ || filter) t;

-- Finished leases leave empty pages behind, which the search for live leases skips.
DO $$BEGIN
	PERFORM add('unused', 3000);
	COMMIT;
	FOR i IN 1 .. 3000 LOOP
		PERFORM jobq.complete(job_id, token) FROM jobq.dequeue('unused', worker => repeat('w', 200));
	END LOOP;
END$$;
CALL becomes_true($$SELECT pages('SELECT FROM jobq.workers') < 50$$);

SELECT outcome($$SELECT jobq.problems(queue => 'queit')$$);

-- drop_queue() finds every job, including one that has not joined its group yet.
BEGIN;
SELECT count(jobq.enqueue('quiet', group_key => 'new'));
SELECT jobq.drop_queue('quiet', force => true);
COMMIT;
SELECT count(*) FROM jobq_internal.job;
SELECT * FROM jobq.verify();
