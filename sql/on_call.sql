-- Diagnose and repair six faults as doc/operations/psql.md describes, using the status view,
-- problems(), and one statement per fault.
\i sql/include/setup.sql
\set ECHO none
\i sql/include/rates.sql
\pset format aligned
\pset tuples_only off
\set ECHO all
\o /dev/null

SELECT jobq.create_queue(q, lease => '10 days') FROM unnest('{audit,billing,mail,reports,video}'::text[]) q;
SELECT jobq.alter_queue(q, max_attempts => 1) FROM unnest('{billing,reports}'::text[]) q;
SELECT jobq.create_queue('webhooks', concurrency => 4, lease => '10 days');

-- The nightly job dies.
SELECT pass(jobq.schedule('nightly', '0 3 * * *', 'reports') - jobq.clock() + '1 s');
CALL becomes_true($$SELECT ready = 1 FROM jobq.queues WHERE queue = 'reports'$$);
SELECT jobq.fail(job_id, token, 'disk full') FROM jobq.dequeue('reports');
-- A job hangs.
SELECT jobq.enqueue('video', '"film"');
SELECT jobq.dequeue('video', worker => 'encoder');
-- A dead job blocks its group.
SELECT jobq.enqueue_many('billing', '["first", "second"]', group_keys => '{globex,globex}');
SELECT jobq.fail(job_id, token, 'no answer') FROM jobq.dequeue('billing', group_batch => 1);
-- Someone pauses a queue and forgets to resume it.
SELECT jobq.pause_queue('mail', 'for the release'), jobq.enqueue('mail', '"welcome"');
-- A migration drops a handler.
CREATE FUNCTION audit(jsonb) RETURNS void LANGUAGE sql AS '';
SELECT jobq.set_handler('audit', 'audit');
DROP FUNCTION audit;
-- A worker fills its queue's concurrency limit, and is then killed.
SELECT pass('350 min');
SELECT jobq.enqueue_many('webhooks', '[1, 2, 3, 4, 5, 6]');
SELECT jobq.report_worker('hooks', '{webhooks}');
SELECT jobq.dequeue('webhooks', 4, worker => 'hooks');
SELECT pass('10 min');
\o

-- The next morning, the status view shows every fault.
SELECT queue, condition, ready, active, dead FROM jobq.status;

-- problems() explains each fault and suggests a fix.
SELECT queue, kind, masked(message) AS message, masked(fix) AS fix FROM jobq.problems() \gx (format=unaligned)

-- Run the suggested fixes, hiding the output because it contains job IDs. The handler function has
-- to be recreated manually.
\set ECHO none
\o /dev/null
SELECT fix FROM jobq.problems() \gexec
\o
\set ECHO all
CREATE FUNCTION audit(jsonb) RETURNS void LANGUAGE sql AS '';

-- All jobs now run, and the group's order is preserved.
SELECT q AS queue, starts(q) FROM unnest('{billing,mail,reports,video}'::text[]) q;
SELECT starts('webhooks') <> 'none' AS four_start;
SELECT starts('webhooks') <> 'none' AS two_start;
SELECT jobq.enqueue('audit') > 0 AS enqueued;
CALL becomes_true($$SELECT completed_total = 1 FROM jobq.queues WHERE queue = 'audit'$$);
SELECT queue, condition, ready, active, dead FROM jobq.status;
SELECT * FROM jobq.verify();
