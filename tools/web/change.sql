-- The dashboard's write statements. Each starts with a "--- NAME PRIVILEGE" header, where PRIVILEGE
-- is the queue privilege it requires, or "grant" if it requires a GRANT on the function. $1 is the
-- request body, a JSON object of named arguments. This file is not loaded with --read-only.
--
-- A request about one job, group or queue can say what the user saw, in "seen". If that no longer
-- holds, or a statement for one job cannot do all that was asked, it fails and changes nothing.
--
-- A job can run and return to the same state, and a queue can be resumed and paused again. So the
-- page also sends "as_of", the time of the data that the user saw. Cancelling, pausing and draining
-- ignore it. Other statements leave alone what has happened between then and now. (A time can be
-- in the future after a test clock was reset.)

--- pause_queue manage
SELECT jobq.pause_queue($1::jsonb ->> 'queue', nullif($1::jsonb ->> 'reason', ''))::text AS result
WHERE jobq._require_unchanged($1::jsonb)

--- resume_queue manage
SELECT jobq.resume_queue($1::jsonb ->> 'queue')::text AS result
WHERE jobq._require_unchanged($1::jsonb) AND jobq._require(NOT EXISTS (
		SELECT FROM jobq.queues q
		WHERE q.queue = $1::jsonb ->> 'queue'
			AND q.paused_at BETWEEN ($1::jsonb ->> 'as_of')::timestamptz AND jobq.clock()),
	format('queue "%s" has a newer pause than the one you saw', $1::jsonb ->> 'queue'))

--- purge_queue manage
SELECT jobq.purge_queue($1::jsonb ->> 'queue',
	ARRAY(SELECT s FROM jsonb_array_elements_text($1::jsonb -> 'states') s),
	coalesce(($1::jsonb ->> 'max_jobs')::int, 2147483647)) AS result

--- alter_queue manage
SELECT jobq.alter_queue($1::jsonb ->> 'queue',
	concurrency => nullif($1::jsonb ->> 'concurrency', '')::int,
	rate_limit => nullif($1::jsonb ->> 'rate_limit', '')::int,
	rate_interval => nullif($1::jsonb ->> 'rate_interval', '')::interval,
	rate_burst => nullif($1::jsonb ->> 'rate_burst', '')::int,
	group_concurrency => ($1::jsonb ->> 'group_concurrency')::int,
	events => CASE WHEN $1::jsonb ? 'events' THEN ARRAY(
		SELECT e FROM jsonb_array_elements_text($1::jsonb -> 'events') e) END,
	reset => ARRAY(
		SELECT s FROM unnest('{concurrency,rate_limit,rate_interval,rate_burst}'::text[]) s
		WHERE $1::jsonb ->> s = ''))::text AS result
WHERE jobq._require_unchanged($1::jsonb)

--- start_handlers grant
SELECT jobq.start_handlers() AS result WHERE $1::jsonb IS NOT NULL

--- redrive manage
-- Skip outdated jobs, which only retry_job accepts.
SELECT jobq.redrive($1::jsonb ->> 'queue', ARRAY(
	SELECT i::bigint FROM jsonb_array_elements_text($1::jsonb -> 'job_ids') i
	WHERE NOT EXISTS (SELECT FROM jobq.job(i::bigint) j WHERE j.outdated)
		AND NOT jobq._has_run_since(i::bigint, ($1::jsonb ->> 'as_of')::timestamptz))) AS result

--- retry_job manage
-- If the request has a payload, save it first.
SELECT jobq._require(jobq.redrive($1::jsonb ->> 'queue', ARRAY[j.id],
		keep_steps => coalesce(($1::jsonb ->> 'keep_steps')::boolean, true)) = 1,
	format('job %s is locked, or another job is using its unique key', j.id)) AS result
FROM (
		SELECT i.id, CASE WHEN $1::jsonb ? 'payload'
			THEN jobq.alter_job(i.id, ($1::jsonb ->> 'payload')::jsonb)::text END AS saved
		FROM (SELECT ($1::jsonb ->> 'job_id')::bigint) i (id)
		WHERE jobq._require_unchanged($1::jsonb)
		OFFSET 0
	) j

--- unblock_group manage
-- Returns true if the group is also paused. On the blocking job's own screen, "job" says what the
-- user saw of that job.
SELECT EXISTS (SELECT FROM jobq.groups g
		WHERE g.queue = $1::jsonb ->> 'queue' AND g.group_key = $1::jsonb ->> 'group_key'
			AND g.blocked_reason LIKE '%paused') AS result,
	jobq.unblock_group($1::jsonb ->> 'queue', $1::jsonb ->> 'group_key',
		coalesce($1::jsonb ->> 'head', 'retry'))
