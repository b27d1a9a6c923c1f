-- The dashboard's write statements. Each starts with a "--- NAME PRIVILEGE" header, where PRIVILEGE
-- is the queue privilege it requires, or "grant" if it requires a GRANT on the function. $1 is the
-- request body, a JSON object of named arguments. This file is not loaded with --read-only.
--
-- A request about one job, group or queue can say what the user saw, in "seen". If that no longer
-- holds, or a statement for one job cannot do all that was asked, it fails and changes nothing.

--- pause_queue manage
SELECT jobq.pause_queue($1::jsonb ->> 'queue', nullif($1::jsonb ->> 'reason', ''))::text AS result
WHERE jobq._require_unchanged($1::jsonb)

--- resume_queue manage
SELECT jobq.resume_queue($1::jsonb ->> 'queue')::text AS result

--- purge_queue manage
SELECT jobq.purge_queue($1::jsonb ->> 'queue',
	ARRAY(SELECT s FROM jsonb_array_elements_text($1::jsonb -> 'states') s),
	coalesce(($1::jsonb ->> 'max_jobs')::int, 2147483647)) AS result

--- alter_queue manage
SELECT jobq.alter_queue($1::jsonb ->> 'queue',
	concurrency => nullif($1::jsonb ->> 'concurrency', '')::int,
	rate_limit => nullif($1::jsonb ->> 'rate_limit', '')::int,
	rate_interval => nullif($1::jsonb ->> 'rate_interval', '')::interval,
	group_concurrency => ($1::jsonb ->> 'group_concurrency')::int,
	events => CASE WHEN $1::jsonb ? 'events' THEN ARRAY(
		SELECT e FROM jsonb_array_elements_text($1::jsonb -> 'events') e) END,
	reset => ARRAY(SELECT s FROM unnest('{concurrency,rate_limit,rate_interval}'::text[]) s
		WHERE $1::jsonb ->> s = ''))::text AS result
WHERE jobq._require_unchanged($1::jsonb)

--- start_handlers grant
SELECT jobq.start_handlers() AS result WHERE $1::jsonb IS NOT NULL

--- redrive manage
-- Skip outdated jobs, which only retry_job accepts.
SELECT jobq.redrive($1::jsonb ->> 'queue', ARRAY(
	SELECT i::bigint FROM jsonb_array_elements_text($1::jsonb -> 'job_ids') i
	WHERE NOT EXISTS (SELECT FROM jobq.job(i::bigint) j WHERE j.outdated))) AS result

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
-- Returns true if the group is also paused. The blocking job must not have died again since
-- "as_of", when the screen was loaded. If that was the job's own screen, "job" says what it showed.
SELECT EXISTS (SELECT FROM jobq.groups g
		WHERE g.queue = $1::jsonb ->> 'queue' AND g.group_key = $1::jsonb ->> 'group_key'
			AND g.blocked_reason LIKE '%paused') AS result,
	jobq.unblock_group($1::jsonb ->> 'queue', $1::jsonb ->> 'group_key',
		coalesce($1::jsonb ->> 'head', 'retry'))
