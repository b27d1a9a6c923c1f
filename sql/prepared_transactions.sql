-- Two-phase commit. Each feature's own tests cover the calls that cannot be prepared.
\i sql/include/setup.sql
SELECT current_setting('max_prepared_transactions')::int = 0 AS skip \gset
\if :skip
\quit
\endif
\i sql/include/groups.sql
\i sql/include/dependencies.sql
SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '1 h');

-- Enqueues and completions can be prepared, but dequeues cannot.
BEGIN;
SELECT jobq.enqueue('work', '"prepared"') AS job \gset
PREPARE TRANSACTION 'regress_jobq_1';
SELECT count(*) FROM jobq.dequeue('work');
COMMIT PREPARED 'regress_jobq_1';
SELECT payload, attempt FROM jobq.dequeue('work', wait => '30 s');
SELECT job_id = :job AS it, token FROM jobq_internal.lease, unnest(job_ids) job_id WHERE job_id = :job \gset
BEGIN;
SELECT jobq.complete(:job, :token);
SELECT count(*) FROM jobq.enqueue_many('work', '["never"]');
PREPARE TRANSACTION 'regress_jobq_2';
ROLLBACK PREPARED 'regress_jobq_2';
SELECT state FROM jobq.job(:job);
BEGIN;
SELECT jobq.complete(:job, :token);
PREPARE TRANSACTION 'regress_jobq_2';
COMMIT PREPARED 'regress_jobq_2';
SELECT state FROM jobq.job(:job);
SELECT jobq.enqueue('work', '"taken"') AS job \gset
BEGIN;
SELECT payload FROM jobq.dequeue('work');
PREPARE TRANSACTION 'regress_jobq_3';
SELECT state, attempt FROM jobq.job(:job);
SELECT attempt, jobq.complete(job_id, token) FROM jobq.dequeue('work');
-- The counters become exact again once the prepared transactions are resolved.
CALL becomes_true('SELECT exact AND ready = 0 AND active = 0 FROM jobq.queues WHERE queue = ''work''');

-- Enqueueing a grouped job and cancelling it leaves the group unchanged, so the transaction can be
-- prepared.
SELECT count(*) FROM jobq.enqueue_many('work', '["g1"]', group_keys => '{g}');
BEGIN;
SELECT jobq.cancel(jobq.enqueue('work', group_key => 'g'));
SELECT jobq.enqueue('work', '"free"') > 0 AS job;
PREPARE TRANSACTION 'regress_jobq_groups';
COMMIT PREPARED 'regress_jobq_groups';
CALL becomes_true($$SELECT state = 'ready' FROM jobq.job(id('free'))$$);
CALL becomes_true($$SELECT exact FROM jobq.queues WHERE queue = 'work'$$);
SELECT take('work', 2, wait => '30 s'), done('g1'), done('free');

-- Limit changes, pauses and cool-downs cannot be prepared, because concurrent dequeues would not
-- notice them at COMMIT PREPARED.
BEGIN;
SELECT jobq.alter_queue('work', concurrency => 1);
PREPARE TRANSACTION 'regress_jobq_limits';
BEGIN;
SELECT jobq.pause_queue('work');
PREPARE TRANSACTION 'regress_jobq_limits';
BEGIN;
SELECT jobq.cool_down('work', '1 h');
PREPARE TRANSACTION 'regress_jobq_limits';

-- A batch can be opened in a prepared transaction.
BEGIN;
SELECT jobq.open_batch('work', '"batch"') > 0 AS job;
PREPARE TRANSACTION 'regress_jobq_batch';
ROLLBACK PREPARED 'regress_jobq_batch';

-- A completion can be prepared if the job has no dependents. A dependent that is added in the
-- meantime becomes ready after COMMIT PREPARED.
SELECT jobq.create_queue('fresh');
SELECT jobq.enqueue('fresh', '"p"') > 0 AS job;
SELECT take('fresh');
BEGIN;
SELECT done('p');
PREPARE TRANSACTION 'regress_jobq_dependency';
SELECT jobq.enqueue('work', '"q"', after => ids('p')) > 0 AS job;
SELECT state FROM jobq.job(id('q'));
COMMIT PREPARED 'regress_jobq_dependency';
CALL becomes_true($$SELECT state = 'ready' FROM jobq.job(id('q'))$$);
SELECT waits();
-- If a job is completed in a prepared transaction, its outcome is kept even after a short history
-- retention period ends, because an open transaction may depend on the job.
SELECT jobq.alter_queue('fresh', keep_completed => '1 s'), jobq.enqueue('fresh', '"brief"') AS job \gset
SELECT take('fresh');
BEGIN;
SELECT done('brief');
PREPARE TRANSACTION 'regress_jobq_dependency';
COMMIT PREPARED 'regress_jobq_dependency';
SELECT count(*) AS kept FROM jobq_internal.outcome WHERE job_id = :job;
SELECT jobq.drop_queue('fresh', force => true);

