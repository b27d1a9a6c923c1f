-- dequeue: what it returns, and how long the lease lasts.
\i sql/include/setup.sql

SELECT jobq.create_queue('work');

-- On an empty queue, dequeue() immediately returns no rows.
SELECT count(*) FROM jobq.dequeue('work');
SELECT count(*) FROM jobq.dequeue('work', 10000);

-- dequeue() returns the job's content, token and lease, and marks the job active.
SELECT jobq.enqueue('work', '{"n": 1}',
	name => 'add', priority => 7, headers => '{"trace": "x"}', max_attempts => 5) AS job \gset
SELECT job_id = :job AS it, token > 0 AS token, name, payload, headers, priority, attempt, max_attempts, group_key,
	enqueued_at BETWEEN now() - interval '1 min' AND clock_timestamp() AS enqueued,
	lease_expires_at BETWEEN now() + interval '30 s' AND clock_timestamp() + interval '30 s' AS leased_30_s, deadline_at
	FROM jobq.dequeue('work', worker => 'w1');
SELECT state, attempt, worker, started_at <= clock_timestamp() AS started,
		lease_expires_at > now() AS leased
	FROM jobq.job(:job);
SELECT worker, queue, leases, jobs, expired FROM jobq.workers;
SELECT ready, active FROM jobq.queues WHERE queue = 'work';
-- An active job cannot be dequeued again.
SELECT count(*) FROM jobq.dequeue('work', 10);

-- dequeue() returns up to max_jobs jobs in order, and leaves the rest available.
SELECT jobq.create_queue('batch');
SELECT count(*) FROM jobq.enqueue_many('batch', (SELECT jsonb_agg(n) FROM generate_series(1, 105) n));
CREATE TEMP TABLE taken AS SELECT row_number() OVER () AS n, * FROM jobq.dequeue('batch', 100);
SELECT count(*), bool_and(payload = to_jsonb(n)) AS in_order FROM taken;
-- Up to 64 jobs share a lease, and later leases have higher tokens.
SELECT token - min(token) OVER () < 100 AS near, count(*) FROM taken GROUP BY token ORDER BY token;
SELECT status, count(*)
	FROM jobq.complete_many((SELECT array_agg(job_id) FROM taken),
		(SELECT array_agg(token) FROM taken))
	GROUP BY status;
SELECT ready, active, completed_total FROM jobq.queues WHERE queue = 'batch';
SELECT payload FROM jobq.dequeue('batch', 100);
SELECT count(*) FROM jobq.dequeue('batch', 100);

-- max_jobs defaults to 1. NULL means the default, not "unlimited".
SELECT count(*) FROM jobq.enqueue_many('work', '[1, 2, 3]');
SELECT count(*) FROM jobq.dequeue('work', NULL);
SELECT count(*) FROM jobq.dequeue('work', max_jobs => 1);
SELECT outcome('SELECT count(*) FROM jobq.dequeue(''work'', ' || n || ')')
	FROM unnest('{0,-1,10001,1000000000,-2147483648}'::int[]) n;
SELECT count(*) FROM jobq.dequeue('work', 10000);

-- An omitted or NULL lease uses the queue's setting. Valid durations are 1 ms to 30 days.
SELECT jobq.create_queue('lease', lease => '5 min');
SELECT count(*) FROM jobq.enqueue_many('lease', '[1, 2, 3, 4]');
SELECT lease_expires_at - now() BETWEEN '5 min' AND '5 min 10 s' AS queues_own FROM jobq.dequeue('lease');
SELECT lease_expires_at - now() BETWEEN '5 min' AND '5 min 10 s' AS queues_own
	FROM jobq.dequeue('lease', lease => NULL);
