-- Idempotency records: once() identifies the first caller, and once_done() stores the result.
\i sql/include/setup.sql
\pset null -

SELECT * FROM jobq.once('order 1');
SELECT * FROM jobq.once('order 1');
SELECT jobq.once_done('order 1', '{"paid": true}');
SELECT * FROM jobq.once('order 1');
SELECT * FROM jobq.once('order 2');
SELECT jobq.once_done('order 2', NULL);
SELECT * FROM jobq.once('order 2');

-- Records are rolled back with their transaction or savepoint.
BEGIN;
SELECT * FROM jobq.once('order 3');
SELECT * FROM jobq.once('order 3');
SELECT jobq.once_done('order 3', '1');
SELECT * FROM jobq.once('order 3');
ROLLBACK;
BEGIN;
SELECT * FROM jobq.once('order 3');
SAVEPOINT s;
SELECT * FROM jobq.once('order 4');
ROLLBACK TO s;
SELECT * FROM jobq.once('order 4');
COMMIT;
SELECT * FROM jobq.once('order 3');

-- A record is ignored once its TTL has expired.
SELECT * FROM jobq.once('short', '1 ms');
SELECT pg_sleep(0.01);
SELECT jobq.once_done('short', '1');
SELECT * FROM jobq.once('short', '1 ms');
SELECT pg_sleep(0.01);
SELECT * FROM jobq.once('short');
SELECT * FROM jobq.once('short');
SELECT key, expires - created AS ttl, done IS NOT NULL AS done, result FROM jobq_internal.once_record ORDER BY key;

-- In typical use, the side effect happens once and later calls return the saved result.
CREATE TABLE charge (order_id int);
CREATE FUNCTION charge_once(id int) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
	c record;
BEGIN
	SELECT * INTO c FROM jobq.once('charge ' || id);
	IF c.first THEN
		INSERT INTO charge VALUES (id);
		PERFORM jobq.once_done('charge ' || id, jsonb_build_object('charged', id));
		SELECT * INTO c FROM jobq.once('charge ' || id);
	END IF;
	RETURN c.result;
END
$$;
SELECT charge_once(7);
SELECT charge_once(7);
SELECT count(*) FROM charge;

-- once() works under REPEATABLE READ.
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT * FROM jobq.once('order 1');
SELECT * FROM jobq.once('order 5');
COMMIT;

-- Keys are compared byte by byte.
SELECT * FROM jobq.once('Order 1');
SELECT * FROM jobq.once(repeat('é', 128));

-- Invalid arguments, unknown keys and read-only transactions are rejected.
\set VERBOSITY sqlstate
SELECT * FROM jobq.once(NULL);
SELECT * FROM jobq.once('');
SELECT * FROM jobq.once(repeat('x', 257));
SELECT * FROM jobq.once('x', '0 s');
SELECT * FROM jobq.once('x', '-1 s');
SELECT * FROM jobq.once('x', '100000 years');
SELECT jobq.once_done(NULL, '1');
SELECT jobq.once_done('', '1');
SELECT jobq.once_done('unknown', '1');
BEGIN READ ONLY;
SELECT * FROM jobq.once('x');
ROLLBACK;
\set VERBOSITY default
SELECT jobq.once_done('unknown', '1');

SELECT * FROM jobq.verify();
