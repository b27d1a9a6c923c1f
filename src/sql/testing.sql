-- The functions for the tests of applications.

-- The time of jobq's clock. Views use it, so that they agree with test_clock().
CREATE FUNCTION jobq.clock()
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_clock_time';
COMMENT ON FUNCTION jobq.clock IS
'Returns the time of jobq''s clock. This is the server''s time, except in a test database, where
test_clock() sets it.';

CREATE FUNCTION jobq.test_clock(ahead interval, local boolean DEFAULT false)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_test_clock';
COMMENT ON FUNCTION jobq.test_clock IS
'Sets how far the clock of jobq is `ahead` of the server''s clock (0 .. 100 years), and returns its
time. This takes effect at once, also if the transaction is rolled back. With `local`, only the
current transaction is ahead, until it ends.

Errors: 55000 if jobq.test does not mark the database as a test.';

CREATE FUNCTION jobq.test_settle() RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_test_settle';
COMMENT ON FUNCTION jobq.test_settle IS
'Does what COMMIT would do for groups and dependencies. From then on, dequeue() takes the jobs of
the transaction itself, and the transaction can only be rolled back: COMMIT raises 2D000.

Errors: those of test_clock().';

CREATE FUNCTION jobq._next_start(queues text[], start_after timestamptz, stop_at timestamptz)
	RETURNS timestamptz LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_next_start';
COMMENT ON FUNCTION jobq._next_start IS
'Internal: the first time after start_after at which a job or group of the queues is due, or their
rate limits and cool-downs allow a start again. NULL if there is none up to stop_at. The libraries
move the clock there when they run the jobs of a test. queues is as in _held_back.';

CREATE FUNCTION jobq.test_reset() RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_test_reset';
COMMENT ON FUNCTION jobq.test_reset IS
'Deletes all jobs, groups, unique keys and records of once() and fence(), and sets the clock back.
Queues, handlers and schedules stay, with their settings. Only the owner of the database can call
it.

Errors: those of test_clock().';

CREATE PROCEDURE jobq.wait_idle(queues text[], timeout interval DEFAULT '30 s',
	stop_at timestamptz DEFAULT NULL, INOUT idle boolean DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait_idle';
COMMENT ON PROCEDURE jobq.wait_idle IS
'Waits until no job of the queues is ready, due or active, and no schedule of them is due. The
result `idle` is false if `timeout` (0 .. 24 hours) has passed before that. Jobs that wait for a
backoff, for other jobs, in a blocked group or in a paused queue do not count. Nor do those that a
rate limit holds back for more than a second.

With stop_at, in a test database, the call also sets the clock forward, as test_clock() does. It
stops at each time at which a job or a schedule becomes due or a rate limit allows a start, and
waits there. It ends with the clock at stop_at.

Errors: 25001 in a transaction block or a function, 22004 if `queues` contains NULL, 0A000 and 55000
as in dequeue().';
