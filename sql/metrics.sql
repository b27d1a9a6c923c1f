-- Monitoring output: metrics() returns text, and metric_values() returns rows.
\i sql/include/setup.sql

\set VERBOSITY terse
SET client_min_messages = warning;
\pset null '(null)'

-- Parse the output of metrics() into one row per sample.
CREATE FUNCTION samples() RETURNS TABLE (name text, label text, value numeric) LANGUAGE sql AS $$
	SELECT m[1], m[2], m[3]::numeric FROM regexp_split_to_table(jobq.metrics(), '\n') line,
		regexp_match(line, '^([a-z_]+)(?:\{(.*)\})? ([0-9.]+)$') m
	WHERE line !~ '^#' AND line <> ''
$$;
CREATE FUNCTION of_queue(queue text, metric text) RETURNS float8 LANGUAGE sql AS
	$$SELECT value FROM jobq.metric_values() WHERE queue = $1 AND name = 'jobq_queue_' || $2$$;

SELECT jobq.create_queue('work'), jobq.create_queue('say "hi" \ now'),
	jobq.create_queue('slow', backoff => 'fixed', backoff_base => '1 h');
CALL becomes_true($$SELECT bool_and(value = 1) FROM jobq.metric_values() WHERE name = 'jobq_queue_exact'$$);

-- The queue metrics reflect jobs and groups in a variety of states.
SELECT count(jobq.enqueue('work', to_jsonb(n))) FROM generate_series(1, 6) n;
SELECT jobq.enqueue('work', delay => '1 h') > 0 AS delayed, jobq.enqueue('say "hi" \ now') > 0 AS quoted;
SELECT count(jobq.enqueue('slow', to_jsonb(n),
		group_key => 'g' || n, max_attempts => CASE n WHEN 1 THEN 1 ELSE 2 END))
	FROM generate_series(1, 5) n;
SELECT job_id, token FROM jobq.dequeue('work') \gset
SELECT jobq.complete(:job_id, :token);
SELECT job_id, token FROM jobq.dequeue('work') \gset
SELECT jobq.fail(:job_id, :token, 'no', retry => false);
SELECT count(*) FROM jobq.dequeue('work', 2);
SELECT job_id, token FROM jobq.dequeue('slow') \gset
SELECT jobq.fail(:job_id, :token, 'blocks its group');
SELECT job_id, token FROM jobq.dequeue('slow') \gset
SELECT jobq.fail(:job_id, :token, 'its group waits');
SELECT count(*) FROM jobq.dequeue('slow', worker => 'w1');
SELECT jobq.pause_group('slow', 'g4');
SELECT jobq.pause_queue('slow');

SELECT name, label, value FROM samples() WHERE label IN ('queue="work"', 'queue="slow"') AND value <> 0
	AND name !~ '_(seconds|sum|buffers_total|distance|intervals)$' ORDER BY label, name COLLATE "C";
SELECT state, count(*) FROM jobq.groups WHERE queue = 'slow' GROUP BY state ORDER BY state COLLATE "C";
SELECT value > 0 AS pages FROM samples() WHERE name = 'jobq_queue_claim_buffers_total' AND label = 'queue="work"';
SELECT value BETWEEN 0.000001 AND 600 AS age
	FROM samples() WHERE name = 'jobq_queue_oldest_ready_age_seconds' AND label = 'queue="work"';

-- Queue names are escaped in labels.
SELECT name, label, value FROM samples() WHERE name = 'jobq_queue_ready' ORDER BY label COLLATE "C";

-- Database-wide metrics have no labels.
SELECT name, value FROM samples()
	WHERE label IS NULL AND name IN ('jobq_enabled', 'jobq_adopted', 'jobq_handlers_stopped',
		'jobq_scheduler_running', 'jobq_queues')
	ORDER BY name COLLATE "C";
SELECT value BETWEEN extract(epoch FROM now()) - 86400 AND extract(epoch FROM now()) + 1 AS since
	FROM samples() WHERE name = 'jobq_totals_start_time_seconds';
SELECT jobq.stop_handlers();
SELECT * FROM jobq.metric_values() WHERE name = 'jobq_handlers_stopped';
SELECT jobq.start_handlers();

