-- If an argument is NULL, for example because a subquery found no rows, a call that modifies data
-- must not treat it as "all".
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('q', lease => '1 h'), jobq.create_queue('handled');
CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql AS '';
SELECT jobq.set_handler('handled', 'handle'), jobq.schedule('s', '@yearly', 'q') IS NOT NULL;
SELECT count(*), jobq.enqueue('q', delay => '1 h') > 0 FROM jobq.enqueue_many('q', '[1, 2, 3, 4]');
SELECT jobq.fail(job_id, token, 'boom', retry => false) FROM jobq.dequeue('q');
SELECT count(*) FROM jobq.dequeue('q') a, jobq.dequeue('q', worker => 'w') b;

SELECT ids, jobq.redrive('q', ids::bigint[]), run_now(ids::bigint[]), delete_jobs(ids::bigint[])
	FROM unnest(ARRAY[NULL, '{}', '{NULL}', '{0}', '{-1}']) ids;
SELECT call, outcome('SELECT jobq.' || call)
	FROM unnest(ARRAY[
		$$redrive('q', error_kind => NULL)$$,
		$$redrive('q', ARRAY(SELECT job_id FROM jobq.dead_letters), error_kind => NULL)$$,
		$$redrive('q', NULL, error_kind => 'boom')$$,
		$$purge_queue('q', NULL)$$, $$purge_queue('q', max_jobs => NULL)$$,
		$$drop_queue('q', NULL)$$, $$end_leases(NULL)$$, $$end_leases('w', NULL)$$,
		$$drain_worker(NULL)$$, $$undrain_worker(NULL)$$, $$cool_down('q', '1 h', NULL)$$,
		$$pause_queue(NULL)$$, $$resume_queue(NULL)$$,
		$$pause_group('q', NULL)$$, $$resume_group('q', NULL)$$, $$unblock_group('q', NULL)$$,
		$$alter_group('q', NULL, 2)$$, $$set_handler('handled', 'handle', NULL)$$,
		$$drop_handler('handled', NULL)$$,
		$$unschedule(NULL)$$, $$pause_schedule(NULL)$$, $$run_schedule(NULL)$$, $$cancel(NULL)$$,
		$$grant_queue('q', NULL, '{manage}')$$, $$grant_queue('q', 'public', NULL)$$,
		$$revoke_queue('q', 'public', NULL)$$]) call;
SELECT ready, delayed, active, dead, paused, cool_down_ends_at FROM jobq.queues WHERE queue = 'q';

-- Omitting an argument, unlike passing NULL, still selects everything.
SELECT jobq.redrive('q'), jobq.end_leases(''), jobq.end_leases('w'), jobq.drop_handler('handled'), jobq.unschedule('s');
SELECT jobq.purge_queue('q');
SELECT * FROM jobq.verify();
