-- Batches: a set of jobs, plus one job that runs after they have all finished. Covers open_batch,
-- enqueue's batch argument, and close_batch.
\i sql/include/setup.sql
\i sql/include/groups.sql
\i sql/include/dependencies.sql

SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s'), jobq.create_queue('back');
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');

-- The callback runs once the batch is closed and all members have completed. The batch ID is the
-- callback's job ID.
SELECT jobq.open_batch('back', '"batch"', name => 'callback', headers => '{"h": 1}') AS batch \gset
SELECT states(), waits();
SELECT jobq.enqueue('work', '"m1"', batch => :batch) > 0 AS job;
SELECT ord, job_id > 0 AS job, status FROM jobq.enqueue_many('work', '["m2", "m3"]', batch => :batch);
SELECT states(), waits();
SELECT explained('batch');
SELECT queue, pending, ready FROM pending;
SELECT take('work', 10), done('m2');
SELECT jobq.close_batch(:batch), jobq.close_batch(:batch);
SELECT states(), waits();
SELECT explained('batch');
SELECT done('m1'), take('back'), done('m3');
SELECT states(), waits();
SELECT job_id = :batch AS the_batch, name, payload, headers, attempt, token AS t FROM jobq.dequeue('back') \gset
SELECT :'the_batch', :'name', :'payload', :'headers', jobq.close_batch(:batch);
SELECT jobq.complete(:batch, :t), jobq.close_batch(:batch);
SELECT * FROM pending;
-- An empty batch's callback runs as soon as the batch is closed.
SELECT jobq.open_batch('back', '"empty"') AS batch \gset
SELECT take('back'), jobq.close_batch(:batch);
SELECT take('back'), done('empty');
SELECT jobq.drop_queue('work', force => true), jobq.drop_queue('back', force => true),
	jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s'), jobq.create_queue('back');

-- A running member can add members to a closed batch, and they can depend on other members.
SELECT jobq.open_batch('back', '"batch"') AS batch \gset
SELECT jobq.enqueue('work', '"1"', batch => :batch) > 0, jobq.close_batch(:batch);
SELECT take('work');
BEGIN;
SELECT jobq.enqueue('work', '"1.1"', batch => :batch) > 0,
	jobq.enqueue('work', '"1.2"', batch => :batch, after => ids('1')) > 0;
SELECT done('1');
COMMIT;
SELECT states(), waits();
SELECT take('work', 10);
-- If a transaction completes a batch's last members, it can still add another before committing.
BEGIN;
SELECT done('1.1'), done('1.2');
SELECT jobq.enqueue('work', '"1.2.1"', batch => :batch) > 0 AS job;
COMMIT;
SELECT states(), waits();
SELECT take('work'), done('1.2.1'), take('back');
SELECT take('back');
-- Members cannot be added once the callback has stopped waiting.
SELECT outcome(format($$SELECT jobq.enqueue('work', '"late"', batch => %s)$$, :batch));
SELECT outcome(format($$SELECT count(*) FROM jobq.enqueue_many('work', '["late"]', batch => %s)$$, :batch));
SELECT outcome(format($$SELECT jobq.enqueue('work', '"late"', batch => %s, after => ids('1'))$$, :batch));
SELECT done('batch'), outcome(format($$SELECT jobq.enqueue('work', '"late"', batch => %s)$$, :batch));
-- Ordinary jobs and nonexistent IDs are not accepted as batches.
SELECT jobq.enqueue('work', '"plain"') > 0, jobq.enqueue('work', '"delayed"', delay => '1 h') > 0;
SELECT job, outcome(format($$SELECT jobq.enqueue('work', '"lost"', batch => %s)$$, id(job)))
	FROM unnest('{plain,delayed,1}'::text[]) job;
SELECT job, outcome(format('SELECT jobq.close_batch(%s)', id(job))) FROM unnest('{plain,delayed,1,batch}'::text[]) job;
SELECT batch, outcome(format($$SELECT jobq.enqueue('work', '"lost"', batch => %s)$$, batch))
	FROM unnest('{0,-1,1,9223372036854775807}'::bigint[]) batch;
SELECT batch, outcome(format('SELECT jobq.close_batch(%s)', batch))
	FROM unnest('{0,-1,1,9223372036854775807}'::bigint[]) batch;
