-- DROP EXTENSION in a transaction that has used jobq.
\i sql/include/setup.sql
\set VERBOSITY terse
SET client_min_messages = warning;

-- Dropping the extension discards the transaction's deferred actions, so the commit succeeds.
SELECT jobq.create_queue('q'), jobq.create_queue('h');
SELECT count(*) FROM jobq.enqueue_many('h', '[1, 2]');
CREATE TABLE held AS SELECT job_id, token FROM jobq.dequeue('h');
SELECT jobq.enqueue('q', after => ARRAY(SELECT job_id FROM held)) > 0 AS enqueued;
BEGIN;
SELECT jobq.enqueue('q') > 0 AS enqueued, jobq.enqueue('q', group_key => 'g') > 0 AS in_group;
SELECT jobq.complete(job_id, token) FROM held;
SELECT jobq.drop_queue('h', force => true) IS NOT NULL AS dropped;
DROP EXTENSION jobq CASCADE;
COMMIT;
SELECT count(*) FROM pg_extension WHERE extname = 'jobq';

-- A DROP that is rolled back changes nothing.
CREATE EXTENSION jobq;
SELECT jobq.create_queue('q');
BEGIN;
SELECT jobq.enqueue('q', group_key => 'g') > 0 AS in_group;
SAVEPOINT s;
DROP EXTENSION jobq CASCADE;
CREATE EXTENSION jobq;
ROLLBACK TO s;
SELECT jobq.enqueue('q', group_key => 'g') > 0 AS in_group;
COMMIT;
SELECT state, count(*) FROM jobq.jobs GROUP BY state;

-- The extension can be created again in the same transaction, but used only after the commit.
BEGIN;
SELECT jobq.enqueue('q', group_key => 'g') > 0 AS in_group;
DROP EXTENSION jobq CASCADE;
CREATE EXTENSION jobq;
SAVEPOINT s;
SELECT jobq.create_queue('new');
ROLLBACK TO s;
COMMIT;
SELECT jobq.create_queue('new');
SELECT jobq.enqueue('new', group_key => 'g') > 0 AS in_group;

-- After any kind of jobq call, such as close_batch(), a recreated extension cannot be used until
-- the commit.
SELECT jobq.open_batch('new') AS batch \gset
BEGIN;
SELECT jobq.close_batch(:batch);
DROP EXTENSION jobq CASCADE;
CREATE EXTENSION jobq;
SELECT jobq.create_queue('new');
ROLLBACK;
SELECT state FROM jobq.jobs WHERE job_id = :batch;

-- If the earlier jobq calls were rolled back to a savepoint, the recreated extension is usable
-- immediately.
BEGIN;
SAVEPOINT s;
SELECT jobq.create_queue('undone');
ROLLBACK TO s;
DROP EXTENSION jobq CASCADE;
CREATE EXTENSION jobq;
SELECT jobq.create_queue('new');
COMMIT;
SELECT queue FROM jobq.queues;

-- If the transaction had not used jobq, the recreated extension is usable immediately.
BEGIN;
DROP EXTENSION jobq CASCADE;
CREATE EXTENSION jobq;
SELECT jobq.create_queue('new');
SELECT jobq.enqueue('new', group_key => 'g') > 0 AS in_group;
COMMIT;
SELECT state, count(*) FROM jobq.jobs GROUP BY state;
SELECT * FROM jobq.verify();
DROP TABLE held;
