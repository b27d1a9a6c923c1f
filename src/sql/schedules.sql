-- Functions and views for cron schedules. The scheduler enqueues a job whenever a schedule is due.

CREATE FUNCTION jobq.schedule(name text, cron text, queue text, payload jsonb DEFAULT '{}',
	timezone text DEFAULT 'UTC', missed text DEFAULT 'last', overlap text DEFAULT 'allow',
	jitter interval DEFAULT NULL, enabled boolean DEFAULT true, on_conflict text DEFAULT 'replace',
	job_name text DEFAULT NULL, priority int DEFAULT NULL, expires_in interval DEFAULT NULL,
	max_attempts int DEFAULT NULL, timeout interval DEFAULT NULL, cost int DEFAULT NULL,
	headers jsonb DEFAULT NULL, group_key text DEFAULT NULL)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_schedule';
COMMENT ON FUNCTION jobq.schedule IS
'Creates or updates a schedule that enqueues jobs automatically. Returns the next run time, or NULL
if the schedule is disabled or its only run time has passed.

Arguments:
- name: Schedule name, 1 to 256 bytes.
- cron: A five-field cron expression, or a form such as `@hourly`, `every 30 seconds` or
  `at 2027-01-01 10:00`.
- timezone: Time zone for the expression, as a PostgreSQL zone name or an offset such as `+03:00`.
- queue, payload: As for enqueue(). `payload` must not be NULL.
- missed: How to catch up on runs missed while the server was down or jobq was disabled, or when the
  schedule is more than three hours overdue. `last` enqueues the most recent, `all` enqueues up to
  the latest 100, and `skip` drops them. A run is also dropped if its expires_in, counted from its
  scheduled time, has passed.
- overlap: Whether to `allow` or `skip` a run while an earlier job is unfinished. `skip` cannot be
  combined with `missed => ''all''`.
- jitter: Maximum random delay added to each job, 0 to 30 days. expires_in counts from the end of
  that delay.
- enabled: Pass false to keep the schedule without enqueueing jobs. It takes effect only when the
  value changes, and never undoes pause_schedule().
- on_conflict: What to do if the name exists. `replace` updates the schedule, `keep` leaves it
  unchanged and returns NULL, and `error` raises 42710.
- job_name, priority, expires_in, max_attempts, timeout, cost, headers, group_key: Job options, as
  for enqueue().

Each job also receives the headers `schedule` and scheduled_at (in UTC). Updating a schedule
preserves its next run time unless `cron` or `timezone` changes.

Errors: 22023 if the expression, time zone or a policy is invalid, a one-time schedule is in the
past, or job_name is missing and the queue has an in-database handler with the schedule''s name;
JQ004 if the payload is too large; 42501 if the name belongs to a schedule you cannot change; 42710
if schedule_sql() has used it.';

CREATE FUNCTION jobq.unschedule(name text)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_unschedule';
COMMENT ON FUNCTION jobq.unschedule IS
'Deletes a schedule and its run history, but not the jobs it already enqueued. Returns false if the
schedule does not exist, or you have no privilege on its queue.

For a schedule from schedule_sql(), it cancels the runs that haven''t started, and lets one that has
finish. The command''s queue is dropped an hour later. If its role declares the command again before
then, it gets back the queue''s settings, grants and history, but cannot retry the earlier runs.

Errors: 42501 if you have a privilege on its queue, but not `manage`.';

-- This is STABLE rather than IMMUTABLE, because time zone rules can change.
CREATE FUNCTION jobq.schedule_next(cron text, timezone text DEFAULT 'UTC',
	start_after timestamptz DEFAULT now(), n int DEFAULT 5)
	RETURNS SETOF timestamptz LANGUAGE C STABLE ROWS 5 AS 'MODULE_PATHNAME', 'jobq_schedule_next';
COMMENT ON FUNCTION jobq.schedule_next IS
'Previews a cron expression by returning up to `n` (1 to 100,000) run times after start_after. It is
read-only and works on a standby.';

-- Unlike schedule(), the next four functions do not change the schedule's owner.
CREATE FUNCTION jobq.alter_schedule(name text, cron text DEFAULT NULL, timezone text DEFAULT NULL)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_alter_schedule';
COMMENT ON FUNCTION jobq.alter_schedule IS
'Changes when a schedule runs, and keeps its owner and all else. A NULL argument keeps its value.
Returns the next run time, as schedule() does. Declaring the schedule again overrides the change,
except that schedule_sql() keeps a `timezone` that you omit.