SELECT outcome('SELECT jobq.close_batch(NULL)');
SELECT jobq.enqueue('work', '"none"', batch => NULL) > 0 AS job;
-- A job that is pending because of "after" behaves like a closed batch.
SELECT jobq.enqueue('work', '"pending"', after => ids('plain')) > 0 AS job;
SELECT outcome(format('SELECT jobq.close_batch(%s)', id('pending')));
SELECT outcome(format($$SELECT jobq.enqueue('work', '"more"', batch => %s) > 0$$, id('pending')));
SELECT states(), waits();
-- Batches reject the same invalid arguments as jobs with "after".
SELECT jobq.open_batch('back', '"batch 2"') AS batch \gset
SELECT args, outcome(format('SELECT jobq.enqueue(''work'', batch => %s, %s) > 0', :batch, args))
	FROM unnest(ARRAY[$$unique_key => 'u', on_conflict => 'replace'$$,
		$$after => '{9223372036854775807}'$$, $$after_dead => 'perhaps'$$]) args;
SELECT args, outcome('SELECT jobq.open_batch(' || args || ') > 0')
	FROM unnest(ARRAY[$$'no such'$$, 'NULL',
		$$'back', unique_key => 'u', on_conflict => 'replace'$$,
		$$'back', after_dead => 'perhaps'$$, $$'back', after_dead => NULL$$,
		$$'back', after => '{9223372036854775807}'$$, $$'back', batch => 9223372036854775807$$,
		$$'back', delay => '-1 s'$$, $$'back', priority => 32768$$]) args;
-- open_batch() has the same signature as enqueue().
SELECT pg_get_function_identity_arguments('jobq.open_batch'::regproc)
	= pg_get_function_identity_arguments('jobq.enqueue'::regproc) AS the_same;
SELECT jobq.drop_queue('work', force => true), jobq.drop_queue('back', force => true),
	jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s'), jobq.create_queue('back');

-- The batch's after_dead decides what happens to the callback when a member does not complete.
SELECT jobq.open_batch('back', to_jsonb(p), after_dead => p) > 0 AS job FROM unnest('{wait,cancel,run}'::text[]) p;
SELECT jobq.enqueue('work', to_jsonb(p || ' ' || n), batch => id(p), max_attempts => 1) > 0 AS job
	FROM unnest('{wait,cancel,run}'::text[]) p, generate_series(1, 5) n;
SELECT take('work', 20);
SELECT failed(p || ' 1'), done(p || ' 2') FROM unnest('{wait,cancel,run}'::text[]) p;
SELECT states('back'), waits();
-- With after_dead => 'cancel', the callback is cancelled only after the last member finishes. The
-- batch then rejects new members.
SELECT jobq.close_batch(id('cancel'));
SELECT states('back'), done_all('cancel 3', 'cancel 4', 'cancel 5');
SELECT outcome(format($$SELECT jobq.enqueue('work', '"lost"', batch => %s)$$, id('cancel'))),
	outcome(format('SELECT jobq.close_batch(%s)', id('cancel')));
SELECT jobq.cancel(id(p || ' 3')), released(p || ' 3') FROM unnest('{wait,run}'::text[]) p;
SELECT jobq.close_batch(id('wait')), jobq.close_batch(id('run'));
SELECT done_all('wait 4', 'run 4', 'wait 5', 'run 5');
SELECT states('back'), waits();
SELECT explained('wait');
-- With after_dead => 'run', the callback can find the failed members in the dependencies view.
SELECT take('back');
SELECT d.state, o.payload, o.last_error
	FROM jobq.dependencies d JOIN jobq.jobs j USING (job_id)
		LEFT JOIN jobq.jobs o ON o.job_id = d.on_job
	WHERE j.payload = '"run"' ORDER BY on_job;
SELECT failed('run', '0');
SELECT take('back'), waits();
SELECT done('run');
SELECT waits();
-- With after_dead => 'wait', a dead member can be redriven and completed. If a member was
-- cancelled, only run_now() can start the callback.
SELECT jobq.redrive('work', ids('wait 1'));
SELECT take('work'), done('wait 1');
SELECT states('back'), waits();
SELECT run_now(ids('wait'));
SELECT take('back'), done('wait'), waits();
SELECT jobq.drop_queue('work', force => true), jobq.drop_queue('back', force => true),
	jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s'), jobq.create_queue('back');

