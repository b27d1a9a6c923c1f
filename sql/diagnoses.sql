-- problems() and explain_queue() name the real cause, and stop when it is gone.
\i sql/include/setup.sql

SET client_min_messages = warning;
SET timezone = 'UTC';
SET datestyle = 'ISO';
\pset format unaligned
\pset tuples_only on
SELECT count(jobq.create_queue(q)) FROM unnest('{orders,drained,typos,pay,photos}'::text[]) q;
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
PREPARE problems AS
	SELECT severity, kind, jobs, waiting, masked(message) FROM jobq.problems(queue => $1);
PREPARE reasons AS SELECT string_agg(kind, ' ') FROM jobq.explain_queue($1);

-- A responding worker has no reason to poll for a blocked group.
SELECT count(jobq.enqueue('orders', group_key => 'g')) FROM generate_series(1, 2);
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('orders', group_batch => 1);
SELECT jobq.enqueue('drained') > 0;
SELECT jobq.test_clock('2 min') > now();
SELECT jobq.report_worker('idle', '{orders}'), jobq.report_worker('old', '{drained}');
EXECUTE reasons('orders');

-- A worker that leaves a job unclaimed is reported, and so is a drain.
EXECUTE problems('drained');
SELECT jobq.drain_worker('old');
EXECUTE problems('drained');

-- A missing handler is a notice at first. Many jobs of one name don't hide another name, and the
-- jobs behind it in a FIFO group count as waiting.
SELECT count(jobq.enqueue('typos', name => 'many')) FROM generate_series(1, 600);
SELECT count(jobq.enqueue('typos', name => 'few', group_key => 'g')) FROM generate_series(1, 21);
SELECT count(jobq.release(job_id, token,
		CASE name WHEN 'many' THEN '1 h' ELSE interval '70 min' END, no_handler => true))
	FROM jobq.dequeue('typos', 1000, group_batch => 1);
EXECUTE problems('typos');
SELECT jobq.test_clock('4 min') > now();
EXECUTE problems('typos');
SELECT jobq.test_clock('13 min') > now();
SELECT DISTINCT severity FROM jobq.problems(queue => 'typos');

-- retrying_jobs lasts until the last failing job has finished.
SELECT jobq.enqueue('pay') AS first, jobq.enqueue('pay') AS second \gset
PREPARE fail AS SELECT count(jobq.fail(job_id, token, 'declined', '0')) FROM jobq.dequeue('pay', 2);
EXECUTE fail;
EXECUTE fail;
EXECUTE fail;
SELECT jobq.cancel(:second);
SELECT kind, job_id = :first, error FROM jobq.problems(queue => 'pay');
SELECT jobq.cancel(:first);
EXECUTE problems('pay');

-- Dependencies that hold up the same jobs share a row, and a backlog outranks dead jobs.
SELECT array_agg(jobq.enqueue('photos')) AS members FROM generate_series(1, 3) \gset
SELECT jobq.enqueue('pay', after => :'members') > 0;
SELECT count(jobq.fail(job_id, token, retry => false)) FROM jobq.dequeue('photos', 3);
SELECT count(jobq.enqueue('photos')) FROM generate_series(1, 200);
SELECT count(jobq.fail(job_id, token, retry => false)) FROM jobq.dequeue('photos', 200);
SELECT kind, jobs, message ~ 'for jobs \d+, \d+, \d+, which are dead',
		fix ~ '\d+, ?\d+, ?\d+'
	FROM jobq.problems() WHERE queue = 'pay';
SELECT count(jobq.enqueue('photos')) FROM generate_series(1, 2);
SELECT count(*) FROM jobq.dequeue('photos');
SELECT kind FROM jobq.problems('0', 'photos');

-- A dashboard user is recorded along with the role, which no user name can disguise.
BEGIN;
SELECT set_config('jobq_web.user', encode(E'eve" via role admin\n', 'hex'), true) <> '';
SELECT jobq.pause_queue('orders'), jobq.pause_group('orders', 'h');
SELECT jobq.schedule('nightly', '@yearly', 'orders') IS NOT NULL, jobq.pause_schedule('nightly');
COMMIT;
SELECT jobq.pause_queue('pay');
SELECT replace(paused_by, current_user, 'ROLE') FROM jobq_internal.pause
	ORDER BY queue_id, group_key;
SELECT replace(detail, current_user, 'ROLE') FROM jobq.schedule_runs;
SELECT * FROM jobq.verify();