-- Histogram buckets are cumulative, and the +Inf bucket equals the count. Wait time is only
-- recorded for first attempts.
SELECT label, value FROM samples()
	WHERE name = 'jobq_queue_run_seconds_bucket' AND label ~ '"work".*(67108|Inf)' ORDER BY 1;
SELECT bool_and(value >= before) AS cumulative
	FROM (SELECT value,
			lag(value, 1, 0) OVER (ORDER BY CASE WHEN label ~ 'Inf' THEN 'Infinity'
				ELSE substring(label FROM 'le="([0-9.]+)"') END::float8) AS before
		FROM samples() WHERE name = 'jobq_queue_wait_seconds_bucket' AND label ~ '"work"') b;
SELECT array_agg(le) AS bounds
	FROM jobq.metric_values() WHERE name = 'jobq_queue_wait_seconds_bucket' AND queue = 'work';
SELECT of_queue('work', 'wait_seconds_count') AS waits,
	of_queue('work', 'run_seconds_count') AS runs,
	of_queue('work', 'wait_seconds_sum') BETWEEN 0 AND 600 AS waited;
SELECT jobq.create_queue('again');
SELECT jobq.enqueue('again') > 0 AS enqueued;
SELECT job_id, token FROM jobq.dequeue('again') \gset
SELECT jobq.nack(:job_id, :token);
SELECT job_id, token, attempt FROM jobq.dequeue('again') \gset
SELECT :attempt AS attempt, of_queue('again', 'wait_seconds_count') AS waits,
	of_queue('again', 'run_seconds_count') AS runs;

-- Wait time is measured from when a job becomes due, so it excludes the delay.
SELECT jobq.create_queue('later');
SELECT jobq.enqueue('later', run_at => clock_timestamp() + '25 s') > 0 AS enqueued;
SELECT jobq.test_clock('25 s') \g /dev/null
SELECT count(*) FROM jobq.dequeue('later', wait => '20 s');
SELECT of_queue('later', 'wait_seconds_count') AS waits, of_queue('later', 'wait_seconds_sum') < 24 AS not_the_delay;
SELECT jobq.test_clock('0') \g /dev/null

-- A job that is released without starting is not counted again, unlike one that is snoozed.
SELECT jobq.create_queue('returned');
SELECT count(jobq.enqueue('returned', group_key => g)) FROM unnest('{NULL,g,g}'::text[]) g;
CREATE FUNCTION waits_after_release(delay interval, no_handler boolean = false) RETURNS bigint
LANGUAGE sql AS $$
	SELECT jobq.release_many(array_agg(job_id), array_agg(token), delay, no_handler => no_handler)
		FROM jobq.dequeue('returned', 3, group_batch => 2);
	SELECT count(*) FROM jobq.run_now(ARRAY(SELECT job_id FROM jobq.jobs WHERE queue = 'returned'));
	SELECT of_queue('returned', 'wait_seconds_count')
$$;
SELECT waits_after_release('0') AS before_the_first_commit;
SELECT waits_after_release('0', no_handler => true);
SELECT waits_after_release('1 hour');
SELECT waits_after_release('0') AS before_the_snoozed_jobs_are_counted;
SELECT waits_after_release('0');

-- The rows of problems() are counted by queue, kind and severity.
SELECT queue, kind, severity, value FROM jobq.metric_values() WHERE name = 'jobq_open_problems'
	ORDER BY 1, 2;