-- A member cannot depend on its own batch, directly or indirectly.
SELECT jobq.open_batch('back', '"b"') AS b \gset
SELECT outcome(format($$SELECT jobq.enqueue('work', '"self"', batch => %1$s, after => ARRAY[%1$s])$$, :b));
SELECT outcome(format($$SELECT count(*)
		FROM jobq.enqueue_many('work', '["self"]', batch => %1$s, after => ARRAY[%1$s])$$,
	:b));
SELECT outcome(format($$SELECT jobq.open_batch('work', '"self"', batch => %1$s, after => ARRAY[%1$s])$$, :b));
SELECT jobq.enqueue('work', '"x"', after => ids('b')) > 0, jobq.enqueue('work', '"y"', after => ids('x')) > 0;
SELECT outcome(format($$SELECT jobq.enqueue('work', '"self"', batch => %s, after => ids('x'))$$, :b));
SELECT outcome(format($$SELECT jobq.enqueue('work', '"self"', batch => %s, after => ids('y'))$$, :b));
SELECT jobq.open_batch('back', '"c"', after => ids('y')) AS c \gset
SELECT outcome(format($$SELECT jobq.enqueue('work', '"self"', batch => %s, after => ARRAY[%s])$$, :b, :c));
SELECT jobq.enqueue('work', '"z"', batch => :c, after => ids('x')) > 0 AS job;
-- Cycles through nested batches are rejected.
SELECT jobq.open_batch('back', '"d"', batch => :b) AS d \gset
SELECT outcome(format($$SELECT jobq.enqueue('work', '"self"', batch => %s, after => ARRAY[%s])$$, :d, :b));
SELECT outcome(format($$SELECT jobq.enqueue('work', '"self"', batch => %s, after => ids('y'))$$, :d));
SELECT states(), waits();
-- Cycles are detected among the transaction's own uncommitted jobs.
BEGIN;
SELECT jobq.open_batch('back', '"e"') AS e \gset
SELECT jobq.enqueue('work', '"v"', after => ids('e')) > 0, jobq.enqueue('work', '"w"', after => ids('v')) > 0;
SELECT outcome(format($$SELECT jobq.enqueue('work', '"self"', batch => %s, after => ids('w'))$$, :e));
COMMIT;
SELECT * FROM jobq.verify();
SELECT jobq.drop_queue('work', force => true), jobq.drop_queue('back', force => true),
	jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s'), jobq.create_queue('back');

-- A callback accepts the usual job options, and can depend on jobs outside its batch.
SELECT jobq.enqueue('work', '"other"') > 0 AS job;
SELECT jobq.open_batch('back', '"later"', delay => '1 h') > 0,
	jobq.open_batch('back', '"past"', delay => '1 ms') > 0,
	jobq.open_batch('back', '"grouped"', group_key => 'g') > 0,
	jobq.open_batch('back', '"after other"', after => ids('other')) > 0;
SELECT jobq.open_batch('back', '"keyed"', unique_key => 'k') AS keyed \gset
SELECT jobq.open_batch('back', '"keyed 2"', unique_key => 'k', on_conflict => 'keep')
		= :keyed AS the_same,
	jobq.enqueue('back', '"keyed 3"', unique_key => 'k') = :keyed AS the_same;
SELECT outcome($$SELECT jobq.open_batch('back', '"keyed 2"', unique_key => 'k', on_conflict => 'error')$$);
SELECT payload, state, run_at > now() AS waits FROM jobq.jobs WHERE queue = 'back' ORDER BY job_id;
SELECT payload, jobq.close_batch(job_id) FROM jobq.jobs WHERE queue = 'back' ORDER BY job_id;
SELECT payload, state, run_at > now() AS waits FROM jobq.jobs WHERE queue = 'back' ORDER BY job_id;
-- A batch whose members have finished rejects new ones, even if its callback is still delayed.
SELECT jobq.close_batch(id('later'));
SELECT outcome(format($$SELECT jobq.enqueue('work', batch => %s)$$, id('later')));
SELECT * FROM groups;
SELECT take('work'), done('other');
SELECT take('back', 10), done_all('past', 'grouped', 'after other', 'keyed');
SELECT run_now(ids('later'));
SELECT take('back'), done('later');
-- A duplicate that is dropped by on_conflict => 'skip' does not join the batch.
SELECT jobq.enqueue('work', '"a"', unique_key => 'u') AS a \gset
SELECT jobq.open_batch('back', '"batch"') AS batch \gset
SELECT jobq.enqueue('work', '"b"', unique_key => 'u', on_conflict => 'skip', batch => :batch) IS NULL AS skipped;
SELECT ord, status, job_id = :a AS is_a
	FROM jobq.enqueue_many('work', '["c", "d", "e"]',
		unique_keys => '{u,v,v}', on_conflict => 'skip', batch => :batch);