WHERE CASE WHEN jobq._require_unchanged($1::jsonb) THEN jobq._require_unchanged($1::jsonb -> 'job')
	AND jobq._require(NOT jobq._has_run_since(($1::jsonb -> 'seen' ->> 'blocking_job')::bigint,
			($1::jsonb ->> 'as_of')::timestamptz),
		format('job %s has been retried in the meantime', $1::jsonb -> 'seen' ->> 'blocking_job')) END

--- pause_group manage
SELECT jobq.pause_group($1::jsonb ->> 'queue', $1::jsonb ->> 'group_key')::text AS result
WHERE jobq._require_unchanged($1::jsonb)

--- resume_group manage
-- Returns true if the group is also blocked by a dead job.
SELECT EXISTS (SELECT FROM jobq.groups g
		WHERE g.queue = $1::jsonb ->> 'queue' AND g.group_key = $1::jsonb ->> 'group_key'
			AND g.blocked_reason LIKE 'dead job%') AS result,
	jobq.resume_group($1::jsonb ->> 'queue', $1::jsonb ->> 'group_key')
WHERE jobq._require_unchanged($1::jsonb) AND jobq._require(NOT EXISTS (
		SELECT FROM jobq.groups g
		WHERE g.queue = $1::jsonb ->> 'queue' AND g.group_key = $1::jsonb ->> 'group_key'
			AND g.paused_at BETWEEN ($1::jsonb ->> 'as_of')::timestamptz AND jobq.clock()),
	format('group "%s" has a newer pause than the one you saw', $1::jsonb ->> 'group_key'))

--- alter_group manage
SELECT jobq.alter_group($1::jsonb ->> 'queue', $1::jsonb ->> 'group_key',
	concurrency => nullif($1::jsonb ->> 'concurrency', '')::int,
	weight => nullif($1::jsonb ->> 'weight', '')::int,
	rate_limit => nullif($1::jsonb ->> 'rate_limit', '')::int,
	rate_interval => nullif($1::jsonb ->> 'rate_interval', '')::interval,
	reset => ARRAY(SELECT s FROM unnest('{weight,concurrency,rate_limit,rate_interval}'::text[]) s
		WHERE $1::jsonb ->> s = ''))::text AS result
WHERE jobq._require_unchanged($1::jsonb)

--- signal own
-- The job must be in the same wait. It can wait for one signal many times, even within a round.
SELECT jobq.signal(($1::jsonb ->> 'job_id')::bigint, $1::jsonb ->> 'name',
	nullif($1::jsonb ->> 'payload', '')::jsonb) AS result
FROM (
		SELECT min(s.at) AS since FROM jobq.signals s
		WHERE s.job_id = (SELECT ($1::jsonb ->> 'job_id')::bigint) AND s.name = $1::jsonb ->> 'name'
			AND s.status = 'waiting'
	) wait
WHERE CASE WHEN jobq._require(wait.since IS NOT NULL,
		format('job %s is no longer waiting for this signal', $1::jsonb ->> 'job_id'))
	THEN jobq._require(
		(wait.since BETWEEN ($1::jsonb ->> 'as_of')::timestamptz AND jobq.clock()) IS NOT TRUE,
		format('job %s has run in the meantime, and is waiting for this signal again',
			$1::jsonb ->> 'job_id')) END