SELECT lease_expires_at - now() BETWEEN '1 h' AND '1 h 10 s' AS given FROM jobq.dequeue('lease', lease => '1 h');
SELECT outcome(format('SELECT count(*) FROM jobq.dequeue(''lease'', lease => %L)', l))
	FROM unnest(ARRAY['0', '-1 s', '0.9 ms', '31 days', '1000000 years', '1 month 1 us']) l;
SELECT lease_expires_at - now() BETWEEN '30 days' AND '30 days 10 s' AS given
	FROM jobq.dequeue('lease', lease => '1 month');

-- Check validation of the remaining arguments.
SELECT outcome('SELECT count(*) FROM jobq.dequeue(' || args || ')')
	FROM unnest(ARRAY['NULL', $$'no such'$$, $$'WORK'$$, $$'work', worker => ''$$,
		$$'work', worker => repeat('x', 257)$$, $$'work', wait => '-1 s'$$,
		$$'work', wait => '25 h'$$, $$'work', group_batch => 0$$, $$'work', group_batch => 65$$,
		$$'work', group_batch => NULL, wait => NULL, worker => NULL$$]) args;

-- The lease counts from the moment of the call, not from the start of the transaction.
SELECT jobq.create_queue('slow');
SELECT jobq.enqueue('slow') > 0 AS job;
BEGIN;
SELECT pg_sleep(0.3) \g /dev/null
SELECT lease_expires_at - interval '1 min' >= now() + interval '0.3 s' AS real_time
	FROM jobq.dequeue('slow', lease => '1 min');
COMMIT;
SELECT jobq.enqueue('slow') AS job \gset
SELECT count(*) FROM jobq.dequeue('slow');
SELECT started_at >= enqueued_at AS after, started_at - enqueued_at < '10 s' AS real_time FROM jobq.job(:job);

-- A lease never extends past the job's timeout, so jobs with different timeouts get separate
-- leases.
SELECT jobq.create_queue('limited', timeout => '1 h');
SELECT count(*) FROM jobq.enqueue_many('limited', '[1, 2]');
SELECT count(*) FROM jobq.enqueue_many('limited', '[3, 4]', timeout => '10 s');
SELECT payload, deadline_at - now() BETWEEN '1 h' AND '1 h 10 s' AS queues_own,
		deadline_at - now() BETWEEN '10 s' AND '20 s' AS jobs_own,
		lease_expires_at = deadline_at AS lease_cut, dense_rank() OVER (ORDER BY token) AS lease
	FROM jobq.dequeue('limited', 10, lease => '1 min') ORDER BY payload;

-- After a lease expires, another worker gets the job with a higher token, and the old token is
-- rejected.
SELECT jobq.create_queue('race', backoff => 'fixed', backoff_base => '0');
SELECT jobq.enqueue('race', '{"n": 1}') AS job \gset
SELECT token AS old FROM jobq.dequeue('race', lease => '1 ms', worker => 'a') \gset
SELECT token AS new, token > :old AS greater, attempt, job_id = :job AS it
	FROM jobq.dequeue('race', worker => 'b', wait => '30 s') \gset
SELECT :'greater' AS greater, :'attempt' AS attempt, :'it' AS it;
SELECT outcome(format('SELECT jobq.complete(%s, %s)', :job, :old));
SELECT outcome(format('SELECT jobq.extend(%s, %s)', :job, :old));
SELECT outcome(format('SELECT jobq.fail(%s, %s, ''late'')', :job, :old));
SELECT outcome(format('SELECT jobq.fail(%s, %s, ''late'', retry => false)', :job, :old));
SELECT outcome(format('SELECT jobq.release(%s, %s)', :job, :old));
SELECT outcome(format('SELECT jobq.progress(%s, %s, ''1'')', :job, :old));
SELECT outcome(format('SELECT jobq.assert_lease(%s, %s)', :job, :old));
SELECT s.status FROM jobq.complete_many(ARRAY[:job], ARRAY[:old]) s;
-- The rejected calls did not affect the new worker's lease, the attempt count or the queue
-- counters.
SELECT state, attempt, worker, last_error, progress, lease_expires_at > now() AS leased FROM jobq.job(:job);
SELECT ready, delayed, active, dead, completed_total, failed_total, retried_total,
		expired_leases_total
	FROM jobq.queues WHERE queue = 'race';