SELECT waits();
-- Members can be grouped, delayed, expiring or in other queues.
SELECT jobq.enqueue('back', '"other queue"', batch => :batch) > 0,
	jobq.enqueue('work', '"in a group"', group_key => 'h', batch => :batch) > 0,
	jobq.enqueue('work', '"delayed"', delay => '1 h', batch => :batch) > 0,
	jobq.enqueue('work', '"expires"', expires_in => '50 ms', batch => :batch) > 0;
CALL becomes_true($$SELECT expired_total = 1 FROM jobq.queues WHERE queue = 'work'$$);
SELECT jobq.close_batch(:batch);
SELECT waits();
SELECT run_now(ids('delayed', 'batch'));
SELECT states(), waits();
SELECT jobq.drop_queue('work', force => true), jobq.drop_queue('back', force => true),
	jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s'), jobq.create_queue('back');
SELECT * FROM jobq.verify();

-- Remove, reschedule or start the callback while its batch is open. Only cancel() affects the
-- members.
SELECT jobq.open_batch('back', to_jsonb(n),
		expires_in => CASE n WHEN 'expires' THEN '50 ms' END::interval) > 0 AS job
	FROM unnest('{cancelled,deleted,purged,started,moved,expires}'::text[]) n;
SELECT jobq.enqueue('work', to_jsonb('m ' || n), batch => id(n)) > 0 AS job
	FROM unnest('{cancelled,deleted,purged,started,moved}'::text[]) n;
SELECT jobq.enqueue('work', to_jsonb('after ' || n), after => ids(n), after_dead => 'run') > 0 AS job
	FROM unnest('{cancelled,deleted,purged,started,moved}'::text[]) n;
CREATE TEMP TABLE gone AS SELECT payload #>> '{}' AS name, job_id FROM jobq.jobs WHERE queue = 'back';
CALL becomes_true($$SELECT expired_total = 1 FROM jobq.queues WHERE queue = 'back'$$);
SELECT jobq.cancel(id('cancelled')), delete_jobs(ids('deleted'));
CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.unresolved)');
SELECT run_now(ids('started')), jobq.alter_job(id('moved'), run_at => now() + interval '1 h', priority => 5);
SELECT states('back'), states('work'), waits();
SELECT name, outcome(format($$SELECT jobq.enqueue('work', batch => %s)$$, job_id)) AS add,
		outcome(format('SELECT jobq.close_batch(%s)', job_id)) AS close
	FROM gone WHERE name IN ('cancelled', 'deleted', 'started', 'expires') ORDER BY job_id;
SELECT jobq.close_batch(id('moved'));
SELECT take('work', 10), done('m moved'), done('m started');
SELECT states('back'), run_at > now() AS waits, priority FROM jobq.jobs WHERE payload = '"moved"';
SELECT jobq.purge_queue('back', '{pending}');
SELECT states('back'), waits();
SELECT name, outcome(format($$SELECT jobq.enqueue('work', batch => %s)$$, job_id)) AS add,
		outcome(format('SELECT jobq.close_batch(%s)', job_id)) AS close
	FROM gone WHERE name = 'purged';
SELECT done('m purged'), done('m deleted'), take('back', 10), done('started');
SELECT waits();
DROP TABLE gone;
SELECT jobq.drop_queue('work', force => true), jobq.drop_queue('back', force => true),
	jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s'), jobq.create_queue('back');
-- Dropping the members' queue triggers after_dead. Dropping the callback's queue leaves the members
-- runnable.
SELECT jobq.open_batch('back', to_jsonb(p), after_dead => p) > 0 AS job FROM unnest('{wait,cancel,run}'::text[]) p;
SELECT count(*) FROM (SELECT jobq.enqueue('work', to_jsonb('m ' || p), batch => id(p))
	FROM unnest('{wait,cancel,run}'::text[]) p) m;
SELECT jobq.close_batch(id(p)) FROM unnest('{wait,cancel,run}'::text[]) p;
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');
SELECT states(), waits();
SELECT jobq.enqueue('work', '"n"', batch => id('wait')) > 0 AS job;
SELECT jobq.drop_queue('back', force => true), jobq.create_queue('back');
SELECT states(), waits(), take('work'), done('n');
SELECT * FROM jobq.verify();

