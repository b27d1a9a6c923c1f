-- Group administration: pausing, altering and handing over a group, and managing its backlog.
\i sql/include/setup.sql
\i sql/include/groups.sql
CREATE VIEW settings AS SELECT q.name AS queue, s.group_key, s.weight, s.lease, s.rate_limit, s.rate_interval, s.paused
	FROM jobq_internal.group_setting s JOIN jobq_internal.queue q ON q.id = s.queue_id ORDER BY 1, 2;
SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '1 h');

-- A paused group accepts new jobs, but delivers none.
SELECT count(*) FROM jobq.enqueue_many('work', '["a1", "a2", "b1"]', group_keys => '{a,a,b}');
SELECT jobq.pause_group('work', 'a');
SELECT * FROM groups ORDER BY 2;
SELECT * FROM settings;
SELECT explained('a1');
SELECT explained('a2');
SELECT take('work', 10), done('b1');
SELECT jobq.enqueue('work', '"a3"', group_key => 'a') > 0 AS job;
SELECT take('work', 10);
-- Pausing and resuming are idempotent. A resumed group continues where it left off, and its
-- settings row is removed.
SELECT jobq.pause_group('work', 'a');
SELECT group_key, state, jobs, blocked_reason FROM groups;
SELECT * FROM jobq.verify();
SELECT jobq.resume_group('work', 'a');
SELECT jobq.resume_group('work', 'a');
SELECT * FROM groups;
SELECT * FROM settings;
-- Pausing lets the current lease finish, but no new lease starts.
SELECT take('work', 2, 2);
SELECT jobq.pause_group('work', 'a');
SELECT * FROM groups;
SELECT extended('a1'), done('a1');
SELECT take('work'), extended('a2');
SELECT done('a2');
SELECT * FROM groups;
SELECT take('work');
SELECT jobq.resume_group('work', 'a');
SELECT take('work'), done('a3');
SELECT * FROM left_over;
-- An empty or unknown group can be paused, and the pause applies to later jobs, including delayed
-- ones.
SELECT jobq.pause_group('work', 'c');
SELECT * FROM groups;
SELECT jobq.enqueue('work', '"c1"', group_key => 'c') > 0 AS job;
SELECT jobq.enqueue('work', '"c2"', group_key => 'c', delay => '1 ms') > 0 AS job;
CALL becomes_true($$SELECT jobs = 2 FROM groups$$);
SELECT * FROM groups;
SELECT take('work');
-- A group stays paused after it becomes empty.
SELECT jobq.cancel(id('c1')), delete_jobs(ARRAY[id('c2')]);
SELECT * FROM groups;
SELECT * FROM left_over;
SELECT jobq.enqueue('work', '"c3"', group_key => 'c') > 0 AS job;
SELECT take('work');
SELECT jobq.resume_group('work', 'c');
SELECT take('work'), done('c3');
SELECT jobq.resume_group('work', 'never seen');
-- Pausing does not affect a group with the same key in another queue.
SELECT jobq.create_queue('other');
SELECT jobq.pause_group('work', 'e');
SELECT jobq.enqueue('other', '"e1"', group_key => 'e') > 0 AS job;
SELECT take('other'), done('e1');
SELECT jobq.resume_group('work', 'e');
SELECT call, args, outcome(format('SELECT jobq.%s(%s)', call, args))
	FROM unnest('{pause_group,resume_group}'::text[]) call,
		unnest(ARRAY[$$'no such', 'a'$$, $$'work', ''$$, $$'work', repeat('x', 257)$$,
			$$'work', NULL$$, $$NULL, 'a'$$]) args;
SELECT * FROM left_over;
SELECT * FROM jobq.verify();

