\i sql/include/setup.sql
-- Schedules across daylight saving transitions, which happen at 1:00 UTC in Berlin.
\pset tuples_only on
\pset format unaligned
SET timezone = 'UTC';
SET datestyle = 'ISO';
SELECT jobq.create_queue('q');
-- Run two schedules from 23:00 UTC on the previous day until 3:00 UTC on the given day.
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

-- A skipped local time fires at the transition. An hourly schedule follows elapsed time.
CALL night('2060-03-28');
TABLE runs;
SELECT jobq.unschedule(name) FROM jobq.schedules;

-- A repeated local time fires only on its first occurrence.
CALL night('2060-10-31');
TABLE runs;

-- A schedule that covers a range of hours keeps firing during the repeated hour.
SELECT cron, max(gap)
	FROM unnest(ARRAY['*/10 1-6 * * *', '0 0-23 * * *', '0,30 1,2,3,4,5,6 * * *']) cron,
		LATERAL (SELECT t - lag(t) OVER (ORDER BY t) AS gap
			FROM jobq.schedule_next(cron, 'Europe/Berlin', '2060-10-31 00:00+00', 9) t) g
	GROUP BY 1 ORDER BY 2;
SELECT * FROM jobq.verify();