-- Check a queue's very first dependents, with each after_dead policy. Completing one job beforehand
-- lets the server cache that the queue has no dependents, so the prepared transaction does not
-- check for them.
CREATE PROCEDURE take_second(name text) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.create_queue(name, max_attempts => 1), jobq.create_queue('dependents');
	COMMIT;
	PERFORM FROM jobq.enqueue_many(name, jsonb_build_array('first', name));
	COMMIT;
	PERFORM jobq.complete(job_id, token) FROM jobq.dequeue(name);
	COMMIT;
	PERFORM take(name, lease => '1 h');
END
$$;
CREATE FUNCTION add_dependents(job text) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(jobq.enqueue('dependents', to_jsonb(p), after => ids(job), after_dead => p))
	FROM unnest('{wait,cancel,run}'::text[]) p
$$;
-- Committing a prepared completion makes all dependents ready.
CALL take_second('completes');
BEGIN;
SELECT done('completes');
PREPARE TRANSACTION 'regress_jobq_first';
\connect
SELECT add_dependents('completes');
SELECT states('dependents');
COMMIT PREPARED 'regress_jobq_first';
CALL becomes_true($$SELECT states('dependents') = 'wait ready, cancel ready, run ready'$$);
SELECT jobq.drop_queue('dependents', force => true);
-- Committing a prepared failure applies each dependent's after_dead policy.
CALL take_second('dies');
BEGIN;
SELECT failed('dies');
PREPARE TRANSACTION 'regress_jobq_first';
\connect
SELECT add_dependents('dies');
SELECT states('dependents');
COMMIT PREPARED 'regress_jobq_first';
CALL becomes_true($$SELECT states('dependents') = 'wait pending, cancel cancelled, run ready'$$);
SELECT jobq.drop_queue('dependents', force => true);
-- Rolling back a prepared completion leaves the dependents pending.
CALL take_second('undone');
BEGIN;
SELECT done('undone');
PREPARE TRANSACTION 'regress_jobq_first';
\connect
SELECT add_dependents('undone');
SELECT states('dependents');
ROLLBACK PREPARED 'regress_jobq_first';
SELECT states('dependents');
SELECT done('undone');
SELECT states('dependents');
SELECT jobq.drop_queue('dependents', force => true);
-- Dependents that are added after COMMIT PREPARED are ready immediately.
CALL take_second('earlier');
BEGIN;
SELECT done('earlier');
PREPARE TRANSACTION 'regress_jobq_first';
COMMIT PREPARED 'regress_jobq_first';
\connect
SELECT add_dependents('earlier');
SELECT states('dependents');
SELECT jobq.drop_queue('dependents', force => true);

-- Replacing an active job and completing it can both be prepared. The latest replacement then runs.
SELECT jobq.create_queue('keyed', lease => '1 h');
SELECT jobq.enqueue('keyed', '1', unique_key => 'k') > 0 AS put;
SELECT job_id, token FROM jobq.dequeue('keyed') \gset
BEGIN;
SELECT count(jobq.enqueue('keyed', to_jsonb(n), unique_key => 'k', on_conflict => 'replace'))
	FROM generate_series(2, 3) n;
PREPARE TRANSACTION 'regress_jobq_first';
COMMIT PREPARED 'regress_jobq_first';
BEGIN;
SELECT jobq.complete(:job_id, :token);
PREPARE TRANSACTION 'regress_jobq_first';
SELECT payload, state FROM jobq.jobs WHERE queue = 'keyed' ORDER BY job_id;
COMMIT PREPARED 'regress_jobq_first';
SELECT payload FROM jobq.dequeue('keyed', wait => '1 min');

SELECT * FROM jobq.verify();
