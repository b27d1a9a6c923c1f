-- Helper functions for application tests.

-- Views get the current time from this function, so that they honor test_clock().
CREATE FUNCTION jobq.clock()
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_clock_time';
COMMENT ON FUNCTION jobq.clock IS
'Returns the current time as jobq sees it. This is the server time, unless test_clock() has moved
the clock in a test database.';

CREATE FUNCTION jobq.test_clock(ahead interval, local boolean DEFAULT false)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_test_clock';
COMMENT ON FUNCTION jobq.test_clock IS
'Sets jobq''s clock `ahead` of the server clock by 0 to 100 years, and returns the new time. The
change is immediate and survives a rollback. With `local => true`, it affects only the current
transaction.

A schedule that becomes more than three hours overdue follows its `missed` policy. To fire every run
along the way, use wait_idle() with stop_at.

Errors: 55000 unless jobq.test is on for this database.';

CREATE FUNCTION jobq.test_settle() RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_test_settle';
COMMENT ON FUNCTION jobq.test_settle IS
'Lets a test dequeue jobs from its own uncommitted transaction, by updating groups and dependencies
as COMMIT would. Afterward you must roll back, because COMMIT raises 2D000.

Errors: same as test_clock().';

CREATE FUNCTION jobq._next_start(queues text[], start_after timestamptz, stop_at timestamptz)
	RETURNS timestamptz LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_next_start';
COMMENT ON FUNCTION jobq._next_start IS
'Internal: returns the next time after start_after at which a job or group becomes due, or a rate
limit or cool-down lets a job start. NULL if there is none by stop_at. The libraries'' test helpers
advance the clock to this time. queues is as for _held_back().';

CREATE FUNCTION jobq.test_reset() RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_test_reset';
COMMENT ON FUNCTION jobq.test_reset IS
'Deletes all jobs, groups, unique keys, and once() and fence() records, and resets the clock.
Queues, in-database handlers and schedules are kept with their settings, and each schedule''s next
run moves back with the clock. Only the database owner can call it.

Errors: same as test_clock().';

CREATE PROCEDURE jobq.wait_idle(queues text[], timeout interval DEFAULT '30 s',
	stop_at timestamptz DEFAULT NULL, INOUT idle boolean DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait_idle';
COMMENT ON PROCEDURE jobq.wait_idle IS
'Blocks until the queues have no ready, due or active jobs and no due schedules. `idle` is false if
`timeout` (0 to 24 hours) elapses first.

It ignores jobs waiting for a retry or for other jobs, jobs in blocked groups or paused queues, and
jobs that a rate limit holds back for more than a second.

In a test database, pass stop_at to fast-forward the clock to that time, as test_clock() would.
Along the way, the call stops and waits whenever a job or schedule becomes due or a rate limit lets
a job start.

Errors: 25001 inside a transaction block or function; 22004 if `queues` contains NULL; 0A000 and
55000 as for dequeue().';
