-- A problem stays while its jobs move between states, and clears once its cause is fixed.
\i sql/include/setup.sql

SET client_min_messages = warning;
SET timezone = 'UTC';
SET datestyle = 'ISO';
\pset format unaligned
\pset tuples_only on
SELECT count(jobq.create_queue(q))
	FROM unnest('{video,orders,crashes,mixed,names,pay,photos}'::text[]) q;
SELECT jobq.create_queue('limited', concurrency => 1);
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
PREPARE kinds AS
	SELECT coalesce(string_agg(concat_ws(' ', kind, key, jobs, fix_function), '; '), 'none')
	FROM jobq.problems(queue => $1) WHERE kind <> ALL ($2::text[]);
CREATE FUNCTION advance(step interval) RETURNS void LANGUAGE sql AS $$
	SELECT jobq.test_clock(jobq.clock() - clock_timestamp() + step)
$$;

-- A missing handler covers all waiting jobs with that name, wherever the released job is.
SELECT count(jobq.enqueue('video', name => 'preview')) FROM generate_series(1, 5);
SELECT count(jobq.enqueue('video', name => 'encode')) FROM generate_series(1, 3);
SELECT advance('2 min'), jobq.report_worker('old', '{video}');
SELECT jobq.release(job_id, token, no_handler => true) FROM jobq.dequeue('video', worker => 'old');
EXECUTE kinds('video', '{backlog}');
SELECT count(*) FROM jobq._list_jobs('video', 'all', problem => 'no_handler');
SELECT advance('25 s');
CALL becomes_true($$SELECT delayed = 0 FROM jobq.queues WHERE queue = 'video'$$);
EXECUTE kinds('video', '{backlog}');
SELECT jobq.pause_queue('video');
EXECUTE kinds('video', '{backlog}');
SELECT jobq.resume_queue('video');
CREATE TABLE held AS SELECT * FROM jobq.dequeue('video', 8, lease => '1 hour', worker => 'old');
SELECT advance('5 s'), jobq.report_worker('old', '{video}');
EXECUTE kinds('video', '{backlog}');
SELECT count(jobq.release(job_id, token, no_handler => name = 'preview')) FROM held;
SELECT count(jobq.cancel(job_id)) FROM held WHERE name = 'encode';

-- Once another worker has run such a job, only the old worker is at fault, until it stops.
SELECT advance('25 s'), jobq.report_worker('old', '{video}'), jobq.report_worker('new', '{video}');
CALL becomes_true($$SELECT delayed = 0 FROM jobq.queues WHERE queue = 'video'$$);
SELECT job_id, token FROM jobq.dequeue('video', lease => '1 hour', worker => 'new') \gset
SELECT advance('5 s');
EXECUTE kinds('video', '{backlog}');
SELECT jobq.complete(:job_id, :token);
SELECT advance('2 min'), jobq.report_worker('old', '{video}'), jobq.report_worker('new', '{video}');
EXECUTE kinds('video', '{backlog,no_worker}');
SELECT jobq.report_worker('old', '{}');
EXECUTE kinds('video', '{backlog,no_worker}');
SELECT jobq.report_worker('new', '{}');
EXECUTE kinds('video', '{backlog,no_worker}');

-- A run removes the flag, however it ends.
SELECT count(jobq.release(job_id, token, '1 hour')) FROM jobq.dequeue('video', 8);
SELECT count(*) FROM jobq._list_jobs('video', 'all', problem => 'no_handler');

-- A group's failing job is reported while it is delayed, ready and active, and hides no backlog.
SELECT count(jobq.enqueue('orders', group_key => 'slow')) FROM generate_series(1, 4);
SELECT jobq.fail(job_id, token, 'timeout', '5 min') FROM jobq.dequeue('orders', group_batch => 1);
SELECT advance('2 min');
EXECUTE kinds('orders', '{}');
SELECT advance('3 min');
CALL becomes_true($$SELECT delayed = 0 FROM jobq.queues WHERE queue = 'orders'$$);
EXECUTE kinds('orders', '{no_worker}');
SELECT advance('1 min');
EXECUTE kinds('orders', '{}');  -- the retry has no worker, which is a problem of its own
SELECT job_id, token FROM jobq.dequeue('orders', 9, lease => '1 hour') ORDER BY 1 LIMIT 1 \gset
EXECUTE kinds('orders', '{}');

-- An attempt that far outlasts the failed ones is no longer failing. Nor is a job that snoozes.
SELECT advance('2 min');
EXECUTE kinds('orders', '{backlog,silent_worker}');
SELECT jobq.release(:job_id, :token, '1 s');
SELECT advance('2 s');
CALL becomes_true($$SELECT delayed = 0 FROM jobq.queues WHERE queue = 'orders'$$);
SELECT count(*) FROM jobq.dequeue('orders', lease => '1 hour');
EXECUTE kinds('orders', '{backlog}');

