-- A poison job that kills its worker is marked dead, while the worker's other jobs survive.
\i sql/include/setup.sql
\i sql/include/groups.sql
\pset null -

-- Simulate a worker that is restarted whenever it crashes. Each round calls dequeue() "calls" times
-- and completes the jobs, unless they include the culprit, in which case the worker crashes without
-- reporting any. Returns the number of crashes.
CREATE PROCEDURE supervise(queue text, calls int, max_jobs int, batch int DEFAULT 1,
		by_clock boolean DEFAULT false, INOUT deaths int DEFAULT 0)
	LANGUAGE plpgsql AS $$
DECLARE
	held record;
BEGIN
	LOOP
		SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens, bool_or(payload = '"culprit"') AS dies INTO held
		FROM generate_series(1, calls) n, jobq.dequeue(queue, max_jobs + 0 * n, worker => 'w', group_batch => batch);
		COMMIT;
		EXIT WHEN held.ids IS NULL;
		deaths := deaths + held.dies::int;
		IF NOT held.dies THEN
			PERFORM jobq.complete_many(held.ids, held.tokens);
		ELSIF by_clock THEN
			PERFORM jobq.test_clock(jobq.clock() - clock_timestamp() + '2 h');
			CALL becomes_true(format('SELECT active = 0 FROM jobq.queues WHERE queue = %L', queue));
		ELSE
			PERFORM jobq.end_leases('w');
		END IF;
		COMMIT;
	END LOOP;
END
$$;
CREATE FUNCTION fill(queue text, jobs int, culprit int, groups int DEFAULT NULL) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*) FROM jobq.enqueue_many($1,
		(SELECT jsonb_agg(CASE n WHEN $3 THEN 'culprit' ELSE 'j' || n END ORDER BY n) FROM generate_series(1, $2) n),
		group_keys => (SELECT array_agg('g' || n % $4 ORDER BY n) FROM generate_series(1, $2) n WHERE $4 > 0))$$;
