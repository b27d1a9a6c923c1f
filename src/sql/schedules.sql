-- Cron schedules. The scheduler enqueues their jobs at the times that cron and timezone give.

CREATE FUNCTION jobq.schedule(name text, cron text, queue text, payload jsonb DEFAULT '{}',
	timezone text DEFAULT 'UTC', missed text DEFAULT 'skip', overlap text DEFAULT 'allow',
	jitter interval DEFAULT NULL, enabled boolean DEFAULT true, on_conflict text DEFAULT 'replace',
	job_name text DEFAULT NULL, priority int DEFAULT NULL, expires_in interval DEFAULT NULL,
	max_attempts int DEFAULT NULL, timeout interval DEFAULT NULL, cost int DEFAULT NULL,
	headers jsonb DEFAULT NULL, group_key text DEFAULT NULL)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_schedule';
COMMENT ON FUNCTION jobq.schedule IS
'Creates a schedule, which enqueues a job at the times given by `cron`. It returns the first of
these times, or NULL if there is none: the schedule is not `enabled`, or its only time has passed.

Arguments:
- name: the name of the schedule, 1 .. 256 bytes
- cron: a cron expression: five fields, or for example `@hourly`, `every 30 seconds` or `at
  2027-01-01 10:00`
- timezone: the zone in which it is read: a name that PostgreSQL knows, or an offset such as
  `+03:00`
- queue, payload: the job, as for enqueue(); `payload` cannot be NULL
- missed: what to do about times at which the server was down or jobq was off: `skip` them, enqueue
  one job for the `last`, or one for each of `all` (at most the latest 100)
- overlap: whether to `allow` a new job while an earlier one is not finished, or to `skip` it.
  `skip` cannot be combined with `missed => ''all''`
- jitter: each job is delayed by a random time of up to this length, 0 .. 30 days; expires_in counts
  from then
- enabled: false: keep the schedule, but enqueue nothing. It counts only when its value changes, and
  never ends a pause
- on_conflict: what to do if a schedule of that name exists: `replace` gives it the new settings;
  `keep` leaves it as it is, and the call returns NULL; `error` raises 42710
- job_name, priority, expires_in, max_attempts, timeout, cost, headers, group_key: the options of
  the job, as for enqueue()

The headers of each job also get `schedule` and scheduled_at. If an existing schedule gets new
settings, but `cron` and `timezone` have not changed, it keeps its next time.

Errors: 22023 if the expression, the time zone or a policy is not valid, or if the only time is in
the past. JQ004 if the payload is too large. 42501 if the name belongs to a schedule that the role
may not change.';

CREATE FUNCTION jobq.unschedule(name text)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_unschedule';
COMMENT ON FUNCTION jobq.unschedule IS
'Removes a schedule and its history. Jobs that it has enqueued stay. It returns false if there is no
schedule of that name, or none that the role can read.

Errors: 42501 if the role can read the schedule but has no `manage` privilege on its queue.';

-- STABLE and not IMMUTABLE, because the rules of time zones can change.
CREATE FUNCTION jobq.schedule_next(cron text, timezone text DEFAULT 'UTC',
	start_after timestamptz DEFAULT now(), n int DEFAULT 5)
	RETURNS SETOF timestamptz LANGUAGE C STABLE ROWS 5 AS 'MODULE_PATHNAME', 'jobq_schedule_next';
COMMENT ON FUNCTION jobq.schedule_next IS
'Returns the next `n` (1 .. 100,000) times of a `cron` expression later than start_after. If there
are fewer, it returns fewer rows. It changes nothing, and also works on a standby.';

-- Unlike schedule(), the next three functions do not change the owner of the schedule.
CREATE FUNCTION jobq.run_schedule(name text)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_run_schedule';
COMMENT ON FUNCTION jobq.run_schedule IS
'Enqueues the job of a schedule now, and returns its id. This also works while the schedule is
paused. The next time of the schedule stays the same. The view schedule_runs shows who has called
it.

Errors: 42704 if there is no schedule of that name that the caller can read, 42501 without `manage`
on its queue, 55006 if `overlap` is `skip` and one of its jobs has not finished.';

