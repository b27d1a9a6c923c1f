-- Schedules: due times, the jobs they enqueue, and invalid input. test/t/040_schedules.pl covers
-- missed runs and clock changes, and test/fuzz/cron checks 400 days in many time zones.
\i sql/include/setup.sql

SET datestyle = ISO;
SET timezone = 'UTC';
-- Return the next n run times in local time, with their UTC offsets.
CREATE FUNCTION wall(cron text, zone text, after timestamptz, n int DEFAULT 4) RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
	PERFORM set_config('timezone', zone, true);
	RETURN QUERY SELECT to_char(s, 'Dy YYYY-MM-DD HH24:MI:SS TZH:TZM') FROM jobq.schedule_next(cron, zone, after, n) s;
	PERFORM set_config('timezone', 'UTC', true);
END
$$;

-- The five fields are minute, hour, day of month, month and day of week. The start time is
-- excluded.
SELECT wall('*/20 * * * *', 'UTC', '2026-01-01 00:00');
SELECT wall('5,35 9-10 * * *', 'UTC', '2026-01-01 09:10');
SELECT wall('0 0-23/8 * jan,JUL *', 'UTC', '2026-01-31 10:00', 3);
SELECT wall('10/25 4 * * *', 'UTC', '2026-01-01', 3);
SELECT wall('0 6 * * mon-fri', 'UTC', '2026-01-02 06:00', 2);
SELECT wall('0 6 * * sat-sun', 'UTC', '2026-01-01', 2);
-- Both 0 and 7 mean Sunday.
SELECT wall('0 6 * * 0', 'UTC', '2026-01-01', 1);
SELECT wall('0 6 * * 5-7', 'UTC', '2026-01-01', 3);
-- If day of month and day of week are both restricted, either can match. If one starts with *, both
-- must match.
SELECT wall('0 0 13 * fri', 'UTC', '2026-01-01', 5);
SELECT wall('0 0 */13 * fri', 'UTC', '2026-01-01', 3);
-- L selects the last day of the month, or the last occurrence of a weekday.
SELECT wall('0 0 L * *', 'UTC', '2027-12-01', 4);
SELECT wall('0 0 15,L 2 *', 'UTC', '2027-12-01', 4);
-- pg_cron writes the last day as $, and an interval of seconds without "every".
SELECT cron, wall(cron, 'UTC', '2028-02-01', 2)
	FROM unnest('{0 12 $ * *,"0 0 15,$ * *",15 seconds,1 second," 2 Second ",30seconds}'::text[]) cron;
SELECT cron, outcome(format('SELECT jobq.schedule_next(%L)', cron))
	FROM unnest('{$ * * * *,* * * * $,* * $-1 * *,0 seconds,-5 seconds,5 seconds ago,seconds}'::text[]) cron;
SELECT wall('0 0 * * 5L', 'UTC', '2026-01-01', 3);
SELECT wall('0 0 * * monL,friL', 'UTC', '2026-01-01', 3);
-- Leap days are found even when matches are decades apart.
SELECT wall('0 0 29 2 *', 'UTC', '2095-01-01', 3);
SELECT wall('0 0 29 feb */7', 'UTC', '2026-01-01', 4);
-- The @ shorthands are accepted, case-insensitively.
SELECT name, wall(name, 'UTC', '2026-01-01 00:00:01', 1)
	FROM unnest('{@hourly,@daily,@midnight,@weekly,@monthly,@yearly,@annually,@Daily}'::text[]) name;
-- "every" fires at multiples of the interval since the Unix epoch, regardless of the time zone.
SELECT wall('every 30 seconds', 'Europe/Berlin', '2026-01-01 00:00:10', 2);
SELECT wall('every 5 minutes', 'UTC', '2026-01-01 00:02');
SELECT wall('every 2 hours', 'Europe/Berlin', '2026-10-24 23:00', 3);
SELECT wall('every minute', 'UTC', '2026-01-01 00:00:10', 1);
SELECT wall('every 1 s', 'UTC', '2026-01-01 00:00:10.5', 1);
-- "at" fires once.
SELECT wall('at 2027-01-01 10:00', 'Europe/Berlin', '2026-01-01');
SELECT wall('at 2027-01-01T10:00:30Z', 'Europe/Berlin', '2026-01-01');
SELECT wall('at 2027-01-01 10:00+05:30', 'UTC', '2026-01-01');
SELECT wall('at 2027-01-01 10:00', 'UTC', '2027-01-01 10:00');