SELECT jobq.complete(:job, :new);
SELECT state, attempt, worker, failures -> 0 ->> 'error' AS first_error FROM jobq.job(:job);

-- Once the server has reclaimed an expired lease, the worker cannot extend it but can still
-- complete the job.
SELECT jobq.enqueue('race', '{"n": 2}') AS job \gset
SELECT token FROM jobq.dequeue('race', lease => '1 ms') \gset
CALL becomes_true(format('SELECT state = ''ready'' FROM jobq.job(%s)', :job));
SELECT outcome(format('SELECT jobq.extend(%s, %s)', :job, :token));
SELECT outcome(format('SELECT jobq.complete(%s, %s)', :job, :token));
SELECT state, attempt FROM jobq.job(:job);
SELECT count(*) FROM jobq.dequeue('race');

-- Reusing a worker name does not revive that worker's old leases.
SELECT jobq.enqueue('race', '{"n": 3}') > 0 AS job;
SELECT token FROM jobq.dequeue('race', lease => '1 ms', worker => 'a') \gset
SELECT payload, attempt, token > :token AS new_token
	FROM jobq.dequeue('race', lease => '1 h', worker => 'a', wait => '30 s');

-- If the lease expires on the last attempt, the job dies with the reason "lease_expired" and is
-- counted once.
SELECT jobq.create_queue('mortal', max_attempts => 1);
SELECT jobq.enqueue('mortal', '{"n": 1}') AS job \gset
SELECT count(*) FROM jobq.dequeue('mortal', lease => '1 ms', worker => 'gone');
CALL becomes_true('SELECT count(*) > 0 FROM jobq.dead_letters WHERE queue = ''mortal''');
SELECT job_id = :job AS it, reason, last_error, attempt, payload FROM jobq.dead_letters WHERE queue = 'mortal';
SELECT ready, active, dead, dead_total, failed_total, retried_total, expired_leases_total
	FROM jobq.queues WHERE queue = 'mortal';
SELECT count(*) FROM jobq.dequeue('mortal');

-- A transaction can see the jobs that it enqueued, but they cannot be dequeued until it commits.
BEGIN;
SELECT jobq.enqueue('work', '{"own": true}') AS job \gset
SELECT count(*) FROM jobq.dequeue('work', 10);
SELECT state, payload FROM jobq.jobs WHERE job_id = :job;
SELECT count(*) FROM jobq.dequeue('work', 10, wait => '10 ms');
COMMIT;
SELECT job_id = :job AS it, payload FROM jobq.dequeue('work', 10);

-- Dequeueing requires a writable READ COMMITTED transaction, and otherwise fails without waiting or
-- side effects.
SELECT jobq.enqueue('work', '{"iso": true}') AS job \gset
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT outcome($$SELECT count(*) FROM jobq.dequeue('work', wait => '1 h')$$);
SELECT outcome($$SELECT count(*) FROM jobq.complete_and_dequeue(NULL, NULL, 'work', wait => '1 h')$$);
COMMIT;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT outcome($$SELECT count(*) FROM jobq.dequeue('work')$$);
COMMIT;
BEGIN READ ONLY;
SELECT outcome($$SELECT count(*) FROM jobq.dequeue('work')$$);
COMMIT;
SELECT state, attempt FROM jobq.job(:job);
SELECT job_id = :job AS it FROM jobq.dequeue('work');

