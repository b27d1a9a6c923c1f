-- Parallel groups: per-key concurrency limits, fair scheduling, and priorities within a group.
\i sql/include/setup.sql
\i sql/include/groups.sql
-- Enqueue jobs KEY1 .. KEYn in a group.
CREATE FUNCTION fill(queue text, key text, n int, priority int DEFAULT NULL, prefix text DEFAULT NULL)
	RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*) FROM jobq.enqueue_many($1, (SELECT jsonb_agg(coalesce($5, $2) || i) FROM generate_series(1, $3) i),
		priority => $4, group_keys => array_fill($2, ARRAY[$3]))$$;
CREATE VIEW tenants AS SELECT group_key, state, jobs, active, concurrency FROM jobq.groups ORDER BY 1;
CREATE FUNCTION fresh(settings text) RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT rule || ': ' || detail FROM jobq.verify();
	DELETE FROM hand;
	PERFORM jobq.drop_queue(queue, force => true) FROM jobq.queues;
	EXECUTE format('SELECT jobq.create_queue(''q'',
			lease => ''1 h'', backoff => ''fixed'', backoff_base => ''1 h'', %s)',
		settings);
END
$$;

-- A group holds at most group_concurrency leases, and finishing one frees a slot immediately.
SELECT fresh('group_concurrency => 2');
SELECT group_concurrency, on_retry, on_dead FROM jobq.queues;
SELECT fill('q', 'a', 5), fill('q', 'b', 1);
SELECT take('q', 10);
SELECT take('q', 10);
SELECT * FROM tenants;
SELECT group_key, state, jobs, active, concurrency FROM jobq._list_groups('q', 'full')
UNION ALL SELECT group_key, state, jobs, active, concurrency FROM jobq._list_groups('q', 'leased');
SELECT explained('a3');
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
SELECT kind, key, substring(message FROM 'in group.*') FROM jobq.problems('0');
SELECT unnest(regexp_matches(jobq.metrics(), '^jobq_queue_groups_\w+{.*} [1-9]', 'gn'));
SELECT done('a2');
SELECT * FROM tenants;
SELECT take('q', 10);
-- A new job can start immediately if its group has a free slot.
SELECT fill('q', 'b', 2, prefix => 'more');
SELECT take('q', 10);
-- Limit changes take effect immediately, but lowering the limit does not interrupt active jobs.
SELECT jobq.alter_group('q', 'a', concurrency => 3);
SELECT take('q', 10);
SELECT jobq.alter_group('q', 'a', concurrency => 1);
SELECT done('a1'), done('a3');
SELECT take('q', 10);
SELECT jobq.alter_queue('q', group_concurrency => 3);
SELECT take('q', 10);
SELECT jobq.alter_group('q', 'a', reset => '{concurrency}');
SELECT take('q', 10);
SELECT done('a4'), done('a5'), done('b1'), done('more1'), done('more2');
-- Wait for cleanup. The scheduler rechecks groups after alter_queue(), and a completion that finds
-- its group locked leaves a recheck request.
CALL becomes_true('SELECT groups + delayed = 0 FROM left_over');
SELECT * FROM left_over, (SELECT count(*) AS uses FROM jobq_internal.group_use) u;

-- One group can fill a whole dequeue, two share it equally, and a higher weight gets a larger
-- share.
SELECT fresh('group_concurrency => 100');
SELECT fill('q', 'a', 90);
SELECT take('q', 4);
SELECT fill('q', 'b', 90);
SELECT group_key, count(*), count(DISTINCT token) AS leases FROM jobq.dequeue('q', 50) GROUP BY 1 ORDER BY 1;
SELECT take('q', 3);
SELECT take('q', 3);
SELECT jobq.alter_group('q', 'b', weight => 3);
SELECT group_key, count(*) FROM jobq.dequeue('q', 40) GROUP BY 1 ORDER BY 1;
SELECT 'SELECT take(''q'')' FROM generate_series(1, 8) \gexec
-- A multi-job lease uses one slot, and its jobs finish in order.
SELECT fresh('group_concurrency => 2');
SELECT fill('q', 'a', 9);
SELECT take('q', 10, 3);
SELECT * FROM tenants;
SELECT done('a1');
SELECT released('a2');
SELECT * FROM backlogs;
SELECT take('q', 10, 3);