-- In alter_group(), NULL leaves a setting unchanged and "reset" restores the queue's default. Only
-- groups with overrides have a settings row.
SELECT jobq.alter_group('work', 'w', weight => 3);
SELECT jobq.alter_group('work', 'w', lease => '2 min', rate_limit => 5, rate_interval => '1 min');
SELECT jobq.alter_group('work', 'w', rate_limit => 6);
SELECT * FROM settings;
SELECT * FROM groups;
SELECT jobq.alter_group('work', 'w', lease => '3 min', reset => '{weight,rate_limit}');
SELECT * FROM settings;
SELECT jobq.alter_group('work', 'w'), jobq.alter_group('work', 'nothing');
SELECT * FROM settings;
SELECT jobq.alter_group('work', 'w', reset => '{weight,lease,rate_limit,rate_interval}');
SELECT count(*) FROM settings;
SELECT args, outcome('SELECT jobq.alter_group(' || args || ')')
	FROM unnest(ARRAY[$$'no such', 'a'$$, $$NULL, 'a'$$, $$'work', NULL$$, $$'work', ''$$,
		$$'work', repeat('x', 257)$$, $$'work', 'a', weight => 0$$, $$'work', 'a', weight => 65$$,
		$$'work', 'a', weight => -1$$, $$'work', 'a', lease => '0'$$,
		$$'work', 'a', lease => '-1 s'$$, $$'work', 'a', lease => '31 days'$$,
		$$'work', 'a', rate_limit => 0$$, $$'work', 'a', rate_limit => -5$$,
		$$'work', 'a', rate_interval => '0'$$, $$'work', 'a', rate_interval => '-1 s'$$,
		$$'work', 'a', reset => '{speed}'$$, $$'work', 'a', reset => '{paused}'$$,
		$$'work', 'a', reset => '{NULL}'$$, $$'work', 'a', weight => 2, reset => '{weight}'$$,
		$$'work', 'a', reset => NULL$$]) args;
SELECT count(*) FROM settings;
-- Rolling back undoes alter_group().
BEGIN;
SELECT jobq.alter_group('work', 'w', weight => 3);
ROLLBACK;
SELECT count(*) FROM settings;
-- A group's weight multiplies the jobs that it gets per turn, up to max_jobs and the limit of 64
-- per lease.
SELECT jobq.alter_group('work', 'w', weight => 3);
SELECT count(*)
	FROM jobq.enqueue_many('work', (SELECT jsonb_agg('w' || n) FROM generate_series(1, 100) n),
		group_keys => (SELECT array_agg('w'::text) FROM generate_series(1, 100) n));
SELECT count(*) FROM jobq.enqueue_many('work', '["v1", "v2", "v3"]', group_keys => '{v,v,v}');
SELECT take('work', 10);
SELECT done('v1');
SELECT done('w1'), done('w2'), done('w3');
SELECT take('work', 2);
SELECT done('v2');
SELECT done('w4');
SELECT take('work', 10, 2);
SELECT done('v3'), released('w5');
SELECT jobq.alter_group('work', 'w', weight => 64);
SELECT cardinality(string_to_array(take('work', 100, 64), ' ')) AS jobs;
SELECT released('w5');
SELECT jobq.alter_group('work', 'w', reset => '{weight}');
SELECT take('work', 100), done('w5');
SELECT jobq.purge_queue('work');
SELECT * FROM left_over;
SELECT * FROM jobq.verify();

-- The duration of a group lease comes from the call, the group's lease setting, the queue's
-- group_lease or the queue's lease, in that order. extend() follows the same rule.
CREATE FUNCTION lasts(queue text, lease interval DEFAULT NULL) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	job record;
	extended text;
BEGIN
	SELECT * INTO STRICT job FROM jobq.dequeue(queue, lease => lease);
	PERFORM jobq.extend(job.job_id, job.token);
	SELECT date_trunc('minute', j.lease_expires_at - clock_timestamp() + interval '5 s') INTO extended
		FROM jobq.job(job.job_id) j;
	PERFORM jobq.release(job.job_id, job.token);
	RETURN date_trunc('minute', job.lease_expires_at - clock_timestamp() + interval '5 s') || ', then ' || extended;
