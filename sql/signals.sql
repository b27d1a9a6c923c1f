-- suspend() and signal(): making a job wait for a signal or a timeout.
\i sql/include/setup.sql
\i sql/include/groups.sql
CREATE FUNCTION suspended(job text, name text DEFAULT 'go', timeout interval DEFAULT NULL)
	RETURNS text LANGUAGE sql AS
	$$SELECT concat_ws(' ', s.status, s.payload)
		FROM (SELECT * FROM hand WHERE job = $1 ORDER BY n DESC LIMIT 1) h,
			jobq.suspend(h.job_id, h.token, $2, $3) s$$;
CREATE OR REPLACE FUNCTION id(job text) RETURNS bigint LANGUAGE sql AS
	$$SELECT max(job_id) FROM jobq.jobs WHERE payload = to_jsonb(job)$$;
CREATE OR REPLACE FUNCTION explained(job text) RETURNS text LANGUAGE sql AS
	$$SELECT regexp_replace(explanation(id(job)), '\d{4}-\d\d-\d\d [0-9:.+]+', 'TIME', 'g')$$;
\set VERBOSITY terse
SELECT jobq.create_queue('work',
	backoff => 'fixed', backoff_base => '1 h', max_attempts => 2, max_payload_bytes => 1000);

-- A suspended job gives up its lease without using an attempt, and resumes when the signal arrives.
SELECT jobq.enqueue('work', '"a"') > 0 AS enqueued;
SELECT take('work');
SELECT suspended('a', 'paid', '1 h');
SELECT state, attempt,
		run_at BETWEEN now() + interval '59 min' AND now() + interval '61 min' AS in_an_hour
	FROM jobq.jobs;
SELECT explained('a');
SELECT queue, name, status, timeout_at > now() AS future, payload FROM jobq.signals;
SELECT take('work'), outcome($$SELECT done('a')$$);
SELECT jobq.signal(id('a'), 'shipped'), jobq.signal(id('a'), 'paid', '{"euro": 7}', 'k'),
	jobq.signal(id('a'), 'paid', '{"euro": 8}', 'k');
SELECT name, status, unique_key, wait, payload FROM jobq.signals ORDER BY name;
SELECT take('work');
-- On replay, suspend() returns the same signal and keeps the lease.
SELECT suspended('a', 'paid'), suspended('a', 'paid'), suspended('a', 'shipped');
SELECT suspended('a', 'never');
SELECT explained('a');
-- run_now() and alter_job() wake a suspended job, but it goes back to waiting for its signal.
-- run_now() returns 'replayed', and alter_job() raises a NOTICE.
SELECT status FROM jobq.run_now(ARRAY[id('a')]);
SELECT take('work'), suspended('a', 'never');
SELECT jobq.alter_job(id('a'), run_at => now());
SELECT take('work');
SELECT suspended('a', 'paid'), suspended('a', 'never');
SELECT jobq.signal(id('a'), 'never');
-- The warning about unread signals has the job ID, which varies.
\set VERBOSITY sqlstate
SELECT take('work'), done('a');
\set VERBOSITY terse
SELECT count(*) AS left FROM jobq_internal.step;
SELECT jobq.signal(id('a'), 'more');

-- A timeout is final. A later signal does not satisfy the wait, even if the job has not resumed
-- yet.
SELECT jobq.enqueue('work', '"b"') > 0 AS enqueued;
SELECT take('work');
SELECT suspended('b', 'now', '0'), suspended('b', 'now', '1 h'), jobq.signal(id('b'), 'now');
SELECT suspended('b', 'soon', '10 ms');
CALL becomes_true($$SELECT take('work') = 'b'$$);
SELECT suspended('b', 'soon', '1 h'), jobq.signal(id('b'), 'soon');
SELECT suspended('b', 'short', '10 ms');
CALL becomes_true($$SELECT timeout_at < clock_timestamp() FROM jobq.signals WHERE name = 'short'$$);
SELECT jobq.signal(id('b'), 'short');
CALL becomes_true($$SELECT take('work') = 'b'$$);
SELECT suspended('b', 'short');
-- If a job fails after run_now(), the signal does not cut its backoff short.
SELECT suspended('b', 'late', '3 h');
SELECT run_now(ARRAY[id('b')]);
SELECT take('work'), failed('b');
SELECT jobq.signal(id('b'), 'late');
SELECT state, run_at > now() + interval '30 min' AS backoff FROM jobq.jobs WHERE job_id = id('b');
-- A dead job keeps its signals and can receive more. keep_steps => false discards those already
-- read.
SELECT run_now(ARRAY[id('b')]);
SELECT take('work'), failed('b');
SELECT jobq.signal(id('b'), 'after death', '"hello"');
SELECT jobq.redrive('work');
SELECT take('work'), suspended('b', 'late'), suspended('b', 'after death');
SELECT failed('b', retry => false), jobq.redrive('work', keep_steps => false);
SELECT name, wait FROM jobq.signals ORDER BY at;
-- The warning about unread signals has the job ID, which varies.
\set VERBOSITY sqlstate
SELECT take('work'), done('b');
\set VERBOSITY terse

