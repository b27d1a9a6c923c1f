-- How schedules follow a clock that jumps forward or is reset.
\i sql/include/setup.sql
SELECT jobq.create_queue('q'), jobq.pause_queue('q');
CREATE PROCEDURE advance(step interval) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.test_clock(jobq.clock() + step - clock_timestamp());
	CALL becomes_true('SELECT min(next_run_at) > jobq.clock() FROM jobq.schedules');
END
$$;
CREATE VIEW runs AS
SELECT schedule, count(job_id) AS jobs, bool_or(outcome = 'missed') AS missed
FROM jobq.schedule_runs GROUP BY schedule ORDER BY schedule;
SELECT jobq.test_clock(date_trunc('hour', now(), 'UTC') + '70 min' - now()) > now() AS ahead;
SELECT count(jobq.schedule(policy, '@hourly', 'q', missed => policy))
FROM unnest('{skip,last,all}'::text[]) policy;
SELECT jobq.schedule('once', to_char((now() + '1 day') AT TIME ZONE 'UTC', '"at" YYYY-MM-DD HH24:MI'),
	'q') AS once_at \gset

-- At 2 h 50 min overdue, runs count as late rather than missed, so all of them are enqueued.
CALL advance('3 h 40 min');
TABLE runs;
-- At 3 h 10 min overdue, the "missed" policy applies to all four due runs.
CALL advance('3 h 20 min');
TABLE runs;
-- A one-time schedule fires however late it is.
CALL advance('48 h');
TABLE runs;

-- When test_reset() resets the clock, it also recomputes each schedule's next run, even if the
-- schedule has never fired. Check before committing, so that the scheduler cannot have done it.
SELECT count(jobq.schedule(name, '@hourly', 'q')) FROM unnest('{new,paused}'::text[]) name;
SELECT jobq.pause_schedule('paused');
BEGIN;
SELECT jobq.test_reset();
SELECT name, state, last_run_at,
	CASE name WHEN 'once' THEN next_run_at = :'once_at'
		ELSE next_run_at BETWEEN now() AND jobq.clock() + '1 h' END AS moved_back
FROM jobq.schedules ORDER BY name;
COMMIT;
CALL jobq.wait_idle('{q}', '5 min', stop_at => :'once_at');
SELECT schedule, least(jobs, 23) AS at_least, missed FROM runs;
SELECT * FROM jobq.verify();
