-- Check what the views, job() and explain_job() report for a job in each state.
\set QUIET on
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS pgtap;
SET search_path = public, pg_catalog;
SELECT * FROM no_plan();

-- Return explain_job()'s messages, one per line, each followed by its fix function in brackets.
CREATE FUNCTION pg_temp.explanation(job_id bigint) RETURNS text LANGUAGE sql STABLE AS $$
	SELECT string_agg(message || coalesce(' [' || fix_function || ']', ''), E'\n' ORDER BY ordinality)
	FROM jobq.explain_job(job_id) WITH ORDINALITY
$$;

-- List the tables that a query has to scan sequentially, regardless of statistics.
CREATE FUNCTION pg_temp.scanned(query text) RETURNS text LANGUAGE plpgsql AS $fn$
DECLARE
	line text;
	names text[] := '{}';
BEGIN
	SET LOCAL enable_seqscan = off;
	FOR line IN EXECUTE 'EXPLAIN (COSTS OFF) ' || query LOOP
		names := names || (regexp_match(line, 'Seq Scan on (\w+)'))[1];
	END LOOP;
	RETURN array_to_string(names, ' ');
END
$fn$;
SELECT is(pg_temp.scanned('SELECT * FROM jobq.jobs WHERE job_id = 42'), '',
	'looking up a job by ID needs no sequential scan');
SELECT is(pg_temp.scanned('SELECT * FROM jobq.groups WHERE queue = ''q'' AND group_key = ''k'''),
	'', 'looking up a group by key needs no sequential scan');

-- Use one queue per state. Delays and leases are long, so no job changes state on its own.
SELECT jobq.create_queue(q, max_attempts => 3, backoff => 'fixed', backoff_base => '1 hour',
		timeout => '2 hours', lease => '1 hour')
	FROM unnest(
		'{v_ready,v_returned,v_delayed,v_retry,v_active,v_done,v_dead,v_group,v_bulk,v_pending}'::text[]) q \g /dev/null
SELECT jobq.create_queue('v_letters') \g /dev/null
SELECT jobq.alter_queue('v_done', dead_letter_queue => 'v_letters') \g /dev/null

-- Ready jobs
SELECT jobq.enqueue('v_ready', '{"n": 1}', name => 'mail', priority => 7, headers => '{"trace": "x"}') AS ready \gset
SELECT results_eq(format(
		'SELECT queue, state, name, priority, group_key, attempt, max_attempts, run_at,
				lease_expires_at, worker, progress, last_error, started_at, finished_at, payload,
				headers, result, enqueued_at <= clock_timestamp()
			FROM jobq.jobs WHERE job_id = %s',
		:ready),
	$$VALUES ('v_ready' COLLATE "C", 'ready', 'mail' COLLATE "C", 7, NULL::text, 0, 3,
		NULL::timestamptz, NULL::timestamptz, NULL::text, NULL::jsonb, NULL::text,
		NULL::timestamptz, NULL::timestamptz, '{"n": 1}'::jsonb, '{"trace": "x"}'::jsonb,
		NULL::jsonb, true)$$,
	'jobq.jobs shows a ready job');
SELECT matches(pg_temp.explanation(:ready),
	'^The job is ready and waiting for a worker.\nJobs in queue "v_ready": 1 ready, 0 active.$',
	'explain_job() describes a ready job');
SELECT jobq.pause_queue('v_ready') \g /dev/null
SELECT matches(pg_temp.explanation(:ready),
	'\nQueue "v_ready" was paused by [^\n]+ at [^\n]+. \[resume_queue\]\n',
	'explain_job() reports a paused queue');
SELECT is((SELECT paused FROM jobq.queues WHERE queue = 'v_ready'), true, 'jobq.queues shows a paused queue');
SELECT jobq.resume_queue('v_ready') \g /dev/null
BEGIN;
UPDATE jobq_internal.identity SET db_oid = 0;
SELECT pg_temp.explanation(:ready) AS copied \gset
ROLLBACK;
SELECT matches(:'copied'::text,
	'\nJobs cannot run in this database because it is a copy that has not been adopted. \[adopt\]\n',
	'explain_job() reports an unadopted copy');
BEGIN;
SELECT jobq.enqueue('v_ready') AS own \gset
SELECT state AS own_state, pg_temp.explanation(job_id) AS own_reason FROM jobq.jobs WHERE job_id = :own \gset
ROLLBACK;
SELECT is(:'own_state'::text, 'ready', 'a transaction sees its own job');
SELECT is((SELECT count(*) FROM jobq.jobs WHERE job_id = :own), 0::bigint, 'a rolled-back job is not visible');

