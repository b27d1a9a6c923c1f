-- report_worker() lists a worker in the workers view, even while it is idle.
\i sql/include/setup.sql

SET client_min_messages = warning;
\pset null '(null)'
SELECT count(jobq.create_queue(q, lease => '1 day')) FROM unnest('{mail,img.small,img.large,secret}'::text[]) q;
CREATE ROLE regress_jobq_app;
CREATE ROLE regress_jobq_other;
SELECT count(jobq.grant_queue(q, 'regress_jobq_app', '{enqueue,consume}'))
	FROM unnest('{mail,img.small,img.large}'::text[]) q;
SELECT jobq.grant_queue('secret', 'regress_jobq_other', '{consume}');
CREATE VIEW shown AS
	SELECT worker, queue, state, jobs, slots, total_slots, library, version
	FROM jobq.workers ORDER BY 1, 2;
GRANT SELECT ON shown TO PUBLIC;

-- Patterns are expanded, and missing or inaccessible queues are ignored.
SET ROLE regress_jobq_app;
SELECT jobq.report_worker('w1', '{mail,img.*,secret,nowhere}', '{4,2,1,1}', 'C 1.0', repeat('é', 40), '2 hours');
SELECT jobq.report_worker('w2', '{mail}');
SELECT jobq.report_worker('w3', '{secret}');
SELECT jobq.enqueue('mail') > 0 AS enqueued FROM generate_series(1, 2);
SELECT count(*) FROM jobq.dequeue('mail', worker => 'w1');
SELECT count(*) FROM jobq.dequeue('mail', worker => 'unreported');
SELECT * FROM shown;
SELECT worker, clock_timestamp() - started_at BETWEEN '2 hours' AND '3 hours' AS up
	FROM jobq.workers WHERE queue = 'mail' ORDER BY 1;

-- Another role can neither see nor remove these workers.
SET ROLE regress_jobq_other;
SELECT jobq.report_worker('w1', '{mail}', stopped => true);
SELECT jobq.report_worker('w2', '{secret,mail}', '{9,9}');
SELECT * FROM shown;
-- A role that reports thousands of workers cannot evict other roles' workers, and its latest one is
-- always shown.
SELECT bool_and(jobq.report_worker('many ' || i, '{secret}')) FROM generate_series(1, 3000) i;
SELECT count(*) BETWEEN 500 AND 1024 AS bounded, bool_or(worker = 'many 3000') AS latest FROM jobq.workers;
SELECT count(jobq.report_worker('many ' || i, '{secret}', stopped => true)) FROM generate_series(1, 3000) i;
RESET ROLE;
SELECT worker, queue, slots FROM shown;

-- A worker is shown as draining after drain_worker(), and as silent once it stops reporting. It
-- disappears when it stops, or after an hour of silence unless it holds a lease.
SELECT jobq.drain_worker('w2');
SELECT worker, state FROM shown WHERE queue = 'mail';
SELECT jobq.undrain_worker('w2');
SELECT jobq.test_clock('2 min') > now() AS later;
SET ROLE regress_jobq_app;
SELECT jobq.report_worker('w2', '{mail}');
SELECT worker, state FROM shown WHERE queue = 'mail';
SELECT jobq.report_worker('w2', '{mail}', stopped => true);
RESET ROLE;
SELECT worker, state FROM shown WHERE queue = 'mail';
SELECT jobq.test_clock('2 hours') > now() AS later;
SELECT * FROM shown;

-- A worker becomes silent when its report is overdue or one of its leases expires. problems()
-- reports a silent worker that holds jobs, but not a worker that still extends its lease.
SELECT count(jobq.create_queue(q)) FROM unnest('{short,long}'::text[]) q;
SELECT count(jobq.enqueue(q)) FROM unnest('{short,long,long}'::text[]) q;
SELECT bool_and(jobq.report_worker(w, '{short,long}')) FROM unnest('{waits,crashed,holds,extends}'::text[]) w;
SELECT count(*) FROM jobq.dequeue('short', worker => 'crashed', lease => '10 s');
SELECT count(*) FROM jobq.dequeue('long', worker => 'holds', lease => '1 hour');
SELECT job_id, token FROM jobq.dequeue('long', worker => 'extends', lease => '1 hour') \gset
SELECT jobq.test_clock('2 hours 20 s') > now() AS later;
CALL becomes_true($$SELECT expired_leases_total = 1 FROM jobq.queues WHERE queue = 'short'$$);
SELECT jobq.report_worker('waits', '{short,long}');
SELECT worker, state FROM shown WHERE queue = 'short' AND worker IN ('waits', 'crashed');
SELECT jobq.report_worker('crashed', '{short,long}');
SELECT jobq.test_clock('2 hours 46 s') > now() AS later;
SELECT jobq.extend(:job_id, :token, '1 hour');
SELECT jobq.report_worker('waits', '{short,long}'), jobq.report_worker('crashed', '{short,long}');
SELECT worker, state FROM shown WHERE queue = 'long';
SELECT key, jobs FROM jobq.problems() WHERE kind = 'silent_worker' AND queue = 'long';

-- An executor is listed for every queue with a handler, even an empty one.
CREATE FUNCTION handle(payload jsonb) RETURNS void LANGUAGE sql AS 'SELECT';
SELECT count(jobq.set_handler(q, 'public.handle')) FROM unnest('{img.small,img.large}'::text[]) q;
CALL becomes_true($$SELECT jobq.enqueue('img.small') > 0 AND EXISTS (SELECT FROM jobq.workers
	WHERE queue = 'img.large' AND worker LIKE 'executor %' AND (state, slots, library) = ('idle', 1, 'executor'))$$);

SELECT outcome('SELECT jobq.report_worker(' || arguments || ')')
	FROM unnest(ARRAY[
		$$NULL, '{mail}'$$, $$'', '{mail}'$$, $$'w', NULL$$, $$'w', '{NULL}'$$,
		$$'w', '{mail}', '{1,2}'$$, $$'w', '{mail}', '{0}'$$, $$'w', '{mail}', '{NULL}'$$,
		$$'w', array_fill('q'::text, '{10001}')$$, $$'w', '{mail}', uptime => '-1 s'$$,
		$$'w', '{mail}', stopped => NULL$$]) arguments;
SELECT * FROM jobq.verify();