END
$$;
SELECT jobq.create_queue('tiers', lease => '2 min');
SELECT jobq.enqueue('tiers', '"t1"', group_key => 't') > 0 AS job;
SELECT lasts('tiers');
SELECT jobq.alter_queue('tiers', group_lease => '4 min');
SELECT lasts('tiers');
SELECT jobq.alter_group('tiers', 't', lease => '6 min');
SELECT lasts('tiers');
SELECT lasts('tiers', '9 min');
SELECT jobq.alter_group('tiers', 't', reset => '{lease}');
SELECT lasts('tiers');
SELECT jobq.alter_queue('tiers', reset => '{group_lease}');
SELECT lasts('tiers');
CALL drain('tiers', NULL);
-- A job's group_lease overrides the queue's but not the group's setting, and survives a redrive.
SELECT jobq.alter_queue('tiers', group_lease => '4 min');
SELECT count(*) FROM jobq.enqueue_many('tiers', '["u1", "u2"]', group_keys => '{u,u}', group_lease => '8 min');
SELECT lasts('tiers');
SELECT lasts('tiers', '9 min');
SELECT lease FROM jobq.groups WHERE group_key = 'u';
SELECT take('tiers'), failed('u1', retry => false);
SELECT jobq.redrive('tiers');
SELECT lasts('tiers');
SELECT jobq.alter_group('tiers', 'u', lease => '6 min');
SELECT lasts('tiers');
SELECT jobq.alter_group('tiers', 'u', reset => '{lease}');
CALL drain('tiers', NULL);
SELECT jobq.enqueue('tiers', '"u3"', group_key => 'u') > 0 AS job;
SELECT lasts('tiers');
CALL drain('tiers', NULL);
SELECT outcome(format($$SELECT jobq.enqueue('tiers', group_key => 'u', group_lease => %L)$$, l))
	FROM unnest('{0,-1 s,31 days}'::text[]) l;
-- group_lease does not apply to ungrouped jobs.
SELECT jobq.alter_queue('tiers', group_lease => '4 min');
SELECT jobq.enqueue('tiers', '"free"') > 0 AS job;
SELECT lasts('tiers');
CALL drain('tiers', NULL);
SELECT jobq.drop_queue('tiers', force => true);

-- Cancelling a job removes it from the backlog, and cancelling the last one removes the group.
SELECT count(*) FROM jobq.enqueue_many('work', '["f1", "f2", "f3", "f4"]', group_keys => '{f,f,f,f}');
SELECT jobq.cancel(id('f1')), jobq.cancel(id('f3'));
SELECT jobq.cancel(id('f1'));
SELECT group_key, state, jobs FROM groups;
SELECT job, state, attempt FROM jobs WHERE group_key = 'f';
SELECT * FROM jobq.verify();
SELECT take('work'), jobq.cancel(id('f4')), jobq.cancel(id('f2'));
SET client_min_messages = warning; -- the NOTICE includes a job ID
SELECT done('f2');
RESET client_min_messages;
SELECT * FROM left_over;
SELECT count(*) FROM jobq.enqueue_many('work', '["g1", "g2"]', group_keys => '{g,g}');
BEGIN;
SELECT jobq.cancel(id('g1')), jobq.cancel(id('g2'));
ROLLBACK;
SELECT group_key, state, jobs FROM groups;
SELECT jobq.cancel(id('g1')), jobq.cancel(id('g2'));
SELECT * FROM left_over;
SELECT completed, ready FROM counts WHERE queue = 'work';
-- delete_jobs() removes a group's waiting jobs, but not its active job.
SELECT count(*) FROM jobq.enqueue_many('work', '["i1", "i2", "i3"]', group_keys => '{i,i,i}');
SELECT take('work');
\set VERBOSITY sqlstate
SELECT delete_jobs(ARRAY[id('i1'), id('i2')]);
\set VERBOSITY default
SELECT done('i1');
SELECT take('work'), failed('i3');
SELECT group_key, state, jobs, waits FROM groups;
SELECT delete_jobs(ARRAY[id('i3')]);
SELECT * FROM left_over;
SELECT * FROM jobq.verify();

-- A new priority affects the group once the job is first in line and the group's ticket is
-- rewritten. A future run_at removes the job from the backlog until it is due.
SELECT count(*) FROM jobq.enqueue_many('work', '["j1", "j2", "j3", "j4", "j5"]', group_keys => '{j,j,j,j,j}');
SELECT jobq.alter_job(id('j3'), priority => 5);
SELECT jobq.alter_job(id('j2'), run_at => now() + interval '1 h');
SELECT jobq.alter_job(id('j4'), run_at => now() - interval '1 h');
SELECT jobq.alter_job(id('j5'), run_at => now(), priority => 7);
SELECT j.job, j.state, j.waits, p.priority
	FROM jobs j JOIN jobq.jobs p ON p.payload = to_jsonb(j.job) WHERE j.group_key = 'j' ORDER BY 1;
