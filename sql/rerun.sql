-- rerun copies a job's original enqueue arguments, or refuses to rerun the job.
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('q'), jobq.create_queue('parts');
SELECT jobq.enqueue('q', '"plain"') AS plain,
	jobq.enqueue('q', '"own"', max_attempts => 4, timeout => '5 h', group_key => 'g',
		group_lease => '7 min', cost => 3) AS own \gset
SELECT count(*) FROM jobq.dequeue('q', 2, worker => 'w');
SELECT jobq.end_leases('w');
SELECT jobq.set_cost(job_id, token, 9), jobq.complete(job_id, token) FROM jobq.dequeue('q', 2);
SELECT jobq.rerun(:plain) < jobq.rerun(:own);
SELECT payload, max_attempts, timeout, group_lease, cost FROM jobq_internal.job ORDER BY id;
SELECT jobq.purge_queue('q');

-- A job that had dependencies cannot be rerun, even if they had already completed or the job was
-- redriven.
SELECT jobq.enqueue('q', '"dependent"', after => ARRAY[:plain]) > 0;
SELECT jobq.fail(job_id, token, 'no', retry => false) FROM jobq.dequeue('q');
SELECT jobq.redrive('q');
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q');
SELECT jobq.cancel(jobq.open_batch('q', '"empty batch"'));
SELECT jobq.open_batch('q', '"batch"') AS batch \gset
SELECT jobq.cancel(jobq.enqueue('parts', '"member"', batch => :batch)), jobq.cancel(:batch);
-- A parent can be rerun, because the copy spawns and awaits its own children.
SELECT jobq.enqueue('q', '"parent"') AS parent \gset
SELECT a.status
	FROM jobq.dequeue('q') d,
		jobq.await(d.job_id, d.token,
			jobq.spawn(d.job_id, d.token, 's', '[{"queue": "parts", "payload": "child"}]')
				|| :own::bigint) a;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('parts');
SELECT jobq.cancel(:parent);
SELECT payload, left(outcome(format('SELECT jobq.rerun(%s) > 0', job_id)), 5) FROM jobq.jobs ORDER BY job_id;
SELECT * FROM jobq.verify();
