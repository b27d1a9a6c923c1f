-- Scheduling between groups: rate limits, round robin, weights, isolation of big groups, and
-- wakeups.
\i sql/include/setup.sql
\i sql/include/groups.sql
CREATE VIEW rates AS
	SELECT q.name AS queue, r.group_key, count(*) AS rows, max(next_at) > now() AS limited
	FROM jobq_internal.group_rate r JOIN jobq_internal.queue q ON q.id = r.queue_id GROUP BY 1, 2
	ORDER BY 1, 2;

-- A group that has reached its rate limit waits without a lease, and does not hold up other jobs.
SELECT jobq.create_queue('rate',
	group_rate_limit => 1, group_rate_interval => '1 h', backoff => 'fixed', backoff_base => '1 h');
SELECT group_rate_limit, group_rate_interval FROM jobq.queues;
SELECT count(*) FROM jobq.enqueue_many('rate', '["a1", "a2", "b1", "free 1", "free 2"]',
	group_keys => '{a,a,b,NULL,NULL}');
SELECT take('rate', 10, 10);
SELECT * FROM groups ORDER BY 2;
SELECT * FROM rates;
SELECT done('a1');
SELECT * FROM groups ORDER BY 2;
SELECT explained('a2');
SELECT * FROM counts;
SELECT take('rate', 10);
-- The rate limit still applies after the group empties and gets a new job.
SELECT done('b1');
SELECT jobq.enqueue('rate', '"b2"', group_key => 'b') > 0 AS job;
SELECT * FROM groups ORDER BY 2;
SELECT take('rate', 10);
-- Neither run_now(), pausing and resuming, nor cancelling the waiting job bypasses the rate limit.
SELECT run_now(ARRAY[id('b2')]) \g /dev/null
SELECT take('rate', 10);
SELECT jobq.pause_group('rate', 'b');
SELECT jobq.resume_group('rate', 'b');
SELECT * FROM groups ORDER BY 2;
SELECT jobq.cancel(id('a2'));
SELECT * FROM groups ORDER BY 2;
SELECT jobq.enqueue('rate', '"a3"', group_key => 'a') > 0 AS job;
SELECT take('rate', 10);
-- A group's own rate limit overrides the queue's.
SELECT jobq.alter_group('rate', 'a', rate_limit => 1000000);
SELECT take('rate', 10, wait => '10 s'), done('a3');
SELECT jobq.create_queue('own', group_rate_limit => 1, group_rate_interval => '1 h');
SELECT jobq.alter_group('own', 'fast', rate_limit => 1000000);
SELECT count(*) FROM jobq.enqueue_many('own', '["f1", "f2", "s1", "s2"]', group_keys => '{fast,fast,slow,slow}');
SELECT take('own'), done('f1');
SELECT take('own', wait => '30 s');
SELECT take('own', 10, wait => '30 s');
SELECT done('f2'), done('s1');
SELECT * FROM groups WHERE queue = 'own';
-- A rolled-back dequeue does not count against the rate limit, but a released job does.
SELECT jobq.enqueue('own', '"r1"', group_key => 'r') > 0 AS job;
BEGIN;
SELECT take('own');
ROLLBACK;
SELECT take('own'), released('r1');
SELECT state, waits FROM groups WHERE group_key = 'r';
SELECT jobq.drop_queue('own', force => true);
SELECT count(*) FROM rates WHERE queue = 'own';
-- A group waits for its backoff or its rate limit, whichever is longer.
SELECT jobq.purge_queue('rate');
SELECT jobq.alter_queue('rate', group_rate_interval => '1 ms');
SELECT jobq.enqueue('rate', '"c1"', group_key => 'c') > 0 AS job;
SELECT take('rate'), failed('c1');
SELECT wake_at > now() + interval '50 min' AS backoff FROM jobq.groups WHERE group_key = 'c';
SELECT run_now(ARRAY[id('c1')]);
SELECT take('rate', wait => '30 s'), done('c1');
-- Once the queue's group rate limit is removed, it no longer delays any group's next turn.
SELECT jobq.alter_queue('rate', reset => '{group_rate_limit,group_rate_interval}');
SELECT jobq.purge_queue('rate');
SELECT count(*) FROM jobq.enqueue_many('rate', '["d1", "d2"]', group_keys => '{d,d}');
SELECT take('rate', 10, 10), done('d1'), done('d2'), done('free 1'), done('free 2');
SELECT * FROM left_over;
SELECT * FROM jobq.verify();

