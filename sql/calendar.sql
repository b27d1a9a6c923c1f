-- Periods that start now count months and years on the UTC calendar.
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
SET timezone = 'America/Los_Angeles';
SELECT jobq.create_queue('q', lease => '1 day');
-- Go to a January 31 that is still January 30 in the session's time zone.
SELECT jobq.test_clock('2096-01-31 01:00Z'::timestamptz - now()) > now();
CREATE FUNCTION day(at timestamptz) RETURNS text LANGUAGE sql AS $$SELECT to_char(at AT TIME ZONE 'UTC',
	'YYYY-MM-DD HH24')$$;

CREATE TABLE later AS SELECT period, id
FROM unnest('{1 mon,1 year,1 year 1 mon 1 day 2 hours,2 mons -1 day,45 days,99 years}'::interval[]) period,
	jobq.enqueue('q', delay => period, expires_in => period + '1 hour', unique_key => period::text,
	unique_for => period) id;
SELECT period, day(j.run_at), day(j.expires_at) FROM later, jobq.job(id) j ORDER BY id;
SELECT day(until) FROM jobq_internal.unique_window ORDER BY job_id LIMIT 1;
SELECT outcome(format('SELECT jobq.enqueue(''q'', delay => %L) > 0', period))
FROM unnest('{100 years,100 years 2 days,1 mon -30 days,178000000 years,-1 year}'::text[]) period;

SELECT count(jobq.enqueue('q', name => n)) FROM unnest('{fail,fail_many,release,suspend}'::text[]) n;
SELECT CASE name
	WHEN 'fail' THEN jobq.fail(job_id, token, retry_in => '1 month')
	WHEN 'fail_many' THEN (SELECT status FROM jobq.fail_many(ARRAY[job_id], ARRAY[token], retry_ins => '{1 month}'))
	WHEN 'release' THEN jobq.release(job_id, token, '1 month')
	ELSE (SELECT status FROM jobq.suspend(job_id, token, 'later', '1 month')) END
FROM jobq.dequeue('q', 4);
SELECT name, day(run_at) FROM jobq.jobs WHERE name IS NOT NULL ORDER BY job_id;
SELECT jobq.once('k', '1 month');
SELECT day(expires) FROM jobq_internal.once_record;

-- Other durations count a year as 365.25 days.
SELECT jobq.create_queue('slow', timeout => '1 year'), jobq.enqueue('slow') > 0;
SELECT date_trunc('hour', deadline_at - jobq.clock() + '1 min') FROM jobq.dequeue('slow');
SELECT * FROM jobq.verify();