-- Crashes don't restart the wait.
SELECT count(jobq.enqueue('crashes', group_key => 'g')) FROM generate_series(1, 2);
PREPARE claim AS SELECT count(*) FROM jobq.dequeue('crashes', lease => '2 min', group_batch => 1);
EXECUTE claim;
SELECT advance('3 min');
CALL becomes_true($$SELECT active = 0 FROM jobq.queues WHERE queue = 'crashes'$$);
SELECT advance('10 min');
CALL becomes_true($$SELECT delayed = 0 FROM jobq.queues WHERE queue = 'crashes'$$);
EXECUTE claim;
SELECT advance('3 min');
CALL becomes_true($$SELECT active = 0 FROM jobq.queues WHERE queue = 'crashes'$$);
SELECT severity FROM jobq.problems(queue => 'crashes') WHERE kind = 'group_retrying';

-- A drained worker is not the only one if another has polled since, even without reporting.
SELECT count(jobq.enqueue('mixed')) FROM generate_series(1, 2);
SELECT jobq.report_worker('drained', '{mixed}'), jobq.drain_worker('drained');
PREPARE drained AS SELECT count(*) FROM jobq.explain_queue('mixed') WHERE kind = 'no_worker';
EXECUTE drained;
UPDATE jobq_internal.draining_worker SET requested = requested - interval '5 s';
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('mixed');
EXECUTE drained;

-- If there are too many missing handlers to list, the rows say so.
SELECT count(jobq.enqueue('names', name => 'task' || n)) FROM generate_series(1, 23) n;
SELECT count(jobq.release(job_id, token, no_handler => true)) FROM jobq.dequeue('names', 23);
SELECT count(*), min(substring(message, 'At least.*')) FROM jobq.problems('0', 'names')
	WHERE kind = 'no_handler';

-- Repeated failures are reported throughout a long backoff, but not once the job makes progress.
SELECT jobq.enqueue('pay') > 0;
PREPARE fail AS SELECT jobq.fail(job_id, token, 'declined', $1) FROM jobq.dequeue('pay');
EXECUTE fail('0');
EXECUTE fail('0');
EXECUTE fail('2 hours');
SELECT advance('90 min');
SELECT masked(message) FROM jobq.problems(queue => 'pay');
SELECT advance('1 hour');
CALL becomes_true($$SELECT delayed = 0 FROM jobq.queues WHERE queue = 'pay'$$);
SELECT status FROM jobq.dequeue('pay') d, jobq.suspend(d.job_id, d.token, 'approval');
EXECUTE kinds('pay', '{}');

-- Between one job and the next, a limit is still the cause.
SELECT count(jobq.enqueue('limited')) FROM generate_series(1, 3);
SELECT job_id, token FROM jobq.dequeue('limited', lease => '1 hour') \gset
SELECT advance('2 min');
SELECT jobq.complete(:job_id, :token);
SELECT advance('-30 s');  -- so that a slow machine doesn't outlast the grace period
EXECUTE kinds('limited', '{}');

-- A batch gets one row with all its dead members, however many other jobs are dead or unfinished.
SELECT jobq.open_batch('photos', name => 'callback') AS batch \gset
SELECT count(jobq.enqueue('photos', batch => :batch, delay => '1 day')) FROM generate_series(1, 60);
SELECT count(jobq.enqueue('photos', batch => :batch)) FROM generate_series(1, 20);
SELECT jobq.close_batch(:batch);
SELECT count(jobq.enqueue('photos')) FROM generate_series(1, 200);
PREPARE kill AS SELECT count(jobq.fail(job_id, token, 'too big', retry => false))
	FROM jobq.dequeue('photos', $1);
EXECUTE kill(20);
EXECUTE kill(92);
EXECUTE kill(108);
CALL becomes_true($$SELECT count(*) = 20 FROM jobq_internal.dependency WHERE ended = 'D'$$);
SELECT masked(message), job_id = :batch, jsonb_array_length(fix_arguments -> 'job_ids')
	FROM jobq.problems(queue => 'photos') WHERE kind = 'stuck_jobs';

-- Beyond ten rows, a summary says that there are more.
SELECT count(jobq.enqueue('photos', after => ARRAY[jobq.enqueue('photos', name => 'parent')]))
	FROM generate_series(1, 12);
SELECT count(jobq.cancel(job_id)) FROM jobq.jobs WHERE name = 'parent';
CALL becomes_true($$SELECT count(*) = 12 FROM jobq_internal.dependency WHERE ended = 'X'$$);
SELECT count(key), sum(jobs), min(message) FILTER (WHERE key IS NULL)
	FROM jobq.problems(queue => 'photos') WHERE kind = 'stuck_jobs';
SELECT * FROM jobq.verify();
