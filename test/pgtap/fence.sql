-- fence(): the highest token wins.
\set QUIET on
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS pgtap;
SET search_path = public, pg_catalog;
SELECT * FROM no_plan();

SELECT lives_ok($$SELECT jobq.fence('disk', 100)$$, 'the first token for a resource is accepted');
SELECT lives_ok($$SELECT jobq.fence('disk', 100)$$, 'the current token is accepted again');
SELECT is((SELECT count(*) FROM jobq_internal.resource_fence WHERE resource = 'disk'), 1::bigint,
	'one row per resource');
SELECT xmin AS before FROM jobq_internal.resource_fence WHERE resource = 'disk' \gset
SELECT lives_ok($$SELECT jobq.fence('disk', 100)$$, 'the current token is accepted a third time');
SELECT is(xmin::text, :'before'::text, 'repeating the current token does not update the row')
	FROM jobq_internal.resource_fence WHERE resource = 'disk';
SELECT lives_ok($$SELECT jobq.fence('disk', 200)$$, 'a higher token is accepted');
SELECT throws_ok($$SELECT jobq.fence('disk', 199)$$, 'JQ001',
	'token 199 for resource "disk" is stale: the current token is 200', 'a lower token is rejected');
SELECT is(token, 200::bigint, 'a rejected token leaves the fence unchanged')
	FROM jobq_internal.resource_fence WHERE resource = 'disk';
SELECT lives_ok($$SELECT jobq.fence('Disk', 1)$$, 'each resource has its own fence');
SELECT lives_ok($$SELECT jobq.fence('o''brien; "x"', 1)$$, 'a resource name can contain quotes');
SELECT lives_ok($$SELECT jobq.fence(repeat('x', 256), 1)$$, 'a 256-byte resource name is accepted');
SELECT throws_ok($$SELECT jobq.fence(repeat('x', 257), 1)$$, '22023', 'resource is too long',
	'a 257-byte resource name is rejected');
SELECT throws_ok($$SELECT jobq.fence('', 1)$$, '22023', 'resource must not be empty',
	'an empty resource name is rejected');
SELECT throws_ok($$SELECT jobq.fence(NULL, 1)$$, '22004', 'resource must not be null', 'a null resource is rejected');
SELECT throws_ok($$SELECT jobq.fence('disk', NULL)$$, '22004', 'token must not be null', 'a null token is rejected');

BEGIN;
SELECT jobq.fence('disk', 300) \g /dev/null
ROLLBACK;
SELECT is(token, 200::bigint, 'a rolled-back token leaves the fence unchanged')
	FROM jobq_internal.resource_fence WHERE resource = 'disk';
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT jobq.fence('disk', 300) \g /dev/null
SELECT jobq.fence('disk', 300) \g /dev/null
SELECT jobq.fence('tape', 1) \g /dev/null
COMMIT;
SELECT is(token, 300::bigint, 'fence() works in a serializable transaction')
	FROM jobq_internal.resource_fence WHERE resource = 'disk';
BEGIN READ ONLY;
SELECT throws_ok($$SELECT jobq.fence('disk', 400)$$, '25006', NULL, 'fence() fails in a read-only transaction');
ROLLBACK;

-- The caller's search_path must have no effect.
CREATE SCHEMA trap;
CREATE TABLE trap.resource_fence (resource text PRIMARY KEY, token bigint, at timestamptz);
CREATE FUNCTION trap.octet_length(text) RETURNS int LANGUAGE sql AS 'SELECT 1000';
SET search_path = trap, public, pg_catalog;
SELECT lives_ok($$SELECT jobq.fence('disk', 300)$$, 'fence() ignores functions in the caller''s search_path');
SELECT is((SELECT count(*) FROM trap.resource_fence), 0::bigint, 'fence() ignores tables in the caller''s search_path');
SET search_path = public, pg_catalog;
DROP SCHEMA trap CASCADE;

SELECT is_empty('SELECT * FROM jobq.verify()', 'verify() reports no violations at the end');
SELECT * FROM finish();
