-- SQL commands: jobs that the server runs itself, in a process that connects as the caller's role.

CREATE FUNCTION jobq.schedule_sql(name text, cron text, command text, payload jsonb DEFAULT NULL,
	timezone text DEFAULT NULL, missed text DEFAULT NULL, jitter interval DEFAULT NULL,
	enabled boolean DEFAULT NULL, on_conflict text DEFAULT 'replace', priority int DEFAULT NULL,
	expires_in interval DEFAULT NULL, max_attempts int DEFAULT NULL, timeout interval DEFAULT NULL,
	cost int DEFAULT NULL, headers jsonb DEFAULT NULL)
	RETURNS timestamptz LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_schedule_sql';
COMMENT ON FUNCTION jobq.schedule_sql IS
'Creates or updates a schedule that runs any SQL as your current role, with the schemas in your
current search_path. Returns the next run time, as schedule() does. You need permission to call
create_queue().

Arguments:
- name: Schedule name, 1 to 124 bytes. Its runs are jobs in the queue `sql.NAME`.
- cron: A cron expression, as for schedule().
- command: One or more statements, up to 1 MB. They share a transaction until a `COMMIT`. A `SET`,
  or a statement such as `VACUUM`, runs by itself if it is first in its transaction.
- payload: The value of `$1` in the command, by default `{}`.
- max_attempts: Default: one, except that a run that has committed nothing is repeated after a
  shutdown, and up to three times after a deadlock or serialization failure. With an explicit 1, a
  run never starts twice.
- timeout: Time limit for a run. Default: 29 days.
- timezone, missed, enabled: As for schedule(), except that `missed` cannot be `all`. If you omit
  one, an existing schedule keeps its value.
- jitter, on_conflict, priority, expires_in, cost, headers: As for schedule().

Runs never overlap: one that is due while the last is unfinished is skipped. Each attempt uses the
current command and payload. A run''s result is its last statement''s kind and row count, such as
`DELETE 12`, and its notices go to its log. A new queue keeps runs for 90 days, and always the
latest dead one. If it runs more than once a minute, it keeps completed runs for a day. Redeclaring
the schedule keeps the queue''s settings.

Errors:
- 42601 for a syntax error.
- 25001 if a statement such as `VACUUM` would share a transaction.
- 42P02 if the command uses `$1`, and omitting `payload` would discard the schedule''s.
- 22023 if the command has `current_date` and no `SET TimeZone`, and `timezone` differs from your
  role''s.
- 0A000 for `COPY` from `STDIN` or to `STDOUT`.
- 42501 if the schedule belongs to another role, even for a superuser. Before PostgreSQL 17, also if
  your role lacks `LOGIN`. In a `SECURITY DEFINER` function, also if its caller has set search_path.
- 42710 if schedule() has used the name, or `sql.NAME` is an ordinary queue.
- 53400 if commands would use three quarters of jobq.max_queues.
- Any error from schedule().';

CREATE FUNCTION jobq.enqueue_sql(command text, payload jsonb DEFAULT '{}', name text DEFAULT NULL,
	priority int DEFAULT NULL, delay interval DEFAULT NULL, run_at timestamptz DEFAULT NULL,
	expires_in interval DEFAULT NULL, max_attempts int DEFAULT NULL, timeout interval DEFAULT NULL,
	cost int DEFAULT NULL, headers jsonb DEFAULT NULL, after bigint[] DEFAULT NULL,
	after_dead text DEFAULT 'cancel', batch bigint DEFAULT NULL, unique_key text DEFAULT NULL)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_enqueue_sql';
COMMENT ON FUNCTION jobq.enqueue_sql IS
'Runs any SQL once in the background, after you commit, and returns the job ID. It runs as your
current role, with the schemas in your current search_path. You need permission to call
create_queue().

Arguments:
- command, payload, max_attempts, timeout: As for schedule_sql().
- after_dead: As for enqueue(), but by default the job is cancelled if a dependency doesn''t
  complete.