CREATE FUNCTION jobq.pause_schedule(name text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_pause_schedule';
COMMENT ON FUNCTION jobq.pause_schedule IS
'Pauses a schedule until resume_schedule(). It enqueues no jobs, and has the state `disabled`. The
view schedule_runs shows who has paused and resumed it.

The schedule keeps its owner. With schedule(), the caller would become the owner, and the schedule
would need the caller''s privileges at each of its times.

Errors: 42704 and 42501 as in run_schedule().';

CREATE FUNCTION jobq.resume_schedule(name text)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_resume_schedule';
COMMENT ON FUNCTION jobq.resume_schedule IS
'Ends the pause of a schedule, and returns its next time, or NULL if there is none. Times during the
pause do not count as missed. But a single time that has passed in the pause still gets its job. The
schedule keeps its owner.

The call also fixes a schedule with the state `broken`, if its time zone is known again. Otherwise
it fails with 22023, and only schedule() with another time zone helps.

Errors: 42704 and 42501 as in run_schedule().';

CREATE VIEW jobq_internal.last_outcome AS
SELECT DISTINCT ON (o.job_id) o.job_id AS negated_id, o.queue_id, o.ended,
	o.revived IS NOT NULL AS dismissed,
	CASE WHEN j.id IS NULL THEN CASE o.state WHEN 'c' THEN 'completed' WHEN 'x' THEN 'cancelled'
		WHEN 'e' THEN 'expired' WHEN 'd' THEN 'dead' ELSE 'deleted' END END AS state,
	CASE WHEN j.id IS NULL THEN o.error END AS error
FROM jobq_internal.outcome o LEFT JOIN jobq_internal.job j ON j.id = -o.job_id
WHERE jobq_internal.may_read(o.queue_id)
ORDER BY o.job_id, o.state = 'c' DESC, o.ended DESC, o.state = 'd';
COMMENT ON VIEW jobq_internal.last_outcome IS
'Internal: how the job of a run has ended, also after it has left the history. state is NULL while a
job that has died is live again. dismissed: a user has cancelled or deleted the dead letter.';

CREATE VIEW jobq.schedules WITH (security_barrier) AS
SELECT s.name,
	q.name AS queue,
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
	s.last_error,
	s.missed,
	s.overlap,
	(s.options ->> 'name') COLLATE "C" AS job_name,
	(s.options ->> 'priority')::int AS priority,
	(s.options ->> 'max_attempts')::int AS max_attempts,
	s.payload,
	s.owner::text,
	s.created AS created_at,
	s.changed AS changed_at,
	s.paused,
	(s.options ->> 'group_key') COLLATE "C" AS group_key,
	(s.options ->> 'timeout')::interval AS timeout,
	(s.options ->> 'expires_in')::interval AS expires_in,
	nullif(s.options -> 'headers', 'null') AS headers,
	s.jitter,
	(s.options ->> 'cost')::int AS cost
FROM jobq_internal.schedule s
	LEFT JOIN jobq_internal.queue q ON q.id = s.queue_id
WHERE jobq_internal.may_read(s.queue_id);
COMMENT ON VIEW jobq.schedules IS
'Shows the schedules, with their next time and the outcome of the last one. `owner` is the role that
made the schedule, and created_at and changed_at say when it was created and changed. The other
columns without a description are as given to schedule().';
COMMENT ON COLUMN jobq.schedules.state IS
'- active: It enqueues jobs.
- disabled: It is paused, or not enabled.
- finished: Its only time has passed.
- broken: Its time zone or expression is no longer valid, and last_error says why.';
COMMENT ON COLUMN jobq.schedules.paused IS 'Whether pause_schedule() has disabled the schedule.';
COMMENT ON COLUMN jobq.schedules.last_run_at IS
'The latest time that the scheduler has processed, whatever the outcome.';
COMMENT ON COLUMN jobq.schedules.last_job_id IS 'The last job that was enqueued.';
COMMENT ON COLUMN jobq.schedules.last_job_state IS
'The state of that job, as in schedule_runs.';
COMMENT ON COLUMN jobq.schedules.last_job_error IS 'The error of which that job has died.';
COMMENT ON COLUMN jobq.schedules.last_outcome IS
'`enqueued`, `skipped`, `missed` or `failed`, as in the view schedule_runs.';
COMMENT ON COLUMN jobq.schedules.last_error IS
'Why the schedule could not enqueue its job. NULL after it has succeeded again.';
COMMENT ON COLUMN jobq.schedules.next_run_at IS 'When the schedule enqueues its next job.';

CREATE VIEW jobq.schedule_runs WITH (security_barrier) AS
SELECT r.schedule, r.instant AS scheduled_at, r.outcome, r.job_id, r.at, r.detail,
	coalesce((SELECT o.state FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id),
		(SELECT j.state FROM jobq.job(r.job_id) j)) AS job_state,
	(SELECT o.error FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id) AS job_error
FROM jobq_internal.schedule_run r
	JOIN jobq_internal.schedule s ON s.name = r.schedule
WHERE jobq_internal.may_read(s.queue_id);
COMMENT ON VIEW jobq.schedule_runs IS
'Shows the latest 100 times of each schedule, and what happened at each of them.';
COMMENT ON COLUMN jobq.schedule_runs.scheduled_at IS 'When the time was due.';
COMMENT ON COLUMN jobq.schedule_runs.at IS 'When the scheduler processed it.';
COMMENT ON COLUMN jobq.schedule_runs.outcome IS
'- enqueued: The schedule has enqueued the job job_id.
- skipped: An earlier job was not finished.
- missed: jobq was not running, and the setting `missed` does not ask for this job.
- failed: The job could not be enqueued.
- paused, resumed: A role has called pause_schedule() or resume_schedule().';
COMMENT ON COLUMN jobq.schedule_runs.job_state IS
'The state of the job, as in the view jobs, or deleted if it was deleted before its end. It stays
when the job has left the history or the dead letters. NULL if there is no job.';
COMMENT ON COLUMN jobq.schedule_runs.job_error IS 'The error of which the job has died.';
COMMENT ON COLUMN jobq.schedule_runs.detail IS
'If failed, the error. If skipped, the job that was not finished. If missed, since when all times
were missed. If a user has paused, resumed or run the schedule, the role of that user.';

-- A run that was missed, or whose job has died or expired, counts until a later job has completed.
-- A run by hand or a redrive makes up for it at once. A later job that was cancelled or deleted
-- does not. Nor does a dead letter count that a user has cancelled or deleted.
CREATE VIEW jobq_internal.schedule_problem AS
SELECT s.name, s.queue_id, p.kind, p.since, p.detail, p.job_id, s.last_job
FROM jobq_internal.schedule s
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
WHERE s.enabled OR s.paused AND s.declared_enabled;
COMMENT ON VIEW jobq_internal.schedule_problem IS
'One row per schedule that is paused, or of which a run has not happened or not succeeded, for
problems() and the metrics.';