-- Across daylight saving changes, a fixed time fires once a day: at the transition if it is
-- skipped, and on its first occurrence if it is repeated.
SELECT wall('30 2 * * *', 'Europe/Berlin', '2026-03-28 00:00', 3);
SELECT wall('30 2 * * *', 'Europe/Berlin', '2026-10-24 00:00', 3);
SELECT wall('0,30 2 * * *', 'Europe/Berlin', '2026-03-28 12:00', 3);
SELECT wall('0 3 * * *', 'Europe/Berlin', '2026-03-28 12:00', 2);
SELECT wall('at 2026-03-29 02:10', 'Europe/Berlin', '2026-03-01');
SELECT wall('at 2026-10-25 02:10', 'Europe/Berlin', '2026-03-01');
-- Starting between the two occurrences of 02:30 does not fire on the second.
SELECT wall('30 2 * * *', 'Europe/Berlin', '2026-10-25 02:45+02', 1);
-- With * in the hour field, a schedule fires whenever the local time matches, including in a
-- repeated hour.
SELECT wall('30 * * * *', 'Europe/Berlin', '2026-03-29 01:00+01', 2);
SELECT wall('30 * * * *', 'Europe/Berlin', '2026-10-25 02:00+02', 3);
SELECT wall('0 */2 * * *', 'Europe/Berlin', '2026-10-25 01:00+02', 3);
-- Check unusual transitions: a 30-minute shift, a change at midnight, a skipped day, and a 25-hour
-- last day of the month.
SELECT wall('15 2 * * *', 'Australia/Lord_Howe', '2026-10-03 00:00+00', 2);
SELECT wall('45 1 * * *', 'Australia/Lord_Howe', '2026-04-03 20:00+00', 2);
SELECT wall('0 0 * * *', 'America/Santiago', '2026-09-05 12:00+00', 2);
SELECT wall('0 12 * * *', 'Pacific/Apia', '2011-12-29 12:00+00', 3);
SELECT wall('30 2 L 10 *', 'Europe/Berlin', '2027-10-01', 1);

-- schedule_next() can return 10,000 times in one call.
SELECT count(*), min(s), max(s) FROM jobq.schedule_next('* * * * *', 'UTC', '2026-01-01', 10000) s;

-- Invalid expressions and arguments are rejected with a specific message.
\pset format unaligned
SELECT cron, outcome(format('SELECT jobq.schedule_next(%L)', cron))
	FROM unnest(ARRAY[
		'60 * * * *', '* 24 * * *', '* * 0 * *', '* * 32 * *', '* * * 13 *', '* * * * 8',
		'-1 * * * *', '1.5 * * * *', '99999999999 * * * *', '* * * foo *', '* * * * monday',
		'* * * * L', 'L * * * *', '* * L-3 * *', '* ? * * *', '* * * * 5#2', '* * * * 1-5L',
		'30-10 * * * *', '* * * * fri-mon', '*/0 * * * *', '*/90 * * * *', '*/x * * * *',
		'1- * * * *', '1,,2 * * * *', ', * * * *', '** * * * *', '0 0 31 2 *', '0 0 30,31 feb *',
		'0 0 31 4,6,9,11 *', '', '   ', '* * * *', '0 * * * * *', '@fortnightly', '@reboot',
		'every', 'every 5', 'every 0 seconds', 'every x minutes', 'every 3 days',
		'every 99999999999 s', 'every 4 hours sharp', 'every 9000 hours', 'at', 'at noon',
		'at 2027-02-30 10:00', 'at 2027-01-01', 'at 2027-01-01 24:00', 'at 2027-01-01 10:00 CET',
		'at 2027-01-0110:00']) cron;
\pset format aligned
SELECT outcome($$SELECT jobq.schedule_next(NULL)$$);
SELECT outcome($$SELECT jobq.schedule_next('@daily', 'Mars/Base')$$);
SELECT outcome($$SELECT jobq.schedule_next('@daily', n => 0)$$);
SELECT outcome($$SELECT jobq.schedule_next('@daily', start_after => 'infinity')$$);
SELECT left(outcome(format('SELECT jobq.schedule_next(%L)', repeat('1', 2000))), 90);

