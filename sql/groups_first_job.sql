-- The first job of a FIFO group can wait without losing its position. The wait belongs to the job,
-- not to the group.
\i sql/include/setup.sql
\i sql/include/groups.sql
\pset format unaligned
\pset tuples_only on
SELECT jobq.create_queue('q', lease => '30 days', keep_completed => '0', backoff => 'fixed',
	backoff_base => '1 hour');

CREATE PROCEDURE fill(timeouts interval[] DEFAULT '{}') LANGUAGE sql AS $$
	SELECT jobq.purge_queue('q', '{ready,delayed,suspended,dead}');
	TRUNCATE hand;
	SELECT jobq.enqueue('q', to_jsonb(job), group_key => 'g', timeout => timeout)
	FROM unnest('{a,b,c}'::text[], timeouts) u (job, timeout)
$$;
-- Advance the clock, and wait for the job to reach the given state.
CREATE PROCEDURE later(span interval, job text, state text) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.test_clock(jobq.clock() - clock_timestamp() + span);
	COMMIT;
	CALL becomes_true(format('SELECT state = %L FROM jobs WHERE job = %L', state, job));
END
$$;
-- Job a's state according to the jobs view, job(), list_jobs() and the counters, plus its group's
-- state.
CREATE VIEW said AS
SELECT v.state, v.run_at IS NOT NULL AS has_time, j.state AS of_job,
	ARRAY(SELECT s FROM unnest('{ready,delayed,suspended}'::text[]) s, jobq.list_jobs('q', s) l
		WHERE l.job_id = v.job_id) AS listed,
	ARRAY[q.ready, q.delayed, q.suspended] AS counted, g.state AS of_group
FROM jobq.jobs v, jobq.job(v.job_id) j, jobq.queues q, jobq.groups g
WHERE v.payload = '"a"';

-- Pausing a group neither cancels the job's backoff nor keeps the job from becoming ready.
CALL fill();
SELECT take('q'), failed('a');
TABLE said;
CALL jobq.wait_job(id('a'), '0');
SELECT jobq.pause_group('q', 'g');
TABLE said;
SELECT * FROM jobq.verify();
SELECT jobq.resume_group('q', 'g');
TABLE said;
SELECT take('q'), jobq.pause_group('q', 'g');
CALL later('1 hour', 'a', 'ready');
TABLE said;
SELECT jobq.resume_group('q', 'g');

-- A released job becomes ready after its delay, even if its group is still cooling down.
SELECT take('q'), released('a', '1 hour'), jobq.cool_down('q', '1 day', group_key => 'g');
CALL later('1 hour', 'a', 'ready');
TABLE said;
SELECT jobq.resume_group('q', 'g');

-- A job stays suspended across a pause and resume. Purging it lets the group continue.
TRUNCATE hand;
SELECT take('q');
SELECT s.status FROM hand, jobq.suspend(job_id, token, 'go') s;
SELECT jobq.pause_group('q', 'g');
SELECT jobq.resume_group('q', 'g');
TABLE said;
SELECT take('q'), jobq.pause_group('q', 'g');
TABLE said;
SELECT jobq.purge_queue('q', '{delayed}'), jobq.purge_queue('q', '{suspended}');
SELECT delayed FROM left_over;
SELECT jobq.resume_group('q', 'g');
SELECT take('q'), done('b');

-- A late worker can fail its job during a pause, but not after the job has started again.
CALL fill();
SELECT take('q'), jobq.end_leases(''), jobq.pause_group('q', 'g');
SELECT failed('a');
TABLE said;
SELECT jobq.resume_group('q', 'g'), run_now(ARRAY[id('a')]);
SELECT take('q'), jobq.end_leases('');
SELECT jobq.release(job_id, token) FROM jobq.dequeue('q');
\set VERBOSITY sqlstate
SELECT done('a');

-- Only jobs with the same timeout share a lease, and the timeout runs from the start of the lease.
CALL fill('{1 hour,1 hour,NULL}');
SELECT take('q', 3, 3);
SELECT DISTINCT deadline - started FROM jobq_internal.lease;
-- Job b did not get its full timeout, so the expiry counts as a crash and b can be completed late.
CALL later('40 min', 'a', 'active');
SELECT done('a'), extended('b');
CALL later('20 min', 'b', 'ready');
SELECT crashes FROM jobq.job(id('b'));
SELECT done('b');
-- A real timeout is a failure: the job backs off and its token becomes invalid.
CALL fill('{1 hour}');
SELECT take('q', 3, 3);
CALL later('40 min', 'a', 'active');
SELECT extended('a');
CALL later('20 min', 'a', 'delayed');
SELECT done('a');

-- When claims are rolled back, the later jobs in the group are not marked as failed, even if the
-- first job dies and is skipped.
SELECT jobq.alter_queue('q', max_attempts => 1, on_dead => 'skip');
CALL fill();
DO $$BEGIN FOR i IN 1 .. 3 LOOP PERFORM take('q', 3, 3); ROLLBACK; END LOOP; END$$;
CALL becomes_true('SELECT sum(crashes) = 3 FROM jobq.jobs');
SELECT job, state FROM jobs;

SELECT * FROM jobq.verify();