-- A large batch completes, whether its members were added in bulk or individually.
SELECT jobq.open_batch('back', '"big"') AS batch \gset
SELECT count(*) FROM jobq.enqueue_many('work', (SELECT jsonb_agg(n) FROM generate_series(1, 3000) n), batch => :batch);
SELECT count(*) FROM (SELECT jobq.enqueue('work', to_jsonb(n), batch => :batch) FROM generate_series(1, 200) n) m;
SELECT count(*) FROM jobq.enqueue_many('work', (SELECT jsonb_agg(n) FROM generate_series(1, 100) n),
	batch => :batch, group_keys => (SELECT array_agg('g' || n % 7) FROM generate_series(1, 100) n));
SELECT queue, pending, ready FROM pending;
SELECT count(*) FROM jobq.dependencies WHERE state <> 'completed';
CREATE PROCEDURE work_off(queue text, at_a_time int, INOUT n bigint DEFAULT 0) LANGUAGE plpgsql AS $$
DECLARE
	done bigint;
BEGIN
	LOOP
		SELECT count(*) INTO done
			FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens
					FROM jobq.dequeue(queue, at_a_time)) d,
				jobq.complete_many(d.ids, d.tokens);
		EXIT WHEN done = 0;
		n := n + done;
		COMMIT;
	END LOOP;
END
$$;
SELECT jobq.close_batch(:batch);
CALL work_off('work', 64);
SELECT count(*) FROM jobq.dependencies WHERE state <> 'completed';
SELECT take('back'), done('big');
SELECT queue, pending, ready, completed FROM pending;

-- The callback can read every member's result, including members that were added by another member,
-- redriven or replaced. The results survive a redrive of the callback.
SELECT jobq.create_queue('sums'), jobq.create_queue('parts', max_attempts => 1),
	jobq.create_queue('repair'), jobq.create_queue('sent', max_attempts => 1);
SELECT jobq.open_batch('sums', '"sum"', max_attempts => 1) AS batch \gset
SELECT jobq.enqueue('parts', '1', batch => :batch) > 0 AS one,
	jobq.enqueue('parts', '2', batch => :batch) AS two,
	jobq.enqueue('sent', '3', batch => :batch) > 0 AS three,
	jobq.enqueue('repair', '4', batch => :batch, unique_key => 'four') > 0 AS four \gset
SELECT jobq.close_batch(:batch),
	jobq.enqueue('repair', '5', unique_key => 'four', on_conflict => 'replace') > 0 AS replaced;
SELECT jobq.fail(job_id, token, 'x') FROM jobq.dequeue('sent');
SELECT CASE payload WHEN '1' THEN jobq.complete(job_id, token, '10')::text
		ELSE jobq.fail(job_id, token, 'x') END
	FROM jobq.dequeue('parts', 2);
SELECT jobq.redrive('parts', ARRAY[:two]);
BEGIN;
SELECT jobq.enqueue('parts', '6', batch => :batch) > 0 AS added, jobq.complete(job_id, token, '20')
	FROM jobq.dequeue('parts');
COMMIT;
SELECT jobq.complete(job_id, token, '60') FROM jobq.dequeue('parts');
SELECT jobq.redrive('sent');
SELECT jobq.complete(job_id, token, to_jsonb(payload::int * 10)) FROM jobq.dequeue_any('{repair,sent}', 2);
SELECT state, waits, result FROM jobq.dependencies WHERE job_id = :batch ORDER BY result;
SELECT jobq.fail(job_id, token, 'x') FROM jobq.dequeue('sums');
SELECT jobq.redrive('sums');
SELECT job_id AS job, token FROM jobq.dequeue('sums') \gset
-- The callback's worker cannot see results from queues that it has no access to.
CREATE ROLE regress_jobq_sums;
SELECT jobq.grant_queue(queue, 'regress_jobq_sums', '{consume}') FROM unnest('{sums,parts}'::text[]) queue;
SET ROLE regress_jobq_sums;
SELECT state, result FROM jobq.dependencies WHERE job_id = :job ORDER BY result;
SELECT jobq.complete(:job, :token);
RESET ROLE;
SELECT count(*) FROM jobq.dependencies WHERE job_id = :batch;
-- If a member dies because its lease expired, but its worker then completes it, the result is still
-- recorded for the callback.
SELECT jobq.open_batch('sums') AS late \gset
SELECT jobq.enqueue('parts', '7', batch => :late) AS seven \gset
SELECT job_id AS job, token FROM jobq.dequeue('parts', lease => '1 ms') \gset
CALL becomes_true('SELECT state = ''dead'' FROM jobq.job(' || :seven || ')');
SELECT jobq.complete(:job, :token, '70');
SELECT state, result FROM jobq.dependencies WHERE job_id = :late ORDER BY on_job;
SELECT jobq.drop_queue(queue, force => true) FROM unnest('{sums,parts,sent,repair}'::text[]) queue;
DROP OWNED BY regress_jobq_sums;
DROP ROLE regress_jobq_sums;

