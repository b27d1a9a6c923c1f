-- A job keeps its id in a dead letter queue, is dead for its dependents there, and can be redriven from there.
\i sql/include/setup.sql
\i sql/include/groups.sql
\i sql/include/dependencies.sql
SELECT jobq.create_queue('last'), jobq.create_queue('dlq', max_attempts => 9, backoff => 'fixed', backoff_base => '0'),
	jobq.create_queue('q', dead_letter_queue => 'dlq'), jobq.create_queue('next');

SELECT jobq.enqueue('q', '"charge"', group_key => 'g', unique_key => 'k', max_attempts => 2) AS charge \gset
SELECT jobq.enqueue('q', '"behind"', group_key => 'g') > 0 AS enqueued, jobq.enqueue('next', '"ship"', after => ARRAY[:charge]) > 0 AS enqueued;
SELECT take('q');
SELECT jobq.step(job_id, token, 'reserved'), jobq.signal(job_id, 'early'), failed('charge', retry => false) FROM hand;
SELECT queue, state, group_key, unique_key, max_attempts, last_error FROM jobq.job(:charge);
CALL jobq.wait_job(:charge);
SELECT kind, message, fix_function FROM jobq.job_reasons(:charge) WHERE kind IN ('moved', 'dead');
SELECT jobq.enqueue('next', '"mail"', after => ARRAY[:charge], after_dead => 'cancel') > 0 AS enqueued;
SELECT states('next'), waits();
SELECT explained('ship');
SELECT masked(message), waiting, fix_function FROM jobq.problems() WHERE waiting > 0;

-- It stays where it is while it is active, or while another job has its unique key.
SELECT take('dlq'), jobq.redrive('q'), failed('charge');
SELECT jobq.enqueue('q', '"rival"', unique_key => 'k') > 0 AS enqueued, jobq.redrive('q'), jobq.cancel(id('rival'));
SELECT queue, state, attempt FROM jobq.job(:charge);
-- It returns with what it had, and to its place in its group.
SELECT jobq.redrive('q'), jobq.redrive('q'), jobq.redrive('dlq');
SELECT queue, state, group_key, unique_key, attempt, max_attempts, jsonb_path_query_array(failures, '$[*].attempt') AS failures FROM jobq.job(:charge);
SELECT name FROM jobq.steps UNION ALL SELECT name FROM jobq.signals;
SELECT * FROM jobq.verify();
-- unblock_group() and a redrive of the dead letter queue do the same, also for a dead letter there.
SELECT take('q'), failed('charge', retry => false);
SELECT jobq.unblock_group('q', 'g', 'retry');
SELECT take('q'), failed('charge', retry => false);
SELECT jobq.redrive('dlq', ARRAY[:charge], keep_steps => false);
SELECT count(*) AS steps FROM jobq.step;
SELECT take('q'), failed('charge', retry => false);
SELECT take('dlq'), failed('charge', retry => false);
CALL jobq.wait_job(:charge);
SELECT jobq.redrive('dlq', to_queue => 'dlq'), jobq.redrive('dlq', to_queue => 'dlq'), waits();
-- It is the same from a second dead letter queue.
SELECT jobq.alter_queue('dlq', dead_letter_queue => 'last');
SELECT take('dlq'), failed('charge', retry => false);
SELECT queue, jobq.redrive('q') FROM jobq.job(:charge);
SELECT take('q'), done('charge');
SELECT take('q'), done('behind'), take('next'), done('ship');

-- A worker of the dead letter queue that completes the job has not done its work.
SELECT jobq.open_batch('next', '"callback"') AS batch \gset
SELECT jobq.enqueue('q', '"logged"', batch => :batch) AS logged, jobq.close_batch(:batch) \gset
SELECT take('q'), failed('logged', retry => false);
SELECT take('dlq'), done('logged');
SELECT jobq.enqueue('next', '"later"', after => ARRAY[:logged]) > 0 AS enqueued;
SELECT waits();
SELECT state, error FROM jobq.members(:batch);
SELECT queue, state FROM jobq.job(:logged) UNION ALL SELECT queue, state FROM jobq.jobs WHERE job_id = :logged;
CALL jobq.wait_job(:logged);

-- A role takes its jobs back only if it may use the dead letter queue. But it learns that they are dead.
CREATE ROLE regress_jobq_manager;
SELECT jobq.grant_queue('q', 'regress_jobq_manager', '{manage}');
SELECT jobq.enqueue('q', '"owned"') AS owned \gset
SELECT take('q'), failed('owned', retry => false);
SET ROLE regress_jobq_manager;
CALL jobq.wait_job(:owned);
SELECT jobq.redrive('q');
RESET ROLE;
SELECT jobq.grant_queue('dlq', 'regress_jobq_manager', '{enqueue}');
SET ROLE regress_jobq_manager;
SELECT jobq.redrive('q');
RESET ROLE;
SELECT take('q'), failed('owned', retry => false), jobq.cancel(:owned);
SELECT count(*) AS left FROM jobq.moved_job;

SELECT * FROM jobq.verify();
