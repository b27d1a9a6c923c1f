-- _undo_claim() releases the jobs of a claim whose response was lost.
\i sql/include/setup.sql
SELECT jobq.create_queue('a', max_attempts => 1), jobq.create_queue('b'),
	jobq.create_queue('parallel', group_concurrency => 2);
CREATE FUNCTION claim(id bigint, queues text[], max_jobs int) RETURNS int LANGUAGE sql AS $$
	SELECT jsonb_array_length(jobq._dequeue_any(queues, max_jobs, NULL, 'w', NULL, 3, NULL, NULL,
		NULL, NULL, id, protocol => 1)::jsonb) - 1
$$;
CREATE VIEW states AS
	SELECT queue, state, attempt, crashes, count(*) FROM jobq.jobs GROUP BY 1, 2, 3, 4 ORDER BY 1, 2;

-- One claim creates many leases: in several queues, of more than 64 jobs, and of groups. Other
-- claims by the same worker, with another ID or none, are unaffected.
SELECT count(jobq.enqueue('a')) FROM generate_series(1, 103);
SELECT count(jobq.enqueue(queue, to_jsonb(n), group_key => 'g' || n % 2))
	FROM generate_series(1, 4) n, unnest('{b,parallel}'::text[]) queue;
SELECT claim(NULL, '{a}', 1), claim(7, '{a}', 2), claim(-8, '{a,b,parallel}', 1000);
TABLE states;
SELECT jobq._undo_claim(0), jobq._undo_claim(8), jobq._undo_claim(-8);
TABLE states;

-- The groups keep their order. Repeating the call doesn't affect the jobs' next claim.
SELECT string_agg(payload::text, ' ' ORDER BY group_key, ordinality) AS jobs
	FROM jobq.dequeue('b', 10, group_batch => 3) WITH ORDINALITY;
SELECT jobq._undo_claim(-8);
SELECT active FROM jobq.queues WHERE queue = 'b';

-- The caller needs the consume privilege, and releases nothing in other roles' queues.
BEGIN;
CREATE ROLE regress_jobq_producer;
SELECT jobq.grant_queue('a', 'regress_jobq_producer', '{enqueue,read}');
SET LOCAL ROLE regress_jobq_producer;
SELECT outcome($$SELECT jobq._undo_claim(7)$$);
RESET ROLE;
SELECT jobq.grant_queue('b', 'regress_jobq_producer', '{consume}');
SET LOCAL ROLE regress_jobq_producer;
SELECT jobq._undo_claim(7);
SELECT active FROM jobq.queues WHERE queue = 'a';
ROLLBACK;
SELECT outcome($$SELECT jobq._undo_claim(NULL)$$);

-- A job that was cancelled in the meantime stays cancelled.
SELECT count(jobq.cancel(job_id)) FROM jobq.jobs WHERE queue = 'a' AND state = 'active';
SELECT jobq._undo_claim(7);
SELECT * FROM states WHERE queue = 'a';

-- The first flag in a job's last field tells the worker whether a crash would use one of its attempts.
SELECT count(jobq.create_queue(on_crash, on_crash => on_crash))
	FROM unnest('{auto,fail,retry}'::text[]) on_crash;
SELECT count(jobq.enqueue(queue, max_attempts => n))
	FROM unnest('{auto,fail,retry}'::text[]) queue, generate_series(1, 2) n;
SELECT job ->> 8 AS on_crash, job -> 5 AS max_attempts, job -> 15 AS crash_uses_attempt
	FROM jsonb_array_elements(jobq._dequeue_any('{auto,fail,retry}', 6, NULL, NULL, NULL, NULL,
		NULL, NULL, NULL, NULL, NULL, protocol => 1)::jsonb - 0) job;

SELECT * FROM jobq.verify();
