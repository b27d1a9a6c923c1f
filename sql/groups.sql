-- FIFO groups: each group runs one job at a time in commit order, and groups run concurrently.
\i sql/include/setup.sql
\i sql/include/groups.sql

-- A group's jobs run in order, one at a time, concurrently with other groups and ungrouped jobs.
SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '1 h');
SELECT count(*) FROM jobq.enqueue_many('work', '["a1", "a2", "a3", "b1", "b2", "free", "c1"]',
	group_keys => '{a,a,a,b,b,NULL,c}');
SELECT * FROM groups;
SELECT * FROM jobs;
SELECT * FROM counts;
SELECT string_agg(job, ' ' ORDER BY job) FROM (SELECT take('work') AS job FROM generate_series(1, 5) n) t;
SELECT * FROM groups;
SELECT done('a1');
SELECT take('work'), take('work');
SELECT done('b1'), done('a2');
SELECT take('work', 10);
SELECT done(job) FROM unnest('{a3,b2,c1,free}'::text[]) job;
-- An empty group leaves no rows behind.
SELECT * FROM groups;
SELECT * FROM left_over;
SELECT * FROM counts;
-- A grouped job supports the same fields and lease functions as any other job.
SELECT jobq.enqueue('work', '"told"', 'mail', 7, group_key => 'told', headers => '{"h": 1}') AS job \gset
SELECT token, job_id = :job AS it, group_key, name, priority, attempt, headers
	FROM jobq.dequeue('work', worker => 'w') \gset
SELECT :'it' AS it, :'group_key' AS group_key, :'name' AS name, :'priority' AS priority,
	:'attempt' AS attempt, :'headers' AS headers;
SELECT state, group_key, worker, attempt FROM jobq.job(:job);
SELECT jobq.extend(:job, :token), jobq.progress(:job, :token, '1'), jobq.assert_lease(:job, :token);
SELECT jobq.complete(:job, :token, '"result"'), jobq.complete(:job, :token);
SELECT state, group_key, worker, result, progress FROM jobq.job(:job);
SELECT outcome(format('SELECT jobq.%s(%s, %s)', call, :job, :token))
	FROM unnest('{fail,release,extend,assert_lease}'::text[]) call;
SELECT outcome(format('SELECT jobq.complete(%s, %s)', :job, :token + 1));
SELECT * FROM jobq.verify();

-- A group yields one job per dequeue by default. With group_batch, consecutive jobs share a lease.
SELECT jobq.create_queue('batch');
SELECT count(*)
	FROM jobq.enqueue_many('batch', (SELECT jsonb_agg('A' || n) FROM generate_series(1, 10) n),
		group_keys => (SELECT array_agg('a'::text) FROM generate_series(1, 10) n));
SELECT take('batch', 10), take('batch', 10);
SELECT done('A1');
SELECT take('batch', 10, 4);
SELECT count(*) AS leases, min(cardinality(job_ids)) AS jobs,
		bool_and(group_seqs[1] < group_seqs[2] AND group_seqs[2] < group_seqs[3]
			AND group_seqs[3] < group_seqs[4]) AS in_order
	FROM jobq_internal.lease;
SELECT * FROM groups;
-- Jobs in a group lease must be finished in order.
SELECT outcome($$SELECT done('A3')$$);
SELECT outcome($$SELECT failed('A4')$$);
SELECT outcome($$SELECT released('A5')$$);
SELECT done('A2'), extended('A4'), done('A2');
SELECT outcome($$SELECT done('A4')$$);
SELECT job, attempt, state FROM jobs WHERE queue = 'batch' AND state = 'active';
SELECT done('A3'), done('A4');
SELECT take('batch', 10) AS not_before_the_last;
SELECT done('A5');
-- A group lease is limited by max_jobs, group_batch and the size of the backlog.
SELECT take('batch', 2, 64);
SELECT done('A6'), done('A7');
SELECT count(*) FROM jobq.enqueue_many('batch', '["B1", "B2", "B3", "u1", "u2"]', group_keys => '{b,b,b,NULL,NULL}');
SELECT take('batch', 10, 2);
SELECT done('A8'), done('A9');
SELECT done('B1'), done('B2'), done('u1'), done('u2');
SELECT take('batch', 100, 64);
SELECT done('A10'), done('B3');
-- complete_many() finishes a group's jobs in group order, whatever the array order. Jobs behind an
-- unfinished one get out_of_order.
SELECT count(*) FROM jobq.enqueue_many('batch', '["C1", "C2", "C3", "C4", "D1", "D2"]', group_keys => '{c,c,c,c,d,d}');
SELECT take('batch', 10, 4);
SELECT h.job, s.status
	FROM jobq.complete_many((SELECT array_agg(job_id ORDER BY n DESC)
				FROM hand WHERE job IN ('C1', 'C2', 'C4', 'D2')),
			(SELECT array_agg(token ORDER BY n DESC)
				FROM hand WHERE job IN ('C1', 'C2', 'C4', 'D2'))) s
		JOIN hand h USING (job_id)
	ORDER BY 1;
