-- Checks for the dashboard's actions. tools/web/change.sql uses them to refuse a request that no
-- longer applies. They run with the caller's privileges, and see only what the caller can read.

CREATE FUNCTION jobq._require(ok boolean, message text)
	RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF ok THEN
		RETURN true;
	END IF;
	RAISE object_not_in_prerequisite_state USING MESSAGE = coalesce(message, 'the request failed'),
		DETAIL = 'Nothing was changed.';
END
$$;
COMMENT ON FUNCTION jobq._require IS
'Internal: returns true if `ok` is true. Otherwise, raises 55000 with this message, which rolls back
whatever the transaction has already changed.';

CREATE FUNCTION jobq._require_unchanged(request jsonb)
	RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	of_queue text := request ->> 'queue';
	of_group text := request ->> 'group_key';
	subject text;
	actual jsonb;
	change text;
BEGIN
	IF request -> 'seen' IS NULL THEN
		RETURN true;
	ELSIF request ? 'job_id' THEN
		subject := 'job ' || (request ->> 'job_id')::bigint;
		SELECT jsonb_build_object('state', j.state, 'outdated', j.outdated, 'priority', j.priority,
			'start_time', j.run_at, 'finished_at', j.finished_at, 'round', j.round,
			'retrying', j.state = 'delayed' AND jobq._is_retryable(j.job_id),
			'payload_hash', CASE current_setting('jobq_web.payloads', true)
				WHEN 'shown' THEN hashtext(j.payload::text) END)
		INTO actual
		FROM jobq.job((request ->> 'job_id')::bigint) j;
	ELSIF request ? 'group_key' THEN
		-- A group with no jobs and no settings has no row.
		subject := format('group "%s"', of_group);
		SELECT jsonb_build_object('paused', coalesce(g.blocked_reason LIKE '%paused', false),
			'blocking_job',
			CASE WHEN g.blocked_reason LIKE 'dead job%' THEN g.head_job_id::text END,
			'weight', g.weight, 'concurrency', g.concurrency, 'rate_limit', g.rate_limit,
			'rate_interval', g.rate_interval)
		INTO actual
		FROM (SELECT) one
			LEFT JOIN jobq.groups g ON g.queue = of_queue AND g.group_key = of_group;
	ELSE
		subject := format('queue "%s"', of_queue);
		SELECT jsonb_build_object('paused', q.paused, 'concurrency', q.concurrency,
			'group_concurrency', q.group_concurrency, 'rate_limit', q.rate_limit,
			'rate_interval', q.rate_interval, 'rate_burst', q.rate_burst)
		INTO actual
		FROM jobq.queues q
		WHERE q.queue = of_queue;
	END IF;
	PERFORM jobq._require(actual IS NOT NULL, subject || ' no longer exists');

	SELECT CASE WHEN s.key = 'state' THEN 'is now ' || a.value
		WHEN s.key = 'round' THEN 'is now in round ' || a.value
		WHEN s.key = 'start_time' THEN 'now has a different start time'
		WHEN s.key = 'payload_hash' THEN 'now has a different payload'
		WHEN s.key = 'finished_at' THEN 'has been retried in the meantime'
		WHEN s.key = 'blocking_job' THEN
			coalesce('is now blocked by job ' || a.value, 'is no longer blocked')
		WHEN a.value = 'true' THEN 'is now ' || s.key
		WHEN a.value = 'false' THEN 'is no longer ' || s.key
		ELSE 'now has a different ' || replace(s.key, '_', ' ') || ': '
			|| coalesce(a.value, 'none') END
	INTO change
	FROM jsonb_each(request -> 'seen') s, LATERAL (SELECT actual ->> s.key) a (value)
	WHERE s.value @> (actual -> s.key) IS NOT TRUE
	ORDER BY s.key <> 'state', s.key <> 'round'
	LIMIT 1;
	RETURN jobq._require(NOT FOUND, subject || ' ' || change);
END
$$;
COMMENT ON FUNCTION jobq._require_unchanged IS
'Internal: like _require(), but checks that a job, group or queue is still as the user saw it. The
request names it with job_id, with `queue` and group_key, or with just `queue`. Its optional `seen`
object maps each property to the expected value, or to an array of acceptable values. It takes no
locks, so it only notices changes that have been committed.';

CREATE FUNCTION jobq._has_run_since(job_id bigint, start_at timestamptz)
	RETURNS boolean LANGUAGE sql STABLE
RETURN EXISTS (
	SELECT FROM jobq.job($1) j
	WHERE CASE j.state WHEN 'dead' THEN j.finished_at
		WHEN 'suspended' THEN (
			SELECT max(t.started_at) FROM jobq._timeline(j.job_id) t WHERE t.kind <> 'signal')
		ELSE (j.failures -> -1 ->> 'finished_at')::timestamptz END
		BETWEEN start_at AND jobq.clock());
COMMENT ON FUNCTION jobq._has_run_since IS
'Internal: returns true if the job has failed, died, or run and suspended again since this time. A
run that ends in a snooze or a new round leaves no such record, so to detect one, compare the job''s
round and start time.';

CREATE FUNCTION jobq._can_rerun(job_id bigint)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_can_rerun';
COMMENT ON FUNCTION jobq._can_rerun IS
'Internal: returns true if you can read the job, and it is completed, cancelled or expired and had
no dependencies or batch of its own, as rerun() requires.';

CREATE FUNCTION jobq._error_summary(error text)
	RETURNS text LANGUAGE sql IMMUTABLE
RETURN split_part(regexp_replace(ltrim(error, E' \r\n'),
	E'^SQL command failed( [(]SQLSTATE .{5}[)])[^\n]*\nERROR: ([^\n]*)', E'\\2\\1'), E'\n', 1);
COMMENT ON FUNCTION jobq._error_summary IS
'Internal: returns the line of an error to show in a list. That is its first line, except that a SQL
command''s message is on the second, where it stays out of error kinds and events.';

CREATE VIEW jobq.schedule_status AS
SELECT s.name, s.cron, date_trunc('second', s.next_run_at) AS next_run_at,
	s.last_job_state AS last_run,
	(SELECT date_trunc('milliseconds', o.duration) FROM jobq_internal.last_outcome o
		WHERE o.negated_id = -s.last_job_id) AS duration,
	left(jobq._error_summary(coalesce(s.last_error, s.last_job_error)), 40) AS error
FROM jobq.schedules s;
COMMENT ON VIEW jobq.schedule_status IS
'Summarizes each schedule in a row that fits a terminal. See the `schedules` view for the rest.';
COMMENT ON COLUMN jobq.schedule_status.next_run_at IS 'NULL if the schedule is not active.';
COMMENT ON COLUMN jobq.schedule_status.last_run IS
'State of the most recent job. Skipped runs don''t count.';
COMMENT ON COLUMN jobq.schedule_status.duration IS 'How long that job''s last attempt took.';
COMMENT ON COLUMN jobq.schedule_status.error IS
'The start of that job''s error, or of the reason why the schedule could not enqueue one.';