-- schedule() creates a schedule and returns its first run time.
SELECT jobq.create_queue('reports');
SELECT jobq.schedule('nightly', '30 2 * * *', 'reports', '{"kind": "all"}', 'europe/berlin', job_name => 'report')
	= min(s) FROM jobq.schedule_next('30 2 * * *', 'Europe/Berlin', n => 1) s;
SELECT name, queue, cron, timezone, state, next_run_at IS NOT NULL AS planned, last_run_at,
		last_job_id, last_outcome, last_error, missed, overlap, job_name, priority, max_attempts,
		payload, owner = current_user AS mine
	FROM jobq.schedules;
-- Calling schedule() with an existing name replaces the settings.
SELECT jobq.schedule('nightly', '@hourly', 'reports',
	missed => 'last', overlap => 'skip', priority => 5, max_attempts => 1) IS NOT NULL;
SELECT name, cron, timezone, missed, overlap, job_name, priority, max_attempts, payload FROM jobq.schedules;
-- A disabled schedule still exists, but has no next run.
SELECT jobq.schedule('nightly', '@hourly', 'reports', enabled => false);
SELECT name, state, next_run_at FROM jobq.schedules;

-- Scheduled jobs have the schedule's name and the scheduled time in their headers.
SELECT jobq.schedule('tick', 'every 1 second', 'reports', '{"n": 1}',
	job_name => 'tick', max_attempts => 7) IS NOT NULL;
CALL becomes_true($$SELECT count(*) >= 2 FROM jobq.schedule_runs WHERE schedule = 'tick' AND job_id IS NOT NULL$$);
SELECT jobq.schedule('tick', 'every 1 second', 'reports', enabled => false);
SELECT j.name, j.payload, j.max_attempts, j.headers ->> 'schedule' AS schedule,
		(j.headers ->> 'scheduled_at')::timestamptz = r.scheduled_at AS its_instant, r.outcome,
		r.detail, r.at BETWEEN r.scheduled_at AND r.scheduled_at + interval '10 s' AS in_time
	FROM jobq.schedule_runs r CROSS JOIN LATERAL jobq.job(r.job_id) j ORDER BY r.scheduled_at
	LIMIT 2;
SELECT last_outcome, last_job_id = (SELECT max(job_id) FROM jobq.schedule_runs) AS last
	FROM jobq.schedules WHERE name = 'tick';

-- A one-time schedule finishes after firing, and its job survives unschedule().
SELECT jobq.schedule('once',
	format('at %s', to_char(clock_timestamp() + interval '3 s', 'YYYY-MM-DD HH24:MI:SS')),
	'reports') IS NOT NULL;
CALL becomes_true($$SELECT state = 'finished' FROM jobq.schedules WHERE name = 'once'$$);
SELECT state, next_run_at, last_outcome FROM jobq.schedules WHERE name = 'once';
-- Redeclaring a finished one-time schedule does not make it fire again.
SELECT jobq.schedule('once', (SELECT cron FROM jobq.schedules WHERE name = 'once'), 'reports');
SELECT state FROM jobq.schedules WHERE name = 'once';
SELECT jobq.unschedule('once'), jobq.unschedule('once');
SELECT count(*) FROM jobq.jobs
	WHERE queue = 'reports' AND (SELECT headers ->> 'schedule' FROM jobq.job(job_id)) = 'once';

-- With overlap => 'skip', runs are skipped until the previous job has finished.
SELECT jobq.create_queue('slow');
SELECT jobq.schedule('slowly', 'every 1 second', 'slow', overlap => 'skip') IS NOT NULL;
CALL becomes_true($$SELECT count(*) >= 2 FROM jobq.schedule_runs WHERE schedule = 'slowly' AND outcome = 'skipped'$$);
SELECT count(*) FROM jobq.jobs WHERE queue = 'slow';
SELECT outcome, job_id IS NOT NULL AS job, regexp_replace(detail, '\d+', 'N') AS detail
	FROM jobq.schedule_runs WHERE schedule = 'slowly' ORDER BY scheduled_at LIMIT 2;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('slow');