WHERE CASE WHEN jobq._require_unchanged($1::jsonb) THEN jobq._require_unchanged($1::jsonb -> 'job')
	AND jobq._require(NOT EXISTS (
			SELECT FROM jobq.job(($1::jsonb -> 'seen' ->> 'blocking_job')::bigint) j
			WHERE j.finished_at > ($1::jsonb ->> 'as_of')::timestamptz),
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
WHERE jobq._require_unchanged($1::jsonb)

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
SELECT jobq.signal(($1::jsonb ->> 'job_id')::bigint, $1::jsonb ->> 'name',
	nullif($1::jsonb ->> 'payload', '')::jsonb) AS result
WHERE jobq._require(EXISTS (SELECT FROM jobq.signals s
		WHERE s.job_id = (SELECT ($1::jsonb ->> 'job_id')::bigint) AND s.name = $1::jsonb ->> 'name'
			AND s.status = 'waiting'),
	format('job %s is no longer waiting for this signal', $1::jsonb ->> 'job_id'))

--- drain_worker grant
-- "worker" is a name or an array of names, as in undrain_worker.
SELECT sum(jobq.drain_worker(w #>> '{}')) AS result
FROM jsonb_path_query($1::jsonb, '$.worker[*]') w

--- undrain_worker grant
SELECT bool_or(jobq.undrain_worker(w #>> '{}')) AS result
FROM jsonb_path_query($1::jsonb, '$.worker[*]') w

--- enqueue enqueue
SELECT jobq.enqueue($1::jsonb ->> 'queue', coalesce($1::jsonb ->> 'payload', '{}')::jsonb,
	$1::jsonb ->> 'name', ($1::jsonb ->> 'priority')::int, ($1::jsonb ->> 'delay')::interval,
	group_key => $1::jsonb ->> 'group_key')::text AS result

--- rerun enqueue
SELECT jobq.rerun(($1::jsonb ->> 'job_id')::bigint,
	($1::jsonb ->> 'payload')::jsonb)::text AS result
WHERE jobq._require_unchanged($1::jsonb)

--- close_batch enqueue
SELECT jobq.close_batch(($1::jsonb ->> 'batch')::bigint) AS result

--- run_now manage
-- The jobs may have changed state since the page was rendered. Skip dead jobs, which this button
-- must not redrive, and jobs waiting for a signal, which would just suspend again.
SELECT count(*) AS result FROM jobq.run_now(ARRAY(
	SELECT j.job_id FROM jsonb_array_elements_text($1::jsonb -> 'job_ids') i, jobq.job(i::bigint) j
	WHERE j.state <> 'dead' AND (j.state <> 'suspended' OR 0 = (
		SELECT count(*) FROM jobq.signals s WHERE s.job_id = j.job_id AND s.status = 'waiting'))))
WHERE status IN ('ok', 'pending', 'replayed')

--- run_job_now manage
SELECT r.status AS result
FROM jobq.run_now(CASE WHEN jobq._require_unchanged($1::jsonb)
	THEN ARRAY[($1::jsonb ->> 'job_id')::bigint] END) r
WHERE jobq._require(r.status IN ('ok', 'pending', 'replayed'),
	format('job %s is locked or has just changed', r.job_id))

--- retry_jobs manage
-- Retry only the jobs that are still dead or awaiting a retry, and are in one of the given states.
SELECT count(*) AS result FROM jobq.run_now(ARRAY(
	SELECT j.job_id FROM jsonb_array_elements_text($1::jsonb -> 'job_ids') i, jobq.job(i::bigint) j
	WHERE $1::jsonb -> 'states' ? j.state AND jobq._is_retryable(j.job_id)))
WHERE status = 'ok'

--- cancel own
-- Skip jobs that are no longer in one of the given states. Roll back if a job has died while
-- cancel() waited for its lock, or we would unblock its group.
SELECT count(*) AS result
FROM jsonb_array_elements_text($1::jsonb -> 'job_ids') i
WHERE CASE WHEN $1::jsonb -> 'states' ? (SELECT j.state FROM jobq.job(i::bigint) j)
	THEN CASE jobq.cancel(i::bigint) WHEN 'not_found' THEN false
		WHEN 'finished' THEN NOT jobq._require_unchanged(jsonb_build_object('job_id', i,
			'seen', '{"state": ["completed", "cancelled", "expired"]}'::jsonb))
		ELSE true END END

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
	WHERE $1::jsonb -> 'states' ? (SELECT j.state FROM jobq.job(i::bigint) j)))
WHERE status = 'ok'

--- alter_job manage
SELECT jobq.alter_job(($1::jsonb ->> 'job_id')::bigint, ($1::jsonb ->> 'payload')::jsonb,
	($1::jsonb ->> 'priority')::int, run_at => ($1::jsonb ->> 'run_at')::timestamptz)::text
	AS result
WHERE jobq._require_unchanged($1::jsonb)

--- end_leases manage
-- The worker must hold the same jobs as at "as_of", when the screen was loaded, and "jobs" is their
-- number, if it was shown. A busy worker with one hung job would never pass that check, so with
-- "all", one job from that time is enough. Roll back if the worker claims more after the check.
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
SELECT jobq.run_schedule($1::jsonb ->> 'name')::text AS result

--- pause_schedule manage
SELECT jobq.pause_schedule($1::jsonb ->> 'name')::text AS result

--- resume_schedule manage
SELECT jobq.resume_schedule($1::jsonb ->> 'name')::text AS result