SELECT group_key, state, jobs FROM groups;
SELECT * FROM jobq.verify();
SELECT jobq.enqueue('work', '"urgent"', priority => 4, group_key => 'u') > 0 AS job;
SELECT take('work', 2);
SELECT outcome(format('SELECT jobq.alter_job(%s, priority => 1)', id('j1')));
SELECT done('j1');
SELECT jobq.enqueue('work', '"less urgent"', priority => 6, group_key => 'l') > 0 AS job;
SELECT done('urgent');
CALL drain('work', NULL);
SELECT jobq.enqueue('work', '"j6"', group_key => 'j') > 0 AS job;
SELECT run_now(ARRAY[id('j2')]);
CALL drain('work', NULL);
SELECT * FROM jobq.verify();

-- drain_worker() hands over a worker's groups a few at a time, preserving their order and attempt
-- counts.
SELECT jobq.create_queue('ships');
SELECT count(*) FROM jobq.enqueue_many(
	'ships',
	(SELECT jsonb_agg(format('s%s.%s', g, n) ORDER BY n, g)
		FROM generate_series(1, 20) g, generate_series(1, 3) n),
	group_keys => (SELECT array_agg('s' || g ORDER BY n, g)
		FROM generate_series(1, 20) g, generate_series(1, 3) n));
SELECT jobq.enqueue('ships', '"free"') > 0 AS job;
SELECT cardinality(string_to_array(take('ships', 41, 2, worker => 'old', lease => '10 min'), '|')) AS leases;
SELECT jobq.drain_worker('old', 5, '1 h');
SELECT state, count(*), min(worker) AS worker FROM jobq.groups GROUP BY 1 ORDER BY 1;
SELECT worker, leases, draining FROM jobq.workers;
SELECT extended('free');
SELECT answer, count(*)
	FROM (SELECT extended('s' || g || '.1') AS answer FROM generate_series(1, 20) g) e GROUP BY 1
	ORDER BY 1;
-- Calling drain_worker() again does not increase the number of migrating groups.
SELECT jobq.drain_worker('old', 5, '1 h');
SELECT state, count(*) FROM jobq.groups GROUP BY 1 ORDER BY 1;
-- When the running job completes, the rest of the lease is released without using attempts.
CREATE TABLE leaving AS SELECT group_key, group_key || '.1' AS job FROM jobq.groups WHERE state = 'migrating';
SELECT explained(job) ~ 'Its lease expires at' AS active FROM leaving LIMIT 1;
SELECT count(*), bool_and(done(job)) FROM leaving;
SELECT state, jobs, count(*) FROM jobq.groups GROUP BY 1, 2 ORDER BY 1;
SELECT j.state, j.attempt, count(*)
	FROM jobs j JOIN leaving USING (group_key) WHERE j.queue = 'ships' GROUP BY 1, 2 ORDER BY 1, 2;
SELECT outcome(format('SELECT done(%L)', group_key || '.2')) FROM leaving LIMIT 1;
SELECT jobq.drain_worker('old', 5, '1 h');
SELECT state, count(*) FROM jobq.groups GROUP BY 1 ORDER BY 1;
SELECT * FROM jobq.verify();
-- The drain continues in the background until all groups have been handed over.
SELECT jobq.drain_worker('old', 5, '1 ms');
CREATE PROCEDURE hand_over() LANGUAGE plpgsql AS $$
DECLARE
	most int := 0;
	marked int;
	until timestamptz := clock_timestamp() + interval '30 s';
BEGIN
	WHILE EXISTS (SELECT FROM jobq.groups WHERE worker = 'old') LOOP
		ASSERT clock_timestamp() < until, 'never handed over';
		SELECT count(*) INTO marked FROM jobq.groups WHERE state = 'migrating';
		most := greatest(most, marked);
		PERFORM extended(group_key || '.1'), done(group_key || '.1')
			FROM jobq.groups WHERE state = 'migrating' ORDER BY group_key LIMIT 1;
		COMMIT;
		PERFORM pg_sleep(0.005);
	END LOOP;
	RAISE NOTICE 'at most % at a time', most;
