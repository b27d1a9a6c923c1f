-- Two-phase commit. What jobq refuses to prepare is in the tests of each subject.
\i sql/include/setup.sql
SELECT current_setting('max_prepared_transactions')::int = 0 AS skip \gset
\if :skip
\quit
\endif
\i sql/include/groups.sql
\i sql/include/dependencies.sql
SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '1 h');

-- Two-phase commit: an enqueue takes part, a dequeue does not.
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
-- the counters are right again when the prepared transactions are gone
CALL becomes_true('SELECT exact AND ready = 0 AND active = 0 FROM jobq.queues WHERE queue = ''work''');

-- A transaction that changes no group can be prepared. It has not changed one if it has cancelled its own job.
SELECT count(*) FROM jobq.enqueue_many('work', '["g1"]', group_keys => '{g}');
BEGIN;
SELECT jobq.cancel(jobq.enqueue('work', group_key => 'g'));
SELECT jobq.enqueue('work', '"free"') > 0 AS job;
PREPARE TRANSACTION 'regress_jobq_groups';
COMMIT PREPARED 'regress_jobq_groups';
CALL becomes_true($$SELECT state = 'ready' FROM jobq.job(id('free'))$$);
CALL becomes_true($$SELECT exact FROM jobq.queues WHERE queue = 'work'$$);
SELECT take('work', 2, wait => '30 s'), done('g1'), done('free');

-- Running claims would not learn of a new limit or a pause at COMMIT PREPARED.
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

-- The completion of a job without dependents can be prepared. A job that begins to wait for it
-- meanwhile does not wait for ever.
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
-- An open transaction may have named such a job, so its outcome outlasts a short history.
SELECT jobq.alter_queue('fresh', keep_completed => '1 s'), jobq.enqueue('fresh', '"brief"') AS job \gset
SELECT take('fresh');
BEGIN;
SELECT done('brief');
PREPARE TRANSACTION 'regress_jobq_dependency';
COMMIT PREPARED 'regress_jobq_dependency';
SELECT count(*) AS kept FROM jobq_internal.outcome WHERE job_id = :job;
SELECT jobq.drop_queue('fresh', force => true);

-- The same for the first dependents that the jobs of a queue ever have, with each value of
-- after_dead. A job has ended in the queue before, so the server knows that there are no
-- dependents, and the prepared transaction does not look for them again.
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
-- A completion is prepared, and committed later.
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
-- A failure is prepared, and committed later.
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
-- A completion is prepared, and rolled back.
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
-- A completion is prepared and committed before the dependents come.
CALL take_second('earlier');
BEGIN;
SELECT done('earlier');
PREPARE TRANSACTION 'regress_jobq_first';
COMMIT PREPARED 'regress_jobq_first';
\connect
SELECT add_dependents('earlier');
SELECT states('dependents');
SELECT jobq.drop_queue('dependents', force => true);

-- Two replacements of an active job are prepared, and then its end.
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