-- Jobs that are ready again after a failed attempt
SELECT jobq.enqueue('v_returned') AS returned \gset
SELECT token FROM jobq.dequeue('v_returned') \gset
SELECT jobq.fail(:returned, :token, 'no route', retry_in => '0') \g /dev/null
SELECT results_eq(format('SELECT state, attempt, last_error, started_at FROM jobq.jobs WHERE job_id = %s', :returned),
	$$VALUES ('ready', 1, 'no route', NULL::timestamptz)$$,
	'jobq.jobs shows a retried job''s attempt count and last error');
SELECT matches(pg_temp.explanation(:returned),
	'^The job is ready [^\n]*\nIt has used 1 of 3 attempts, the \w+''s limit.\nLast error: no route\n',
	'explain_job() describes a retried job');
SELECT is((SELECT failures #- '{0,finished_at}' #- '{0,started_at}' #- '{0,worker}'
		FROM jobq.job(:returned)),
	'[{"attempt": 1, "error": "no route"}]', 'job() lists the failed attempts');
SELECT ok(
	(SELECT (failures #>> '{0,finished_at}')::timestamptz BETWEEN enqueued_at AND clock_timestamp()
		FROM jobq.job(:returned)),
	'job() reports when an attempt failed');

-- Jobs delayed at enqueue or by a backoff
SELECT jobq.enqueue('v_delayed', delay => '3 hours') AS delayed \gset
SELECT results_eq(format('SELECT state, attempt, run_at > now() + interval ''2 hours''
			FROM jobq.jobs WHERE job_id = %s',
		:delayed),
	$$VALUES ('delayed', 0, true)$$, 'jobq.jobs shows a delayed job');
SELECT matches(pg_temp.explanation(:delayed),
	'^The job is delayed until [^\n]+.\nIt has not started yet.$', 'explain_job() describes a delayed job');
SELECT jobq.enqueue('v_retry') AS retry \gset
SELECT token FROM jobq.dequeue('v_retry') \gset
SELECT jobq.fail(:retry, :token, 'timeout') \g /dev/null
SELECT results_eq(format(
		'SELECT state, attempt, last_error, run_at > now() + interval ''50 minutes''
			FROM jobq.jobs WHERE job_id = %s',
		:retry),
	$$VALUES ('delayed', 1, 'timeout', true)$$, 'jobq.jobs shows a job in backoff');
SELECT matches(pg_temp.explanation(:retry),
	'^The job is delayed until [^\n]+.\nIt has used 1 of 3 attempts, the \w+''s limit.\nLast error: timeout$',
	'explain_job() describes a job in backoff');

-- Pending jobs and the states of their dependencies
CREATE FUNCTION pg_temp.waits(id bigint) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(d.state || CASE WHEN d.waits THEN '' ELSE ' (done)' END, ' ' ORDER BY d.on_job)
	FROM jobq.dependencies d WHERE d.job_id = id AND d.queue = 'v_pending'
$$;
SELECT jobq.enqueue('v_pending', delay => '3 hours') AS p1,
	jobq.enqueue('v_pending', delay => '3 hours') AS p2,
	jobq.enqueue('v_pending', delay => '3 hours') AS p3,
	jobq.enqueue('v_pending', delay => '3 hours') AS p4 \gset
SELECT jobq.enqueue('v_pending', after => ARRAY[:p1, :p2, :p3, :p4], unique_key => 'one',
		expires_in => '1 day', priority => 9) AS pending,
	jobq.enqueue('v_pending', after => ARRAY[:p1, :p2, :p3, :p4], after_dead => 'run',
		run_at => '2100-01-01') AS waits_on \gset
SELECT results_eq(format(
		'SELECT queue, state, priority, attempt, run_at, lease_expires_at, started_at, finished_at,
				unique_key, expires_at > now() + interval ''23 hours''
			FROM jobq.jobs WHERE job_id = %s',
		:pending),
	$$VALUES ('v_pending' COLLATE "C", 'pending', 9, 0, NULL::timestamptz, NULL::timestamptz,
		NULL::timestamptz, NULL::timestamptz, 'one' COLLATE "C", true)$$,
	'jobq.jobs shows a pending job');
SELECT results_eq(format(
		'SELECT state, run_at, unique_key, expires_at FROM jobq.jobs WHERE job_id = %s', :waits_on),
	$$VALUES ('pending', '2100-01-01'::timestamptz, NULL::text COLLATE "C", NULL::timestamptz)$$,
	'jobq.jobs shows a pending job''s run_at');
SELECT is(pg_temp.waits(:pending) || '; ' || pg_temp.waits(:waits_on),
	'waiting waiting waiting waiting; waiting waiting waiting waiting',
	'jobq.dependencies lists each job''s dependencies');
SELECT results_eq(format('SELECT job_id FROM jobq.dependencies WHERE on_job = %s ORDER BY 1', :p1),
	format('VALUES (%s::bigint), (%s)', :pending, :waits_on), 'jobq.dependencies lists a job''s dependents');
SELECT is(pg_temp.scanned('SELECT * FROM jobq.dependencies WHERE job_id = 42')
		|| pg_temp.scanned('SELECT * FROM jobq.dependencies WHERE on_job = 42'),
	'', 'dependency lookups need no sequential scan');
SELECT jobq.run_now(ARRAY[:p1]) \g /dev/null
SELECT token FROM jobq.dequeue('v_pending') \gset
SELECT jobq.complete(:p1, :token) \g /dev/null
SELECT jobq.run_now(ARRAY[:p2]) \g /dev/null
SELECT token FROM jobq.dequeue('v_pending') \gset
SELECT jobq.fail(:p2, :token, 'no', retry => false) \g /dev/null
SELECT jobq.cancel(:p3) \g /dev/null
SELECT is(pg_temp.waits(:pending) || '; ' || pg_temp.waits(:waits_on),
	'completed (done) dead cancelled waiting; completed (done) dead (done) cancelled (done) waiting',
	'jobq.dependencies shows completed, dead and cancelled dependencies');
SELECT jobq.delete_jobs(ARRAY[:p4]) \g /dev/null
SELECT is(pg_temp.waits(:pending) || '; ' || pg_temp.waits(:waits_on),
	'completed (done) dead cancelled deleted; completed (done) dead (done) cancelled (done) deleted (done)',
	'jobq.dependencies shows a deleted dependency');
SELECT is((SELECT string_agg(state, ' ' ORDER BY job_id)
		FROM jobq.jobs WHERE job_id IN (:pending, :waits_on)),
	'pending delayed',
	'when dependencies fail, only the job with after_dead => ''run'' is released');
SELECT jobq.redrive('v_pending', ARRAY[:p2]) \g /dev/null
SELECT is(pg_temp.waits(:pending), 'completed (done) waiting cancelled deleted',
	'a redriven dependency is shown as waiting');
SELECT jobq.open_batch('v_pending') AS batch \gset
SELECT jobq.enqueue('v_pending', delay => '1 hour', batch => :batch) AS member \gset
SELECT is(pg_temp.waits(:batch), 'open waiting', 'jobq.dependencies shows an open batch');
SELECT jobq.close_batch(:batch) \g /dev/null
SELECT is(pg_temp.waits(:batch), 'waiting', 'a closed batch waits only for its member');
SELECT jobq.delete_jobs(ARRAY[:pending, :waits_on]) \g /dev/null
SELECT is((SELECT count(*) FROM jobq.dependencies WHERE job_id IN (:pending, :waits_on)), 0::bigint,
	'deleting a job removes its dependency rows');

-- Active jobs
SELECT array_agg(jobq.enqueue('v_active')) AS ids FROM generate_series(1, 4) \gset
SELECT job_id AS active, token FROM jobq.dequeue('v_active', worker => 'w1') \gset
SELECT jobq.progress(:active, :token, '{"percent": 40}') \g /dev/null
SELECT results_eq(format(
		'SELECT state, attempt, worker, progress, started_at IS NOT NULL,
				lease_expires_at > now() + interval ''50 minutes'', finished_at
			FROM jobq.jobs WHERE job_id = %s',
		:active),
	$$VALUES ('active', 1, 'w1', '{"percent": 40}'::jsonb, true, true, NULL::timestamptz)$$,
	'jobq.jobs shows an active job');
SELECT matches(pg_temp.explanation(:active),
	'^The job is active: worker "w1" claimed it at [^\n]+ for attempt 1 of 3, the queue''s limit.\n'
	'Its lease expires at [^\n]+\nIt times out at [^\n]+$',
	'explain_job() describes an active job');
SELECT ok((SELECT deadline_at = started_at + interval '2 hours' FROM jobq.job(:active)), 'job() reports deadline_at');
SELECT jobq.cancel(:active) \g /dev/null
SELECT matches(pg_temp.explanation(:active),
	'\nThe job will be cancelled when this attempt ends, unless the worker completes it.$',
	'explain_job() reports a cancellation request');
SELECT array_agg(job_id ORDER BY job_id) AS batch, array_agg(token ORDER BY job_id) AS tokens
	FROM jobq.dequeue('v_active', 3) \gset
SELECT matches(pg_temp.explanation((:'batch'::bigint[])[2]),
	': an unnamed worker claimed it at [^\n]+\nIts lease expires at [^\n]+\nIt times out at [^\n]+$',
	'explain_job() handles an unnamed worker');
SELECT results_eq($$SELECT worker, leases, jobs, oldest_started_at < clock_timestamp(),
			lease_expires_at > now(), expired
		FROM jobq.workers WHERE queue = 'v_active' ORDER BY 1$$,
	$$VALUES ('w1', 1::bigint, 1::bigint, true, true, 0::bigint), (NULL, 1, 3, true, true, 0)$$,
	'jobq.workers shows each worker''s leases and jobs');
SELECT ok(bool_and(last_heartbeat_at = oldest_started_at),
		'last_heartbeat_at is initially the claim time')
	FROM jobq.workers WHERE queue = 'v_active';
BEGIN;
UPDATE jobq_internal.lease
	SET started = started - interval '10 min', lease_until = lease_until - interval '10 min'
	WHERE token = :token;
SELECT last_heartbeat_at = oldest_started_at AS silent FROM jobq.workers WHERE worker = 'w1' \gset
SELECT jobq.extend(:active, :token) \g /dev/null
SELECT last_heartbeat_at BETWEEN now() AND clock_timestamp() AS renewed FROM jobq.workers WHERE worker = 'w1' \gset
ROLLBACK;
SELECT ok(:'silent', 'last_heartbeat_at does not advance while the worker is silent');
SELECT ok(:'renewed', 'extend() advances last_heartbeat_at');
SELECT jobq.complete((:'batch'::bigint[])[1], (:'tokens'::bigint[])[1]) \g /dev/null
SELECT results_eq($$SELECT worker, leases, jobs FROM jobq.workers WHERE queue = 'v_active' ORDER BY 1$$,
	$$VALUES ('w1', 1::bigint, 1::bigint), (NULL, 1, 2)$$, 'jobq.workers counts only unfinished jobs');
SELECT is((SELECT state FROM jobq.job((:'batch'::bigint[])[1])), 'completed',
	'one job in a shared lease can be completed');
SELECT is((SELECT state FROM jobq.job((:'batch'::bigint[])[2])), 'active', 'other jobs in a shared lease stay active');
SELECT is((SELECT count(*) FROM jobq.complete_many(:'batch'::bigint[], :'tokens'::bigint[])),
	3::bigint, 'complete_many() returns a row for each job in the lease');
SELECT is((SELECT count(*) FROM jobq.workers WHERE worker IS NULL AND queue = 'v_active'),
	0::bigint, 'jobq.workers omits a lease whose jobs have all finished');
BEGIN;
UPDATE jobq_internal.lease SET lease_until = now() - interval '1 hour' WHERE token = :token;
SELECT expired, pg_temp.explanation(:active) AS late FROM jobq.workers WHERE worker = 'w1' \gset
ROLLBACK;
SELECT is(:expired, 1, 'jobq.workers counts expired leases');
SELECT matches(:'late'::text,
	'\nIts lease expired at [^\n]+. The job will be reclaimed unless the worker finishes it first.',
	'explain_job() reports an expired lease');

-- Finished jobs
SELECT jobq.enqueue('v_done', name => 'sum') AS done \gset
SELECT token FROM jobq.dequeue('v_done', worker => 'w2') \gset
SELECT jobq.complete(:done, :token, '{"sum": 3}') \g /dev/null
SELECT results_eq(format(
		'SELECT queue, state, name, attempt, worker, result, started_at <= finished_at,
				lease_expires_at
			FROM jobq.jobs WHERE job_id = %s',
		:done),
	$$VALUES ('v_done' COLLATE "C", 'completed', 'sum' COLLATE "C", 1, 'w2', '{"sum": 3}'::jsonb,
		true, NULL::timestamptz)$$,
	'jobq.jobs shows a completed job');
SELECT matches(pg_temp.explanation(:done), '^The job completed at [^\n]+ on attempt 1 of 3.$',
	'explain_job() describes a completed job');
SELECT is((SELECT failures FROM jobq.job(:done)), '[]', 'failures is empty for a job that never failed');
SELECT jobq.enqueue('v_done', delay => '1 day') AS cancelled \gset
SELECT jobq.cancel(:cancelled) \g /dev/null
SELECT results_eq(format('SELECT state, attempt, finished_at IS NOT NULL FROM jobq.jobs WHERE job_id = %s', :cancelled),
	$$VALUES ('cancelled', 0, true)$$, 'jobq.jobs shows a cancelled job');
SELECT matches(pg_temp.explanation(:cancelled), '^The job was cancelled at [^\n]+.$',
	'explain_job() describes a cancelled job');

-- Dead jobs
SELECT jobq.enqueue('v_dead', '{"n": 9}', max_attempts => 2, priority => 3, headers => '{"a": 1}') AS dead \gset
SELECT token FROM jobq.dequeue('v_dead') \gset
SELECT jobq.fail(:dead, :token, 'first', retry_in => '0') \g /dev/null
SELECT token FROM jobq.dequeue('v_dead') \gset
SELECT jobq.fail(:dead, :token, 'second') \g /dev/null
SELECT results_eq(format(
		'SELECT queue, state, attempt, max_attempts, last_error, finished_at IS NOT NULL, payload
			FROM jobq.jobs WHERE job_id = %s',
		:dead),
	$$VALUES ('v_dead' COLLATE "C", 'dead', 2, 2, 'second', true, '{"n": 9}'::jsonb)$$,
	'jobq.jobs shows a dead job');
SELECT matches(pg_temp.explanation(:dead),
	'^The job failed permanently at [^\n]+ on attempt 2 of 2, the \w+''s limit \(reason: max_attempts\).\n'
	'Last error: second\n'
	'Call redrive\(\) to run the job again. \[redrive\]$',
	'explain_job() describes a dead job');
SELECT results_eq(format(
		'SELECT queue, reason, last_error, attempt, max_attempts, priority, payload, headers,
				enqueued_at <= finished_at, jsonb_path_query_array(failures, ''$[*].error''),
				jsonb_path_query_array(failures, ''$[*].attempt'')
			FROM jobq.dead_letters WHERE job_id = %s',
		:dead),
	$$VALUES ('v_dead' COLLATE "C", 'max_attempts', 'second', 2, 2, 3, '{"n": 9}'::jsonb,
		'{"a": 1}'::jsonb, true, '["first", "second"]'::jsonb, '[1, 2]'::jsonb)$$,
	'jobq.dead_letters shows a dead job and its failures');
SELECT is((SELECT failures FROM jobq.job(:dead)),
	(SELECT failures FROM jobq.dead_letters WHERE job_id = :dead),
	'job() and jobq.dead_letters list the same failures');

-- Groups in each state. :a and :b are the first and second jobs in group "a".
CREATE FUNCTION pg_temp.groups(key text) RETURNS text LANGUAGE sql AS $$
	SELECT concat_ws(' ', g.state, g.jobs, g.worker, CASE WHEN g.token IS NOT NULL THEN 'token' END,
		CASE WHEN g.lease_expires_at > now() + interval '50 minutes' THEN 'leased' END,
		CASE WHEN g.wake_at > now() + interval '50 minutes' THEN 'later' END, g.blocked_reason)
	FROM jobq.groups g WHERE g.queue = 'v_group' AND g.group_key = key
$$;
SELECT is(pg_temp.groups('a'), NULL, 'an idle group is not shown');
SELECT jobq.alter_group('v_group', 'a', lease => '1 hour') \g /dev/null
SELECT is(pg_temp.groups('a'), 'idle 0', 'an idle group is shown if it has settings');
BEGIN;
SELECT jobq.enqueue('v_group', '{"n": 1}', name => 'mail', priority => 7, group_key => 'a') AS a \gset
SELECT jobq.enqueue('v_group', group_key => 'a') AS b \gset
SELECT state || ' ' || group_key || ' ' || attempt AS joining,
		pg_temp.explanation(job_id) AS joining_reason
	FROM jobq.jobs WHERE job_id = :a \gset
SELECT count(*) AS n FROM jobq.job(:b) \gset joining_
COMMIT;
SELECT is(:'joining'::text, 'ready a 0', 'a transaction sees its own grouped job');
SELECT matches(:'joining_reason'::text,
	'^The job is ready. It will join group "a" when this transaction commits.\nJobs in queue "v_group": 0 ready',
	'explain_job() reports that a job joins its group at commit');
SELECT is(:joining_n, 1, 'job() returns one row for an uncommitted grouped job');
SELECT results_eq(format(
		'SELECT queue, state, name, priority, group_key, attempt, max_attempts, run_at, worker,
				last_error, payload, enqueued_at <= clock_timestamp()
			FROM jobq.jobs WHERE job_id = %s',
		:a),
	$$VALUES ('v_group' COLLATE "C", 'ready', 'mail' COLLATE "C", 7, 'a' COLLATE "C", 0, 3,
		NULL::timestamptz, NULL::text, NULL::text, '{"n": 1}'::jsonb, true)$$,
	'jobq.jobs shows a job in a group''s backlog');
SELECT is(pg_temp.groups('a'), 'ready 2', 'jobq.groups shows a ready group');
SELECT is(pg_temp.explanation(:a),
	E'The job is ready and waiting for a worker.\nJobs in queue "v_group": 2 ready, 0 active.',
	'explain_job() describes a group''s first job');
SELECT is(pg_temp.explanation(:b),
	format(E'The job is ready and waiting for its turn in group "a".\n'
		'Job %s is ahead of this job in group "a".\n'
		'Jobs in queue "v_group": 2 ready, 0 active.', :a),
	'explain_job() names the preceding job in the group');
SELECT jobq.enqueue('v_group', priority => 7, group_key => 'other') AS other \gset
SELECT matches(pg_temp.explanation(:other),
	'^The job is ready and waiting for a worker.\n1 group is ahead of group "other".\nJobs',
	'explain_job() counts the groups ahead of a job''s group');
SELECT jobq.enqueue('v_group', priority => 5, group_key => 'other', delay => '2 hours') AS later \gset
SELECT matches(pg_temp.explanation(:later),
	'^The job is delayed until [^\n]+\nIt has not started yet.\n'
	'This job will join group "other" when it becomes ready.$',
	'explain_job() describes a delayed grouped job');
SELECT is((SELECT state || ' ' || group_key FROM jobq.jobs WHERE job_id = :later), 'delayed other',
	'jobq.jobs shows a delayed job''s group key');

SELECT token FROM jobq.dequeue('v_group', 2, worker => 'w3', group_batch => 2) LIMIT 1 \gset
SELECT jobq.enqueue('v_group', group_key => 'a') AS c \gset
SELECT is(pg_temp.groups('a'), 'leased 3 w3 token leased', 'jobq.groups shows a leased group');
SELECT ok(last_heartbeat_at = oldest_started_at,
		'last_heartbeat_at is initially the time the group was claimed')
	FROM jobq.workers WHERE worker = 'w3';
SELECT is((SELECT array_agg(state || ' ' || attempt ORDER BY job_id)
		FROM jobq.jobs WHERE job_id IN (:a, :b, :c)),
	'{active 1,active 1,ready 0}', 'only the claimed jobs in a leased group are active');
SELECT matches(pg_temp.explanation(:a),
	'^The job is active: worker "w3" claimed it at [^\n]+ for attempt 1 of 3, the queue''s limit.\n'
	'Its lease expires at [^\n]+\nIt times out at [^\n]+$',
	'explain_job() describes the first job in a group lease');
SELECT matches(pg_temp.explanation(:b),
	format('\nIts lease expires at [^\n]+\nIt times out at [^\n]+\nJob %s is ahead of this job in group "a".$', :a),
	'explain_job() describes the second job in a group lease');
SELECT is(pg_temp.explanation(:c),
	format(E'The job is ready and waiting for its turn in group "a".\n'
		'Job %s is ahead of this job in group "a".\n'
		'Group "a" is leased to worker "w3" (token %s).\n'
		'Jobs in queue "v_group": 2 ready, 2 active.',
		:b, :token),
	'explain_job() names the worker that holds a waiting job''s group');
SELECT results_eq($$SELECT worker, leases, jobs, draining FROM jobq.workers WHERE queue = 'v_group'$$,
	$$VALUES ('w3', 1::bigint, 2::bigint, 0::bigint)$$, 'jobq.workers counts a group lease');
BEGIN;
SELECT jobq.drain_worker('w3') AS left \gset
SELECT pg_temp.groups('a') AS migrating, draining, pg_temp.explanation(:a) AS active_reason,
		pg_temp.explanation(:c) AS ready_reason
	FROM jobq.workers WHERE worker = 'w3' \gset
ROLLBACK;
SELECT is(:'migrating'::text, 'migrating 3 w3 token leased', 'a draining worker''s group is shown as migrating');
SELECT is(:draining, 1, 'jobq.workers counts draining leases');
SELECT matches(:'active_reason'::text, '\nThe worker has been asked to release group "a".$',
	'explain_job() reports draining for an active job');
SELECT matches(:'ready_reason'::text,
	'\nGroup "a" is leased to worker "w3" \(token \d+\), which has been asked to release it.\n',
	'explain_job() reports draining for a waiting job');
SELECT jobq.pause_group('v_group', 'a') \g /dev/null
SELECT is(pg_temp.groups('a'), 'leased 3 w3 token leased paused',
	'jobq.groups shows a group that is leased and paused');
SELECT matches(pg_temp.explanation(:c),
	'\nGroup "a" is leased to worker "w3" [^\n]+\nGroup "a" was paused by [^\n]+. \[resume_group\]\n',
	'explain_job() reports both the lease and the pause');
SELECT jobq.complete(:a, :token) \g /dev/null
SELECT is(pg_temp.groups('a'), 'leased 2 w3 token leased paused', 'completing a job lowers the group''s job count');
SELECT matches(pg_temp.explanation(:b), '\nIts lease expires at [^\n]+\nIt times out at [^\n]+$',
	'explain_job() omits a predecessor that has finished');
SELECT jobq.release(:b, :token) \g /dev/null
SELECT is(pg_temp.groups('a'), 'blocked 2 paused', 'jobq.groups shows a paused group');
SELECT matches(pg_temp.explanation(:b),
	'^The job is ready and waiting for its turn in group "a".\nGroup "a" was paused by [^\n]+. \[resume_group\]\nJobs',
	'explain_job() reports a paused group');
SELECT jobq.resume_group('v_group', 'a') \g /dev/null
SELECT is(pg_temp.groups('a'), 'ready 2', 'a resumed group is ready');

SELECT jobq.alter_job(:b, priority => 1) \g /dev/null
SELECT jobq.cancel(:other) \g /dev/null
SELECT is(pg_temp.groups('other'), NULL, 'a group disappears with its last job');
SELECT token FROM jobq.dequeue('v_group') \gset
SELECT jobq.fail(:b, :token, 'no route') \g /dev/null
SELECT is(pg_temp.groups('a'), 'wait 2 later', 'jobq.groups shows a group waiting for its first job''s backoff');
SELECT is((SELECT state || ' ' || attempt || ' ' || last_error FROM jobq.jobs WHERE job_id = :b),
	'delayed 1 no route', 'a grouped job in backoff is shown as delayed');
SELECT matches(pg_temp.explanation(:c),
	format('\nJob %s is ahead of this job in group "a".\n'
		'Group "a" is waiting until [^\n]+ to retry job %s.\nJobs',
		:b, :b),
	'explain_job() reports an earlier job''s backoff');
SELECT matches(pg_temp.explanation(:b),
	format('^The job is delayed until [^\n]+\nIt has used 1 of 3 attempts, the \w+''s limit.\nLast error: no route\n'
		'Group "a" is waiting until [^\n]+ to retry job %s.', :b),
	'explain_job() describes a grouped job in backoff');
SELECT jobq.run_now(ARRAY[:b]::bigint[]) \g /dev/null
SELECT token FROM jobq.dequeue('v_group') \gset
SELECT jobq.release(:b, :token, '1 hour') \g /dev/null
SELECT matches(pg_temp.explanation(:c), '\nGroup "a" is waiting until [^\n]+\nJobs',
	'explain_job() reports a group released with a delay');
SELECT jobq.run_now(ARRAY[:b]::bigint[]) \g /dev/null
SELECT token FROM jobq.dequeue('v_group') \gset
SELECT is(jobq.fail(:b, :token, 'lost', retry => false), 'blocked', 'a permanent failure blocks the group');
SELECT is(pg_temp.groups('a'), format('blocked 1 dead job %s: rejected', :b),
	'jobq.groups names the blocking dead job');
SELECT is(pg_temp.explanation(:c),
	format(E'The job is ready and waiting for its turn in group "a".\n'
		'Group "a" is blocked because job %s is dead. A worker gave up without retrying, so fix the '
		'cause first. A retry repeats any work that was not saved as a step. [unblock_group]\n'
		'Jobs in queue "v_group": 1 ready, 0 active.', :b),
	'explain_job() reports a blocked group');
SELECT matches(pg_temp.explanation(:b),
	'^The job failed permanently at [^\n]+\nLast error: lost\nCall redrive\(\) to run the job again. '
	'A worker gave up [^\n]+ \[redrive\]\nThe job is blocking group "a". [^\n]+ \[unblock_group\]$',
	'explain_job() reports that a dead job blocks its group');
SELECT jobq.pause_group('v_group', 'a') \g /dev/null
SELECT is(pg_temp.groups('a'), format('blocked 1 dead job %s: rejected; paused', :b),
	'jobq.groups shows a group that is blocked and paused');
SELECT matches(pg_temp.explanation(:c), '\nGroup "a" is blocked because [^\n]+\nGroup "a" was paused by ',
	'explain_job() reports a group that is blocked and paused');
SELECT jobq.unblock_group('v_group', 'a', 'skip') \g /dev/null
SELECT is(pg_temp.groups('a'), 'blocked 1 paused', 'unblocking a group leaves it paused');
SELECT matches(pg_temp.explanation(:b),
	'\nCall redrive\(\) to run the job again. '
	'Retrying may run jobs in a FIFO group out of order. \[redrive\]$',
	'explain_job() no longer reports a skipped dead job as blocking');
SELECT jobq.cancel(:c) \g /dev/null
SELECT is(pg_temp.groups('a'), 'idle 0 paused', 'jobq.groups shows an idle paused group');
SELECT jobq.resume_group('v_group', 'a') \g /dev/null

-- A group limited to one job per hour
SELECT jobq.alter_group('v_group', 'slow', rate_limit => 1, rate_interval => '1 hour') \g /dev/null
SELECT jobq.enqueue('v_group', group_key => 'slow') AS first \gset
SELECT jobq.enqueue('v_group', group_key => 'slow') AS second \gset
SELECT token FROM jobq.dequeue('v_group') \gset
SELECT jobq.complete(:first, :token) \g /dev/null
SELECT is(pg_temp.groups('slow'), 'wait 1 later', 'jobq.groups shows a rate-limited group as waiting');
SELECT matches(pg_temp.explanation(:second),
	'^The job is ready and waiting for its turn in group "slow".\n'
	'Group "slow" has reached its rate limit and is throttled until [^\n]+\nJobs',
	'explain_job() reports a group rate limit');

-- Big groups
SELECT jobq.alter_queue('v_bulk', isolate_above => 2) \g /dev/null
SELECT array_agg(job_id) AS big FROM jobq.enqueue_many('v_bulk', '[1, 2, 3]', group_keys => '{big,big,big}') \gset
SELECT matches(pg_temp.explanation((:'big'::bigint[])[1]),
	'^The job is ready and waiting for a worker.\n'
	'Group "big" has a backlog larger than isolate_above, so other groups are usually served first.\nJobs',
	'explain_job() reports a group that exceeds isolate_above');
SELECT ok(
	(SELECT oldest_ready_age BETWEEN '0' AND '10 minutes' FROM jobq.queues WHERE queue = 'v_bulk'),
	'oldest_ready_age includes grouped jobs');

-- Unknown jobs
SELECT is_empty('SELECT * FROM jobq.job(1)', 'job() returns no row for an unknown job');
SELECT is_empty('SELECT * FROM jobq.job(NULL)', 'job(NULL) returns no row');
SELECT is(pg_temp.explanation(1),
	'Job 1 was not found. Either it never existed, it was deleted, or you do not have permission to read it.',
	'explain_job() reports an unknown job');
SELECT is(pg_temp.explanation(NULL), NULL, 'explain_job(NULL) returns no rows');

-- Consistency between jobq.jobs and job()
SELECT is_empty($$SELECT j.job_id FROM jobq.jobs j CROSS JOIN LATERAL jobq.job(j.job_id) f
	WHERE to_jsonb(j) <> to_jsonb(f) - 'failures' - 'deadline_at'$$, 'job() agrees with jobq.jobs');
SELECT is_empty('SELECT j.job_id FROM jobq.jobs j GROUP BY j.job_id HAVING count(*) > 1',
	'jobq.jobs has no duplicates');

-- jobq.queues. First wait for the scheduler to compute the counts and the next due time.
CREATE FUNCTION pg_temp.until_known() RETURNS boolean LANGUAGE plpgsql AS $fn$
BEGIN
	FOR i IN 1 .. 200 LOOP
		IF (SELECT bool_and(exact AND (next_due_at IS NOT NULL OR queue <> 'v_delayed')) FROM jobq.queues) THEN
			RETURN true;
		END IF;
		PERFORM pg_sleep(0.05);
	END LOOP;
	RETURN false;
END
$fn$;
SELECT ok(pg_temp.until_known(), 'the scheduler makes the counts exact');
SELECT results_eq($$SELECT queue, ready, delayed, pending, active, dead, enqueued_total,
			completed_total, failed_total, retried_total, dead_total, cancelled_total
		FROM jobq.queues WHERE queue LIKE 'v\_%' ORDER BY 1$$,
	$$VALUES ('v_active' COLLATE "C", 0::bigint, 0::bigint, 0::bigint, 1::bigint, 0::bigint,
			4::bigint, 3::bigint, 0::bigint, 0::bigint, 0::bigint, 0::bigint),
		('v_bulk', 3, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0),
		('v_dead', 0, 0, 0, 0, 1, 1, 0, 2, 1, 1, 0),
		('v_delayed', 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0),
		('v_done', 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 1),
		('v_group', 1, 1, 0, 0, 1, 7, 2, 2, 1, 1, 2),
		('v_letters', 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0),
		('v_pending', 1, 1, 1, 0, 0, 8, 1, 1, 0, 1, 1),
		('v_ready', 1, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0),
		('v_retry', 0, 1, 0, 0, 0, 1, 0, 1, 1, 0, 0),
		('v_returned', 1, 0, 0, 0, 0, 1, 0, 1, 1, 0, 0)$$,
	'jobq.queues shows the right counts and totals');
SELECT is((SELECT dead_letter_queue FROM jobq.queues WHERE queue = 'v_done'), 'v_letters',
	'jobq.queues shows the dead-letter queue');
SELECT ok(
	(SELECT oldest_ready_age BETWEEN '0' AND '10 minutes' FROM jobq.queues WHERE queue = 'v_ready'),
	'jobq.queues shows the age of the oldest ready job');
SELECT is((SELECT oldest_ready_age FROM jobq.queues WHERE queue = 'v_done'), NULL,
	'oldest_ready_age is null if no job is ready');
SELECT is((SELECT next_due_at FROM jobq.queues WHERE queue = 'v_delayed'),
	(SELECT run_at FROM jobq.jobs WHERE job_id = :delayed), 'jobq.queues shows when the next job is due');
SELECT ok(totals_reset_at < now() AND owner = current_user AND lease = '1 hour' AND backoff = 'fixed',
		'jobq.queues shows totals_reset_at, the owner and the settings')
	FROM jobq.queues WHERE queue = 'v_ready';

SELECT is_empty('SELECT * FROM jobq.verify()', 'verify() reports no violations');
SELECT jobq.drop_queue(queue, true) FROM jobq.queues WHERE queue LIKE 'v\_%' ORDER BY queue = 'v_letters' \g /dev/null
SELECT is_empty('SELECT * FROM jobq.verify()', 'verify() reports no violations after dropping the queues');
SELECT * FROM finish();