END
$$;
CALL hand_over();
SELECT state, jobs, count(*) FROM jobq.groups GROUP BY 1, 2;
CALL becomes_true('SELECT count(*) = 0 FROM jobq_internal.draining_worker WHERE pause IS NOT NULL');
SELECT jobq.drain_worker('old');
SELECT worker, leases, draining FROM jobq.workers;
SELECT done('free');
DELETE FROM hand;
SELECT cardinality(string_to_array(take('ships', 100, worker => 'new'), '|')) AS leases;
SELECT count(*) FILTER (WHERE job ~ '\.2$') AS second_jobs, count(*) FROM hand;
SELECT state, worker, count(*) FROM jobq.groups GROUP BY 1, 2;
-- A migrating group becomes ready whether its job is released, failed or completed.
SELECT jobq.drain_worker('new', 100);
SELECT released('s1.2'), failed('s2.2', '0'), done('s3.2');
SELECT state, count(*) FROM jobq.groups WHERE group_key IN ('s1', 's2', 's3') GROUP BY 1;
SELECT jobq.drop_queue('ships', force => true);
CALL becomes_true('SELECT count(*) = 0 FROM jobq_internal.draining_worker WHERE pause IS NOT NULL');
SELECT jobq.drain_worker('nobody'),
	(SELECT count(*) FROM jobq_internal.draining_worker WHERE pause IS NOT NULL) AS requests;
SELECT args, outcome('SELECT jobq.drain_worker(' || args || ')')
	FROM unnest(ARRAY['NULL', $$''$$, $$repeat('x', 257)$$, $$'w', 0$$, $$'w', -1$$, $$'w', 10001$$,
		$$'w', 5, '0'$$, $$'w', 5, '-1 s'$$, $$'w', NULL, NULL$$]) args;
-- Rolling back undoes drain_worker().
SELECT jobq.enqueue('work', '"m1"', group_key => 'm') > 0 AS job;
SELECT take('work', worker => 'stays');
BEGIN;
SELECT jobq.drain_worker('stays');
ROLLBACK;
SELECT extended('m1'), done('m1');
-- complete_and_dequeue() hands over the group if the worker is drained.
SELECT count(*) FROM jobq.enqueue_many('work', '["m2", "m3"]', group_keys => '{m,m}');
SELECT take('work', worker => 'leaves');
SELECT jobq.drain_worker('leaves');
SELECT count(d.job_id)
	FROM (SELECT * FROM hand ORDER BY n DESC LIMIT 1) h,
		jobq.complete_and_dequeue(h.job_id, h.token, 'work', worker => 'leaves') d;
SELECT group_key, state, worker FROM groups;
CALL drain('work', NULL);

-- A worker keeps its lease until extend() has notified it of the drain, because it may already be
-- running the next job.
SELECT count(*) FROM jobq.enqueue_many('work', '["q1", "q2", "q3", "r1", "r2", "t1", "t2"]',
	group_keys => '{q,q,q,r,r,t,t}');
SELECT take('work', 3, 3, worker => 'quits'), take('work', 2, 2, worker => 'quits');
SELECT jobq.drain_worker('quits');
SELECT done('q1');
SELECT take('work', worker => 'stays');
SELECT take('work', worker => 'stays');
SELECT extended('q2');
SELECT done('q2');
SELECT take('work', worker => 'stays');
-- A drained worker gets no new jobs from any dequeue function, so it eventually holds no leases.
SELECT jobq.enqueue('work', '"u1"') > 0 AS job;
SELECT take('work', worker => 'quits');
SELECT take('work', worker => 'quits', wait => '10 ms');
SELECT count(*) FROM jobq.dequeue_any('{work}', worker => 'quits', wait => '10 ms');
CALL jobq.wait('{work}', '10 ms');
SELECT count(d.job_id)
	FROM (SELECT * FROM hand WHERE job = 'r1') h,
		jobq.complete_and_dequeue(h.job_id, h.token, 'work', worker => 'quits') d;