--- drain_worker grant
-- "worker" is a name or an array of names, as in undrain_worker. The result lists those that are
-- not running. We drain them anyway, because a plain SQL worker is not listed between jobs.
SELECT json_build_object('groups', sum(jobq.drain_worker(w #>> '{}')),
	'gone', json_agg(w) FILTER (WHERE w #>> '{}' NOT IN (
		SELECT r.worker FROM jobq.workers r WHERE r.state <> 'silent' AND r.worker IS NOT NULL)))
	AS result
FROM jsonb_path_query($1::jsonb, '$.worker[*]') w

--- undrain_worker grant
SELECT bool_or(jobq.undrain_worker(w #>> '{}')) AS result
FROM jsonb_path_query($1::jsonb, '$.worker[*]') w

--- enqueue enqueue
SELECT jobq.enqueue($1::jsonb ->> 'queue', coalesce($1::jsonb ->> 'payload', '{}')::jsonb,
	$1::jsonb ->> 'name', ($1::jsonb ->> 'priority')::int, ($1::jsonb ->> 'delay')::interval,
	group_key => $1::jsonb ->> 'group_key')::text AS result

--- rerun enqueue
-- For a scheduled command, "name" is its schedule, which records reruns as run_schedule describes.
SELECT jobq.rerun(($1::jsonb ->> 'job_id')::bigint,
	($1::jsonb ->> 'payload')::jsonb)::text AS result
WHERE jobq._require_unchanged($1::jsonb) AND jobq._require(NOT EXISTS (
		SELECT FROM jobq.schedule_runs r
		WHERE r.schedule = $1::jsonb ->> 'name' AND r.outcome = 'enqueued' AND r.at = r.scheduled_at
			AND r.at BETWEEN ($1::jsonb ->> 'as_of')::timestamptz AND jobq.clock()),
	format('someone has run schedule "%s" in the meantime', $1::jsonb ->> 'name'))
	AND jobq._require(NOT EXISTS (
		SELECT FROM jobq.job(($1::jsonb ->> 'job_id')::bigint) old, jobq.commands c,
			jobq.job(c.job_id) new
		WHERE starts_with(old.queue, 'sql@') AND c.command = (SELECT o.command FROM jobq.commands o
				WHERE o.job_id = (SELECT ($1::jsonb ->> 'job_id')::bigint))
			AND (new.queue, new.payload) = (old.queue, old.payload) AND new.job_id <> old.job_id
			AND new.enqueued_at BETWEEN ($1::jsonb ->> 'as_of')::timestamptz AND jobq.clock()),
	'someone has enqueued the same command in the meantime')

--- close_batch enqueue
SELECT jobq.close_batch(($1::jsonb ->> 'batch')::bigint) AS result

--- run_now manage
-- Skip dead jobs, which this button must not redrive, and jobs waiting for a signal, which would
-- just suspend again. A job that is delayed after a round or a snooze has no record of when it ran,
-- so "delayed" maps the IDs of the delayed jobs that the user saw to their round and start time.
SELECT count(*) AS result FROM jobq.run_now(ARRAY(
	SELECT j.job_id FROM jsonb_array_elements_text($1::jsonb -> 'job_ids') i, jobq.job(i::bigint) j
	WHERE CASE j.state WHEN 'pending' THEN true
			WHEN 'delayed' THEN $1::jsonb -> 'delayed' -> i = jsonb_build_array(j.round, j.run_at)
			WHEN 'suspended' THEN 0 = (SELECT count(*) FROM jobq.signals s
				WHERE s.job_id = j.job_id AND s.status = 'waiting') END
		AND NOT jobq._has_run_since(j.job_id, ($1::jsonb ->> 'as_of')::timestamptz)))
WHERE status IN ('ok', 'pending', 'replayed')

--- run_job_now manage
SELECT r.status AS result
FROM jobq.run_now(CASE WHEN NOT jobq._require_unchanged($1::jsonb) THEN NULL
	WHEN jobq._require(NOT jobq._has_run_since(($1::jsonb ->> 'job_id')::bigint,
			($1::jsonb ->> 'as_of')::timestamptz),
		format('job %s has run in the meantime', $1::jsonb ->> 'job_id'))
	THEN ARRAY[($1::jsonb ->> 'job_id')::bigint] END) r
WHERE jobq._require(r.status IN ('ok', 'pending', 'replayed'),
	format('job %s is locked or has just changed', r.job_id))

--- retry_jobs manage
-- Retry only the jobs that are still dead or awaiting a retry, and are in one of the given states.
SELECT count(*) AS result FROM jobq.run_now(ARRAY(
	SELECT j.job_id FROM jsonb_array_elements_text($1::jsonb -> 'job_ids') i, jobq.job(i::bigint) j
	WHERE $1::jsonb -> 'states' ? j.state AND jobq._is_retryable(j.job_id)
		AND NOT jobq._has_run_since(j.job_id, ($1::jsonb ->> 'as_of')::timestamptz)))
WHERE status = 'ok'

--- cancel own
-- Returns the number of jobs affected, and how many of them are active, and so were only asked to
-- stop. Skip finished and dead jobs. Roll back if a job has died while cancel() waited for its
-- lock, or we would unblock its group.
SELECT json_build_object('jobs', count(*), 'active', count(*) FILTER (WHERE c.status = 'active'))
	AS result
FROM jsonb_array_elements_text($1::jsonb -> 'job_ids') i,
	jobq.cancel((SELECT j.job_id FROM jobq.job(i::bigint) j WHERE j.finished_at IS NULL)) c (status)
WHERE CASE c.status WHEN 'not_found' THEN false
	WHEN 'finished' THEN NOT jobq._require_unchanged(jsonb_build_object('job_id', i,
		'seen', '{"state": ["completed", "cancelled", "expired"]}'::jsonb))
	ELSE true END

--- cancel_job own
-- As above, the job may die while cancel() waits.
SELECT status AS result
FROM jobq.cancel(CASE WHEN jobq._require_unchanged($1::jsonb)
	THEN ($1::jsonb ->> 'job_id')::bigint END) status
WHERE jobq._require(status IN ('cancelled', 'active'),
	format('job %s has just finished', $1::jsonb ->> 'job_id'))

--- delete_job manage
SELECT jobq._require(r.status = 'ok', format('job %s has just changed', r.job_id)) AS result
FROM jobq.delete_jobs(CASE WHEN jobq._require_unchanged($1::jsonb)
	THEN ARRAY[($1::jsonb ->> 'job_id')::bigint] END) r

--- delete_jobs manage
SELECT count(*) AS result FROM jobq.delete_jobs(ARRAY(
	SELECT i::bigint FROM jsonb_array_elements_text($1::jsonb -> 'job_ids') i
	WHERE $1::jsonb -> 'states' ? (SELECT j.state FROM jobq.job(i::bigint) j)
		AND NOT jobq._has_run_since(i::bigint, ($1::jsonb ->> 'as_of')::timestamptz)))
WHERE status = 'ok'

--- alter_job manage
-- Read run_at in "zone", the time zone that the page shows. It may not be the connection's.
SELECT jobq.alter_job(($1::jsonb ->> 'job_id')::bigint, ($1::jsonb ->> 'payload')::jsonb,
	($1::jsonb ->> 'priority')::int,
	run_at => CASE WHEN $1::jsonb ? 'run_at' AND set_config('timezone',
			coalesce($1::jsonb ->> 'zone', current_setting('timezone')), true) IS NOT NULL
		THEN ($1::jsonb ->> 'run_at')::timestamptz END)::text AS result
WHERE jobq._require_unchanged($1::jsonb)

--- end_leases manage
-- The worker must hold the same jobs as at "as_of", and "jobs" is their number, if it was shown. A
-- busy worker with one hung job would never pass that check, so with "all", one job from that time
-- is enough. Roll back if the worker claims more after the check.
WITH held AS (
	SELECT count(*) AS jobs,
		count(*) FILTER (WHERE j.started_at > ($1::jsonb ->> 'as_of')::timestamptz) AS newer,
		'the worker''s jobs have changed in the meantime' AS refusal
	FROM jobq.jobs j
	WHERE j.state = 'active' AND coalesce(j.worker, '') = $1::jsonb ->> 'worker'
		AND j.queue = ANY (ARRAY(SELECT q.queue FROM jobq.queues q
			WHERE $1::jsonb ->> 'queue' IN (q.queue, '*') AND q.privileges && '{manage}'))
)
SELECT requeued AS result
FROM held h, jobq.end_leases(CASE WHEN jobq._require(CASE WHEN h.jobs = 0 THEN true
			WHEN $1::jsonb -> 'all' = 'true' THEN h.newer < h.jobs
			ELSE h.newer = 0 AND h.jobs = coalesce(($1::jsonb ->> 'jobs')::int, h.jobs) END, h.refusal)
		THEN $1::jsonb ->> 'worker' END, $1::jsonb ->> 'queue') requeued
WHERE jobq._require(requeued <= h.jobs OR $1::jsonb -> 'all' = 'true', h.refusal)

--- run_schedule manage
-- Only a run that was started by hand is recorded at the very moment when it is due.
SELECT jobq.run_schedule($1::jsonb ->> 'name')::text AS result
WHERE jobq._require(NOT EXISTS (
		SELECT FROM jobq.schedule_runs r
		WHERE r.schedule = $1::jsonb ->> 'name' AND r.outcome = 'enqueued' AND r.at = r.scheduled_at
			AND r.at BETWEEN ($1::jsonb ->> 'as_of')::timestamptz AND jobq.clock()),
	format('someone has run schedule "%s" in the meantime', $1::jsonb ->> 'name'))

--- pause_schedule manage
SELECT jobq.pause_schedule($1::jsonb ->> 'name')::text AS result

--- resume_schedule manage
-- Returns true if the next run is already due, or NULL if there is none.
SELECT jobq.resume_schedule($1::jsonb ->> 'name') <= jobq.clock() AS result
WHERE jobq._require(NOT EXISTS (
		SELECT FROM jobq.schedule_runs r
		WHERE r.schedule = $1::jsonb ->> 'name' AND r.outcome = 'paused'
			AND r.at BETWEEN ($1::jsonb ->> 'as_of')::timestamptz AND jobq.clock()),
	format('schedule "%s" has a newer pause than the one you saw', $1::jsonb ->> 'name'))