-- Jobs start evenly spaced, even if the group empties in between.
SELECT jobq.create_queue('even', group_rate_limit => 20, group_rate_interval => '1 s');
SELECT count(*) FROM jobq.enqueue_many('even', '["e1", "e2", "e3", "e4"]', group_keys => '{e,e,e,e}');
CREATE TABLE starts (n serial, job text, at timestamptz);
CREATE PROCEDURE run(queue text, jobs int) LANGUAGE plpgsql AS $$
DECLARE
	d record;
BEGIN
	FOR n IN 1 .. jobs LOOP
		SELECT * INTO STRICT d FROM jobq.dequeue(queue, wait => '30 s');
		INSERT INTO starts (job, at) SELECT j.payload #>> '{}', j.started_at FROM jobq.job(d.job_id) j;
		PERFORM jobq.complete(d.job_id, d.token);
		COMMIT;
	END LOOP;
END
$$;
SELECT now() AS began \gset
CALL run('even', 4);
SELECT count(*) FROM jobq.enqueue_many('even', '["e5", "e6"]', group_keys => '{e,e}');
CALL run('even', 2);
SELECT string_agg(job, ' ' ORDER BY n) AS jobs,
		bool_and(at - :'began' >= (n - 1) * interval '50 ms') AS spaced
	FROM starts;
SELECT rows FROM rates WHERE queue = 'even';
SELECT * FROM left_over;

-- Groups are served round-robin, so a group with 10,000 jobs does not starve ten small ones.
SELECT jobq.create_queue('round');
SELECT count(*)
	FROM jobq.enqueue_many('round', (SELECT jsonb_agg('big' || n) FROM generate_series(1, 10000) n),
		group_keys => (SELECT array_agg('big'::text) FROM generate_series(1, 10000) n));
SELECT count(*)
	FROM jobq.enqueue_many('round', (SELECT jsonb_agg('small' || n) FROM generate_series(1, 10) n),
		group_keys => (SELECT array_agg('s' || n) FROM generate_series(1, 10) n));
TRUNCATE starts RESTART IDENTITY;
CALL run('round', 12);
SELECT string_agg(job, ' ' ORDER BY n) AS jobs FROM starts;
-- Other groups are served immediately while the big group is leased or in backoff.
SELECT take('round');
SELECT jobq.enqueue('round', '"free"', group_key => 'free') > 0 AS job;
SELECT take('round', 10), done('free');
SELECT failed('big3', '1 h');
SELECT jobq.enqueue('round', '"free"', group_key => 'free') > 0 AS job;
SELECT take('round', 10), done('free');
SELECT group_key, state, jobs FROM groups;
-- Grouped and ungrouped jobs also take turns.
SELECT jobq.purge_queue('round');
SELECT count(*) FROM jobq.enqueue_many('round', (SELECT jsonb_agg('u' || n) FROM generate_series(1, 200) n));
SELECT count(*)
	FROM jobq.enqueue_many('round', (SELECT jsonb_agg('g' || n) FROM generate_series(1, 200) n),
		group_keys => (SELECT array_agg('g' || n) FROM generate_series(1, 200) n));
TRUNCATE starts RESTART IDENTITY;
CALL run('round', 40);
SELECT count(*) FILTER (WHERE job ~ 'u') BETWEEN 5 AND 35 AS both,
		string_agg(job, ' ' ORDER BY n) FILTER (WHERE job ~ 'u')
			= string_agg('u' || u, ' ' ORDER BY n) FILTER (WHERE job ~ 'u') AS in_order
	FROM (SELECT n, job, row_number() OVER (PARTITION BY left(job, 1) ORDER BY n) AS u FROM starts) s;
SELECT jobq.purge_queue('round');
-- Priorities apply across grouped and ungrouped jobs.
SELECT jobq.enqueue('round', to_jsonb('p' || n),
		priority => 100 - n, group_key => CASE WHEN n % 2 = 0 THEN 'p' || n END) > 0 AS job
	FROM generate_series(1, 6) n;