- unique_key: If an unfinished command of your role has this key, returns its job ID instead.
- name, priority, delay, run_at, expires_in, cost, headers, after, batch: As for enqueue().

The job goes into your role''s own queue, normally `sql@ROLE`, which the first call creates. It
keeps completed jobs for 90 days.

Errors: those of enqueue(), and those of schedule_sql() that concern the command or your role.';

-- As for schedule_runs, the barrier is in an inner view, so that a query looks up only the jobs
-- that it returns.
CREATE VIEW jobq_internal.readable_command WITH (security_barrier) AS
SELECT * FROM (TABLE jobq_internal.job_command) c WHERE jobq_internal.may_read(c.queue_id);
COMMENT ON VIEW jobq_internal.readable_command IS
'Internal: the jobs'' SQL commands that the current user can read.';

CREATE VIEW jobq.commands AS
SELECT c.job_id, j.queue, j.state,
	CASE WHEN jobq_internal.may_read(c.queue_id) THEN c.command END AS command,
	c.role::text, c.defined_by, c.search_path, c.warnings,
	CASE WHEN jobq_internal.may_read(c.queue_id) THEN c.warning END AS warning
FROM jobq_internal.readable_command c CROSS JOIN LATERAL jobq.job(c.job_id) j;
COMMENT ON VIEW jobq.commands IS
'Lists the SQL of each job from enqueue_sql(), and of each run from schedule_sql() that has started.
A row stays for as long as its job. Use job() for the result or error, and job_log() for notices.';
COMMENT ON COLUMN jobq.commands.command IS
'The text that the job runs. For a scheduled run, the text that its latest attempt ran.';
COMMENT ON COLUMN jobq.commands.role IS 'Role that the command runs as.';
COMMENT ON COLUMN jobq.commands.defined_by IS 'Session user that supplied the command.';
COMMENT ON COLUMN jobq.commands.warnings IS
'Number of WARNINGs that the latest attempt raised, once it has finished.';
COMMENT ON COLUMN jobq.commands.warning IS 'The first of those warnings.';

CREATE VIEW jobq_internal.command_warning AS
SELECT q.id AS queue_id, q.name AS queue, s.name AS schedule, w.job_id, w.jobs
FROM jobq_internal.queue q
	LEFT JOIN jobq_internal.schedule s ON s.queue_id = q.id
	CROSS JOIN LATERAL (
		(SELECT c.job_id, count(*) OVER () AS jobs
		FROM (
				SELECT job_id, check_at FROM jobq_internal.job_command
				WHERE q.commands = 'o' AND queue_id = q.id AND warnings > 0
				ORDER BY check_at DESC LIMIT 1000) c
		WHERE (SELECT finished_at FROM jobq.job(c.job_id)) > jobq.clock() - interval '1 day'
			AND NOT EXISTS (SELECT FROM jobq_internal.dead_letter d WHERE d.id = c.job_id)
		ORDER BY c.check_at DESC LIMIT 1)
		UNION ALL
		SELECT c.job_id, 1
		FROM (
				SELECT o.job_id, o.state FROM (
						SELECT job_id, instant FROM jobq_internal.schedule_run
						WHERE schedule = s.name ORDER BY instant DESC OFFSET 0) r
					JOIN jobq_internal.outcome o ON o.job_id = -r.job_id
				ORDER BY r.instant DESC, o.ended DESC LIMIT 1) o
			JOIN jobq_internal.job_command c ON c.job_id = -o.job_id
		WHERE s.enabled AND o.state = 'c' AND c.warnings > 0) w
WHERE q.commands IS NOT NULL AND EXISTS (
	SELECT FROM jobq_internal.job_command c WHERE c.queue_id = q.id AND c.warnings > 0);
COMMENT ON VIEW jobq_internal.command_warning IS
'Internal: each queue''s latest command that finished with a WARNING. Used by problems().';
