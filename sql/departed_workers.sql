-- Workers that have exited, gone silent or been drained don't count in a diagnosis.
\i sql/include/setup.sql

SET client_min_messages = warning;
SET timezone = 'UTC';
SET datestyle = 'ISO';
\pset format unaligned
\pset tuples_only on
SELECT count(jobq.create_queue(q))
	FROM unnest('{exits,finishes,plain,crashes,fixed,behind,killed,stopped}'::text[]) q;
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
CREATE FUNCTION advance(step interval) RETURNS void LANGUAGE sql AS $$
	SELECT jobq.test_clock(jobq.clock() - clock_timestamp() + step)
$$;
CREATE FUNCTION report(queue text, VARIADIC workers text[]) RETURNS void LANGUAGE sql AS $$
	SELECT count(jobq.report_worker(w, ARRAY[queue])) FROM unnest(workers) w
$$;
CREATE PROCEDURE run(queue text, worker text) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.enqueue(queue, name => 'thumb');
	COMMIT;
	PERFORM jobq.complete(job_id, token) FROM jobq.dequeue(queue, worker => worker);
	ASSERT FOUND;
END $$;
CREATE PROCEDURE lack(queue text, worker text) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.enqueue(queue, name => 'thumb');
	COMMIT;
	PERFORM jobq.release(job_id, token, '1 day', no_handler => true)
		FROM jobq.dequeue(queue, worker => worker);
	ASSERT FOUND;
END $$;
PREPARE diagnosis AS SELECT coalesce(string_agg(kind || ' ' || severity, ', '), 'none')
	FROM jobq.problems('0', $1);

-- The handler is missing as soon as the last worker that has it exits, and no sooner. Even for old
-- jobs, that is not critical until a minute after the last run.
CALL lack('exits', 'new');
SELECT advance('11 min'), report('exits', 'new', 'old1', 'old2');
CALL run('exits', 'old1');
CALL run('exits', 'old2');
SELECT jobq.report_worker('old2', '{exits}', stopped => true);
EXECUTE diagnosis('exits');
SELECT jobq.report_worker('old1', '{exits}', stopped => true);
EXECUTE diagnosis('exits');
SELECT advance('61 s'), report('exits', 'new');
EXECUTE diagnosis('exits');

-- The libraries report their shutdown before they finish their last jobs.
SELECT report('finishes', 'leaving'), jobq.enqueue('finishes', name => 'thumb') > 0;
SELECT job_id, token FROM jobq.dequeue('finishes', lease => '1 hour', worker => 'leaving') \gset
SELECT jobq.report_worker('leaving', '{finishes}', stopped => true);
SELECT report('finishes', 'successor'), advance('3 s');
CALL lack('finishes', 'successor');
EXECUTE diagnosis('finishes');
SELECT jobq.complete(:job_id, :token);
EXECUTE diagnosis('finishes');

-- A worker that never reports counts for a minute.
CALL lack('plain', 'new');
CALL run('plain', 'sql');
SELECT advance('30 s'), report('plain', 'new');
EXECUTE diagnosis('plain');
SELECT advance('31 s'), report('plain', 'new');
EXECUTE diagnosis('plain');

-- Neither the finished nor the active jobs of a silent worker count.
SELECT report('crashes', 'new', 'old');
CALL lack('crashes', 'new');
CALL run('crashes', 'old');
SELECT jobq.enqueue('crashes', name => 'thumb') > 0;
SELECT count(*) FROM jobq.dequeue('crashes', lease => '1 hour', worker => 'old');
EXECUTE diagnosis('crashes');
SELECT advance('46 s'), report('crashes', 'new');
EXECUTE diagnosis('crashes');

-- Once no worker lacks the handler, restarting the one that has it is not a problem.
CALL lack('fixed', 'broken');
SELECT advance('11 min'), report('fixed', 'good');
CALL run('fixed', 'good');
SELECT jobq.report_worker('good', '{fixed}', stopped => true);
EXECUTE diagnosis('fixed');

-- A missing handler is listed before the backlog that it causes, but remains a notice.
CALL lack('behind', 'new');
SELECT jobq.enqueue('behind', name => n) > 0 FROM unnest('{other,thumb}'::text[]) n;
SELECT count(*) FROM jobq.dequeue('behind', lease => '1 hour', worker => 'new');
EXECUTE diagnosis('behind');

-- Two workers are drained and the third is killed. An unclaimed job shows that before its silence.
PREPARE no_worker AS SELECT coalesce(min(masked(message)), 'none')
	FROM jobq.explain_queue($1) WHERE kind = 'no_worker';
SELECT report('killed', 'a', 'b', 'c'), jobq.drain_worker('a'), jobq.drain_worker('b');
UPDATE jobq_internal.draining_worker SET requested = requested - interval '1 min';
CALL run('killed', 'c');
SELECT jobq.enqueue('killed') AS waiting \gset
SELECT advance('11 s');
EXECUTE no_worker('killed');
SELECT count(*) FROM jobq.explain_job(:waiting) WHERE kind = 'no_worker';
SELECT advance('35 s'), report('killed', 'a', 'b');
EXECUTE no_worker('killed');

-- With only silent workers, nothing is said about drains.
SELECT jobq.report_worker('a', '{}'), jobq.report_worker('b', '{}');
EXECUTE no_worker('killed');

-- A drained worker's long job doesn't hide that the other worker has stopped.
SELECT report('stopped', 'd', 'e'), jobq.enqueue('stopped') > 0;
SELECT count(*) FROM jobq.dequeue('stopped', lease => '1 hour', worker => 'd');
SELECT jobq.drain_worker('d');
UPDATE jobq_internal.draining_worker SET requested = requested - interval '1 min';
CALL run('stopped', 'e');
SELECT jobq.enqueue('stopped') > 0, advance('11 s');
EXECUTE no_worker('stopped');
SELECT jobq.report_worker('e', '{stopped}', stopped => true);
EXECUTE no_worker('stopped');

SELECT * FROM jobq.verify();