CALL drain('round', NULL);
SELECT * FROM left_over;

-- A group with weight 3 gets three turns for every turn of a default group, even when jobs are
-- dequeued one at a time.
SELECT jobq.create_queue('weights');
SELECT jobq.alter_group('weights', 'gold', weight => 3);
CREATE FUNCTION fill(jobs int) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*)
	FROM generate_series(1, jobs) n, unnest('{tin,gold}'::text[]) g,
		jobq.enqueue('weights', to_jsonb(g || n), group_key => g)
$$;
SELECT fill(6);
CALL drain('weights', NULL);
-- Weights also apply to complete_and_dequeue(), but a more urgent job still goes first.
SELECT fill(6);
SELECT jobq.enqueue('weights', '"lead1"', group_key => 'lead') > 0 AS job;
CREATE PROCEDURE take_turns(queue text, INOUT jobs text DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
	job record;
BEGIN
	SELECT * INTO job FROM jobq.dequeue(queue);
	WHILE job.job_id IS NOT NULL LOOP
		jobs := concat_ws(' ', jobs, job.payload #>> '{}');
		IF job.payload = '"gold1"' THEN
			PERFORM jobq.enqueue(queue, '"urgent"', group_key => 'urgent', priority => 1);
		END IF;
		COMMIT;
		SELECT * INTO job FROM jobq.complete_and_dequeue(job.job_id, job.token, queue);
		COMMIT;
	END LOOP;
END
$$;
CALL take_turns('weights');
-- Weights also apply when complete() and dequeue() share a transaction.
SELECT fill(3);
SELECT take('weights');
SELECT done('tin1'), take('weights');
SELECT done('gold1'), take('weights');
SELECT done('gold2');
CALL drain('weights', NULL);
-- With two workers, the weighted group still gets three turns per round while other groups are
-- running.
SELECT fill(5);
SELECT jobq.enqueue('weights', '"lead1"', group_key => 'lead') > 0 AS job;
SELECT take('weights'), take('weights');
SELECT done('gold1');
SELECT take('weights'), done('tin1');
SELECT done('gold2');
SELECT take('weights'), take('weights');
SELECT done('gold3');
SELECT take('weights'), take('weights');
SELECT done('lead1'), done('gold4'), done('tin2');
CALL drain('weights', NULL);
-- If a weighted group's lease expires, the group loses its remaining turns in that round.
SELECT fill(3);
SELECT take('weights'), take('weights', lease => '1 ms');
CALL becomes_true($$SELECT state = 'ready' FROM jobq.groups WHERE group_key = 'gold'$$);
SELECT done('tin1');
CALL drain('weights', NULL);
SELECT jobq.drop_queue('weights');
SELECT * FROM left_over;

-- Groups with a backlog over isolate_above get only one dequeue in 16 while other jobs are ready.
SELECT jobq.create_queue('apart', isolate_above => 5);
SELECT isolate_above FROM jobq.queues WHERE queue = 'apart';
-- The "groups" argument restricts a worker to big groups, or to everything else.
SELECT count(*)
	FROM jobq.enqueue_many('apart', '["x1", "x2", "x3", "x4", "x5", "x6", "x7", "x8", "y1", "y2"]',
		group_keys => '{x,x,x,x,x,x,x,x,y,y}');
SELECT jobq.enqueue('apart', '"z"') > 0 AS without_group;
SELECT payload, jobq.complete(job_id, token) FROM jobq.dequeue('apart', 10, groups => 'small');
SELECT payload, job_id, token FROM jobq.dequeue('apart', 10, groups => 'big') \gset
SELECT :'payload' AS payload;
CALL jobq.wait('{apart}', '0', groups => 'big');
CALL jobq.wait('{apart}', '0', groups => 'small');
SELECT payload, job_id, token FROM jobq.complete_and_dequeue(:job_id, :token, 'apart', groups => 'small') \gset
SELECT :'payload' AS payload;
-- complete_and_dequeue() only continues with the same group if it matches the filter.
SELECT count(*) FROM jobq.complete_and_dequeue(:job_id, :token, 'apart', groups => 'big');
SELECT outcome(format(call, '''medium''')), outcome(format(call, '''''')),
		outcome(format(call, 'NULL::text'))
	FROM unnest(ARRAY[
		$$SELECT count(*) FROM jobq.dequeue('none', groups => %s)$$,
		$$SELECT count(*) FROM jobq.complete_and_dequeue(NULL, NULL, 'apart', groups => %s)$$]) call;
CALL jobq.wait('{apart}', '0', groups => 'medium');
SELECT jobq.purge_queue('apart') > 0 AS purged;
SELECT count(*)
	FROM jobq.enqueue_many('apart', (SELECT jsonb_agg('big' || n) FROM generate_series(1, 100) n),
		group_keys => (SELECT array_agg('big'::text) FROM generate_series(1, 100) n));
SELECT count(*)
	FROM jobq.enqueue_many('apart', (SELECT jsonb_agg('five'::text) FROM generate_series(1, 5) n),
		group_keys => (SELECT array_agg('five'::text) FROM generate_series(1, 5) n));
SELECT count(*)
	FROM jobq.enqueue_many('apart', (SELECT jsonb_agg('s' || n) FROM generate_series(1, 60) n),
		group_keys => (SELECT array_agg('s' || n) FROM generate_series(1, 60) n));
SELECT lane, count(*) FROM jobq_internal.ready GROUP BY 1 ORDER BY 1;
TRUNCATE starts RESTART IDENTITY;
CALL run('apart', 48);
SELECT count(*) FILTER (WHERE job ~ 'big') BETWEEN 2 AND 4 AS one_in_16,
		bool_and(job <> 'big1' OR n < 18) AS soon
	FROM starts;
-- A big group is served immediately when nothing else is ready.
SELECT jobq.purge_queue('apart', '{ready}') > 0 AS purged;
SELECT count(*)
	FROM jobq.enqueue_many('apart', (SELECT jsonb_agg('huge' || n) FROM generate_series(1, 40) n),
		group_keys => (SELECT array_agg('huge'::text) FROM generate_series(1, 40) n));
SELECT take('apart', 10, 2);
SELECT done('huge1'), done('huge2');
SELECT lane FROM jobq_internal.ready;
-- A group returns to the normal lane within a few turns after its backlog shrinks.
TRUNCATE starts RESTART IDENTITY;
CALL run('apart', 37);
SELECT string_agg(job, ' ' ORDER BY n)
		= (SELECT string_agg('huge' || n, ' ' ORDER BY n) FROM generate_series(3, 39) n) AS in_order
	FROM starts;
SELECT take('apart'), done('huge40');
SELECT jobq.enqueue('apart', '"one"', group_key => 'huge') > 0 AS job;
SELECT lane FROM jobq_internal.ready;
CALL drain('apart', NULL);
-- A big group is served again after a backoff, a block or a pause.
SELECT count(*)
	FROM jobq.enqueue_many('apart', (SELECT jsonb_agg('back' || n) FROM generate_series(1, 10) n),
		group_keys => (SELECT array_agg('back'::text) FROM generate_series(1, 10) n));
SELECT take('apart'), failed('back1', '1 h');
SELECT run_now(ARRAY[id('back1')]);
SELECT take('apart'), failed('back1', retry => false);
SELECT jobq.unblock_group('apart', 'back', 'skip');
SELECT jobq.pause_group('apart', 'back');
SELECT jobq.resume_group('apart', 'back');
SELECT take('apart', 10, 10);
SELECT jobq.drop_queue('apart', force => true);
SELECT * FROM left_over;
SELECT * FROM jobq.verify();

-- complete_and_dequeue() continues with the same group only when dequeue() could, honoring pauses,
-- rate limits, weights and priorities.
SELECT jobq.create_queue('cad', group_lease => '5 min');
SELECT jobq.create_queue('else');
CREATE FUNCTION next(job text, queue text DEFAULT 'cad', batch int DEFAULT 1, max_jobs int DEFAULT 10)
	RETURNS text LANGUAGE sql AS $$
	WITH h AS (SELECT * FROM hand WHERE hand.job = $1 ORDER BY n DESC LIMIT 1),
		d AS MATERIALIZED (SELECT payload #>> '{}' AS job, d.job_id, d.token, d.attempt
			FROM h,
				jobq.complete_and_dequeue(h.job_id, h.token, $2,
					max_jobs => $4, worker => 'w', group_batch => $3) d),
		i AS (INSERT INTO hand (job, job_id, token) SELECT job, job_id, token FROM d)
	SELECT coalesce(
		string_agg(job || CASE WHEN attempt > 1 THEN '(' || attempt || ')' ELSE '' END, ' '),
		'nothing')
	FROM d
$$;
SELECT count(*)
	FROM jobq.enqueue_many('cad', (SELECT jsonb_agg('a' || n) FROM generate_series(1, 30) n),
		group_keys => (SELECT array_agg('a'::text) FROM generate_series(1, 30) n));
SELECT take('cad', worker => 'w'), next('a1');
SELECT jobq.pause_group('cad', 'a');
SELECT next('a2');
CALL becomes_true('SELECT NOT EXISTS (SELECT FROM groups WHERE state = ''wait'' AND blocked_reason = ''paused'')');
SELECT * FROM groups;
SELECT jobq.resume_group('cad', 'a');
SELECT take('cad', worker => 'w');
SELECT jobq.cancel(id('a4')), jobq.cancel(id('a5')), jobq.cancel(id('a6'));
SELECT next('a3');
SELECT jobq.alter_group('cad', 'a', rate_limit => 1, rate_interval => '1 h');
SELECT next('a7');
SELECT jobq.enqueue('cad', '"limited"', group_key => 'a') > 0 AS job;
SELECT next('a8');
SELECT * FROM groups;
SELECT jobq.alter_group('cad', 'a', reset => '{rate_limit,rate_interval}');
SELECT * FROM groups;
SELECT take('cad', worker => 'w'), next('a9', 'else');
SELECT * FROM groups;
SELECT take('cad', worker => 'w');
SELECT jobq.pause_queue('cad');
SELECT next('a10');
SELECT jobq.resume_queue('cad');
SELECT take('cad', worker => 'w');
SELECT next('a11', batch => 3);
SELECT lease_expires_at - now() > '4 min' AS groups_own FROM jobq.groups ORDER BY 1;
SELECT next('a12', batch => 3);
SELECT done('a13');
SELECT jobq.alter_group('cad', 'a', weight => 2);
SELECT next('a14', batch => 3);
SELECT jobq.alter_job(id('a25'), priority => 5);
SELECT jobq.enqueue('cad', '"b1"', priority => 500, group_key => 'b') > 0;
SELECT released('a15');
SELECT take('cad', 1), next('b1');
SELECT * FROM groups;
SELECT jobq.drop_queue('cad', force => true), jobq.drop_queue('else');
SELECT * FROM jobq.verify();

-- A blocked worker wakes up when a group's backoff, delay or rate limit elapses, but not for a
-- paused group.
SELECT jobq.create_queue('wake', backoff => 'fixed', backoff_base => '50 ms');
SELECT count(*) FROM jobq.enqueue_many('wake', '["w1", "w2"]', group_keys => '{w,w}');
SELECT take('wake'), failed('w1');
SELECT take('wake', wait => '30 s'), released('w1', '50 ms');
SELECT take('wake', wait => '30 s'), done('w1');
SELECT jobq.alter_group('wake', 'w', rate_limit => 20);
SELECT take('wake', wait => '30 s'), done('w2');
SELECT jobq.enqueue('wake', '"w3"', group_key => 'w', delay => '1 ms') > 0 AS job;
SELECT take('wake', wait => '30 s'), done('w3');
CALL jobq.wait('{wake}', '10 ms', NULL);
SELECT jobq.enqueue('wake', '"w4"', group_key => 'v') > 0 AS job;
CALL jobq.wait('{wake}', '30 s', NULL);
SELECT jobq.pause_group('wake', 'v');
CALL jobq.wait('{wake}', '10 ms', NULL);
SELECT jobq.resume_group('wake', 'v');
CALL drain('wake', NULL);

SELECT * FROM counts;
SELECT * FROM left_over;
SELECT * FROM jobq.verify();
