-- Builds an installation through jobq's public functions. Each unit of :scale adds 50,000 finished,
-- 1,000 recovered, 10,000 waiting and 1,000 dead jobs, 1,000 groups, 1,000 schedules, 100 workflows
-- and 5 queues. A recovered job fails twice, with a stack trace, before it completes.
-- The queue "busy" gets 90% of the jobs, and 5% of the schedules are paused.
--
-- Two things are the same at every scale: the number of running jobs, and the small queue "email",
-- whose jobs are scattered among the others.
SET ROLE ops;
SET synchronous_commit = off;
CREATE EXTENSION jobq;

CREATE FUNCTION payloads(jobs int) RETURNS jsonb
RETURN (SELECT jsonb_agg(jsonb_build_object('order', n, 'to', n || '@example.org'))
	FROM generate_series(1, jobs) n);

-- Enqueues jobs ahead of the backlog, runs them, and leaves them in the given state.
CREATE PROCEDURE run(queue text, jobs int, state text) LANGUAGE plpgsql AS $$
DECLARE
	ids bigint[];
	tokens bigint[];
BEGIN
	PERFORM jobq.enqueue_many(queue, payloads(jobs), 'charge', priority => -1);
	COMMIT;
	FOR i IN 1 .. CASE state WHEN 'recovered' THEN 2 ELSE 0 END LOOP
		PERFORM jobq.fail(job_id, token, 'HTTP 503 for order ' || job_id
				|| repeat(E'\n    at charge (/srv/shop/src/billing/charge.js:42:17)', 10), '0')
			FROM jobq.dequeue(queue, jobs, lease => '1 day');
		COMMIT;
	END LOOP;
	SELECT array_agg(job_id), array_agg(token) INTO ids, tokens
		FROM jobq.dequeue(queue, jobs, lease => '1 day', worker => queue || '-worker');
	CASE state
		WHEN 'completed', 'recovered' THEN
			PERFORM jobq.complete_many(ids, tokens);
		WHEN 'dead', 'delayed' THEN
			PERFORM jobq.fail(id, token, 'no stock for order ' || id, retry => state = 'delayed')
				FROM unnest(ids, tokens) j (id, token);
		WHEN 'suspended' THEN
			PERFORM jobq.log(id, token, '["started"]'), jobq.signal(id, 'paid'),
					jobq.spawn(id, token, 'ship', '[{"name": "ship"}]')
				FROM unnest(ids, tokens) j (id, token);
			PERFORM jobq.suspend(id, token, 'approval') FROM unnest(ids, tokens) j (id, token);
		WHEN 'active' THEN
			NULL;
	END CASE;
	COMMIT;
END
$$;

-- Adds 500 finished and 100 waiting jobs per unit, plus a proportional number of jobs in the other
-- states.
CREATE PROCEDURE fill(queue text, units int, round int) LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1 .. 5 LOOP
		CALL run(queue, 100 * units, 'completed');
	END LOOP;
	CALL run(queue, 10 * units, 'recovered');
	CALL run(queue, 10 * units, 'dead');
	CALL run(queue, 5 * units, 'delayed');
	CALL run(queue, units, 'suspended');
	PERFORM jobq.enqueue_many(queue, payloads(50 * units), 'welcome');
	PERFORM jobq.enqueue_many(queue, payloads(11 * units), 'remind', delay => '1 day');
	PERFORM jobq.enqueue(queue, after => ARRAY[jobq.enqueue(queue)]) FROM generate_series(1, units);
	PERFORM jobq.enqueue_many(queue, payloads(30 * units), 'sync', group_keys => ARRAY(
		SELECT format('customer-%s-%s', round, n / 3) FROM generate_series(0, 30 * units - 1) n));
	PERFORM jobq.schedule(format('digest-%s-%s-%s', queue, round, n), '@yearly', queue)
		FROM generate_series(1, 10 * units) n;
	PERFORM jobq.run_schedule(name), jobq.pause_schedule(name)
		FROM generate_series(1, units / 2) n, format('digest-%s-%s-%s', queue, round, n) name;
	COMMIT;
END
$$;

SELECT jobq.create_queue(queue, backoff => 'fixed', backoff_base => '1 day')
FROM (VALUES ('email'), ('busy')
	UNION ALL SELECT 'tenant-' || n FROM generate_series(0, 5 * :scale - 3) n) q (queue);

SELECT jobq.enqueue('email', group_key => 'order-7') FROM generate_series(1, 2);
SELECT jobq.fail(job_id, token, 'declined', retry => false) FROM jobq.dequeue('email');
SELECT jobq.enqueue('email', unique_key => 'receipt-7');
SELECT jobq.schedule('nightly', '@yearly', 'email'), jobq.run_schedule('nightly');
SELECT jobq.enqueue('email', after => ARRAY[jobq.enqueue('email', group_key => 'order-8')]);

SELECT call FROM (
	SELECT n / :scale::float, format('CALL fill(%L, 90, %s)', 'busy', n)
	FROM generate_series(1, :scale) n
	UNION ALL
	SELECT n / 5.0 / :scale, format('CALL fill(%L, 2, %s)', 'tenant-' || n % (5 * :scale - 2), n)
	FROM generate_series(1, 5 * :scale) n
	UNION ALL
	SELECT n / 10.0, format('CALL run(%L, %s, %L)', 'email', jobs, state)
	FROM generate_series(0, 9) n,
		(VALUES (5, 'completed'), (1, 'recovered'), (1, 'dead'), (1, 'delayed'), (1, 'suspended'))
			s (jobs, state)
) c (position, call)
ORDER BY position, call \gexec

CALL run('email', 2, 'active');
SELECT $$CALL run('busy', 1, 'active')$$ FROM generate_series(1, 100) \gexec
SELECT jobq.report_worker(queue || '-worker', ARRAY[queue]) FROM jobq.queues;

RESET ROLE;
VACUUM ANALYZE;
CHECKPOINT;
