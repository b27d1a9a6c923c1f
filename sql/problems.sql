-- problems() reports what is keeping jobs from running, and suggests a fix. Run each fix to check
-- that it works.
\i sql/include/setup.sql

\set VERBOSITY terse
SET client_min_messages = warning;
\pset null '(null)'

-- Return problems() with IDs and timestamps masked.
CREATE FUNCTION trouble(min_wait interval DEFAULT '1 min', OUT kind text, OUT queue text,
		OUT key text, OUT jobs bigint, OUT since boolean, OUT message text, OUT call text)
	RETURNS SETOF record LANGUAGE sql AS $$
	SELECT p.kind, p.queue, masked(p.key), p.jobs, p.began_at <= jobq.clock(), masked(p.message),
		masked(p.fix)
	FROM jobq.problems(min_wait) p
$$;
-- Run the fix for the single problem of the given kind, even if it is commented out.
CREATE FUNCTION fix(kind text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	statement text;
BEGIN
	SELECT ltrim(p.fix, '- ') INTO STRICT statement FROM jobq.problems('0') p WHERE p.kind = $1;
	RETURN regexp_replace(outcome(statement), '^\(\d+', '(N');
END
$$;
SET timezone = 'UTC';
SET datestyle = ISO;

SELECT * FROM trouble('0');
SELECT jobq.create_queue(q, max_attempts => 1) FROM unnest('{mail,orders}'::text[]) q;
SELECT jobq.create_queue('video', max_attempts => 9, backoff => 'fixed', backoff_base => '1 day');
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
SELECT * FROM trouble('0');

-- A group that is blocked by a dead job is reported, and the fix unblocks it.
SELECT count(jobq.enqueue('orders', group_key => 'order-7')) FROM generate_series(1, 3);
SELECT job_id, token FROM jobq.dequeue('orders') \gset
SELECT jobq.fail(:job_id, :token, E'no stock\nat line 1');
SELECT * FROM trouble();
SELECT fix('group_blocked');
SELECT * FROM trouble();
SELECT state, jobs FROM jobq.groups;

-- A paused queue is only reported while it has waiting jobs.
SELECT jobq.pause_queue('mail');
SELECT * FROM trouble();
SELECT jobq.enqueue('mail') > 0 AS waits;
SELECT * FROM trouble();
SELECT fix('queue_paused');
SELECT paused FROM jobq.queues WHERE queue = 'mail';

-- A concurrency limit is reported once jobs have been waiting for min_wait.
SELECT jobq.alter_queue('video', concurrency => 2);
SELECT count(*) FROM jobq.enqueue_many('video', (SELECT jsonb_agg(i) FROM generate_series(1, 12) i));
SELECT count(*) FROM jobq.dequeue('video', 5, lease => '2 hours', worker => 'w3');
SELECT * FROM trouble();
SELECT * FROM trouble('0') WHERE queue = 'video';
SELECT outcome(replace(ltrim(fix, '- '), '=> 2', '=> 20')) FROM jobq.problems('0') WHERE kind = 'concurrency';
SELECT * FROM trouble('0') WHERE queue = 'video';

-- A worker that was killed while holding a 2-hour lease is reported as silent.
UPDATE jobq_internal.lease
	SET started = started - interval '48 min 1 s', lease_until = lease_until - interval '48 min 1 s';
SELECT * FROM trouble();
UPDATE jobq_internal.lease SET lease_until = lease_until + interval '10 min';
SELECT * FROM trouble();
UPDATE jobq_internal.lease SET lease_until = lease_until - interval '10 min';
SELECT fix('silent_worker');
SELECT ready, active FROM jobq.queues WHERE queue = 'video';
-- Unnamed workers are reported too. extend() counts as a heartbeat even if it asks for less than
-- the remaining time.
SELECT job_id, token FROM jobq.dequeue('video', lease => '2 hours') \gset
UPDATE jobq_internal.lease SET started = started - interval '1 hour', lease_until = lease_until - interval '1 hour';
SELECT * FROM trouble();
SELECT jobq.extend(:job_id, :token, '1 min');
SELECT kind FROM trouble();
UPDATE jobq_internal.lease SET started = started - interval '30 min', lease_until = lease_until - interval '30 min';
SELECT * FROM trouble();
SELECT fix('silent_worker');
SELECT ready, active FROM jobq.queues WHERE queue = 'video';
-- If a group lease already lasts until the job's deadline, heartbeats do not change it, so its
-- worker is not reported as silent.
SELECT jobq.alter_queue('orders', group_lease => '1 hour', timeout => '70 min');
SELECT job_id, token FROM jobq.dequeue('orders') \gset
UPDATE jobq_internal.lease
	SET started = started - interval '50 min', deadline = deadline - interval '50 min',
		lease_until = deadline - interval '50 min';
SELECT * FROM trouble();
SELECT jobs, last_heartbeat_at FROM jobq.workers WHERE queue = 'orders';
SELECT jobq.release(:job_id, :token);

-- Dead jobs are reported, and the fix redrives them.
SELECT count(*) FROM jobq.enqueue_many('mail', '[{}, {}]');
SELECT count(*) FROM jobq.dequeue('mail', 3) d, jobq.fail(d.job_id, d.token, 'the payload has no "amount"');
SELECT * FROM trouble();
SELECT fix('dead_jobs');
SELECT ready, dead FROM jobq.queues WHERE queue = 'mail';
SELECT count(*) FROM jobq.dequeue('mail', 3) d, jobq.fail(d.job_id, d.token, 'the payload has no "amount"');
UPDATE jobq_internal.dead_letter SET died = died - interval '1 hour';
SELECT * FROM trouble();

-- Jobs that are stuck behind a dead or cancelled dependency are reported.
SELECT min(id) AS dead FROM jobq_internal.dead_letter \gset
SELECT jobq.enqueue('mail', delay => '1 hour') AS later \gset
SELECT count(jobq.enqueue('orders', after => ARRAY[:dead])) FROM generate_series(1, 2);
SELECT jobq.enqueue('orders', after => ARRAY[:later]) > 0 AS waits;
SELECT jobq.cancel(:later);
SELECT * FROM trouble();
SELECT jobq.redrive('mail', ARRAY[:dead]);
SELECT * FROM trouble();
SELECT fix('stuck_jobs');
SELECT pending FROM jobq.queues WHERE queue = 'orders';

-- Old jobs that were released with no_handler are reported, grouped or not. Other releases are
-- ignored.
SELECT jobq.create_queue('typos');
SELECT count(jobq.enqueue('typos', name => n, group_key => g))
	FROM (VALUES ('sned', NULL), ('sned', 'g'), ('sned', 'g'), (NULL, NULL), ('busy', NULL)) x (n, g);
SELECT count(jobq.release(job_id, token, '1 hour',
		CASE name WHEN 'busy' THEN 'no handler for jobs named so' END,
		name IS DISTINCT FROM 'busy'))
	FROM jobq.dequeue('typos', 9);
SELECT * FROM trouble() WHERE queue = 'typos';
UPDATE jobq_internal.job SET created = created - interval '10 min' WHERE returned IS NOT NULL;
SELECT * FROM trouble() WHERE queue = 'typos' ORDER BY key;
-- A no_handler release adds a delay of 1-2% of the job's age, with a minimum and a maximum.
SELECT count(jobq.enqueue('typos', name => age)) FROM unnest('{0 s,500 s,1 day}'::text[]) age;
UPDATE jobq_internal.job SET created = created - name::interval WHERE name ~ '^\d';
SELECT jobq.clock() AS before \gset
SELECT count(jobq.release(job_id, token, '1 hour', no_handler => true)) FROM jobq.dequeue('typos', 9);
SELECT name,
		run_at - interval '1 hour'
			BETWEEN :'before'::timestamptz + shortest AND jobq.clock() + longest AS waits
	FROM jobq.jobs
		JOIN (VALUES ('0 s', interval '0.25 s', interval '1 s'), ('500 s', '5 s', '11 s'),
			('1 day', '10 s', '20 s')) x (name, shortest, longest) USING (name)
	ORDER BY name;
SELECT jobq.drop_queue('typos', force => true);

-- A job that cannot get its transaction has a kind of its own, which shows the error.
SELECT jobq.create_queue('tenants');
SELECT jobq.enqueue('tenants', name => 'bill') AS id \gset
SELECT job_id, token FROM jobq.dequeue('tenants', worker => 'w') \gset
SELECT jobq.release(:job_id, :token, no_handler => true, no_transaction => true);
SELECT jobq.release(:job_id, :token, '1 hour', E'no such tenant\nat begin()', no_transaction => true);
SELECT * FROM trouble() WHERE queue = 'tenants';
UPDATE jobq_internal.job SET created = created - interval '10 min' WHERE id = :id;
SELECT kind, severity, key, jobs, job_id = :id AS has_job, error FROM jobq.problems(queue => 'tenants');
SELECT message FROM jobq.explain_job(:id) WHERE kind = 'returned';
SELECT attempt FROM jobq.job(:id);
SELECT jobq.drop_queue('tenants', force => true);

-- A FIFO group that waits for a failing job becomes critical after ten minutes. The time that its
-- jobs had waited before the failure doesn't count, and neither do groups with nothing behind the
-- job, or whose job was only snoozed.
SELECT jobq.create_queue('held');
SELECT count(jobq.enqueue('held', group_key => g))
	FROM unnest('{busy,busy,busy,alone,snoozed,snoozed}'::text[]) g;
UPDATE jobq_internal.job SET created = created - interval '1 day' WHERE group_key = 'busy';
SELECT count(jobq.fail(job_id, token, 'TypeError', CASE group_key WHEN 'snoozed' THEN '0' ELSE interval '9 h' END))
	FROM jobq.dequeue('held', 3);
SELECT jobq.release(job_id, token, '9 hours') FROM jobq.dequeue('held');
CREATE VIEW held AS SELECT kind, severity, key, waiting, error FROM jobq.problems(queue => 'held');
TABLE held;
UPDATE jobq_internal.failure SET at = at - interval '9 min';
TABLE held;
UPDATE jobq_internal.failure SET at = at - interval '1 min';
UPDATE jobq_internal.job SET created = created - interval '1 day' WHERE group_key IS NOT NULL;
TABLE held;
SELECT condition FROM jobq.status WHERE queue = 'held';
SELECT jobq.pause_group('held', 'busy');
SELECT kind FROM held;
SELECT jobq.resume_group('held', 'busy');
-- The row stays until the retry has succeeded, but there is no longer a backoff to skip.
SELECT fix('group_retrying');
SELECT kind, fix FROM jobq.problems('0', 'held') WHERE kind = 'group_retrying';
DROP VIEW held;
SELECT jobq.drop_queue('held', force => true);

-- A queue with waiting jobs and no recent dequeue is reported as having no worker.
SELECT jobq.complete_many(array_agg(job_id), array_agg(token)) IS NOT NULL AS done
	FROM jobq.dequeue('orders', 9, group_batch => 9);
SELECT jobq.purge_queue('mail');
SELECT jobq.create_queue('idle');
SELECT jobq.enqueue('idle') > 0 AS waits;
SELECT * FROM trouble('0') WHERE kind = 'no_worker' AND queue = 'idle';
SELECT * FROM trouble() WHERE kind = 'no_worker';
SELECT job_id, token FROM jobq.dequeue('idle') \gset
SELECT * FROM trouble('0') WHERE kind = 'no_worker' AND queue = 'idle';
SELECT jobq.release(:job_id, :token);

-- Stopped handlers are reported, and the fix restarts them.
CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql AS '';
SELECT jobq.stop_handlers();
SELECT jobq.set_handler('idle', 'handle');
SELECT * FROM trouble('0') WHERE queue = 'idle';
SELECT fix('handlers_stopped');
CALL becomes_true('SELECT completed_total = 1 FROM jobq.queues WHERE queue = ''idle''');

-- A schedule without a next run time is reported as broken.
SELECT jobq.schedule('nightly', '@daily', 'mail') > now() AS later;
UPDATE jobq_internal.schedule SET next_run = NULL, last_error = 'unrecognized time zone "Mars"';
SELECT * FROM trouble();
-- Running a broken schedule manually works, but does not repair it.
SELECT jobq.run_schedule('nightly') > 0 AS enqueued;
SELECT kind, message FROM trouble();
UPDATE jobq_internal.schedule SET timezone = 'Mars';
SELECT fix('broken_schedule');
UPDATE jobq_internal.schedule SET timezone = 'Europe/Berlin';
SELECT fix('broken_schedule') > now()::text AS later;
SELECT * FROM trouble();
SELECT state, last_outcome, last_error FROM jobq.schedules;
SELECT jobq.purge_queue('mail');
UPDATE jobq_internal.schedule SET last_outcome = 'failed', last_error = 'no more space';
SELECT * FROM trouble();
SELECT fix('failed_schedule') ~ '^\d+$' AS enqueued;
SELECT * FROM trouble();
SELECT jobq.unschedule('nightly');

-- Frequent lease expiry is reported once ten leases have expired.
SELECT jobq.create_queue('slow', max_attempts => 99, backoff => 'fixed', backoff_base => '0');
SELECT count(*) FROM jobq.enqueue_many('slow', '[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]');
SELECT count(d.*) FROM generate_series(1, 9) n, LATERAL (SELECT job_id FROM jobq.dequeue('slow', worker => 'w' || n)) d;
SELECT sum(jobq.end_leases('w' || n)) FROM generate_series(1, 9) n;
SELECT * FROM trouble();
SELECT count(*) FROM jobq.dequeue('slow', worker => 'w10');
SELECT jobq.end_leases('w10');
SELECT * FROM trouble();
SELECT jobq.drop_queue('slow', force => true);

-- A paused group is only reported while it has waiting jobs.
SELECT jobq.pause_group('orders', 'order-8');
SELECT * FROM trouble();
SELECT jobq.enqueue('orders', group_key => 'order-8') > 0 AS waits;
SELECT * FROM trouble();
SELECT fix('group_paused');
SELECT * FROM trouble();

-- A role only sees problems for queues that it can read. If it cannot read any queue, it does not
-- see server-wide problems either.
CREATE ROLE regress_jobq_reader;
CREATE ROLE regress_jobq_producer;
SELECT jobq.grant_queue('mail', 'regress_jobq_reader', '{consume}'),
	jobq.grant_queue('mail', 'regress_jobq_producer', '{enqueue}');
SELECT jobq.pause_queue('mail'), jobq.pause_queue('orders');
SELECT jobq.enqueue('mail') > 0 AS waits;
SELECT kind, queue, jobs FROM jobq.problems();
SET ROLE regress_jobq_reader;
SELECT kind, queue, jobs FROM jobq.problems();
SET ROLE regress_jobq_producer;
SELECT kind, queue, jobs FROM jobq.problems();
RESET ROLE;

-- min_wait must not be NULL or negative.
SELECT outcome('SELECT jobq.problems(NULL)'), outcome($$SELECT jobq.problems('-1 s')$$);

SELECT jobq.revoke_queue('mail', 'regress_jobq_reader', '{consume}'),
	jobq.revoke_queue('mail', 'regress_jobq_producer', '{enqueue}');
DROP ROLE regress_jobq_reader, regress_jobq_producer;
SELECT * FROM jobq.verify();
