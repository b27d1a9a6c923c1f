\i sql/include/setup.sql
-- The scheduler on the days when the clocks of a time zone change. In Berlin, that is at 1:00 UTC.
\pset tuples_only on
\pset format unaligned
SET timezone = 'UTC';
SET datestyle = 'ISO';
SELECT jobq.create_queue('q');
-- Runs two schedules from 23:00 to 3:00 UTC, in the night before a day.
CREATE PROCEDURE night(day timestamptz) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.test_clock(day - '1 hour'::interval - clock_timestamp());
	PERFORM jobq.schedule('daily', '30 2 * * *', 'q', timezone => 'Europe/Berlin', missed => 'all');
	PERFORM jobq.schedule('hourly', '30 * * * *', 'q', timezone => 'Europe/Berlin', missed => 'all');
	COMMIT;
	PERFORM jobq.test_clock(day + '3 hours' - clock_timestamp());
	CALL becomes_true('SELECT bool_and(next_run_at > jobq.clock()) FROM jobq.schedules');
END
$$;
CREATE VIEW runs AS
SELECT schedule, string_agg(to_char(scheduled_at, 'HH24:MI'), ' ' ORDER BY scheduled_at)
FROM jobq.schedule_runs WHERE outcome = 'enqueued' GROUP BY 1 ORDER BY 1;

-- A time that is left out gets its job at the jump. An hourly schedule goes by elapsed time.
CALL night('2060-03-28');
TABLE runs;
SELECT jobq.unschedule(name) FROM jobq.schedules;

-- A time that comes twice gets its job only the first time.
CALL night('2060-10-31');
TABLE runs;

-- A series does not pause for the hour that comes twice.
SELECT cron, max(gap)
	FROM unnest(ARRAY['*/10 1-6 * * *', '0 0-23 * * *', '0,30 1,2,3,4,5,6 * * *']) cron,
		LATERAL (SELECT t - lag(t) OVER (ORDER BY t) AS gap
			FROM jobq.schedule_next(cron, 'Europe/Berlin', '2060-10-31 00:00+00', 9) t) g
	GROUP BY 1 ORDER BY 2;
SELECT * FROM jobq.verify();
