-- A dead job stays in its queue. The dead-letter queue gets a new job, whose outcome does not
-- affect the dead job.
\i sql/include/setup.sql
\i sql/include/groups.sql
\i sql/include/dependencies.sql
SELECT jobq.create_queue('last'), jobq.create_queue('dlq', max_attempts => 9, dead_letter_queue => 'last'),
	jobq.create_queue('q', dead_letter_queue => 'dlq', alert_dead => 10), jobq.create_queue('next');

SELECT jobq.enqueue('q', '"charge"', 'pay', 5, group_key => 'g', unique_key => 'k',
	max_attempts => 2, cost => 3, headers => '{"trace": 1, "jobq_origin": 2}') AS charge \gset
SELECT jobq.enqueue('q', '"behind"', group_key => 'g') > 0 AS enqueued,
	jobq.enqueue('next', '"ship"', after => ARRAY[:charge]) > 0 AS enqueued;
SELECT take('q');
SELECT jobq.step(job_id, token, 'reserved'), failed('charge', retry => false) FROM hand;
SELECT queue, job_id = :charge AS same, state, name, payload, priority, group_key, unique_key,
		max_attempts, cost, last_error
	FROM jobq.jobs WHERE name = 'pay' ORDER BY job_id;
SELECT job_id AS report FROM jobq.jobs WHERE queue = 'dlq' \gset
SELECT headers #- '{jobq_origin,finished_at}' #- '{jobq_origin,job_id}' AS headers FROM jobq.job(:report);

-- If the job in the dead-letter queue dies too, it is reported to the next dead-letter queue. After
-- a redrive, it still refers to the original job.
SELECT steps, jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('dlq');
SELECT (headers #> '{jobq_origin,job_id}')::bigint = :report AS names_report,
		jobq.complete(job_id, token)
	FROM jobq.dequeue('last');
SELECT jobq.redrive('dlq', ARRAY[:charge]), jobq.redrive('dlq');
SELECT (headers #> '{jobq_origin,job_id}')::bigint = :charge AS names_charge,
		jobq.complete(job_id, token)
	FROM jobq.dequeue('dlq');

-- The original job is still dead. Unblocking its group runs it first, with its saved steps.
CALL jobq.wait_job(:charge);
SELECT states('next');
SELECT jobq.unblock_group('q', 'g');
SELECT payload, steps, jobq.complete(job_id, token) FROM jobq.dequeue('q');
SELECT take('q'), done('behind'), take('next'), done('ship');


-- rerun() preserves the jobq_origin header, so that workers cannot mistake a report for the
-- original job.
SELECT jobq.create_queue('reports'), jobq.create_queue('reported', dead_letter_queue => 'reports');
SELECT jobq.enqueue('reported') AS dead \gset
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('reported');
SELECT jobq.rerun(job_id) > 0 FROM jobq.dequeue('reports') WHERE jobq.complete(job_id, token);
SELECT (headers #> '{jobq_origin,job_id}')::bigint = :dead FROM jobq.dequeue('reports');
SELECT * FROM jobq.verify();