CALL becomes_true($$SELECT count(*) = 1 FROM jobq.jobs WHERE queue = 'slow' AND state = 'ready'$$);
SELECT jobq.unschedule('slowly');
-- A dead job does not count as an overlap.
SELECT jobq.create_queue('letters'), jobq.create_queue('dying', dead_letter_queue => 'letters');
SELECT jobq.schedule('dies', 'every 1 second', 'dying', overlap => 'skip') IS NOT NULL;
CALL becomes_true($$SELECT count(*) = 1 FROM jobq.jobs WHERE queue = 'dying'$$);
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('dying');
CALL becomes_true($$SELECT count(*) = 1 FROM jobq.jobs WHERE queue = 'dying' AND state = 'ready'$$);
SELECT jobq.unschedule('dies'), jobq.drop_queue('dying', force => true), jobq.drop_queue('letters', force => true);

-- A schedule keeps enqueueing to a paused or renamed queue. Dropping the queue requires force,
-- which drops the schedule too.
SELECT jobq.rename_queue('slow', 'slower');
SELECT jobq.pause_queue('slower');
SELECT jobq.schedule('slowly', 'every 1 second', 'slower') IS NOT NULL;
SELECT jobq.rename_queue('slower', 'slow');
CALL becomes_true($$SELECT count(*) >= 1 FROM jobq.schedule_runs WHERE schedule = 'slowly' AND outcome = 'enqueued'$$);
SELECT queue, last_error FROM jobq.schedules WHERE name = 'slowly';
SELECT outcome($$SELECT jobq.drop_queue('slow')$$);
SELECT jobq.drop_queue('slow', force => true);
SELECT count(*) FROM jobq.schedules WHERE name = 'slowly';
SELECT count(*) FROM jobq.schedule_runs WHERE schedule = 'slowly';

-- A schedule that cannot enqueue records the error, and tries again on its next run.
SELECT jobq.schedule('fat', 'every 1 second', 'reports', jsonb_build_object('text', repeat('x', 1000))) IS NOT NULL;
SELECT jobq.alter_queue('reports', max_payload_bytes => 500);
CALL becomes_true($$SELECT last_outcome = 'failed' FROM jobq.schedules WHERE name = 'fat'$$);
SELECT state, last_outcome, last_error FROM jobq.schedules WHERE name = 'fat';
SELECT DISTINCT outcome, detail, job_id FROM jobq.schedule_runs WHERE schedule = 'fat' AND outcome = 'failed';
SELECT jobq.alter_queue('reports', max_payload_bytes => 5000);
CALL becomes_true($$SELECT last_outcome = 'enqueued' AND last_error IS NULL FROM jobq.schedules WHERE name = 'fat'$$);
SELECT jobq.unschedule('fat');

-- Invalid arguments are rejected.
SELECT outcome($$SELECT jobq.schedule('s', '@daily', 'nosuch')$$);
SELECT outcome($$SELECT jobq.schedule('s', '@daily', 'reports', timezone => 'Berlin')$$);
SELECT outcome($$SELECT jobq.schedule('s', '@daily', 'reports', missed => 'some')$$);
SELECT outcome($$SELECT jobq.schedule('s', '@daily', 'reports', overlap => 'never')$$);
SELECT outcome($$SELECT jobq.schedule('s', 'daily', 'reports')$$);
SELECT outcome($$SELECT jobq.schedule('s', 'at 2020-01-01 10:00', 'reports')$$);
SELECT outcome($$SELECT jobq.schedule('', '@daily', 'reports')$$);
SELECT outcome($$SELECT jobq.schedule(repeat('x', 257), '@daily', 'reports')$$);
SELECT outcome($$SELECT jobq.schedule('s', '@daily', 'reports', job_name => repeat('x', 257))$$);
SELECT outcome($$SELECT jobq.schedule('s', '@daily', 'reports', priority => 40000)$$);
SELECT outcome($$SELECT jobq.schedule('s', '@daily', 'reports', max_attempts => 0)$$);
SELECT outcome($$SELECT jobq.schedule('s', '@daily', 'reports', jsonb_build_object('x', repeat('x', 10000)))$$);
SELECT outcome($$SELECT jobq.schedule(NULL, '@daily', 'reports')$$);
SELECT outcome($$SELECT jobq.schedule('s', NULL, 'reports')$$);
SELECT outcome($$SELECT jobq.schedule('s', '@daily', NULL)$$);
SELECT outcome($$SELECT jobq.schedule('s', '@daily', 'reports', NULL)$$);
SELECT outcome($$SELECT jobq.unschedule(NULL)$$);
-- NULL options use their defaults, and names can contain quotes and non-ASCII characters.
SELECT jobq.schedule('Odd "name", with '' and ü', '@daily', 'reports',
	timezone => NULL, missed => NULL, overlap => NULL) IS NOT NULL;