SELECT job, state FROM jobs WHERE queue = 'batch' AND job ~ '^[CD]' ORDER BY 1;
SELECT h.job, s.status FROM jobq.complete_many((SELECT array_agg(job_id ORDER BY n DESC) FROM hand WHERE job ~ '^[CD]'),
	(SELECT array_agg(token ORDER BY n DESC) FROM hand WHERE job ~ '^[CD]')) s JOIN hand h USING (job_id) ORDER BY 1;
SELECT h.job, s.status FROM jobq.complete_many((SELECT array_agg(job_id ORDER BY n DESC) FROM hand WHERE job ~ '^[CD]'),
	(SELECT array_agg(token ORDER BY n DESC) FROM hand WHERE job ~ '^[CD]')) s JOIN hand h USING (job_id) ORDER BY 1;
SELECT * FROM left_over;
-- complete_and_dequeue() prefers another waiting group. If there is none, it continues the same
-- group under a new lease.
SELECT count(*) FROM jobq.enqueue_many('batch', '["E1", "F1", "E2", "E3", "E4"]', group_keys => '{e,f,e,e,e}');
SELECT payload, job_id, token FROM jobq.complete_and_dequeue(NULL, NULL, 'batch') \gset
SELECT payload, job_id, token > :token AS newer, token
	FROM jobq.complete_and_dequeue(:job_id, :token, 'batch', group_batch => 2) \gset
SELECT :'payload' AS payload, :'newer' AS newer;
SELECT min(payload::text) AS first, min(job_id) AS job_id, max(job_id) AS last_id,
		min(token) AS token, count(*)
	FROM jobq.complete_and_dequeue(:job_id, :token, 'batch', max_jobs => 10, group_batch => 2) \gset
SELECT :'first' AS first, :'count' AS count;
SELECT outcome(format('SELECT count(*) FROM jobq.complete_and_dequeue(%s, %s, ''batch'')', :last_id, :token));
-- The group yields no further jobs until every job in its lease has finished.
SELECT payload FROM jobq.complete_and_dequeue(:job_id, :token, 'batch');
SELECT payload, job_id, token > :token AS newer, token FROM jobq.complete_and_dequeue(:last_id, :token, 'batch') \gset
SELECT :'payload' AS payload, :'newer' AS newer;
SELECT group_key, state, jobs FROM groups;
SELECT outcome(format('SELECT jobq.complete(%s, %s)', :last_id, :token));
SELECT payload FROM jobq.complete_and_dequeue(:job_id, :token, 'batch');
SELECT * FROM left_over;
SELECT n, outcome('SELECT count(*) FROM jobq.dequeue(''batch'', group_batch => ' || n || ')')
	FROM unnest('{0,-1,65,"NULL",64}'::text[]) n;

-- However many jobs a group has, it has only one ticket and one place in line. The group that has
-- waited longest goes first.
SELECT jobq.create_queue('turns');
SELECT count(*)
	FROM jobq.enqueue_many('turns', (SELECT jsonb_agg('big' || n) FROM generate_series(1, 1000) n),
		group_keys => (SELECT array_agg('big'::text) FROM generate_series(1, 1000) n));
