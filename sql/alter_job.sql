-- alter_job() modifies a waiting or dead job. The job keeps its position in the queue unless it is
-- given a new start time.
\i sql/include/setup.sql

\pset null -
SET client_min_messages = warning;
SELECT jobq.create_queue('work',
		backoff => 'fixed', backoff_base => '1 h', max_payload_bytes => 20000),
	jobq.create_queue('other');
CREATE VIEW job AS
	SELECT j.state, j.payload, j.priority, j.attempt, j.max_attempts, j.last_error
	FROM jobq.jobs j ORDER BY j.job_id;

-- An altered ready job keeps its position, headers, name and unique key.
SELECT jobq.enqueue('work', '1') AS a \gset
SELECT jobq.enqueue('work', '2', headers => jsonb_build_object('h', repeat('x', 9000)),
	unique_key => 'k', name => 'n') AS b \gset
SELECT jobq.enqueue('work', '3') AS c \gset
SELECT jobq.alter_job(:b, '"two"', max_attempts => 7);
SELECT length(headers ->> 'h') AS header, unique_key, name FROM jobq.job(:b);
SELECT jobq.enqueue('work', unique_key => 'k') = :b AS has_its_key;
-- After a priority change, a job is ordered as if it had been enqueued with the new priority.
SELECT jobq.enqueue('work', '4', priority => 5) AS d \gset
SELECT jobq.alter_job(:a, priority => 5);
SELECT d.payload, j.priority, j.max_attempts FROM jobq.dequeue('work', 4) d, jobq.job(d.job_id) j;
SELECT outcome(format('SELECT jobq.alter_job(%s, ''5'')', :b));

-- A released job keeps its position. A failed job keeps its attempt count and retry time.
SELECT jobq.release(:b, token) FROM (SELECT token FROM jobq_internal.lease WHERE :b = ANY (job_ids)) l;
SELECT jobq.fail(:a, token, 'no such address') FROM (SELECT token FROM jobq_internal.lease WHERE :a = ANY (job_ids)) l;
SELECT run_at AS due FROM jobq.job(:a) \gset
SELECT jobq.alter_job(:b, '"two again"'), jobq.alter_job(:a, '"one again"', max_attempts => 2);
SELECT run_at = :'due' AS same_time FROM jobq.job(:a);
SELECT payload FROM jobq.dequeue('work');
SELECT * FROM job;
SELECT jobq.purge_queue('work') > 0 AS purged;

-- Grouped jobs keep their order. Altering a group's first job does not cut its backoff short.
SELECT min(job_id) AS g FROM jobq.enqueue_many('work', '["g1", "g2", "g3"]', group_keys => '{g,g,g}') \gset
SELECT jobq.alter_job(:g, '"g1, fixed"'), jobq.alter_job(:g + 1, '"g2, fixed"', priority => 1);
SELECT payload, jobq.fail(job_id, token, 'x') FROM jobq.dequeue('work');
SELECT jobq.alter_job(:g, '"g1, fixed twice"'), jobq.alter_job(:g + 2, '"g3, fixed"');
SELECT count(*) AS still_waits FROM jobq.dequeue('work');
SELECT run_now(ARRAY[:g]);
SELECT payload, attempt, jobq.fail(job_id, token, 'x', retry => false) FROM jobq.dequeue('work');

-- An altered dead job still blocks its group, and runs first once the group is unblocked.
SELECT jobq.alter_job(:g, '"g1, right at last"', max_attempts => 1);
SELECT state, payload, max_attempts, last_error FROM jobq.job(:g);
SELECT count(*) AS blocked FROM jobq.dequeue('work');
SELECT jobq.unblock_group('work', 'g');
SELECT payload, attempt, jobq.complete(job_id, token) FROM jobq.dequeue('work');
SELECT payload, jobq.complete(job_id, token) FROM jobq.dequeue('work');
SELECT payload, jobq.complete(job_id, token) FROM jobq.dequeue('work');

-- An ungrouped dead job is redriven with its new values.
SELECT jobq.enqueue('work', '"wrong"',
	headers => jsonb_build_object('h', repeat('x', 9000)), max_attempts => 1) AS e \gset
