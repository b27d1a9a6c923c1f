\i sql/include/setup.sql
-- A schedule either runs when expected or reports why it did not.
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('q', lease => '30 days'), jobq.create_queue('other');
SELECT jobq.test_clock(date_trunc('hour', now(), 'UTC') + '70 min' - now()) > now();
-- Advance the clock to "late" past the schedule's next run, and wait for the scheduler.
CREATE PROCEDURE tick(late interval DEFAULT '1 s') LANGUAGE plpgsql AS $$
DECLARE
	due timestamptz := (SELECT next_run_at FROM jobq.schedules);
BEGIN
	PERFORM jobq.test_clock(due + late - clock_timestamp());
	CALL becomes_true(format('SELECT next_run_at > %L FROM jobq.schedules', due + late));
END
$$;
CREATE VIEW live AS SELECT count(*) FROM jobq.jobs WHERE finished_at IS NULL;
CREATE VIEW behind AS
SELECT (SELECT string_agg(kind, ' ') FROM jobq.problems() WHERE key = 's'), value AS schedules_behind
FROM jobq.metric_values() WHERE name = 'jobq_schedules_behind';

-- Redeclaring a schedule does not undo an operator's pause or resume.
SELECT jobq.schedule('s', '@hourly', 'q') > now();
SELECT jobq.pause_schedule('s');
SELECT jobq.schedule('s', '@hourly', 'q'), jobq.schedule('s', '@daily', 'q', '1');
SELECT jobq.schedule('s', '@daily', 'q', enabled => false), jobq.schedule('s', '@daily', 'q');
SELECT state, paused, cron FROM jobq.schedules;
SELECT jobq.schedule('s', '@daily', 'q', enabled => false);
SELECT jobq.resume_schedule('s') > now();
SELECT jobq.schedule('s', '@hourly', 'q', enabled => false) > now() AS still_resumed;
SELECT jobq.schedule('s', '@hourly', 'q') > now(), jobq.schedule('s', '@hourly', 'q', enabled => false);

-- A call that changes nothing writes nothing, so the scheduler need not wait for its transaction.
SELECT jobq.schedule('s', '@hourly', 'q') > now();
BEGIN;
SELECT jobq.schedule('s', '@hourly', 'q') > now(), pg_current_xact_id_if_assigned() IS NULL;
COMMIT;

-- Runs that are late, but not late enough to count as missed, are all enqueued.
CALL tick('2 h 30 min');
TABLE live;
TABLE behind;

-- With overlap => 'skip', no job is added while the schedule has an unfinished job, however it was
-- created.
SELECT jobq.schedule('s', '@hourly', 'q', overlap => 'skip') > now();
SELECT jobq.cancel(last_job_id) FROM jobq.schedules;
CALL tick();
TABLE live;
TABLE behind;
SELECT jobq.purge_queue('q');
CALL tick();
TABLE behind;
\set VERBOSITY sqlstate
SELECT jobq.run_schedule('s');
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('q');
SELECT jobq.run_schedule('s') > 0;
SELECT jobq.redrive('q');
SELECT jobq.unschedule('s'), jobq.schedule('s', '@hourly', 'q', overlap => 'skip') > now();
CALL tick();
SELECT jobq.schedule('s', '@hourly', 'other', overlap => 'skip') > now();
CALL tick();
TABLE live;
SELECT jobq.test_reset();

-- A problem dates from the first of the consecutive runs that had it.
SELECT jobq.unschedule('s'), jobq.schedule('s', '@hourly', 'q', overlap => 'skip', missed => 'skip') > now();
CREATE VIEW problem AS
SELECT kind, round(extract(epoch FROM jobq.clock() - began_at) / 3600) AS hours_ago,
	substring(message, 'skipped its last [^:]*')
FROM jobq.problems() WHERE key = 's';
CALL tick();
CALL tick();
TABLE problem;
CALL tick();
CALL tick();
TABLE problem;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q');
CALL tick();
CALL tick();
TABLE problem;
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('q');
CALL tick();
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('q');
TABLE problem;
CALL tick('5 h 30 min');
SELECT kind, hours_ago >= 5 FROM problem;
SELECT jobq.test_reset();

-- A schedule passes enqueue options to its jobs, and jitter spreads their start times.
SELECT jobq.unschedule('s');
SELECT jobq.test_clock(date_trunc('hour', now(), 'UTC') + '70 min' - now()) > now();
SELECT jobq.schedule('s', '@hourly', 'q', group_key => 'g', timeout => '1 min', expires_in => '10 h',
	headers => '{"tenant": 7}', jitter => '30 days', missed => 'all') > now();
CALL tick('9 h 1 s');
SELECT count(*), count(DISTINCT coalesce(d.visible_at, j.created)) AS starts, min(j.group_key),
	min(j.timeout), min(j.headers ->> 'tenant'), min(j.headers ->> 'schedule'),
	bool_and(j.expires - d.visible_at = '10 h')
FROM jobq_internal.job j LEFT JOIN jobq_internal.delayed d ON d.job_id = j.id;
SELECT jobq.schedule('t', '@hourly', 'q', headers => '[]');
SELECT jobq.schedule('t', '@hourly', 'q', jitter => '-1 s');

-- redrive() does not create an overlap, even for a job that died before overlap => 'skip' was set.
SELECT jobq.create_queue('report'), jobq.schedule('report', '@yearly', 'report') > now();
SELECT jobq.run_schedule('report') > 0;
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('report');
SELECT jobq.schedule('report', '@yearly', 'report', overlap => 'skip') > now();
SELECT jobq.run_schedule('report') > 0;
SELECT jobq.redrive('report');

-- A due run is not lost when the cron expression changes, or when a one-time schedule is resumed
-- late.
BEGIN;
SELECT jobq.create_queue('due'), jobq.schedule('changed', 'every 1 hour', 'due') > now();
SELECT jobq.schedule('single', 'at ' || to_char((jobq.clock() + '5 min') AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI'),
	'due') > now();
SELECT jobq.pause_schedule('single');
SELECT jobq.test_clock(jobq.clock() - now() + '61 min') > now();
SELECT jobq.schedule('changed', '@yearly', 'due') < jobq.clock(), jobq.resume_schedule('single') < jobq.clock();
ROLLBACK;

-- Time zone offsets use the ISO 8601 sign convention. POSIX-style specifications are rejected.
SELECT zone, to_char(jobq.schedule_next('0 9 * * *', zone, '2027-07-01', 1) AT TIME ZONE 'UTC', 'HH24:MI')
FROM unnest('{+03:00,+3,-0530,UTC+3,gmt-11,+00,EST5EDT,Etc/GMT+3}'::text[]) zone;
SELECT zone, outcome(format('SELECT jobq.schedule_next(''@daily'', %L)', zone))
FROM unnest('{3,UTC3,CET-1CEST,Europe/Berlin+1,<+03>-3,+16,+03:60,+,+3:0}'::text[]) zone;
SELECT jobq.schedule('t', '@daily', 'q', timezone => '+03:00') > now();
SELECT timezone, extract(hour FROM next_run_at AT TIME ZONE 'UTC') FROM jobq.schedules WHERE name = 't';
SELECT jobq.schedule('zone', '@daily', 'report', timezone => 'Etc/GMT+3:30');
SELECT * FROM jobq.verify();