-- Within a group, the most urgent job runs first and determines the group's priority.
SELECT fresh('group_concurrency => 10');
SELECT fill('q', 'a', 4), fill('q', 'b', 4);
SELECT take('q', 2);
SELECT fill('q', 'b', 1, 2000, 'late'), fill('q', 'b', 2, -5, 'urgent');
SELECT take('q');
SELECT jobq.alter_job(id('a4'), priority => -10) \g /dev/null
SELECT jobq.cancel(id('urgent2'));
CALL drain('q');
-- If a group's next jobs have a different priority, a dequeue returns fewer jobs rather than take
-- less urgent ones from another group.
SELECT fill('q', 'a', 1, 1, 'first'), fill('q', 'a', 2, 2), fill('q', 'b', 2, 9);
SELECT take('q', 4);
SELECT take('q', 4);
-- Order is preserved when a group has more distinct priorities than its group_use row can track.
SELECT fresh('group_concurrency => 1');
SELECT count(jobq.enqueue('q', to_jsonb(i * 37 % 101), priority => i * 37 % 101, group_key => 'a'))
	FROM generate_series(1, 100) i;
SELECT partial FROM jobq_internal.group_use;
SELECT take('q');
SELECT jobq.enqueue('q', '50.5', priority => 50, group_key => 'a') > 0 AS enqueued;
SELECT done('1');
SELECT * FROM jobq.verify();
CALL drain('q', NULL) \gset
SELECT :'jobs' = string_agg(i::text, ' ' ORDER BY i) AS in_order
	FROM (SELECT generate_series(2, 100) UNION SELECT 50.5) s (i);

-- A failed, released, suspended or dead job neither blocks the group nor occupies a slot.
SELECT fresh('group_concurrency => 1');
SELECT fill('q', 'a', 6);
SELECT take('q'), failed('a1');
SELECT take('q'), failed('a2', retry => false);
SELECT take('q'), released('a3');
SELECT take('q'), released('a4', '1 h');
SELECT take('q');
SELECT status FROM hand, jobq.suspend(job_id, token, 'approved') WHERE job = 'a5';
SELECT * FROM backlogs;
SELECT jobq.signal(id('a5'), 'approved');
SELECT run_now(ARRAY[id('a1'), id('a4')]), jobq.redrive('q');
-- The warning about unread signals has the job ID, which varies.
\set VERBOSITY sqlstate
CALL drain('q');
\set VERBOSITY default
-- An expired lease frees its slot, and the worker can still complete the job.
SELECT fill('q', 'a', 2, prefix => 'slow');
SELECT take('q', lease => '1 ms');
CALL becomes_true($$SELECT state = 'ready' FROM jobq.groups$$);
SELECT take('q');
SELECT done('slow1');
-- If a dequeue finds a job past its TTL, the slot is freed when the dequeue commits.
SELECT done('slow2');
SELECT jobq.pause_queue('q');
SELECT jobq.enqueue('q', '"stale"', group_key => 'b', expires_in => '1 h') > 0,
	jobq.enqueue('q', '"good"', group_key => 'b') > 0;
UPDATE jobq_internal.job SET expires = created WHERE expires IS NOT NULL; -- without notifying the scheduler
SELECT jobq.resume_queue('q');
SELECT take('q');
SELECT take('q');

