\set ECHO none
-- Helper functions and views for group tests.
SET datestyle = ISO;

-- The jobs that take() has dequeued. Each job's payload serves as its name.
CREATE TABLE hand (n serial, job text, job_id bigint, token bigint);
-- Dequeue jobs and return their names, with "|" between leases, and the attempt number in
-- parentheses after the first attempt. Ungrouped jobs are always listed last, so that the output
-- does not depend on the lane rotation.
CREATE FUNCTION take(queue text, max_jobs int DEFAULT 1, batch int DEFAULT 1,
		worker text DEFAULT NULL, lease interval DEFAULT NULL, wait interval DEFAULT '0')
	RETURNS text LANGUAGE sql AS $$
	WITH d AS MATERIALIZED (
			SELECT payload #>> '{}' AS job, job_id, token, attempt,
				ordinality + CASE WHEN group_key IS NULL THEN 10000 ELSE 0 END AS n
			FROM jobq.dequeue($1, $2, $5, $4, $6, $3) WITH ORDINALITY),
		h AS (INSERT INTO hand (job, job_id, token) SELECT job, job_id, token FROM d ORDER BY n)
	SELECT coalesce(string_agg(jobs, ' | ' ORDER BY n), 'nothing')
	FROM (SELECT min(n) AS n,
			string_agg(job || CASE WHEN attempt > 1 THEN '(' || attempt || ')' ELSE '' END, ' '
				ORDER BY n) AS jobs
		FROM d GROUP BY token) l
$$;
-- Complete, fail, release or extend a job by name, using its latest token from take().
CREATE FUNCTION done(job text) RETURNS boolean LANGUAGE sql AS
	$$SELECT jobq.complete(job_id, token) FROM hand WHERE n = (SELECT max(n) FROM hand WHERE job = $1)$$;
CREATE FUNCTION failed(job text, retry_in interval DEFAULT NULL, retry boolean DEFAULT true)
	RETURNS text LANGUAGE sql AS
	$$SELECT jobq.fail(job_id, token, $1 || ' is broken', $2, $3)
		FROM hand WHERE n = (SELECT max(n) FROM hand WHERE job = $1)$$;
CREATE FUNCTION released(job text, delay interval DEFAULT '0') RETURNS void LANGUAGE sql AS
	$$SELECT jobq.release(job_id, token, $2) FROM hand WHERE n = (SELECT max(n) FROM hand WHERE job = $1)$$;
CREATE FUNCTION extended(job text) RETURNS text LANGUAGE sql AS
	$$SELECT jobq.extend(job_id, token) FROM hand WHERE n = (SELECT max(n) FROM hand WHERE job = $1)$$;
-- Dequeue and complete all available jobs one at a time, and return their names in order.
CREATE PROCEDURE drain(queue text, INOUT jobs text DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
	job record;
BEGIN
	LOOP
		SELECT * INTO job FROM jobq.dequeue(queue);
		EXIT WHEN NOT FOUND;
		jobs := concat_ws(' ', jobs,
			job.payload #>> '{}'
				|| CASE WHEN job.attempt > 1 THEN '(' || job.attempt || ')' ELSE '' END);
		PERFORM jobq.complete(job.job_id, job.token);
		COMMIT;
	END LOOP;
END
$$;
-- Look up a job's ID by name.
CREATE FUNCTION id(job text) RETURNS bigint LANGUAGE plpgsql AS -- PL/pgSQL caches the plan
	$$BEGIN RETURN (SELECT job_id FROM jobq.jobs WHERE payload = to_jsonb($1) LIMIT 1); END$$;
-- Versions of the groups and jobs views without the values that vary between runs.
CREATE VIEW groups AS
	SELECT queue, group_key, state, jobs, worker,
		token IS NOT NULL AND lease_expires_at > now() AS leased, wake_at > now() AS waits,
		regexp_replace(blocked_reason, '\d+', 'N') AS blocked_reason
	FROM jobq.groups ORDER BY 1, 2;
CREATE VIEW jobs AS
	SELECT queue, payload #>> '{}' AS job, state, attempt, group_key, run_at > now() AS waits,
		worker, last_error
	FROM jobq.jobs ORDER BY job_id;
-- Each group's state, and its backlog in order.
CREATE VIEW backlogs AS
	SELECT g.group_key, g.state, g.blocked_reason ~ 'dead' AS blocked,
		string_agg(l.job, ' ' ORDER BY l.group_seq) AS jobs
	FROM jobq.groups g LEFT JOIN (
		SELECT j.group_key, n.group_seq,
			payload #>> '{}'
				|| CASE WHEN n.attempt > 0 THEN '(' || n.attempt || ')' ELSE '' END AS job
		FROM jobq_internal.group_backlog n
			JOIN jobq_internal.job j ON j.id = n.job_id) l USING (group_key)
	GROUP BY 1, 2, 3 ORDER BY 1;
CREATE VIEW counts AS
	SELECT queue, ready, delayed, active, dead, completed_total AS completed,
		failed_total AS failed, retried_total AS retried
	FROM jobq.queues ORDER BY queue;
-- Row counts for the tables that groups use, to check for leaks. The maximum group_id is excluded
-- because it marks alter_queue()'s queue-wide recheck request.
CREATE VIEW left_over AS
	SELECT (SELECT count(*) FROM jobq_internal.job_group) AS groups,
		(SELECT count(*) FROM jobq_internal.group_backlog) AS line,
		(SELECT count(*) FROM jobq_internal.blocked_group) AS held,
		(SELECT count(*) FROM jobq_internal.ready WHERE group_id > 0) AS ready,
		(SELECT count(*) FROM jobq_internal.delayed WHERE group_id < 9223372036854775807) AS delayed,
		(SELECT count(*) FROM jobq_internal.lease) AS leases;
-- Why a job does not run, with numbers and times masked.
CREATE FUNCTION explained(job text) RETURNS text LANGUAGE sql AS $$
	SELECT regexp_replace(
		regexp_replace(as_postgres(explanation(job_id)), '\d{4}-\d\d-\d\d [0-9:.+]+', 'TIME', 'g'),
		'([Jj]ob) \d+', '\1 N', 'g')
	FROM jobq.jobs WHERE payload = to_jsonb($1)$$;
\set ECHO all