-- Tokens increase with every lease, across all queues.
SELECT count(*) FROM jobq.enqueue_many('work', '[1, 2, 3]');
SELECT count(*) FROM jobq.enqueue_many('batch', '[1, 2, 3]');
CREATE TEMP TABLE tokens (n serial, token bigint);
INSERT INTO tokens (token) SELECT token FROM jobq.dequeue('work');
INSERT INTO tokens (token) SELECT token FROM jobq.dequeue('batch');
INSERT INTO tokens (token) SELECT token FROM jobq.dequeue('work', 2);
INSERT INTO tokens (token) SELECT token FROM jobq.dequeue('batch', 2);
SELECT count(*), count(DISTINCT token), bool_and(grows) AS grows
	FROM (SELECT token, token >= lag(token, 1, 0::bigint) OVER (ORDER BY n) AS grows FROM tokens) t;

-- Jobs are claimed even if the surrounding query filters out their rows.
SELECT jobq.create_queue('sub');
SELECT count(*) FROM jobq.enqueue_many('sub', '[1, 2, 3]');
SELECT payload FROM jobq.dequeue('sub', 2) WHERE payload = '2';
SELECT ready, active FROM jobq.queues WHERE queue = 'sub';
SELECT payload FROM jobq.dequeue('sub', 3) LIMIT 1;
SELECT d.payload FROM generate_series(1, 3) g, LATERAL jobq.dequeue('sub', g) d;

-- complete_and_dequeue() completes one job and claims the next in a single transaction.
SELECT jobq.create_queue('chain');
SELECT count(*) FROM jobq.enqueue_many('chain', '[1, 2, 3, 4]');
SELECT job_id AS job, token, payload FROM jobq.complete_and_dequeue(NULL, NULL, 'chain', worker => 'w') \gset
SELECT :'payload' AS payload;
SELECT job_id AS next, token AS next_token, payload
	FROM jobq.complete_and_dequeue(:job, :token, 'chain', '{"done": 1}', worker => 'w') \gset
SELECT :'payload' AS payload;
SELECT state, result FROM jobq.job(:job);
SELECT ready, active, completed_total FROM jobq.queues WHERE queue = 'chain';
-- If the job was already completed, the call still returns the next job.
SELECT payload FROM jobq.complete_and_dequeue(:job, :token, 'chain');
-- A lost lease raises an error, and no job is claimed.
SELECT outcome(format('SELECT count(*) FROM jobq.complete_and_dequeue(%s, %s, ''chain'')', :job, :next_token));
SELECT ready, active, completed_total FROM jobq.queues WHERE queue = 'chain';
-- With an oversized result, nothing is completed or claimed.
SELECT jobq.alter_queue('chain', max_payload_bytes => 100);
SELECT outcome(format(
	'SELECT count(*) FROM jobq.complete_and_dequeue(%s, %s, ''chain'', to_jsonb(repeat(''x'', 100)))',
	:next, :next_token));
SELECT ready, active, completed_total FROM jobq.queues WHERE queue = 'chain';
-- The call can request several jobs, find none, or dequeue from a different queue.
SELECT payload FROM jobq.complete_and_dequeue(:next, :next_token, 'chain', max_jobs => 10, lease => '1 h') ORDER BY 1;
SELECT count(*) FROM jobq.complete_and_dequeue(NULL, NULL, 'chain');
SELECT jobq.enqueue('work') > 0 AS job;
SELECT job_id AS job, token FROM jobq.dequeue('work') \gset
SELECT count(*) FROM jobq.complete_and_dequeue(:job, :token, 'chain', wait => '1 h');
SELECT state FROM jobq.job(:job);
SELECT outcome('SELECT count(*) FROM jobq.complete_and_dequeue(' || args || ')')
	FROM unnest(ARRAY['NULL, NULL, NULL', $$NULL, NULL, 'no such'$$, $$NULL, 1, 'chain'$$,
		$$1, NULL, 'chain'$$, $$NULL, NULL, 'chain', max_jobs => 0$$,
		$$NULL, NULL, 'chain', lease => '0'$$]) args;

SELECT * FROM jobq.verify();