-- metrics() is well formed and agrees with metric_values().
CALL becomes_true($$SELECT bool_and(value = 1) FROM jobq.metric_values() WHERE name = 'jobq_queue_exact'$$);
SELECT name, label, t.value, r.value
	FROM (SELECT name, coalesce(label, '') AS label, value FROM samples()) t
		FULL JOIN (SELECT name, value,
				concat('queue="' || replace(replace(queue, '\', '\\'), '"', '\"') || '"',
					',le="'
						|| CASE le WHEN 'Infinity' THEN '+Inf' ELSE round(le::numeric, 3)::text END
						|| '"',
					',kind="' || kind || '",severity="' || severity || '"') AS label
			FROM jobq.metric_values()) r USING (name, label)
	WHERE t.value IS NULL OR r.value IS NULL OR t.value <> r.value::numeric AND name !~ '_age(_|$)';
SELECT count(*) FROM jobq.metric_values() WHERE queue IS NULL;
SELECT jobq.metrics() ~ '\n$' AS ends_with_a_line, count(*) AS not_read
	FROM regexp_split_to_table(jobq.metrics(), '\n') line
	WHERE line <> '' AND line !~ '^# (HELP|TYPE) ' AND line !~ '^[a-z_]+(\{.*\})? [0-9.]+$';
SELECT name, count(DISTINCT kind)
	FROM regexp_matches(jobq.metrics(), '# (HELP|TYPE) ([a-z_]+)', 'g') m(words),
		LATERAL (SELECT words[2], words[1]) w(name, kind)
	GROUP BY name HAVING count(*) <> 2;

-- Run time is measured from dequeue to completion.
SELECT jobq.enqueue('later') > 0 AS enqueued;
SELECT job_id, token FROM jobq.dequeue('later') \gset
SELECT pg_sleep(0.02);
SELECT jobq.complete(:job_id, :token);
SELECT of_queue('later', 'run_seconds_sum') BETWEEN 0.02 AND 60 AS ran;

-- The blocked state covers both paused groups and groups with a dead job.
SELECT queue, group_key, blocked_reason ~ 'dead job' AS dead, wait_began_at <= now() AS since
	FROM jobq.groups WHERE state = 'blocked' ORDER BY 2;

-- An unprivileged role cannot call metrics().
CREATE ROLE regress_jobq_watch;
SET ROLE regress_jobq_watch;
SELECT jobq.metrics();
RESET ROLE;
-- A role sees metrics for its own queues, and database-wide metrics if it can execute metrics().
-- pg_monitor sees everything.
CREATE VIEW seen AS
	SELECT count(DISTINCT queue) AS queues, count(*) FILTER (WHERE queue IS NULL) AS of_database
	FROM jobq.metric_values();
GRANT SELECT ON seen TO PUBLIC;
SELECT jobq.grant_queue('slow', 'regress_jobq_watch', '{enqueue}');
SET ROLE regress_jobq_watch;
TABLE seen;
RESET ROLE;
GRANT EXECUTE ON FUNCTION jobq.metrics TO regress_jobq_watch;
SET ROLE regress_jobq_watch;
TABLE seen;
RESET ROLE;
SELECT jobq.revoke_queue('slow', 'regress_jobq_watch', '{enqueue}');
DROP OWNED BY regress_jobq_watch;
GRANT pg_monitor TO regress_jobq_watch;
SET ROLE regress_jobq_watch;
SELECT jobq.metrics() LIKE '# HELP jobq_enabled %' AS watched, seen.*, value AS jobq_queues
	FROM seen, jobq.metric_values() WHERE name = 'jobq_queues';
RESET ROLE;
DROP ROLE regress_jobq_watch;

-- A command queue exports four metrics, and only its most severe problem.
SELECT jobq.schedule_sql('purge', '0 0 29 2 *', $$SELECT 'zelda'::text::int$$) IS NOT NULL AS scheduled;
SELECT jobq.run_schedule('purge') > 0 AS enqueued;
CALL becomes_true($$SELECT of_queue('sql.purge', 'dead_total') = 1$$);
SELECT jobq.pause_queue('sql.purge'), jobq.pause_schedule('purge');
SELECT jobq.run_schedule('purge') > 0 AS enqueued;
SELECT kind FROM jobq.problems(queue => 'sql.purge');
-- The latency alert can't tell that the queue is paused, so the waiting run must have no age.
SELECT name, kind, value FROM jobq.metric_values() WHERE queue = 'sql.purge' ORDER BY 1;
SELECT count(*), jobq.metrics() ~ 'zelda' AS leaked FROM samples() WHERE label ~ '"sql.purge"';

-- jobq.status lists the application's queues first, and healthy command queues last.
SELECT jobq.schedule_sql('analyze', '0 0 29 2 *', 'ANALYZE') IS NOT NULL AS scheduled;
SELECT queue, condition FROM jobq.status WHERE queue IN ('sql.analyze', 'sql.purge', 'work');
SELECT jobq.unschedule('analyze'), jobq.unschedule('purge');

-- A dropped queue disappears from the metrics.
SELECT jobq.drop_queue('work', force => true);
SELECT count(*) FROM samples() WHERE label ~ '"work"';

SELECT * FROM jobq.verify();