SELECT jobq.fail(job_id, token, 'x') FROM jobq.dequeue('work');
SELECT jobq.alter_job(:e, to_jsonb(repeat('right ', 3000)), priority => 3);
SELECT jobq.redrive('work');
SELECT left(payload #>> '{}', 12) AS payload, length(headers ->> 'h') AS header, priority FROM jobq.job(:e);

-- Rolling back undoes alter_job().
BEGIN;
SELECT jobq.alter_job(:e, '"never"');
ROLLBACK;
SELECT left(payload #>> '{}', 12) AS payload FROM jobq.dequeue('work');

-- Lowering max_attempts always leaves a waiting job at least one more attempt.
SELECT jobq.create_queue('tried', max_attempts => 5);
SELECT jobq.enqueue('tried', group_key => 'g', group_lease => '7 s') AS t \gset
SELECT jobq.step(job_id, token, 'paid', '1') IS NOT NULL AS stored, jobq.nack(job_id, token) FROM jobq.dequeue('tried');
SELECT jobq.nack(job_id, token) FROM jobq.dequeue('tried');
SELECT n, outcome(format('SELECT jobq.alter_job(%s, max_attempts => %s)', :t, n)) FROM generate_series(1, 3) n;
SELECT attempt, max_attempts, jobq.fail(job_id, token) FROM jobq.dequeue('tried');
-- A dead job's new max_attempts applies after a redrive. Its steps and group_lease are preserved.
SELECT jobq.alter_job(:t, max_attempts => 1);
SELECT * FROM jobq.verify();
SELECT group_lease, steps ? 'paid' AS has_step FROM jobq_internal.dead_letter WHERE id = :t;

-- run_at can be changed along with other values. If any value is invalid, nothing changes.
SELECT jobq.create_queue('timed', max_payload_bytes => 100);
SELECT min(job_id) AS m FROM jobq.enqueue_many('timed', '[1, 2, 3]', expires_in => '1 day') \gset
SELECT jobq.alter_job(:m, '"later"', max_attempts => 3, run_at => now() + interval '1 h');
SELECT outcome(format('SELECT jobq.alter_job(%s, %s)', id, args)) FROM (VALUES
	(:m + 1, $$'"never"', run_at => now() + interval '2 days'$$),
	(:m + 1, $$to_jsonb(repeat('x', 200)), run_at => now() + interval '1 h'$$),
	(:t, $$'"never"', run_at => now()$$)) calls (id, args);
SELECT state, payload, max_attempts FROM jobq.jobs WHERE queue = 'timed' OR job_id = :t ORDER BY job_id;

-- Invalid arguments, jobs in the wrong state and unprivileged callers are rejected.
SELECT jobq.enqueue('work', '1') AS r \gset
SELECT outcome(format('SELECT jobq.alter_job(%s)', args))
	FROM unnest(ARRAY[:'r', :'r' || ', max_attempts => 0', :'r' || ', priority => 40000',
		:'r' || ', to_jsonb(repeat(''x'', 20000))',
		:'r' || ', (repeat(''['', 1001) || repeat('']'', 1001))::jsonb', :'g' || ', ''1''',
		:'e' || ', ''1''', '1, ''1''', 'NULL, ''1''']) args;
CREATE ROLE regress_jobq_worker;
CREATE ROLE regress_jobq_stranger;
SELECT jobq.grant_queue('work', 'regress_jobq_worker', '{consume}'),
	jobq.grant_queue('other', 'regress_jobq_stranger', '{manage}');
SET ROLE regress_jobq_worker;
SELECT outcome(format('SELECT jobq.alter_job(%s, ''2'')', id)) FROM unnest(ARRAY[:r, :g]) id;
SET ROLE regress_jobq_stranger;
SELECT outcome(format('SELECT jobq.alter_job(%s, ''2'')', :r));
RESET ROLE;
SELECT payload FROM jobq.job(:r);
SELECT * FROM jobq.verify();
DROP OWNED BY regress_jobq_worker, regress_jobq_stranger;
DROP ROLE regress_jobq_worker, regress_jobq_stranger;