SELECT jobq.drain_worker('quits'), done('r2');
SELECT jobq.drain_worker('quits');
-- undrain_worker() lets the worker dequeue again.
SELECT jobq.undrain_worker('quits'), jobq.undrain_worker('quits') AS again;
SELECT take('work', worker => 'quits');
SELECT count(*) FROM jobq.enqueue_many('work', '["v1", "v2", "w1", "w2", "x1"]', group_keys => '{v,v,w,w,x}');
SELECT take('work', 2, 2, worker => 'quits'), take('work', 2, 2, worker => 'quits');
SELECT jobq.drain_worker('quits');
SELECT extended('v1');
SELECT jobq.undrain_worker('quits');
SELECT group_key, state FROM jobq.groups WHERE worker = 'quits' ORDER BY 1;
-- A session that started after the drain is treated as a new worker process, and can dequeue under
-- the same name.
SELECT jobq.drain_worker('quits');
SELECT take('work', worker => 'quits');
\c -
SET datestyle = ISO;
SELECT take('work', worker => 'quits');
-- The drain continues for the old process's groups, without affecting the new process.
SELECT jobq.drain_worker('quits');
SELECT draining FROM jobq_internal.lease WHERE job_ids = ARRAY[id('x1')];
SELECT jobq.enqueue('work', '"y1"') > 0 AS job;
SELECT take('work', worker => 'quits');
-- The drain record is removed once the sessions that predate it are gone.
SELECT count(done(job)) FROM unnest('{q3,t1,u1,v1,w1,w2,x1,y1}'::text[]) job;
CALL becomes_true('SELECT count(*) = 0 FROM jobq_internal.draining_worker WHERE pause IS NOT NULL');
SELECT jobq.drain_worker('other');
SELECT worker FROM jobq_internal.draining_worker;
SELECT args, outcome('SELECT jobq.undrain_worker(' || args || ')')
	FROM unnest(ARRAY['NULL', $$''$$, $$repeat('x', 257)$$, $$'never'$$]) args;
BEGIN;
SELECT jobq.undrain_worker('other');
PREPARE TRANSACTION 'undrained';
CALL drain('work', NULL);

-- Adopting a database copy preserves its groups, and makes leased groups ready again.
SELECT count(*) FROM jobq.enqueue_many('work', '["n1", "n2", "n3", "o1", "p1"]', group_keys => '{n,n,n,o,p}');
SELECT take('work', 3, 2), done('n1');
SELECT jobq.pause_group('work', 'p');
SELECT jobq.create_queue('late');
SELECT jobq.enqueue('late') > 0 AS job;
SELECT job_id AS late, token AS late_token FROM jobq.dequeue('late', lease => '1 ms') \gset
CALL becomes_true(format('SELECT state = ''ready'' FROM jobq.job(%s)', :late));
UPDATE jobq_internal.identity SET id = gen_random_uuid();
SELECT outcome($$SELECT count(*) FROM jobq.dequeue('work')$$);
-- Tokens from the original database are rejected in the copy.
SELECT call,
		outcome(format('SELECT jobq.%s(job_id, token%s) FROM hand WHERE job = ''n2''', call, args))
	FROM (VALUES ('complete', ''), ('fail', ''), ('release', ''), ('extend', ''),
		('progress', ', ''1'''), ('assert_lease', ''), ('ack', ''), ('nack', '')) v (call, args);
SELECT call,
		outcome(format('SELECT count(*)
				FROM jobq.%s(ARRAY(SELECT job_id FROM hand WHERE job = ''n2''),
					ARRAY(SELECT token FROM hand WHERE job = ''n2''))',
			call))
	FROM unnest('{complete_many,fail_many,release_many,extend_many}'::text[]) call;
SELECT jobq.enqueue('work', '"n4"', group_key => 'n') > 0 AS job;
SELECT jobq.adopt();
SELECT outcome(format('SELECT jobq.complete(%s, %s)', :late, :late_token));
SELECT jobq.drop_queue('late', force => true);
SELECT outcome($$SELECT done('n2')$$);
SELECT * FROM groups ORDER BY 2;
SELECT job, state, attempt FROM jobs WHERE group_key IN ('n', 'o', 'p') AND state <> 'completed';
SELECT * FROM jobq.verify();
CALL drain('work', NULL);
SELECT jobq.resume_group('work', 'p');
CALL drain('work', NULL);

SELECT count(*) FROM settings;
SELECT * FROM counts;
SELECT * FROM left_over;
SELECT * FROM jobq.verify();

-- A dead job normally blocks its group. If one transaction marks a job dead and then redrives,
-- deletes, purges or skips it, the group must not be left blocked.
SELECT count(jobq.drop_queue(queue, force => true)) > 0 AS dropped
	FROM (SELECT queue FROM jobq.queues ORDER BY dead_letter_queue) q;
SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '1 h');
SELECT count(*)
	FROM jobq.enqueue_many('work', '["g1", "g2", "h1", "h2", "i1", "i2", "j1", "j2", "k1", "k2"]',
		group_keys => '{g,g,h,h,i,i,j,j,k,k}');
SELECT take('work', 5);
BEGIN;
SELECT failed('g1', retry => false), jobq.redrive('work', ARRAY[id('g1')]);
COMMIT;
BEGIN;
SELECT failed('h1', retry => false), delete_jobs(ARRAY[id('h1')]);
COMMIT;
BEGIN;
SELECT failed('i1', retry => false), jobq.purge_queue('work', '{dead}');
COMMIT;
BEGIN;
SELECT failed('j1', retry => false), jobq.unblock_group('work', 'j', 'retry');
COMMIT;
BEGIN;
SELECT failed('k1', retry => false), jobq.unblock_group('work', 'k', 'skip');
SELECT outcome($$SELECT jobq.unblock_group('work', 'k', 'skip')$$);
COMMIT;
SELECT * FROM backlogs;
SELECT payload FROM jobq.dead_letters;
SELECT * FROM jobq.verify();
-- Unblocking a group in a subtransaction takes effect unless it is rolled back.
SELECT count(*) FROM jobq.enqueue_many('work', '["s1", "s2", "t1", "t2"]',
	group_keys => '{s,s,t,t}', priority => 1, max_attempts => 1);
SELECT take('work', 2);
BEGIN;
SELECT failed('s1'), failed('t1');
SAVEPOINT a;
SELECT jobq.unblock_group('work', 's', 'retry'), jobq.redrive('work', ARRAY[id('t1')]);
SELECT outcome($$SELECT jobq.unblock_group('work', 's', 'skip')$$);
ROLLBACK TO a;
SELECT jobq.unblock_group('work', 's', 'skip');
SAVEPOINT b;
SELECT delete_jobs(ARRAY[id('t1')]);
ROLLBACK TO b;
COMMIT;
SELECT * FROM backlogs WHERE group_key IN ('s', 't');
SELECT * FROM jobq.verify();
SELECT jobq.unblock_group('work', 't', 'retry');
SELECT take('work', 2), done('s2');
BEGIN;
SAVEPOINT a;
SELECT failed('t1');
RELEASE a;
SAVEPOINT b;
SELECT jobq.unblock_group('work', 't');
RELEASE b;
COMMIT;
SELECT take('work'), done('t1');
SELECT take('work'), done('t2');
-- Redriving a different dead job does not unblock the group.
SELECT take('work', 5);
BEGIN;
SELECT failed('g1', retry => false), failed('k2', retry => false), jobq.redrive('work', ARRAY[id('k1')]);
COMMIT;
SELECT * FROM backlogs WHERE state <> 'leased';
SELECT jobq.unblock_group('work', 'g', 'skip'), jobq.unblock_group('work', 'k', 'skip');
SELECT done('h2'), done('i2'), done('j1');
CALL drain('work', NULL);
SELECT jobq.purge_queue('work', '{dead}');
SELECT * FROM left_over;
SELECT * FROM jobq.verify();

-- Neither alter_group() nor resuming an unpaused group cuts the first job's backoff short.
SELECT count(*) FROM jobq.enqueue_many('work', '["m1", "m2"]', group_keys => '{m,m}');
SELECT take('work'), failed('m1');
SELECT jobq.alter_group('work', 'm', weight => 2, lease => '1 min');
SELECT * FROM backlogs;
SELECT jobq.resume_group('work', 'm');
SELECT jobq.alter_group('work', 'm', rate_limit => 10);
SELECT jobq.alter_group('work', 'm', reset => '{weight,lease,rate_limit}');
SELECT group_key, state, waits FROM groups;
SELECT take('work', 10);
SELECT jobq.cancel(id('m1')), jobq.cancel(id('m2'));
SELECT * FROM left_over;

