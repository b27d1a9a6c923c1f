-- The functions for the tests of applications.

-- The time of jobq's clock. Views use it, so that they agree with test_clock().
CREATE FUNCTION jobq.clock()
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_clock_time';
COMMENT ON FUNCTION jobq.clock IS
'Returns the time of jobq''s clock: that of the server, or in a test database that of
test_clock().';

CREATE FUNCTION jobq.test_clock(ahead interval, local boolean DEFAULT false)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_test_clock';
COMMENT ON FUNCTION jobq.test_clock IS
'Sets how far the clock of jobq is ahead of the server''s clock, and returns its time. Works only in
a database with jobq.test. Takes effect at once, also if the transaction is rolled back.
Arguments:
- ahead: 0 .. 100 years
- local: only for this transaction, until it ends
Errors: 55000 if the database is not marked as a test, 22004 if ahead is NULL, 22023 if it is out of
range.';

CREATE FUNCTION jobq.test_settle() RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_test_settle';
COMMENT ON FUNCTION jobq.test_settle IS
'Does what COMMIT would do for groups and dependencies. From then on, dequeue takes the jobs of this
transaction, and the transaction can only be rolled back: COMMIT raises 2D000.
Errors: 55000 if the database is not marked as a test.';

CREATE FUNCTION jobq._next_start(queue text)
	RETURNS timestamptz LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_next_start';
COMMENT ON FUNCTION jobq._next_start IS
'Internal: when the rate limits and the cool-down of a queue allow the next start, or NULL if they
allow one now. The libraries move the clock there when they run the jobs of a test.';

CREATE FUNCTION jobq.test_reset() RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_test_reset';
COMMENT ON FUNCTION jobq.test_reset IS
'Deletes all jobs, groups, unique keys and records of once() and fence(), and sets the clock back.
Queues, handlers and schedules stay, with their settings.
Errors: 55000 if the database is not marked as a test, 42501 for other roles than its owner.';

CREATE PROCEDURE jobq.wait_idle(queues text[], timeout interval DEFAULT '30 s',
	stop_at timestamptz DEFAULT NULL, INOUT idle boolean DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait_idle';
COMMENT ON PROCEDURE jobq.wait_idle IS
'Waits until no job of the queues is ready, due or active, for at most timeout (0 .. 24 hours). idle
is false if the time has passed before that. Jobs do not count if their queue is paused, or if its
rate limit holds them back for more than a second.
With stop_at, in a test database, also sets the clock forward to each time at which a job or
schedule becomes due or a rate limit allows a start, waits each time, and ends with the clock at
stop_at.
Errors: 25001 in a transaction block or a function, 42501 and 42704 as in enqueue, 22004 if queues
or one of them is NULL, 22023 if a value is out of range, 0A000 and 55000 as in dequeue.';