Errors: 22023 as for schedule() and schedule_sql(); 42704 and 42501 as for run_schedule().';

CREATE FUNCTION jobq.run_schedule(name text)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_run_schedule';
COMMENT ON FUNCTION jobq.run_schedule IS
'Enqueues a schedule''s job immediately, even if the schedule is paused, and returns the job ID. The
next run time is unaffected. The schedule_runs view records who triggered the run.

Errors: 42704 if the schedule does not exist or you have no privilege on its queue; 42501 if you
lack `manage` there; 55006 if `overlap` is `skip` and an earlier job is unfinished.';

CREATE FUNCTION jobq.pause_schedule(name text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_pause_schedule';
COMMENT ON FUNCTION jobq.pause_schedule IS
'Stops a schedule from enqueueing jobs until you call resume_schedule(). Its state becomes
`disabled`, and the schedule_runs view records who paused and resumed it.

Pausing preserves the schedule''s owner. Disabling it with schedule() would make you the owner, so
that every later run would depend on your privileges.

Errors: 42704 and 42501 as for run_schedule().';

CREATE FUNCTION jobq.resume_schedule(name text)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_resume_schedule';
COMMENT ON FUNCTION jobq.resume_schedule IS
'Resumes a paused schedule without changing its owner. Returns the next run time, or NULL if there
is none. Runs that fell within the pause are not treated as missed, but a one-time schedule still
enqueues its job.

It also repairs a `broken` schedule whose time zone is recognized again.

Errors: 22023 if the time zone is still unknown, in which case call schedule() with a different
zone; 42704 and 42501 as for run_schedule().';

CREATE VIEW jobq_internal.last_outcome AS
SELECT DISTINCT ON (o.job_id) o.job_id AS negated_id, o.queue_id, o.ended,
	o.revived IS NOT NULL AS dismissed,
	CASE WHEN j.id IS NULL THEN CASE o.state WHEN 'c' THEN 'completed' WHEN 'x' THEN 'cancelled'
		WHEN 'e' THEN 'expired' WHEN 'd' THEN 'dead' ELSE 'deleted' END END AS state,
	CASE WHEN j.id IS NULL THEN o.error END AS error,
	CASE WHEN j.id IS NULL THEN o.started END AS started,
	CASE WHEN j.id IS NULL THEN o.stopped - o.started END AS duration
FROM jobq_internal.outcome o LEFT JOIN jobq_internal.job j ON j.id = -o.job_id
WHERE jobq_internal.may_read(o.queue_id)
ORDER BY o.job_id, o.state = 'c' DESC, o.ended DESC, o.state = 'd';
COMMENT ON VIEW jobq_internal.last_outcome IS
'Internal: the outcome of a scheduled job, even after it leaves the history. state is NULL while a
dead job is being retried. dismissed means that a user cancelled or deleted the dead job, or that a
later run superseded it.';

-- The planner can't push ORDER BY or LIMIT through a security barrier. We therefore put the barrier
-- in these two inner views, so that the public views built on them look up jobs only for the rows
-- that a query returns.
--
-- nullif() makes the planner assume that nearly all rows pass the filter, so that it prefers an
-- index scan to a sort. The subquery keeps the view from being automatically updatable.
CREATE VIEW jobq_internal.readable_schedule WITH (security_barrier) AS
SELECT * FROM (TABLE jobq_internal.schedule) s
WHERE nullif(jobq_internal.may_read(s.queue_id), false) IS NOT NULL
ORDER BY s.name;
COMMENT ON VIEW jobq_internal.readable_schedule IS
'Internal: the schedules that the current user can read, sorted by name.';

CREATE VIEW jobq_internal.readable_run WITH (security_barrier) AS
SELECT r.*, s.queue, s.queue_id
FROM jobq_internal.schedule_run r
	JOIN jobq_internal.schedule s ON s.name = r.schedule
WHERE jobq_internal.may_read(s.queue_id);
COMMENT ON VIEW jobq_internal.readable_run IS
'Internal: the schedule runs that the current user can read.';

CREATE VIEW jobq.schedules AS
SELECT s.name,
	s.queue,
	s.cron,
	s.timezone,
	CASE WHEN NOT s.enabled THEN 'disabled'
		WHEN s.next_run IS NOT NULL THEN 'active'
		WHEN s.finished THEN 'finished'
		ELSE 'broken' END AS state,
	s.next_run AS next_run_at,
	s.last_run AS last_run_at,
	coalesce((SELECT o.state FROM jobq_internal.last_outcome o WHERE o.negated_id = -s.last_job),
		(SELECT j.state FROM jobq.job(s.last_job) j)) AS last_job_state,
	(SELECT o.error FROM jobq_internal.last_outcome o WHERE o.negated_id = -s.last_job)
		AS last_job_error,
	s.last_job AS last_job_id,
	s.last_outcome,
	CASE WHEN jobq_internal.may_read(s.queue_id) THEN s.last_error END AS last_error,
	s.missed,
	s.overlap,
	(s.options ->> 'name') COLLATE "C" AS job_name,
	(s.options ->> 'priority')::int AS priority,
	(s.options ->> 'max_attempts')::int AS max_attempts,
	CASE WHEN jobq_internal.may_read(s.queue_id) THEN s.payload END AS payload,
	s.owner::text,
	s.created AS created_at,
	s.changed AS changed_at,
	s.paused,
	(s.options ->> 'group_key') COLLATE "C" AS group_key,
	(s.options ->> 'timeout')::interval AS timeout,
	(s.options ->> 'expires_in')::interval AS expires_in,
	CASE WHEN jobq_internal.may_read(s.queue_id) THEN nullif(s.options -> 'headers', 'null') END
		AS headers,
	s.jitter,
	(s.options ->> 'cost')::int AS cost,
	(SELECT h.command FROM jobq_internal.handler h
		WHERE h.queue_id = s.queue_id AND h.name = '*' AND jobq_internal.may_read(s.queue_id))
		AS command,
	(SELECT h.search_path FROM jobq_internal.handler h
		WHERE h.queue_id = s.queue_id AND h.name = '*' AND h.command IS NOT NULL) AS search_path,
	(SELECT h.defined_by FROM jobq_internal.handler h
		WHERE h.queue_id = s.queue_id AND h.name = '*') AS defined_by
FROM jobq_internal.readable_schedule s;
COMMENT ON VIEW jobq.schedules IS
'Lists schedules with their next run time and latest outcome. `owner` is the role that defined the
schedule, and created_at and changed_at record its creation and last update. Other columns not
described here hold the values passed to schedule().

Rows are sorted by name. To page through many schedules, use `WHERE name > ... LIMIT n` without an
`ORDER BY`, which reads only that page.';
COMMENT ON COLUMN jobq.schedules.state IS
'- active: Enqueueing jobs.
- disabled: Paused or not enabled.
- finished: A one-time schedule whose time has passed.
- broken: The time zone or expression is no longer valid. See last_error.';
COMMENT ON COLUMN jobq.schedules.command IS
'The SQL that was passed to schedule_sql(), or NULL. It runs as `owner`.';
COMMENT ON COLUMN jobq.schedules.search_path IS 'The schemas that the command searches.';
COMMENT ON COLUMN jobq.schedules.defined_by IS 'Session user that last changed the command.';
COMMENT ON COLUMN jobq.schedules.paused IS 'True if paused with pause_schedule().';
COMMENT ON COLUMN jobq.schedules.last_run_at IS
'Most recent run time processed, regardless of outcome.';
COMMENT ON COLUMN jobq.schedules.last_job_id IS 'ID of the most recently enqueued job.';
COMMENT ON COLUMN jobq.schedules.last_job_state IS
'State of the most recent job, as in the schedule_runs view.';
COMMENT ON COLUMN jobq.schedules.last_job_error IS 'Error message if the most recent job died.';
COMMENT ON COLUMN jobq.schedules.last_outcome IS
'`enqueued`, `skipped`, `missed` or `failed`, as in the schedule_runs view.';
COMMENT ON COLUMN jobq.schedules.last_error IS
'Why the schedule failed to enqueue a job. Cleared by the next success.';
COMMENT ON COLUMN jobq.schedules.next_run_at IS 'When the next job will be enqueued.';

CREATE VIEW jobq.schedule_runs AS
SELECT r.schedule, r.instant AS scheduled_at, r.outcome, r.job_id, r.at,
	CASE WHEN jobq_internal.may_read(r.queue_id) THEN r.detail END AS detail,
	coalesce((SELECT o.state FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id),
		(SELECT j.state FROM jobq.job(r.job_id) j)) AS job_state,
	(SELECT o.error FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id) AS job_error,
	r.queue,
	coalesce((SELECT o.started FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id),
		(SELECT j.started_at FROM jobq.job(r.job_id) j)) AS started_at,
	coalesce((SELECT o.duration FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id),
		(SELECT j.finished_at - j.started_at FROM jobq.job(r.job_id) j)) AS duration,
	-- Without the join, this would look so cheap that it would run for every row before a LIMIT.
	(SELECT j.result FROM jobq_internal.last_outcome o, jobq.job(-o.negated_id) j
		WHERE o.negated_id = -r.job_id) AS result,
	(SELECT c.warning FROM jobq.commands c WHERE c.job_id = r.job_id) AS warning,
	(SELECT c.command FROM jobq.commands c WHERE c.job_id = r.job_id) AS command
FROM jobq_internal.readable_run r;
COMMENT ON VIEW jobq.schedule_runs IS 'Lists each schedule''s latest 100 runs and their outcomes.';
COMMENT ON COLUMN jobq.schedule_runs.scheduled_at IS 'When the run was due.';
COMMENT ON COLUMN jobq.schedule_runs.queue IS 'The schedule''s current queue.';
COMMENT ON COLUMN jobq.schedule_runs.at IS 'When the run was processed.';
COMMENT ON COLUMN jobq.schedule_runs.outcome IS
'- enqueued: A job was enqueued as job_id.
- skipped: An earlier job was still unfinished.
- missed: jobq was not running or the schedule was more than three hours overdue, and the `missed`
  policy or expires_in dropped this run.
- failed: Enqueueing the job failed.
- paused, resumed: Someone called pause_schedule() or resume_schedule().
- unscheduled: Someone removed the command, before it was declared again.';
COMMENT ON COLUMN jobq.schedule_runs.job_state IS
'The job''s state as in the jobs view, or `deleted` if it was deleted before finishing. It remains
available after the job''s retention period. NULL if the run has no job.';
COMMENT ON COLUMN jobq.schedule_runs.job_error IS
'Error message if the job died. NULL once the dead job has been deleted.';
COMMENT ON COLUMN jobq.schedule_runs.started_at IS 'When the job''s latest attempt started.';
COMMENT ON COLUMN jobq.schedule_runs.duration IS
'How long that attempt took, once the job has ended.';
COMMENT ON COLUMN jobq.schedule_runs.result IS
'The job''s result, for as long as its queue keeps the job. For a SQL command, it is the last
command tag.';
COMMENT ON COLUMN jobq.schedule_runs.warning IS
'The first WARNING that a SQL command raised, such as for a table that `VACUUM` skipped.';
COMMENT ON COLUMN jobq.schedule_runs.command IS 'The SQL command that ran, if the run has started.';
COMMENT ON COLUMN jobq.schedule_runs.detail IS
'The error for a failed run, the unfinished job for a skipped run, or the start of the gap for
missed runs. For a manual pause, resume, run or removal, the role that made the call.';

-- A missed run, or a run whose job is dead or expired, is reported until a later job completes. A
-- manual run or a redrive clears the problem immediately, as does cancelling or deleting the dead
-- job. If a later run's job was cancelled or deleted, that run is ignored.
--
-- We find the candidate schedules through three indexes, so healthy schedules are never read. ORDER
-- BY steers the planner to the two partial indexes when it has no statistics.
CREATE FUNCTION jobq_internal.schedule_problems(queue_ids int[])
	RETURNS TABLE (name text, queue_id int, queue text, kind text, since timestamptz, detail text,
		job_id bigint, last_job bigint)
	LANGUAGE sql STABLE
BEGIN ATOMIC
SELECT s.name, s.queue_id, coalesce(s.queue, '') AS queue,
	p.kind, p.since, p.detail, p.job_id, s.last_job
FROM (
		SELECT * FROM jobq_internal.schedule WHERE ctid = ANY (ARRAY(
			(SELECT ctid FROM jobq_internal.schedule
			WHERE queue_id = ANY (queue_ids) AND (paused OR enabled AND (has_missed
				OR last_outcome <> 'enqueued' OR next_run IS NULL AND NOT finished))
			ORDER BY queue_id, paused)
			UNION ALL
			SELECT ctid FROM jobq_internal.schedule
			WHERE next_run < (SELECT jobq.clock() - interval '1 min')
			UNION ALL
			SELECT (SELECT s.ctid FROM jobq_internal.schedule s WHERE s.name = (
				SELECT r.schedule FROM jobq_internal.schedule_run r
				WHERE r.job_id = -o.job_id LIMIT 1))
			FROM (
				SELECT job_id FROM jobq_internal.outcome
				WHERE queue_id = ANY (queue_ids)
					AND -job_id > 0 AND state IN ('d', 'e') AND revived IS NULL
				ORDER BY queue_id) o))
		OFFSET 0) s
	CROSS JOIN LATERAL (
		SELECT 'paused' AS kind, s.changed AS since, NULL AS detail, NULL::bigint AS job_id
		WHERE s.paused
		UNION ALL
		SELECT 'broken', s.last_run, s.last_error, NULL WHERE s.next_run IS NULL AND NOT s.finished
		UNION ALL
		SELECT 'failed', s.last_run, s.last_error, NULL WHERE s.last_outcome = 'failed'
		UNION ALL
		SELECT 'late', s.next_run, NULL, NULL WHERE s.next_run < jobq.clock() - interval '1 min'
		UNION ALL
		SELECT r.kind, r.since, r.detail, r.job_id FROM (
			SELECT coalesce(o.state, r.outcome) AS kind, coalesce(o.ended, r.instant) AS since,
				CASE r.outcome WHEN 'missed' THEN r.detail ELSE o.error END AS detail, r.job_id,
				o.dismissed
			FROM (
					SELECT * FROM jobq_internal.schedule_run r WHERE r.schedule = s.name
					ORDER BY r.instant DESC OFFSET 0) r
				LEFT JOIN LATERAL (
					SELECT * FROM jobq_internal.last_outcome o
					WHERE o.negated_id = -r.job_id OFFSET 0) o
					ON o.queue_id = s.queue_id
			WHERE (r.outcome = 'missed' OR r.detail LIKE 'run by %' OR o.ended IS NOT NULL)
				AND (o.state IN ('cancelled', 'deleted')) IS NOT TRUE
			ORDER BY r.instant DESC LIMIT 1) r
		WHERE r.kind IN ('missed', 'dead', 'expired') AND r.dismissed IS NOT TRUE
		UNION ALL
		SELECT 'skipped', r.instant, r.detail, NULL FROM jobq_internal.schedule_run r
		WHERE s.last_outcome = 'skipped' AND r.schedule = s.name AND r.instant = s.last_run
		LIMIT 1) p
WHERE s.queue_id = ANY (queue_ids) AND (s.enabled OR s.paused AND s.declared_enabled);
END;
COMMENT ON FUNCTION jobq_internal.schedule_problems IS
'Internal: returns the schedules in these queues that are paused, or whose run failed or did not
happen. Used by problems() and the metrics.';

-- Each of a stuck schedule's runs has the same problem, so look for the latest earlier run that
-- enqueued a job without it. A missed run also stands for those missed just before it, and its
-- detail says when they began.
CREATE FUNCTION jobq_internal.schedule_streak(schedule_name text, states text[])
	RETURNS TABLE (runs bigint, since timestamptz, capped boolean)
	LANGUAGE sql STABLE
BEGIN ATOMIC
WITH run AS NOT MATERIALIZED (
	SELECT r.instant, r.outcome, r.detail, o.ended, coalesce(o.state, r.outcome) AS state
	FROM (
			SELECT * FROM jobq_internal.schedule_run r WHERE r.schedule = schedule_name
			ORDER BY r.instant DESC OFFSET 0) r
		LEFT JOIN LATERAL (
			SELECT * FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id OFFSET 0) o
			ON true
), good AS (
	SELECT r.instant FROM run r
	WHERE r.outcome = 'enqueued' AND r.state <> ALL (states) AND r.instant < (
		SELECT r.instant FROM run r WHERE r.state = ANY (states) ORDER BY r.instant DESC LIMIT 1)
	ORDER BY r.instant DESC LIMIT 1
)
SELECT count(*) FILTER (WHERE r.state = ANY (states)),
	min(coalesce(r.ended, CASE r.outcome
		WHEN 'missed' THEN substring(r.detail, 'starting at (.*)')::timestamptz END, r.instant))
		FILTER (WHERE r.state = ANY (states)),
	count(*) >= 100
FROM run r
WHERE r.instant > coalesce((SELECT g.instant FROM good g), '-infinity');
END;
COMMENT ON FUNCTION jobq_internal.schedule_streak IS
'Internal: counts a schedule''s latest consecutive runs whose outcome or job state is in `states`,
and returns the time of the first. capped means that the streak fills the schedule''s run history.';
