-- Helpers for the isolation tests. test/isolation/run-spec.sh loads this file once per spec, after
-- setup.sql. Each job's payload serves as its name, and put() uses the first letter as the group
-- key.

-- The jobs that take() has dequeued, in order.
CREATE TABLE taken (job_id bigint, token bigint, job text, n serial);

-- Enqueue one job per word.
CREATE FUNCTION put(jobs text, priority int DEFAULT NULL) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(jobq.enqueue('q', to_jsonb(j), group_key => left(j, 1), priority => priority))
	FROM string_to_table(jobs, ' ') j
$$;
-- Dequeue jobs and return their names, with the attempt number in parentheses after the first
-- attempt. Sort by group, so that the output does not depend on whose turn it is.
CREATE FUNCTION take(max_jobs int DEFAULT 1, batch int DEFAULT 1, lease interval DEFAULT '1 h',
	wait interval DEFAULT '0', queue text DEFAULT 'q') RETURNS text LANGUAGE sql AS $$
	WITH d AS MATERIALIZED (
		SELECT payload #>> '{}' AS job, job_id, token, attempt, group_key, ordinality AS n
		FROM jobq.dequeue($5, $1, lease => $3, wait => $4, group_batch => $2) WITH ORDINALITY),
	t AS (INSERT INTO taken SELECT job_id, token, job FROM d ORDER BY n)
	SELECT coalesce(string_agg(job || CASE WHEN attempt > 1 THEN '(' || attempt || ')' ELSE '' END,
		' ' ORDER BY group_key, n), 'nothing')
	FROM d
$$;
-- Return a job's latest delivery. done(), failed() and released() finish that delivery and return
-- the status.
CREATE FUNCTION held(job text) RETURNS SETOF taken LANGUAGE sql AS
	$$SELECT * FROM taken WHERE job = $1 ORDER BY n DESC LIMIT 1$$;
CREATE FUNCTION done(job text) RETURNS text LANGUAGE sql AS
	$$SELECT status FROM held($1) h, jobq.complete_many(ARRAY[h.job_id], ARRAY[h.token])$$;
CREATE FUNCTION failed(job text, retry_in interval DEFAULT NULL) RETURNS text LANGUAGE sql AS
	$$SELECT status FROM held($1) h, jobq.fail_many(ARRAY[h.job_id], ARRAY[h.token], 'x', $2)$$;
CREATE FUNCTION released(job text) RETURNS text LANGUAGE sql AS
	$$SELECT status FROM held($1) h, jobq.release_many(ARRAY[h.job_id], ARRAY[h.token])$$;

CREATE FUNCTION id(job text) RETURNS bigint LANGUAGE plpgsql AS -- PL/pgSQL caches the plan
	$$BEGIN RETURN (SELECT job_id FROM jobq.jobs WHERE payload = to_jsonb($1) LIMIT 1); END$$;
-- List every job and its state, in ID order.
CREATE FUNCTION states() RETURNS text LANGUAGE sql AS
	$$SELECT string_agg(payload #>> '{}' || ' ' || state, ', ' ORDER BY job_id) FROM jobq.jobs$$;
-- List the dependencies that have not completed.
CREATE FUNCTION waits() RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(format('%s for %s (%s)', j.payload #>> '{}', o.payload #>> '{}', d.state), ', '
		ORDER BY d.job_id, d.on_job)
	FROM jobq.dependencies d
		JOIN jobq.jobs j USING (job_id)
		LEFT JOIN jobq.jobs o ON o.job_id = d.on_job
	WHERE d.state <> 'completed'
$$;

-- Clean up after a permutation. This is much faster than recreating the extension.
CREATE PROCEDURE clean_up() LANGUAGE sql AS $$
	SELECT jobq.drop_queue(name, force => true) FROM jobq_internal.queue ORDER BY dead_letter_queue, id;
	TRUNCATE taken RESTART IDENTITY;
$$;

-- Speed up verify(), which runs after every permutation.
\ir cached_verify.sql
