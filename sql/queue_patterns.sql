\i sql/include/setup.sql
-- Workers can select queues with a prefix pattern.
SELECT count(jobq.create_queue(q))
FROM unnest('{mail,mail.eu,mail.us,mail.dead,mail.sql,sms}'::text[]) q;
SELECT jobq.alter_queue('mail', dead_letter_queue => 'mail.dead');
SELECT jobq.stop_handlers() IS NOT NULL AS stopped;
SELECT jobq.set_handler('mail.sql', 'pg_catalog.jsonb_typeof');
SELECT count(jobq.enqueue(queue)) FROM jobq.queues, generate_series(1, 50);
CREATE FUNCTION taken(queues text[]) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(DISTINCT queue, ' ') || ': ' || count(*)
	FROM jobq.dequeue_any(queues, 1000) WHERE jobq.release(job_id, token) IS NOT NULL
$$;

-- Patterns exclude dead-letter queues and queues with in-database handlers, which must be named
-- explicitly.
SELECT taken('{mail*}');
SELECT taken('{*}');
SELECT taken('{mail.*,mail.dead}');
SELECT taken('{nothing*}');

-- Each queue is assigned to its most specific match. max_each limits the total across a pattern's
-- queues.
CREATE FUNCTION taken(queues text[], max_each int[]) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(DISTINCT job ->> 8, ' ') || ': ' || count(*)
	FROM jsonb_array_elements(jobq._dequeue_any(queues, 1000, NULL, NULL, NULL, NULL, NULL,
		max_each, NULL, NULL, NULL, protocol => 1)::jsonb - 0) job
	WHERE jobq.release((job ->> 0)::bigint, (job ->> 1)::bigint) IS NOT NULL
$$;
SELECT taken('{*,mail.*,sms}', '{NULL,0,0}');
SELECT taken('{mail.*}', '{70}');

-- The queues that match a pattern are not always tried in the same order.
SELECT count(DISTINCT (SELECT queue FROM jobq.dequeue_any('{mail.*}', 1 + 0 * i))) AS queues
FROM generate_series(1, 45) i;
CALL jobq.wait('{s*}', '0');

-- A missing queue is treated as empty if the role can create it, and is an error otherwise.
SELECT taken('{later,sms}');
CREATE ROLE regress_jobq_worker;
SELECT jobq.grant_queue('sms', 'regress_jobq_worker', '{consume}');
SET ROLE regress_jobq_worker;
SELECT taken('{*}');
SELECT count(*) FROM jobq.dequeue_any('{later,sms}');
SELECT jobq._can_create_queue('later') AS later, jobq._can_create_queue('sms') AS sms;
RESET ROLE;
SELECT jobq._can_create_queue('later') AS later, jobq._can_create_queue('sms') AS sms;
SELECT jobq.enqueue('later') WHERE NOT jobq._can_create_queue('later');
SELECT * FROM jobq.enqueue_many('later', '[1]') WHERE NOT jobq._can_create_queue('later');

SELECT jobq.create_queue('mail*');
SELECT count(*) FROM jobq.dequeue('mail*');
SELECT * FROM jobq.verify();