SELECT count(*) FROM jobq.enqueue_many('turns', '["x1", "x2", "y1"]', group_keys => '{x,x,y}');
SELECT count(*) FROM jobq.enqueue_many('turns', '["big1001"]', group_keys => '{big}');
SELECT count(*) AS tickets FROM jobq_internal.ready WHERE group_id > 0;
SELECT group_key, state, jobs FROM groups WHERE queue = 'turns' ORDER BY 1;
DO $$
DECLARE
	job record;
	came text[];
BEGIN
	FOR n IN 1 .. 7 LOOP
		SELECT * INTO STRICT job FROM jobq.dequeue('turns');
		came := came || (job.payload #>> '{}');
		PERFORM jobq.complete(job.job_id, job.token);
		COMMIT;
	END LOOP;
	RAISE NOTICE '%', came;
END
$$;
SELECT jobq.drop_queue('turns', force => true);
SELECT * FROM left_over;

-- A group has the priority of its first job. Priorities do not reorder jobs within a group.
SELECT jobq.create_queue('prio');
SELECT jobq.enqueue('prio', to_jsonb(job), priority => priority, group_key => left(job, 1)) > 0 AS job
	FROM (VALUES ('a1', 50), ('a2', 10), ('b1', 20), ('b2', 60), ('c1', 55)) j (job, priority);
SELECT jobq.enqueue('prio', '"free"', priority => 30) > 0 AS job;
CALL drain('prio', NULL);

-- An uncommitted job is visible to its own transaction, but only joins its group at commit.
BEGIN;
SELECT jobq.enqueue('work', '"own"', group_key => 'own') AS job \gset
SELECT job, state, attempt, group_key FROM jobs WHERE job = 'own';
SELECT state FROM jobq.job(:job);
SELECT explanation(:job);
SELECT count(*) FROM jobq_internal.group_backlog;
SELECT take('work', 10);
SELECT * FROM jobq.verify();
COMMIT;
SELECT take('work', 10), done('own');
-- A grouped job can be cancelled, altered or deleted in the transaction that enqueued it.
BEGIN;
SELECT jobq.enqueue('work', '"one"', group_key => 'own') AS one,
	jobq.enqueue('work', '"two"', group_key => 'own') AS two,
	jobq.enqueue('work', '"three"', group_key => 'own') AS three,
	jobq.enqueue('work', '"four"', group_key => 'own') AS four \gset
SELECT jobq.cancel(:one), delete_jobs(ARRAY[:three]),
	jobq.alter_job(:two, run_at => now() + interval '1 h'), jobq.alter_job(:four, priority => 3);
SELECT job, state FROM jobs WHERE group_key = 'own' ORDER BY 1;
SELECT * FROM jobq.verify();
COMMIT;
SELECT j.job, j.state, p.priority, waits FROM jobs j JOIN jobq.jobs p ON p.payload = to_jsonb(j.job)
	WHERE j.group_key = 'own' AND j.job <> 'own' ORDER BY 1;
CALL drain('work', NULL);
SELECT jobq.cancel(:two);
SELECT * FROM left_over;

-- Enqueues that are rolled back to a savepoint are discarded, and the rest join in call order.
BEGIN;
SELECT jobq.enqueue('work', '"kept 1"', group_key => 's') > 0 AS job;
SAVEPOINT a;
SELECT jobq.enqueue('work', '"gone 1"', group_key => 's') > 0 AS job;
SELECT count(*) FROM jobq.enqueue_many('work', '["gone 2", "gone 3"]', group_keys => '{s,t}');
SAVEPOINT b;
SELECT jobq.enqueue('work', '"gone 4"', group_key => 's') > 0 AS job;
RELEASE b;
SELECT count(*) FROM jobs WHERE state = 'ready';
ROLLBACK TO a;
SELECT count(*) FROM jobs WHERE state = 'ready';
SELECT jobq.enqueue('work', '"kept 2"', group_key => 's') > 0 AS job;
SAVEPOINT c;
SELECT jobq.enqueue('work', '"kept 3"', group_key => 's') AS job \gset
RELEASE c;
SAVEPOINT d;
SELECT jobq.cancel(:job);
ROLLBACK TO d;
COMMIT;
SELECT group_key, state, jobs FROM groups;
CALL drain('work', NULL);
SELECT * FROM jobq.verify();

-- A delayed job joins its group when it becomes due, and does not block the group until then.
SELECT jobq.enqueue('work', '"d1"', group_key => 'd') > 0 AS job;
SELECT jobq.enqueue('work', '"d2"', group_key => 'd', delay => '1 h') AS later \gset
SELECT jobq.enqueue('work', '"d3"', group_key => 'd') > 0 AS job;
SELECT * FROM jobs WHERE queue = 'work' AND group_key = 'd';
SELECT explained('d2');
SELECT group_key, state, jobs FROM groups;
SELECT * FROM counts WHERE queue = 'work';
SELECT take('work'), done('d1');
SELECT run_now(ARRAY[:later]);
SELECT jobq.enqueue('work', '"d4"', group_key => 'd') > 0 AS job;
CALL drain('work', NULL);
-- A delayed job joins automatically at run_at, without run_now().
SELECT now() + interval '500 ms' AS due \gset
SELECT jobq.enqueue('work', '"due"', group_key => 'd', run_at => :'due') > 0 AS job;
SELECT * FROM groups WHERE clock_timestamp() < :'due';
SELECT take('work', wait => '30 s'), done('due');
-- enqueue_many()'s delay applies to grouped and ungrouped jobs alike.
SELECT count(*) FROM jobq.enqueue_many('work', '["e1", "e2", "e3"]', group_keys => '{e,f,NULL}', delay => '50 ms');
CALL becomes_true('SELECT count(*) = 3 FROM jobs WHERE queue = ''work'' AND state = ''ready''');
SELECT take('work', 3);
SELECT done('e1'), done('e2'), done('e3');
SELECT * FROM left_over;

-- Group keys are any 1 to 256 bytes of text. They are compared bytewise and scoped to their queue.
SELECT jobq.create_queue('names');
SELECT outcome($$SELECT jobq.enqueue('names', group_key => '')$$);
SELECT outcome($$SELECT jobq.enqueue('names', group_key => repeat('x', 257))$$);
SELECT outcome($$SELECT jobq.enqueue('names', group_key => repeat('ä', 129))$$);
SELECT outcome($$SELECT jobq.enqueue('names', group_key => repeat('x', 1000000))$$);
SELECT jobq.enqueue('names', to_jsonb(row_number() OVER ()), group_key => key) > 0 AS job
	FROM unnest(ARRAY['orders', 'Orders', 'orders ', ' ', '''', '"', 'a:b,c', E'a\nb', E'\t',
		E'\x01', 'ä', 'é', 'NULL', '%', repeat('x', 256), repeat('ä', 128), NULL]) key;
SELECT jobq.enqueue('names', '"again"', group_key => 'orders') > 0 AS job;
SELECT jobq.enqueue('work', '"elsewhere"', group_key => 'orders') > 0 AS job;
SELECT left(quote_literal(group_key), 20) AS key, octet_length(group_key) AS bytes, jobs
	FROM groups WHERE queue = 'names' ORDER BY group_key COLLATE "C";
SELECT count(DISTINCT token), count(DISTINCT group_key) FROM jobq.dequeue('names', 100);
SELECT take('names'), take('work'), done('elsewhere');
SELECT jobq.complete(j.job_id, l.token) FROM jobq.jobs j, jobq_internal.lease l
	WHERE j.job_id = ANY (l.job_ids) AND j.group_key = 'orders';
CALL drain('names', NULL);
SELECT jobq.drop_queue('names', force => true);
SELECT * FROM left_over;

-- group_keys needs one element per payload, where NULL means ungrouped.
SELECT outcome('SELECT count(*) FROM jobq.enqueue_many(''work'', ' || args || ')')
	FROM unnest(ARRAY[$$'[1, 2]', group_keys => '{a}'$$, $$'[1]', group_keys => '{}'$$,
		$$'[1]', group_keys => '{a,b}'$$, $$'[1, 2]', group_keys => '{{a,b}}'$$,
		$$'[1]', group_keys => '{""}'$$, $$'[1, 2]', group_keys => ARRAY['a', repeat('x', 257)]$$,
		$$'[]', group_keys => '{}'$$, $$'[]', group_keys => '{a}'$$,
		$$'[]', group_keys => NULL$$]) args;
SELECT count(*) FROM jobq.jobs WHERE state = 'ready';
SELECT ord, status FROM jobq.enqueue_many('work', '["m1", "m2", "m3", "m4"]', group_keys => '{m,NULL,m,n}');
SELECT take('work', 10, 10);
SELECT done(job) FROM unnest('{m1,m3,m2,m4}'::text[]) job;
-- A failed enqueue_many() adds nothing to the group.
SELECT jobq.alter_queue('work', max_payload_bytes => 100);
SELECT ord, status FROM jobq.enqueue_many('work', jsonb_build_array('m1', repeat('x', 100), 'm3'),
	group_keys => '{m,m,m}');
CALL drain('work', NULL);
SELECT jobq.alter_queue('work', reset => '{max_payload_bytes}');
-- Each group's order is preserved when enqueue_many() needs several insert batches.
SELECT count(*)
	FROM jobq.enqueue_many('work', (SELECT jsonb_agg(n) FROM generate_series(1, 2000) n),
		group_keys => (SELECT array_agg('g' || n % 300) FROM generate_series(1, 2000) n));
SELECT count(*), min(jobs), max(jobs) FROM groups;
CREATE TEMP TABLE came (n serial, job int, group_key text);
DO $$
DECLARE
	took int;
BEGIN
	LOOP
		WITH d AS MATERIALIZED (
					SELECT * FROM jobq.dequeue('work', 500, group_batch => 2) WITH ORDINALITY),
				t AS (INSERT INTO came (job, group_key)
					SELECT payload::int, group_key FROM d ORDER BY ordinality)
			SELECT count(*) INTO took
			FROM (SELECT array_agg(job_id ORDER BY ordinality) AS ids,
						array_agg(token ORDER BY ordinality) AS tokens
					FROM d) a,
				jobq.complete_many(ids, tokens);
		EXIT WHEN took = 0;
		COMMIT;
	END LOOP;
END
$$;
SELECT count(*), count(DISTINCT job), bool_and(in_order) AS in_order
	FROM (SELECT job, job > lag(job, 1, 0) OVER (PARTITION BY group_key ORDER BY n) AS in_order FROM came) c;
SELECT * FROM left_over;
SELECT * FROM jobq.verify();

-- Grouped jobs can be enqueued and finished at any isolation level.
SELECT count(*) FROM jobq.enqueue_many('work', '["i1", "i2", "i3"]', group_keys => '{i,i,i}');
SELECT take('work');
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT count(*) FROM jobq.jobs WHERE state = 'ready';
SELECT done('i1');
SELECT jobq.enqueue('work', '"i4"', group_key => 'i') > 0 AS job;
COMMIT;
SELECT take('work');
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT count(*) FROM jobq.jobs WHERE state = 'ready';
SELECT jobq.enqueue('work', '"i5"', group_key => 'i') > 0 AS job;
SELECT failed('i2', '0');
COMMIT;
CALL drain('work', NULL);
-- Groups cannot be modified in a read-only transaction.
BEGIN READ ONLY;
SELECT outcome($$SELECT jobq.enqueue('work', group_key => 'i')$$);
SELECT outcome($$SELECT jobq.pause_group('work', 'i')$$);
COMMIT;

-- A transaction that has modified a group cannot be prepared, and is rolled back.
BEGIN;
SELECT jobq.enqueue('work', '"p1"', group_key => 'p') > 0 AS job;
PREPARE TRANSACTION 'regress_jobq_groups';
SELECT count(*) FROM jobq.enqueue_many('work', '["p2", "p3", "p4", "p5"]', group_keys => '{p,p,p,q}', priority => 5);
SELECT take('work', 1);
BEGIN;
SELECT done('p2');
PREPARE TRANSACTION 'regress_jobq_groups';
BEGIN;
SELECT failed('p2');
PREPARE TRANSACTION 'regress_jobq_groups';
BEGIN;
SELECT released('p2');
PREPARE TRANSACTION 'regress_jobq_groups';
BEGIN;
SELECT jobq.cancel(id('p3'));
PREPARE TRANSACTION 'regress_jobq_groups';
BEGIN;
SELECT jobq.pause_group('work', 'p');
PREPARE TRANSACTION 'regress_jobq_groups';
SELECT * FROM groups;
SELECT done('p2');
SELECT take('work', 2);
SELECT done('p3'), done('p5');
SELECT take('work'), done('p4');

-- A queue can be purged, renamed and dropped with its groups.
SELECT jobq.create_queue('gone');
SELECT count(*) FROM jobq.enqueue_many('gone', '["q1", "q2", "r1", "s1", "s2"]', group_keys => '{q,q,r,s,s}');
SELECT jobq.enqueue('gone', '"free"', priority => 1) > 0 AS job;
SELECT jobq.enqueue('gone', '"q3"', group_key => 'q', delay => '1 h') > 0 AS job;
SELECT take('gone', 2);
SELECT jobq.rename_queue('gone', 'renamed');
SELECT group_key, state, jobs FROM groups WHERE queue = 'renamed' ORDER BY 1;
-- Purging leaves active jobs alone.
SELECT jobq.purge_queue('renamed', '{ready}');
SELECT group_key, state, jobs FROM groups WHERE queue = 'renamed' ORDER BY 1;
SELECT job, state FROM jobs WHERE queue = 'renamed';
SELECT jobq.purge_queue('renamed', '{delayed}');
SELECT * FROM jobq.verify();
SELECT outcome($$SELECT jobq.drop_queue('renamed')$$);
SELECT done('q1'), done('free');
SELECT * FROM left_over;
-- Dropping a queue deletes its groups, whatever their state.
SELECT count(*) FROM jobq.enqueue_many('renamed', '["q4", "q5", "r4", "s4", "s5", "t4"]',
	group_keys => '{q,q,r,s,s,t}');
SELECT jobq.pause_group('renamed', 'r'), jobq.alter_group('renamed', 'z', weight => 2);
SELECT take('renamed'), released('q4', '1 h');
SELECT take('renamed');
SELECT group_key, state, jobs FROM groups WHERE queue = 'renamed' ORDER BY 1;
SELECT jobq.drop_queue('renamed', force => true);
SELECT * FROM left_over;
SELECT count(*) FROM jobq_internal.group_setting;
SELECT outcome($$SELECT done('s4')$$);
-- Purging also empties paused and waiting groups, but keeps their settings.
SELECT jobq.create_queue('swept');
SELECT count(*) FROM jobq.enqueue_many('swept', '["u1", "u2", "v1", "w1"]', group_keys => '{u,u,v,w}');
SELECT jobq.pause_group('swept', 'v');
SELECT take('swept'), released('u1', '1 h');
SELECT group_key, state, jobs, waits, blocked_reason FROM groups ORDER BY 1;
SELECT jobq.purge_queue('swept');
SELECT group_key, state, jobs, waits, blocked_reason FROM groups ORDER BY 1;
SELECT * FROM left_over;
SELECT ready, delayed FROM counts WHERE queue = 'swept';
SELECT jobq.drop_queue('swept');
SELECT count(*) FROM jobq_internal.group_setting;
-- If one transaction enqueues to a queue, drops it and recreates it, the old job does not end up in
-- the new queue.
BEGIN;
SELECT jobq.create_queue('gone');
SELECT jobq.enqueue('gone', group_key => 'g') > 0 AS job;
SELECT jobq.drop_queue('gone', force => true);
SELECT jobq.create_queue('gone');
SELECT jobq.enqueue('gone', '"new"', group_key => 'g') > 0 AS job;
COMMIT;
CALL drain('gone', NULL);
-- A paused queue delivers no grouped jobs.
SELECT jobq.enqueue('gone', '"paused"', group_key => 'g') > 0 AS job;
SELECT jobq.pause_queue('gone');
SELECT take('gone'), explained('paused');
SELECT jobq.resume_queue('gone');
CALL drain('gone', NULL);

SELECT * FROM left_over;
SELECT * FROM jobq.verify();