-- The lease count survives a pause, and rate limits and cool-downs apply to parallel groups.
SELECT fresh('group_concurrency => 2');
SELECT fill('q', 'a', 4);
SELECT take('q');
SELECT jobq.pause_group('q', 'a');
SELECT take('q', 10);
SELECT * FROM tenants;
SELECT jobq.resume_group('q', 'a');
SELECT take('q', 10);
SELECT jobq.alter_group('q', 'a', concurrency => 9, rate_limit => 1, rate_interval => '1 h');
SELECT take('q', 10);
SELECT * FROM tenants;
SELECT jobq.alter_group('q', 'a', reset => '{rate_limit}');
SELECT take('q', 10);
SELECT fill('q', 'c', 1);
SELECT jobq.cool_down('q', '1 h', 'c');
SELECT state FROM tenants WHERE group_key = 'c';
-- drain_worker() has no parallel groups to hand over, since no worker holds one exclusively.
SELECT fill('q', 'b', 1);
SELECT take('q', worker => 'w');
SELECT jobq.drain_worker('w'), extended('b1');
SELECT jobq.undrain_worker('w');

-- In-database handlers obey group_concurrency.
SELECT fresh('group_concurrency => 2');
CREATE TABLE seen (active int);
CREATE FUNCTION look(job jobq.delivery) RETURNS void LANGUAGE sql AS
	$$INSERT INTO seen SELECT active FROM jobq.groups WHERE queue = (job).queue$$;
SELECT jobq.set_handler('q', 'look', concurrency => 4), fill('q', 'a', 200);
CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq_internal.job_group)$$);
SELECT count(*), max(active) <= 2 AS within_limit FROM seen;

-- verify() detects corrupted group state. Group a is parked at its limit, and group b is ready.
SELECT fresh('group_concurrency => 2');
SELECT fill('q', 'a', 3), fill('q', 'b', 2, 2000);
SELECT take('q', 2);
CREATE FUNCTION breaks(statement text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE statement;
	RAISE '%', (SELECT string_agg(DISTINCT rule, ' ') FROM jobq.verify());
EXCEPTION WHEN raise_exception THEN
	RETURN SQLERRM;
END
$$;
SELECT statement, breaks(statement) FROM unnest(ARRAY[
	'DELETE FROM jobq_internal.group_use WHERE NOT parked',
	'UPDATE jobq_internal.group_use SET parked = NOT parked',
	'UPDATE jobq_internal.group_use SET ended = 1 WHERE parked',
	'UPDATE jobq_internal.ready SET leases = 1',
	'UPDATE jobq_internal.group_use SET heads[1] = heads[1] + 1',
	'UPDATE jobq_internal.ready SET from_group_seq = from_group_seq + 1']) statement;

-- Slots are counted correctly across savepoints and after test_settle().
SELECT fresh('group_concurrency => 2');
SELECT fill('q', 'a', 3);
BEGIN;
SAVEPOINT s;
SELECT take('q', 10), done('a1');
ROLLBACK TO s;
SELECT take('q');
COMMIT;
SELECT take('q', 10);
BEGIN;
SELECT fill('q', 'b', 3);
SELECT jobq.test_settle();
SELECT take('q', 10);
SELECT done('b1');
SELECT take('q', 10);
ROLLBACK;
SELECT jobq.purge_queue('q');
SELECT * FROM tenants;

-- Incompatible settings are rejected, and a queue cannot switch group modes while its groups have
-- jobs.
SELECT jobq.alter_queue('q', reset => '{group_concurrency}');
SELECT jobq.alter_queue('q', on_retry => 'hold');
SELECT jobq.alter_queue('q', isolate_above => 5);
SELECT jobq.alter_queue('q', group_concurrency => 0);
SELECT jobq.alter_group('q', 'a', concurrency => 1000001);
SELECT done('a1'), done('a2');
SELECT jobq.alter_queue('q', reset => '{group_concurrency}');
SELECT group_concurrency, on_retry, on_dead FROM jobq.queues;
SELECT jobq.alter_group('q', 'a', concurrency => 2);
SELECT fill('q', 'a', 1);
SELECT jobq.alter_queue('q', group_concurrency => 2);
SELECT * FROM jobq.verify();