-- Batches work under SERIALIZABLE and REPEATABLE READ.
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT jobq.open_batch('back', '"serial"') AS batch \gset
SELECT jobq.enqueue('work', '"s"', batch => :batch) > 0, jobq.close_batch(:batch);
COMMIT;
SELECT take('work');
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT jobq.enqueue('work', '"t"', batch => :batch) > 0, done('s');
COMMIT;
SELECT take('work'), done('t');
SELECT take('back'), done('serial');
-- A transaction that adds a member or closes a batch cannot be prepared.
SELECT jobq.open_batch('back', '"batch"') AS batch \gset
BEGIN;
SELECT jobq.enqueue('work', '"prepared"', batch => :batch) > 0 AS job;
PREPARE TRANSACTION 'regress_jobq_batch';
BEGIN;
SELECT jobq.close_batch(:batch);
PREPARE TRANSACTION 'regress_jobq_batch';
SELECT states('back'), waits();
SELECT jobq.cancel(:batch);
-- Batches cannot be opened or closed in a read-only transaction.
BEGIN READ ONLY;
SELECT outcome($$SELECT jobq.open_batch('back')$$), outcome($$SELECT jobq.close_batch(1)$$);
COMMIT;

-- Adding a member or closing a batch requires the enqueue privilege on the callback's queue. Adding
-- a member also requires it on the member's queue.
CREATE ROLE regress_jobq_batch;
SELECT jobq.create_queue('its'), jobq.create_queue('consumed');
SELECT jobq.grant_queue('its', 'regress_jobq_batch', '{enqueue}'),
	jobq.grant_queue('consumed', 'regress_jobq_batch', '{consume}');
SELECT jobq.open_batch('its', '"its"') AS its,
	jobq.open_batch('consumed', '"consumed"') AS consumed,
	jobq.open_batch('back', '"not its"') AS back \gset
SET ROLE regress_jobq_batch;
SELECT jobq.open_batch('its', '"its own"') AS own \gset
SELECT jobq.enqueue('its', '"member"', batch => :its) > 0,
	jobq.enqueue('its', '"member of its own"', batch => :own) > 0;
\set VERBOSITY sqlstate
SELECT jobq.enqueue('its', '"refused"', batch => :consumed);
SELECT jobq.enqueue('its', '"refused"', batch => :back);
SELECT jobq.enqueue('work', '"refused"', batch => :its);
SELECT jobq.close_batch(:consumed);
SELECT jobq.close_batch(:back);
SELECT jobq.open_batch('consumed');
\set VERBOSITY default
SELECT jobq.close_batch(:its), jobq.close_batch(:own), jobq.close_batch(:own);
RESET ROLE;
SELECT states('its'), states('consumed'), waits();
SELECT jobq.drop_queue('its', force => true), jobq.drop_queue('consumed', force => true),
	jobq.drop_queue('back', force => true), jobq.drop_queue('work', force => true);
DROP OWNED BY regress_jobq_batch;
DROP ROLE regress_jobq_batch;

SELECT * FROM jobq_internal.dependency;
SELECT * FROM left_over;

-- If a callback depends on a job through "after", that job does not count as a batch member, even
-- once it has finished.
SELECT jobq.create_queue('reserved');
SELECT jobq.enqueue('reserved', unique_key => 'k', unique_for => '1 h') AS first \gset
SELECT jobq.open_batch('reserved', after => ARRAY[:first]) AS callback \gset
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('reserved');
\set VERBOSITY sqlstate
SELECT jobq.enqueue('reserved', unique_key => 'k', batch => :callback);
SELECT * FROM jobq.verify();
