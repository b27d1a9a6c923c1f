-- By default, a schedule makes up its last missed run, unless that run's TTL has passed.
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('q');
SELECT jobq.test_clock(date_trunc('day', now(), 'UTC') + '1 day 30 min' - now()) > now();
SELECT count(jobq.schedule(name, '@hourly', 'q', missed => missed, expires_in => ttl::interval)) FROM (VALUES
	('null', NULL, NULL), ('skip', 'skip', NULL), ('fresh', 'last', '45 min'), ('stale', 'last', '15 min'),
	('all', 'all', NULL), ('all fresh', 'all', '2 h')) v (name, missed, ttl);
SELECT jobq.schedule('default', '@hourly', 'q') > now(), jobq.schedule('paused', '@hourly', 'q') > now();
SELECT count(jobq.schedule(name, 'at ' || to_char((jobq.clock() + '1 h') AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI'), 'q',
	expires_in => ttl::interval)) FROM (VALUES ('once', NULL), ('once stale', '1 h')) v (name, ttl);
SELECT jobq.pause_schedule('paused');
SELECT jobq.test_clock(jobq.clock() - now() + '5 h') > now();
CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq.schedules WHERE next_run_at < jobq.clock())');
SELECT jobq.resume_schedule('paused') > jobq.clock();
SELECT s.name, s.missed, string_agg(r.outcome || to_char(r.scheduled_at AT TIME ZONE 'UTC', ' HH24'),
	', ' ORDER BY r.scheduled_at)
FROM jobq.schedules s LEFT JOIN jobq.schedule_runs r ON r.schedule = s.name AND r.outcome NOT IN ('paused', 'resumed')
GROUP BY s.name, s.missed ORDER BY s.name;

-- Each spelling means the same as the one beside it.
CREATE FUNCTION runs(cron text) RETURNS timestamptz[] LANGUAGE sql AS
	$$SELECT ARRAY(SELECT jobq.schedule_next(cron, start_after => '2040-01-01Z', n => 9))$$;
SELECT spelling, runs(spelling) = runs(plain) FROM (VALUES
	('0 6 * * 0-0', '0 6 * * 0'), ('0 6 * * sun-sun', '0 6 * * 0'), ('0 6 * * 7-0', '0 6 * * 0'),
	('0 6 * * sat-sun', '0 6 * * 6,0'), ('0 6 ? * mon', '0 6 * * 1'), ('0 6 5 * ?', '0 6 5 * *'),
	('every 30m', 'every 30 minutes'), ('@every 10m', 'every 600 s'), (' @EVERY 1h30m ', 'every 90 min'),
	('every 1min30s', 'every 90 s'), ('every 1.5 hours', 'every 90 min'), ('every 1 hour 30 minutes',
	'every 90 min'), ('every hour', 'every 60m'),
	('@every 1h0m0s', '@hourly'), ('at 2040-03-05T09:00:00.000Z', 'at 2040-03-05 09:00'),
	('at 2040-03-05T09:00:59.000001+01:00', 'at 2040-03-05 08:01')) v (spelling, plain);
SELECT split_part(outcome(format('SELECT runs(%L)', cron)), ' | Use', 1) FROM unnest(ARRAY['every 5',
	'every 1d', 'every 1 month', '@every',
	'every 500ms', 'every 1.5s', 'every 5 minutes ago', 'every second day', 'every 15 minutes mon',
	'every 10:00 minutes', 'every 0.5 days', 'every -5m', 'every 1e2s', 'every 0x10s', '? 6 * * *',
	'at 2040-03-05T09:00:00.Z']) cron;
SELECT * FROM jobq.verify();
