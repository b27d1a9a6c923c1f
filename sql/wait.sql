-- Waiting for a job: dequeue with wait, and CALL wait.
\i sql/include/setup.sql

SELECT jobq.create_queue('work');

-- On an empty queue, wait() returns NULL and dequeue() returns no rows after the timeout.
CALL jobq.wait('{work}', '0');
CALL jobq.wait('{work}', '10 ms');
SELECT count(*) FROM jobq.dequeue('work', wait => '10 ms');
SELECT count(*) FROM jobq.complete_and_dequeue(NULL, NULL, 'work', wait => '10 ms');

-- While a job is ready, wait() immediately returns its queue without claiming it.
SELECT jobq.enqueue('work', '1') AS job \gset
CALL jobq.wait('{work}', '1 h');
CALL jobq.wait('{work}');
CALL jobq.wait('{work}', NULL);
CALL jobq.wait(queues => '{work}', timeout => '24 h', queue => NULL);
SELECT state, attempt FROM jobq.job(:job);
SELECT payload, attempt FROM jobq.dequeue('work', wait => '1 h');
CALL jobq.wait('{work}', '0');

-- A waiting call wakes up when a delayed job becomes due, and no earlier.
SELECT jobq.enqueue('work', '2', delay => '100 ms') AS job \gset
SELECT payload, clock_timestamp() - enqueued_at >= '100 ms' AS not_early,
		clock_timestamp() - enqueued_at < '20 s' AS in_time
	FROM jobq.dequeue('work', wait => '1 h');
SELECT jobq.enqueue('work', '3', delay => '100 ms') AS job \gset
CALL jobq.wait('{work}', '1 h');
SELECT payload FROM jobq.dequeue('work', wait => '1 min');
-- A waiting call wakes up when a retry becomes due.
SELECT jobq.enqueue('work', '4') AS job \gset
SELECT jobq.fail(job_id, token, 'x', retry_in => '50 ms') FROM jobq.dequeue('work');
SELECT payload, attempt FROM jobq.dequeue('work', wait => '1 h');
-- A waiting call wakes up when another worker's lease expires.
SELECT jobq.create_queue('short', lease => '50 ms', backoff => 'fixed', backoff_base => '10 ms');
SELECT jobq.enqueue('short', '5') AS job \gset
SELECT count(*) FROM jobq.dequeue('short');
SELECT payload, attempt FROM jobq.dequeue('short', lease => '1 h', wait => '1 h');

-- Jobs in a paused queue and the caller's own uncommitted jobs do not satisfy a wait.
SELECT jobq.enqueue('work', '6') AS job \gset
SELECT jobq.pause_queue('work');
CALL jobq.wait('{work}', '10 ms');
SELECT count(*) FROM jobq.dequeue('work', wait => '10 ms');
SELECT jobq.resume_queue('work');
CALL jobq.wait('{work}', '1 h');
SELECT count(*) FROM jobq.dequeue('work');
BEGIN;
SELECT jobq.enqueue('work', '7') AS job \gset
SELECT count(*) FROM jobq.dequeue('work', wait => '10 ms');
ROLLBACK;

-- complete_and_dequeue() does not wait, because its completion is still uncommitted.
SELECT jobq.enqueue('work', '8') AS job \gset
SELECT token FROM jobq.dequeue('work') \gset
SELECT count(*) FROM jobq.complete_and_dequeue(:job, :token, 'work', wait => '1 h');

-- wait() is rejected in a transaction block or function, which would hold a snapshot and locks for
-- the whole wait.
BEGIN;
CALL jobq.wait('{work}', '1 h');
ROLLBACK;
CREATE FUNCTION waits() RETURNS void LANGUAGE plpgsql AS
	$$DECLARE r text; BEGIN CALL jobq.wait('{work}', '1 h', queue => r); END$$;
SELECT waits();
-- wait() can be called from a DO block outside a transaction block.
DO $$
DECLARE
	ready text;
BEGIN
	CALL jobq.wait('{work}', '10 ms', queue => ready);
	RAISE NOTICE 'ready: %', ready;
	PERFORM jobq.enqueue('work', '9');
	COMMIT;
	CALL jobq.wait('{work}', '1 h', queue => ready);
	RAISE NOTICE 'ready: %', ready;
END
$$;
SELECT payload FROM jobq.dequeue('work');

-- statement_timeout interrupts a wait.
SET statement_timeout = '1 s';
CALL jobq.wait('{work}', '1 h');
RESET statement_timeout;
BEGIN;
SET LOCAL statement_timeout = '50 ms';
SELECT count(*) FROM jobq.dequeue('work', wait => '1 h');
ROLLBACK;
-- An interrupted wait leaves no locks behind, and the session can wait again.
SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND locktype NOT IN ('virtualxid', 'relation');
SELECT jobq.enqueue('work', '10') AS job \gset
CALL jobq.wait('{work}', '1 h');
SELECT payload FROM jobq.dequeue('work');

-- A missing queue is treated as empty if the role can create it.
CALL jobq.wait('{no such}', '0');

-- Invalid arguments and isolation levels are rejected, but read-only sessions can wait.
CALL jobq.wait(NULL);
CALL jobq.wait('{work}', '-1 s');
CALL jobq.wait('{work}', '25 h');
SET default_transaction_isolation = 'repeatable read';
CALL jobq.wait('{work}', '1 h');
RESET default_transaction_isolation;
SET default_transaction_read_only = on;
CALL jobq.wait('{work}', '10 ms');
RESET default_transaction_read_only;
SELECT outcome('SELECT count(*) FROM jobq.dequeue(''work'', wait => ' || w || ')')
	FROM unnest(ARRAY['NULL', $$'-1 s'$$, $$'24 h 1 s'$$]) w;

SELECT * FROM jobq.verify();