-- A suspended job is cancelled immediately. If cancellation was already requested, suspend()
-- cancels the job.
SELECT jobq.enqueue('work', '"c"') > 0 AS enqueued;
SELECT take('work'), suspended('c'), jobq.cancel(id('c'));
SELECT jobq.enqueue('work', '"d"') > 0 AS enqueued;
SELECT take('work'), jobq.cancel(id('d')), suspended('d');
SELECT payload, state, attempt FROM jobq.jobs WHERE payload IN ('"c"', '"d"') ORDER BY job_id;
SELECT count(*) AS left FROM jobq_internal.step;

-- A suspended job holds up its group, unless on_retry is 'pass'.
SELECT jobq.create_queue('held'), jobq.create_queue('passing', on_retry => 'pass');
SELECT count(*)
	FROM unnest('{held,passing}'::text[]) q,
		jobq.enqueue_many(q, format('["%s1", "%s2"]', q, q)::jsonb, group_keys => '{g,g}');
SELECT take('held', 2, 2), suspended('held1'), take('held');
SELECT explained('held1');
SELECT jobq.signal(id('held1'), 'go', '5');
SELECT take('held', 2, 2), suspended('held1'), done('held1'), done('held2');
SELECT take('passing'), suspended('passing1');
SELECT take('passing'), done('passing2');
SELECT jobq.signal(id('passing1'), 'go', '6');
SELECT take('passing'), suspended('passing1'), done('passing1');

-- Invalid arguments, lost leases, and too many signals or waits are rejected without side effects.
SELECT jobq.enqueue('work', '"e"') > 0 AS enqueued;
SELECT take('work');
SELECT outcome(format('SELECT jobq.suspend(%s, %s)', h.job_id, args))
	FROM hand h,
		unnest(ARRAY[
			format('%s, NULL', h.token), format('%s, repeat(''x'', 2000)', h.token), '7, ''go''',
			'NULL, ''go''', format('%s, ''go'', ''1 s'', now()', h.token),
			format('%s, ''go'', run_at => ''infinity''', h.token)]) args
	WHERE h.job = 'e';
SELECT outcome('SELECT jobq.suspend(1, 1, ''go'')'), outcome('SELECT jobq.suspend(NULL, 1, ''go'')');
SELECT outcome(format('SELECT jobq.signal(%s, %s)', id('e'), args)) FROM unnest(ARRAY[
	'NULL', 'repeat(''x'', 2000)', $$'go', NULL, ''$$, $$'go', to_jsonb(repeat('x', 1000))$$]) args;
SELECT jobq.signal(NULL, 'go'), jobq.signal(1, 'go'), count(*) AS rows FROM jobq_internal.step;
SELECT count(*) FILTER (WHERE jobq.signal(id('e'), 'n', unique_key => n::text) = 'kept') AS kept
	FROM generate_series(1, 1000) n;
SELECT outcome($$SELECT jobq.signal(id('e'), 'one more')$$), jobq.signal(id('e'), 'n', unique_key => '7');
SELECT count(suspended('e', 'w' || n, '0')) AS waits FROM generate_series(1, 2000) n;
SELECT outcome($$SELECT suspended('e', 'one more')$$), suspended('e', 'w1');
-- The warning about unread signals has the job ID, which varies.
\set VERBOSITY sqlstate
SELECT done('e');
\set VERBOSITY terse

-- An in-database handler can use steps and waits, and does not repeat a saved step when it resumes.
CREATE TABLE done_parts (part text);
CREATE FUNCTION workflow(d jobq.delivery) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
	answer record;
BEGIN
	IF NOT d.steps ? 'charged' THEN
		INSERT INTO done_parts VALUES ('charged');
		PERFORM jobq.step(d.job_id, d.token, 'charged');
	END IF;
	SELECT * INTO answer FROM jobq.suspend(d.job_id, d.token, 'approval', '1 h');
	IF answer.status = 'suspended' THEN
		RETURN NULL;
	END IF;
	INSERT INTO done_parts VALUES ('approved by ' || (answer.payload #>> '{}'));
	RETURN answer.payload;
END
$$;
SELECT jobq.create_queue('flow');
SELECT jobq.set_handler('flow', 'workflow');
SELECT jobq.enqueue('flow', '"f"') AS flow \gset
CALL becomes_true(format($$SELECT status = 'waiting' FROM jobq.signals WHERE job_id = %s$$, :flow));
SELECT jobq.signal(:flow, 'approval', '"Ada"');
CALL jobq.wait_job(:flow, '30 s');
SELECT state, attempt, result FROM jobq.job(:flow);
SELECT * FROM done_parts;

-- A negative timeout, such as one computed from a past deadline, times out immediately.
SELECT jobq.create_queue('overdue'), jobq.enqueue('overdue') > 0 AS enqueued;
SELECT s.status FROM jobq.dequeue('overdue') d, jobq.suspend(d.job_id, d.token, 'go', '-1 s') s;
SELECT * FROM jobq.verify();
