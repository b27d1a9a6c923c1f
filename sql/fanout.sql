-- One commit does a limited amount of work for dependencies, and the scheduler does the rest.
\i sql/include/setup.sql
\i sql/include/groups.sql
\i sql/include/dependencies.sql
CREATE FUNCTION payloads(n int) RETURNS jsonb LANGUAGE sql AS $$SELECT jsonb_agg(i) FROM generate_series(1, n) i$$;
CREATE PROCEDURE resolved() LANGUAGE plpgsql AS
	$$BEGIN CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.unresolved)'); END$$;
-- Report a table's row count, and whether more than one transaction wrote the rows.
CREATE FUNCTION in_parts(rows regclass) RETURNS text LANGUAGE sql AS $$SELECT outcome(format(
	'SELECT format(''%%s rows, in parts: %%s'', count(*), count(DISTINCT xmin::text) > 1) FROM %s',
	rows))$$;
SELECT jobq.create_queue('root', keep_completed => '0'), jobq.create_queue('big', keep_completed => '1000 days');

-- A large fan-out is resolved over several transactions, even if the dependency is not kept in the
-- history.
SELECT jobq.enqueue('root', '"wide"') AS wide \gset
SELECT count(*) FROM jobq.enqueue_many('big', payloads(2500), after => ARRAY[:wide]);
SELECT take('root'), done('wide');
CALL resolved();
SELECT in_parts('jobq_internal.ready');
SELECT jobq.purge_queue('big');

-- A job with thousands of dependents dies, and completes after a redrive. verify() passes while the
-- scheduler is still resolving them.
SELECT jobq.enqueue('root', '"dies"') AS dies \gset
SELECT count(*)
	FROM unnest('{wait,cancel,run}'::text[]) policy,
		jobq.enqueue_many('big', payloads(1200), after => ARRAY[:dies], after_dead => policy);
SELECT take('root'), failed('dies', retry => false);
SELECT * FROM jobq.verify();
CALL resolved();
SELECT pending, ready, cancelled FROM pending WHERE queue = 'big';
SELECT jobq.redrive('root');
SELECT take('root'), done('dies');
CALL resolved();
SELECT pending, ready, cancelled FROM pending WHERE queue = 'big';
SELECT jobq.purge_queue('big', '{ready,completed}');
CALL resolved();

-- Dependents see the original outcome even if the job is redriven before the scheduler reaches
-- them. Dependents added after the redrive wait for the next outcome.
SELECT jobq.enqueue('root', '"revived"') AS revived \gset
SELECT count(*)
	FROM unnest('{wait,cancel,run}'::text[]) policy,
		jobq.enqueue_many('big', payloads(1100), after => ARRAY[:revived], after_dead => policy);
SELECT jobq.enqueue('root', '"awaits"') AS awaits \gset
SELECT take('root'), take('root');
BEGIN;
SELECT failed('revived', retry => false), jobq.redrive('root');
SELECT jobq.enqueue('big', after => ARRAY[:revived], after_dead => 'cancel') AS later \gset
SELECT a.status FROM hand h, jobq.await(h.job_id, h.token, ARRAY[:revived]) a WHERE h.job = 'awaits';
COMMIT;
CALL resolved();
SELECT state, count(*) FROM jobq.jobs WHERE job_id > :revived GROUP BY 1 ORDER BY 1;
SELECT jobq.cancel(:awaits), jobq.purge_queue('big', '{ready,completed}');
-- If a redriven job dies again, its new dependents follow their after_dead policy, even if the job
-- has been redriven and completed by the time the scheduler reaches them.
SELECT count(*) FROM jobq.enqueue_many('big', payloads(4000), after => ARRAY[:revived], after_dead => 'cancel');
BEGIN;
SELECT jobq.fail(job_id, token, retry => false), jobq.redrive('root') FROM jobq.dequeue('root');
SELECT jobq.enqueue('big', after => ARRAY[:revived], after_dead => 'cancel') AS later \gset
COMMIT;
SELECT take('root'), done('revived');
CALL resolved();
SELECT state, count(*) FROM jobq.jobs WHERE job_id > :revived GROUP BY 1 ORDER BY 1;
SELECT jobq.purge_queue('big', '{ready,completed}');
CALL resolved();

-- A long chain is cancelled over several transactions.
DO $$
DECLARE
	last bigint := jobq.enqueue('root', '"deep"');
BEGIN
	FOR i IN 1 .. 400 LOOP
		last := jobq.enqueue('big', after => ARRAY[last], after_dead => 'cancel');
	END LOOP;
END
$$;
SELECT jobq.cancel(id('deep'));
CALL resolved();
SELECT in_parts('jobq_internal.history_far');

-- A job with 10,500 dependencies and after_dead => 'run' starts after they are all purged.
SELECT count(*) FROM jobq.enqueue_many('big', payloads(10500));
SELECT jobq.enqueue('root', '"join"', after => array_agg(job_id), after_dead => 'run') AS join
	FROM jobq.jobs WHERE state = 'ready' \gset
SELECT jobq.purge_queue('big');
CALL resolved();
SELECT state, count(*) FROM jobq.dependencies WHERE job_id = :join GROUP BY state;
SELECT take('root'), done('join');
CALL resolved();

-- The scheduler also finishes the work when one transaction closes many batches, or starts or drops
-- many pending jobs.
SELECT count(jobq.close_batch(jobq.open_batch('big'))) FROM generate_series(1, 1200);
CALL resolved();
SELECT in_parts('jobq_internal.ready');
SELECT jobq.enqueue('root', '"never"') AS never \gset
SELECT run_now(array_agg(job_id)) FROM jobq.enqueue_many('big', payloads(1200), after => ARRAY[:never]);
SELECT count(*) FROM jobq.enqueue_many('big', payloads(1200), after => ARRAY[:never]);
SELECT jobq.drop_queue('big', force => true);
SELECT * FROM jobq.verify();
CALL resolved();
SELECT count(*) AS left FROM jobq_internal.dependency;

-- A commit that touches many groups defers all dependency work to the scheduler, to avoid holding
-- locks for long.
SELECT jobq.create_queue('grouped'), jobq.purge_queue('root');
SELECT jobq.enqueue('root', '"first"') AS first \gset
SELECT jobq.enqueue('grouped', '"second"', after => ARRAY[:first]) AS second \gset
BEGIN;
SELECT take('root'), done('first');
SELECT count(jobq.enqueue('root', group_key => 'g' || i)) FROM generate_series(1, 2100) i;
SELECT xid(pg_current_xact_id()) AS wrote_groups \gset
COMMIT;
CALL resolved();
SELECT xmin <> :'wrote_groups' AS later FROM jobq_internal.ready WHERE job_id = :second;
SELECT jobq.purge_queue('root'), jobq.purge_queue('grouped');
SELECT jobq.enqueue('root', '"never again"') AS never \gset

-- test_settle() resolves all dependents itself, because the scheduler cannot see uncommitted jobs.
BEGIN;
SELECT count(*) FROM jobq.enqueue_many('root', payloads(1200), after => ARRAY[:never], after_dead => 'run');
SELECT jobq.cancel(:never), jobq.test_settle();
SELECT count(*) AS ready FROM jobq_internal.ready;
ROLLBACK;

SELECT * FROM jobq.verify();