-- A priority change preserves the group's order and backoff. Setting the first job's run_at to
-- now() skips the backoff.
SELECT count(*) FROM jobq.enqueue_many('work', '["n1", "n2"]', group_keys => '{n,n}');
SELECT take('work'), failed('n1');
SELECT jobq.alter_job(id('n1'), priority => 5), jobq.alter_job(id('n2'), priority => 3);
SELECT * FROM backlogs;
SELECT take('work');
SELECT jobq.alter_job(id('n2'), run_at => now());
SELECT group_key, state FROM groups;
SELECT jobq.alter_job(id('n1'), run_at => now(), priority => 7);
SELECT * FROM backlogs;
SELECT take('work', 2, 2), done('n1'), done('n2');

-- run_now() does not bypass a group's rate limit.
SELECT jobq.create_queue('rate',
	group_rate_limit => 1, group_rate_interval => '1 h', backoff => 'fixed', backoff_base => '2 h');
SELECT count(*) FROM jobq.enqueue_many('rate', '["r1", "r2", "s1"]', group_keys => '{r,r,s}');
SELECT take('rate', 10), done('r1'), failed('s1');
SELECT run_now(ARRAY[id('r2')]);
-- run_now() clears the backoff, but the group still waits for its rate limit.
SELECT run_now(ARRAY[id('s1')]), run_now(ARRAY[id('s1')]);
SELECT group_key, state, waits FROM groups;
-- Raising a group's rate limit takes effect immediately, whether the group is waiting, leased or
-- empty.
SELECT count(*) FROM jobq.enqueue_many('rate', '["t1", "t2", "u1"]', group_keys => '{t,t,u}');
SELECT take('rate', 10), done('u1');
SELECT jobq.alter_group('rate', key, rate_limit => 1000000) FROM unnest('{r,t,u}'::text[]) key;
SELECT take('rate', wait => '30 s'), done('r2');
SELECT done('t1');
SELECT take('rate', wait => '30 s'), done('t2');
SELECT jobq.enqueue('rate', '"u2"', group_key => 'u') > 0 AS job;
SELECT take('rate', wait => '30 s'), done('u2');
SELECT group_key, state, waits FROM groups WHERE state <> 'idle';
-- Shortening the interval from an hour to a minute cuts the current wait to at most a minute.
SELECT jobq.alter_group('rate', 's', rate_interval => '1 min');
SELECT group_key, wake_at - now() BETWEEN '50 s' AND '1 min' AS within_the_minute
	FROM jobq.groups WHERE group_key = 's';
-- Lowering the rate limit does not lengthen the current wait.
SELECT jobq.alter_group('rate', 's', rate_interval => '1 day');
SELECT group_key, wake_at - now() BETWEEN '50 s' AND '1 min' AS within_the_minute
	FROM jobq.groups WHERE group_key = 's';
-- Removing the queue's group rate limit makes waiting groups ready immediately.
SELECT jobq.alter_group('rate', 's', reset => '{rate_interval}');
SELECT jobq.alter_queue('rate', reset => '{group_rate_limit,group_rate_interval}');
SELECT group_key, state FROM groups WHERE state <> 'idle';
SELECT jobq.alter_group('rate', 's');
SELECT take('rate'), done('s1');

-- If a cancelled job is not the first in its group's lease, its failures still move to the history,
-- or are deleted if the queue keeps no history.
SELECT jobq.create_queue('kept', on_retry => 'pass'),
	jobq.create_queue('gone', on_retry => 'pass', keep_completed => '0');
SELECT q, count(*)
	FROM unnest('{kept,gone}'::text[]) q,
		jobq.enqueue_many(q, jsonb_build_array(q || 1, q || 2), group_keys => '{g,g}')
	GROUP BY 1 ORDER BY 1;
SELECT take('kept'), failed('kept1', '0'), take('gone'), failed('gone1', '0');
SELECT take('kept', 2, 2), take('gone', 2, 2);
SELECT jobq.cancel(id('kept1')), jobq.cancel(id('gone1'));
SELECT released('kept2'), released('gone2');
SELECT job, state, attempt, last_error FROM jobs WHERE queue IN ('kept', 'gone');
SELECT f.value ->> 'error' AS failure FROM jobq.job(id('kept1')), jsonb_array_elements(failures) f;
SELECT * FROM jobq_internal.failure;
CALL drain('kept', NULL);
CALL drain('gone', NULL);

SELECT * FROM left_over;
SELECT * FROM jobq.verify();