SELECT name, timezone, missed, overlap FROM jobq.schedules WHERE name LIKE 'Odd%';
SELECT jobq.unschedule('Odd "name", with '' and ü');

-- Through an administrator's view, a role can read its queues' schedules without USAGE on the jobq
-- schema.
SET client_min_messages = warning;
CREATE ROLE regress_jobq_viewer;
SELECT jobq.grant_queue('reports', 'regress_jobq_viewer', '{consume}');
REVOKE USAGE ON SCHEMA jobq FROM regress_jobq_viewer;
CREATE VIEW shown AS SELECT name, payload FROM jobq.schedules;
GRANT SELECT ON shown TO regress_jobq_viewer;
SELECT jobq.schedule('shown', '@daily', 'reports', '"all"') IS NOT NULL;
SET ROLE regress_jobq_viewer;
SELECT * FROM shown WHERE name = 'shown';
RESET ROLE;
SELECT jobq.unschedule('shown');
DROP OWNED BY regress_jobq_viewer;
DROP ROLE regress_jobq_viewer;
RESET client_min_messages;

-- on_conflict decides whether an existing schedule is kept, is replaced or causes an error.
SELECT jobq.schedule('again', '@daily', 'reports', '1', on_conflict => 'error') IS NOT NULL AS made;
SELECT jobq.schedule('again', '@hourly', 'reports', '2', on_conflict => 'keep') AS kept,
	jobq.schedule('again', 'at 2020-01-01 10:00', 'reports', on_conflict => 'keep') AS kept_too;
SELECT outcome($$SELECT jobq.schedule('again', '@hourly', 'reports', '2', on_conflict => 'error')$$);
SELECT outcome($$SELECT jobq.schedule('again', '@hourly', 'reports', '2', on_conflict => 'perhaps')$$);
SELECT cron, payload FROM jobq.schedules WHERE name = 'again';
SELECT jobq.schedule('again', '@hourly', 'reports', '2', on_conflict => 'replace')
		IS NOT NULL AS changed,
	jobq.schedule('again', '@hourly', 'reports', '3', on_conflict => NULL) IS NOT NULL AS again;
SELECT cron, payload FROM jobq.schedules WHERE name = 'again';
SELECT jobq.unschedule('again');

-- Stored options do not depend on IntervalStyle. Restored rows cannot reference other jobs or
-- contain values that would break the view.
SET IntervalStyle = sql_standard;
SELECT jobq.schedule('styled', '@yearly', 'reports', timeout => '90 min',
	expires_in => '1 day 2 hours', headers => '{"h": null}') IS NOT NULL AS made;
SELECT jobq.run_schedule('styled') AS styled \gset
RESET IntervalStyle;
SELECT options FROM jobq_internal.schedule WHERE name = 'styled';
SELECT timeout, headers - 'scheduled_at' AS headers FROM jobq_internal.job WHERE id = :styled;
SELECT left(outcome(format($$UPDATE jobq_internal.schedule SET options = %L WHERE name = 'styled'$$, options)), 5)
	FROM unnest(ARRAY['1', '{"after": [1]}', '{"batch": 1}', '{"timeout": "soon"}']) options;
SELECT jobq.unschedule('styled');

-- Rolling back undoes schedule().
BEGIN;
SELECT jobq.schedule('rolled back', 'every 1 second', 'reports') IS NOT NULL;
ROLLBACK;
SELECT count(*) FROM jobq.schedules WHERE name = 'rolled back';

SELECT * FROM jobq.verify();