CREATE FUNCTION result(queue text)
	RETURNS TABLE (completed bigint, waiting bigint, dead text, blocked bigint) LANGUAGE sql AS $$
	SELECT count(*) FILTER (WHERE state = 'completed'), count(*) FILTER (WHERE state NOT IN ('completed', 'dead')),
		(SELECT string_agg(concat_ws(' ', payload #>> '{}', reason), ', ') FROM jobq.dead_letters d WHERE d.queue = $1),
		(SELECT count(*) FROM jobq.groups g WHERE g.queue = $1 AND state = 'blocked')
	FROM jobq.jobs j WHERE j.queue = $1$$;
-- Simulate a worker that dequeues jobs and crashes, the given number of times.
CREATE PROCEDURE crash(queue text, times int DEFAULT 1, worker text DEFAULT 'w', batch int DEFAULT 1)
	LANGUAGE plpgsql AS $$
BEGIN
	FOR n IN 1 .. times LOOP
		PERFORM take(queue, 100, batch, nullif(worker, ''));
		COMMIT;
		PERFORM jobq.end_leases(worker, queue);
		COMMIT;
	END LOOP;
END
$$;
CREATE VIEW q AS
	SELECT payload #>> '{}' AS job, state, attempt, max_attempts, crashes
	FROM jobq.jobs WHERE queue = 'q' ORDER BY job_id;
CREATE PROCEDURE anew(settings text DEFAULT '') LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.drop_queue(queue, force => true) FROM jobq.queues;
	COMMIT;
	PERFORM jobq.create_queue('q', max_attempts => 3);
	EXECUTE format('SELECT jobq.create_queue(''q'',
			lease => ''1 h'', backoff => ''fixed'', backoff_base => ''0''%s)',
		', ' || nullif(settings, ''));
END
$$;

-- One poison job is isolated from 3,000 fast jobs that are dequeued 1,000 at a time.
CALL anew();
SELECT fill('q', 3001, 2001);
CALL supervise('q', 1, 1000);
SELECT * FROM result('q');
-- A poison job is isolated from nine slow jobs that are dequeued individually. Here the leases
-- expire naturally, without end_leases().
CALL anew('max_attempts => 2');
SELECT fill('q', 10, 1);
CALL supervise('q', 10, 1, by_clock => true);
SELECT * FROM result('q');
-- A poison job is also isolated when the leases run out at the job timeout.
CALL anew('timeout => ''10 min''');
SELECT fill('q', 10, 5);
CALL supervise('q', 10, 1, by_clock => true);
SELECT * FROM result('q');
SELECT last_error FROM jobq.dead_letters;
-- A poison job blocks its own group, but not the nine others.
CALL anew();
SELECT fill('q', 10, 1, groups => 10);
CALL supervise('q', 10, 1);
SELECT * FROM result('q');
-- The poison job is the 40th of 64 jobs in one group's lease. Both groups still complete in order.
CALL anew('on_dead => ''skip''');
SELECT fill('q', 128, 79, groups => 2);
CALL supervise('q', 1, 128, 64);
SELECT * FROM result('q');
SELECT array_agg(job_id ORDER BY token, job_id) = array_agg(job_id ORDER BY job_id) AS in_order
FROM (SELECT id AS job_id, token, group_key FROM jobq_internal.history) h GROUP BY group_key;
SELECT * FROM jobq.verify();

-- A poison job is isolated when the client processes jobs in the dequeue transaction and rolls
-- back.
CREATE PROCEDURE work_in_transaction(batch int) LANGUAGE plpgsql AS $$
DECLARE
	held record;
	until timestamptz := clock_timestamp() + interval '2 min';
BEGIN
	WHILE (SELECT waiting > 0 FROM result('q')) AND clock_timestamp() < until LOOP
		SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens, bool_or(payload = '"culprit"') AS fails INTO held
		FROM jobq.dequeue('q', 100, wait => '10 ms', group_batch => batch);
		PERFORM jobq.complete_many(held.ids, held.tokens) WHERE held.ids IS NOT NULL;
		IF held.fails THEN
			ROLLBACK;
		ELSE
			COMMIT;
		END IF;
	END LOOP;
END
$$;
CALL anew();
SELECT fill('q', 100, 50);
CALL work_in_transaction(1);
SELECT * FROM result('q');
CALL anew('on_dead => ''skip''');
SELECT fill('q', 40, 31, groups => 2);
CALL work_in_transaction(20);
SELECT * FROM result('q');
SELECT * FROM jobq.verify();

-- A job dies after five crashes. Crashes do not use up attempts, and the second one makes the job a
-- suspect.
CALL anew();
SELECT jobq.enqueue('q', '"a"') AS a \gset
CALL crash('q');
SELECT * FROM q, (SELECT suspects, crashes_total FROM jobq.queues) c;
CALL crash('q');
SELECT * FROM q, (SELECT suspects, crashes_total FROM jobq.queues) c;
SELECT message FROM jobq.explain_job(:a) WHERE kind IN ('crashes', 'suspect');
SELECT job_id = :a AS listed, crashes FROM jobq.list_jobs('q', 'ready');
SELECT line FROM regexp_split_to_table(jobq.metrics(), '\n') line WHERE line ~ '^jobq_queue_(suspects|crashes)';
CALL crash('q');
SELECT message FROM jobq.explain_job(:a) WHERE kind IN ('crashes', 'suspect');
CALL crash('q', worker => 'fourth');
CALL crash('q', worker => 'fifth');
SELECT * FROM q;
SELECT reason, last_error, jsonb_array_length(failures) AS failures FROM jobq.dead_letters;
-- redrive() resets the crash count and the extra attempts, even in the same transaction as
-- alter_job().
SELECT jobq.alter_job(:a, priority => 5), jobq.redrive('q');
SELECT * FROM q;
-- max_attempts still limits reported failures, and each failure resets the crash count.
CALL crash('q', 4);
SELECT take('q'), failed('a');
SELECT * FROM q;
CALL crash('q', 4);
SELECT take('q'), failed('a');
SELECT take('q'), failed('a');
SELECT * FROM q;
-- If max_attempts is changed while a job is dead, the job has exactly that limit after a redrive.
SELECT jobq.alter_job(:a, max_attempts => 12), jobq.redrive('q');
SELECT * FROM q;

-- A client that has no worker name and never acks gets the job five times, despite max_attempts.
-- The error explains why. With on_crash => 'fail', the client gets the job twice.
CALL anew('max_attempts => 2');
SELECT jobq.enqueue('q', '"default"') > 0 AS job;
CALL crash('q', 6, worker => '');
SELECT jobq.alter_queue('q', on_crash => 'fail'), jobq.enqueue('q', '"fail"') > 0 AS job;
CALL crash('q', 6, worker => '');
SELECT payload, attempt, reason, last_error FROM jobq.dead_letters ORDER BY job_id;

-- A job with max_attempts => 1 is not retried after a crash. With on_crash => 'fail', every crash
-- uses an attempt.
CALL anew();
SELECT jobq.enqueue('q', '"once"', max_attempts => 1) > 0 AS job;
CALL crash('q');
SELECT jobq.alter_queue('q', on_crash => 'fail'), fill('q', 2, 0, groups => 1);
CALL crash('q', 3, batch => 2);
SELECT * FROM q;
SELECT reason FROM jobq.dead_letters;
SELECT outcome($$SELECT jobq.alter_queue('q', on_crash => 'ignore')$$);

-- With on_crash => 'retry', even a job with one attempt runs again, until its fifth crash or its first failure.
CALL anew();
SELECT jobq.alter_queue('q', on_crash => 'retry', max_attempts => 1), jobq.enqueue('q', '"crashes"') > 0 AS job;
CALL crash('q', 4);
SELECT * FROM q;
CALL crash('q');
SELECT jobq.enqueue('q', '"fails"', group_key => 'g') > 0 AS job;
CALL crash('q');
SELECT attempt, max_attempts, jobq.fail(job_id, token) FROM jobq.dequeue('q');
SELECT payload, reason FROM jobq.dead_letters ORDER BY 1;

-- A worker holds at most 32 suspects across all queues, each under a separate lease. Other jobs are
-- not limited.
CALL anew();
SELECT jobq.create_queue('r', lease => '1 h'), fill('q', 40, 0), fill('r', 40, 0, groups => 40);
CALL crash('q', 2);
CALL crash('r', 2);
SELECT count(*) FROM jobq.enqueue_many('q', '["new", "new"]');
SELECT count(*) AS groups_ready FROM jobq._list_groups('r', 'ready');
SELECT count(*) AS jobs, count(DISTINCT token) AS leases FROM jobq.dequeue('q', 20, worker => 'a');
SELECT queue, count(*) FROM jobq.dequeue_any('{r,q}', 100, worker => 'a') GROUP BY 1 ORDER BY 1;
SELECT count(*) FROM jobq.dequeue_any('{r,q}', 100, worker => 'a');
-- Other workers can claim the remaining suspects. Unnamed workers share one quota.
SELECT count(*) FROM jobq.dequeue('q', 100);
SELECT count(*) FROM jobq.dequeue('r', 100);
-- Another role cannot exhaust a worker's suspect quota by using the same worker name.
CREATE ROLE regress_jobq_other;
SELECT jobq.grant_queue('r', 'regress_jobq_other', '{consume}');
SET ROLE regress_jobq_other;
SELECT count(*) FROM jobq.dequeue('r', 3, worker => 'a');
RESET ROLE;
-- Completing a suspect frees a slot in the quota.
SELECT jobq.complete(job_ids[1], token) FROM jobq_internal.lease WHERE worker = 'a' ORDER BY token LIMIT 1;
SELECT count(*) FROM jobq.dequeue('r', 100, worker => 'a');
SELECT queue, ready, suspects, active FROM jobq.queues ORDER BY 1;
SELECT * FROM jobq.verify();

-- A job with three crashes never shares a worker with another suspect.
CALL anew();
SELECT fill('q', 2, 0);
CALL crash('q', 3);
SELECT take('q', 10, worker => 'a'), take('q', 10, worker => 'a'), take('q', 10, worker => 'b');
-- A job remains a suspect after an undelayed release or an alter_job().
SELECT released('j1'), released('j2');
SELECT jobq.alter_job(id('j1'), run_at => jobq.clock() + '1 min'), jobq.alter_job(id('j2'), priority => 1);
SELECT jobq.test_clock(jobq.clock() - clock_timestamp() + '2 min') IS NOT NULL AS later;
CALL becomes_true($$SELECT suspects = 2 FROM jobq.queues$$);
SELECT take('q', 10, worker => 'a'), take('q', 10, worker => 'a'), take('q', 10, worker => 'b');
-- A delayed release or a suspension shows that the job is harmless, and resets its crash count.
SELECT released('j1', '1 h'),
	(SELECT s.status
		FROM (SELECT * FROM hand WHERE job = 'j2' ORDER BY n DESC LIMIT 1) h,
			jobq.suspend(job_id, token, 'go') s);
SELECT * FROM q;

-- When cancel() or complete_and_dequeue() makes a suspect the first job in its group, the
-- per-worker limit on suspects still applies.
CALL anew();
SELECT fill('q', 3, 0, groups => 1);
CALL crash('q', 2, batch => 3);
SELECT * FROM q;
SELECT take('q', 3, 3), failed('j1');
SELECT jobq.create_queue('r', lease => '1 h'), jobq.enqueue('r', '"alone"') > 0 AS job;
CALL crash('r', 3);
SELECT take('r', worker => 'full'), jobq.cancel(id('j1'));
SELECT take('q', 3, 3, 'full');
SELECT take('q', 3, 3, 'a', wait => '30 s');
SELECT count(*)
	FROM (SELECT * FROM hand ORDER BY n DESC LIMIT 1) h,
		jobq.complete_and_dequeue(job_id, token, 'q', worker => 'full');
SELECT take('q', 3, 3, 'a', wait => '30 s');
SELECT * FROM jobq.verify();

-- A job survives any number of crashes if each run saves a new step or result. Saving the same
-- result again does not count as progress.
CREATE PROCEDURE step_and_crash(times int, step text, result text) LANGUAGE plpgsql AS $$
BEGIN
	FOR n IN 1 .. times LOOP
		PERFORM jobq.step(job_id, token, format(step, n), format(result, n)::jsonb, 'replace')
			FROM jobq.dequeue('q', worker => 'w');
		COMMIT;
		PERFORM jobq.end_leases('w');
		COMMIT;
	END LOOP;
END
$$;
CALL anew();
SELECT fill('q', 1, 0);
CALL step_and_crash(20, 'step %s', '0');
CALL step_and_crash(20, 'cursor', '%s');
SELECT * FROM q;
CALL step_and_crash(20, 'cursor', '20');
SELECT * FROM q;
-- alter_job() preserves a dead job's steps.
SELECT jobq.alter_job(id('j1'), priority => 1), jobq.redrive('q');
SELECT count(*) AS steps FROM jobq.dequeue('q'), jsonb_object_keys(steps);

-- Reaching the deadline counts as a timeout, and uses an attempt, only if the worker sent a
-- heartbeat in the second half of the run. Otherwise it counts as a crash.
CALL anew('timeout => ''40 min''');
SELECT jobq.enqueue('q', to_jsonb(name), group_key => CASE WHEN name ~ 'group' THEN name END) > 0 AS job
FROM unnest('{early,late,group early,group late}'::text[]) name;
SELECT count(take('q', worker => 'w')) FROM generate_series(1, 4);
SELECT extended('early'), extended('group early');
SELECT jobq.test_clock(jobq.clock() - clock_timestamp() + '21 min') IS NOT NULL AS later;
SELECT extended('late'), extended('group late');
SELECT jobq.test_clock(jobq.clock() - clock_timestamp() + '21 min') IS NOT NULL AS later;
CALL becomes_true($$SELECT active = 0 FROM jobq.queues$$);
SELECT payload, attempt, max_attempts, crashes, last_error FROM jobq.jobs ORDER BY job_id;

-- When a worker already holds as many suspects as it may, skipping the others is cheap: a dequeue
-- reads about as many pages with 3,000 suspects as with 40.
CREATE FUNCTION claim_pages() RETURNS float8 LANGUAGE plpgsql AS $$
DECLARE
	before float8;
	fewest float8;
BEGIN
	FOR n IN 1 .. 5 LOOP
		before := (SELECT value FROM jobq.metric_values() WHERE name = 'jobq_queue_claim_buffers_total');
		PERFORM jobq.dequeue('q', 100, worker => 'full');
		fewest := least(fewest,
			(SELECT value FROM jobq.metric_values() WHERE name = 'jobq_queue_claim_buffers_total')
				- before);
	END LOOP;
	RETURN fewest;
END
$$;
CALL anew();
SELECT fill('q', 40, 0);
CALL crash('q', 2);
SELECT claim_pages() AS few \gset
SELECT fill('q', 3000, 0);
SELECT count(*) FROM jobq.dequeue('q', 3000, worker => 'full');
SELECT jobq.end_leases('full');
SELECT count(*) FROM jobq.dequeue('q', 4000, worker => 'full');
SELECT jobq.end_leases('full');
SELECT count(*) FROM jobq.dequeue('q', 4000, worker => 'full');
SELECT suspects, claim_pages() <= :few + 10 AS same_cost FROM jobq.queues;

SELECT * FROM jobq.verify();
SELECT jobq.drop_queue('q', force => true), jobq.test_clock('0') IS NOT NULL AS reset;
DROP OWNED BY regress_jobq_other;
DROP ROLE regress_jobq_other;
