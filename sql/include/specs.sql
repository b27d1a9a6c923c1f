-- Functions for the isolation tests. test/isolation/run-spec.sh reads this file once for each spec, after
-- setup.sql. A payload names its job, and the first letter of the name is the key of its group.

-- The jobs that take() has returned, in that order.
CREATE TABLE taken (job_id bigint, token bigint, job text, n serial);

-- Enqueues a job for each word.
CREATE FUNCTION put(jobs text, priority int DEFAULT NULL) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(jobq.enqueue('q', to_jsonb(j), group_key => left(j, 1), priority => priority))
	FROM string_to_table(jobs, ' ') j
$$;
-- Takes jobs, and returns their names, with the attempt if it is not the first. Groups take turns,
-- so the jobs are listed by group.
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
-- The last delivery of a job. The next three functions end it, and return the status.
CREATE FUNCTION held(job text) RETURNS SETOF taken LANGUAGE sql AS
	$$SELECT * FROM taken WHERE job = $1 ORDER BY n DESC LIMIT 1$$;
CREATE FUNCTION done(job text) RETURNS text LANGUAGE sql AS
	$$SELECT status FROM held($1) h, jobq.complete_many(ARRAY[h.job_id], ARRAY[h.token])$$;
CREATE FUNCTION failed(job text, retry_in interval DEFAULT NULL) RETURNS text LANGUAGE sql AS
	$$SELECT status FROM held($1) h, jobq.fail_many(ARRAY[h.job_id], ARRAY[h.token], 'x', $2)$$;
CREATE FUNCTION released(job text) RETURNS text LANGUAGE sql AS
	$$SELECT status FROM held($1) h, jobq.release_many(ARRAY[h.job_id], ARRAY[h.token])$$;

CREATE FUNCTION id(job text) RETURNS bigint LANGUAGE plpgsql AS -- which keeps the plan
	$$BEGIN RETURN (SELECT job_id FROM jobq.jobs WHERE payload = to_jsonb($1) LIMIT 1); END$$;
-- Every job with its state, in the order of their ids.
CREATE FUNCTION states() RETURNS text LANGUAGE sql AS
	$$SELECT string_agg(payload #>> '{}' || ' ' || state, ', ' ORDER BY job_id) FROM jobq.jobs$$;
-- Which job waits for which.
CREATE FUNCTION waits() RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(format('%s for %s (%s)', j.payload #>> '{}', o.payload #>> '{}', d.state), ', '
		ORDER BY d.job_id, d.on_job)
	FROM jobq.dependencies d
		JOIN jobq.jobs j USING (job_id)
		LEFT JOIN jobq.jobs o ON o.job_id = d.on_job
	WHERE d.state <> 'completed'
$$;

-- The teardown of a permutation. Creating the extension again would take much longer.
CREATE PROCEDURE clean_up() LANGUAGE sql AS $$
	SELECT jobq.drop_queue(name, force => true) FROM jobq_internal.queue ORDER BY dead_letter_queue, id;
	TRUNCATE taken RESTART IDENTITY;
$$;

-- Each permutation ends with verify().
\ir cached_verify.sql
