-- end_leases() hands an unresponsive worker's jobs to other workers, long before its leases expire.
\i sql/include/setup.sql
\i sql/include/groups.sql
\pset null -

SELECT jobq.create_queue('work', lease => '2 h'),
	jobq.create_queue('once', lease => '2 h', max_attempts => 1),
	jobq.create_queue('other', lease => '2 h');
SELECT count(*) FROM jobq.enqueue_many('work', '["a", "b", "c", "d"]');
SELECT count(*) FROM jobq.enqueue_many('work', '["g1", "g2", "g3"]', group_keys => '{g,g,g}');
SELECT jobq.enqueue('once', '"last"') > 0 AS job, jobq.enqueue('other', '"x"') > 0 AS job;
SELECT take('work', 3, worker => 'gone'), take('work', 1, worker => 'alive'),
	take('work', 2, 2, worker => 'gone'), take('once', worker => 'gone'),
	take('other', worker => 'gone');
SELECT done('a');

-- end_leases() applies to one queue or to all of them. A job with max_attempts => 1 dies.
SELECT jobq.end_leases('gone', 'work');
SELECT queue, job, state, attempt, worker, last_error FROM jobs WHERE state <> 'completed';
SELECT jobq.end_leases('gone'), jobq.end_leases('gone'), jobq.end_leases('nobody');
SELECT worker, queue, jobs FROM jobq.workers ORDER BY 1, 2;
SELECT queue, expired_leases_total FROM jobq.queues ORDER BY 1;
-- If the worker was still alive, it can complete any job that no other worker has claimed yet.
SELECT done('b');
SELECT take('work', 10, 10, worker => 'new');
SELECT outcome($$SELECT done('c')$$),
	outcome($$SELECT jobq.complete(job_id, token) FROM hand WHERE job = 'c' ORDER BY n LIMIT 1$$);

-- An empty name selects unnamed workers. A job with a pending cancellation request is cancelled.
SELECT jobq.enqueue('other', '"unnamed"') AS job \gset
SELECT take('other', 5);
SELECT jobq.cancel(:job);
SELECT jobq.end_leases('', 'other');
SELECT state FROM jobq.job(:job);

SELECT outcome($$SELECT jobq.end_leases(repeat('x', 257))$$), outcome($$SELECT jobq.end_leases('w', 'no such queue')$$);

-- end_leases() only affects queues that the caller can manage.
SELECT take('other', worker => 'w'), take('once', worker => 'w');
CREATE ROLE regress_jobq_manager;
CREATE ROLE regress_jobq_worker;
SELECT jobq.grant_queue('work', 'regress_jobq_manager', '{manage}'),
	jobq.grant_queue('work', 'regress_jobq_worker', '{consume}');
SET ROLE regress_jobq_manager;
SELECT jobq.end_leases('w'), jobq.end_leases('new');
SELECT jobq.end_leases('w', 'other');
SET ROLE regress_jobq_worker;
SELECT jobq.end_leases('alive');
SELECT jobq.end_leases('alive', 'work');
RESET ROLE;
SELECT worker, queue, jobs FROM jobq.workers ORDER BY 1, 2;

SELECT jobq.drop_queue(q, force => true) FROM unnest('{work,once,other}'::text[]) q;
SELECT * FROM jobq.verify();
DROP ROLE regress_jobq_manager, regress_jobq_worker;
