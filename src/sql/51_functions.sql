-- Functions that show one job, and fence().

-- job() does not use the view job_full: to plan a query on this view takes far longer than to read
-- the tables.
CREATE FUNCTION jobq.job(job_id bigint)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, priority int, group_key text,
		attempt int, max_attempts int, run_at timestamptz, lease_until timestamptz, worker text,
		progress jsonb, last_error text, created timestamptz, started timestamptz,
		finished timestamptz, payload jsonb, headers jsonb, result jsonb, failures jsonb,
		deadline timestamptz, unique_key text, expires timestamptz, group_seq bigint)
	LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_job';
CREATE FUNCTION jobq.find_job(queue text, unique_key text)
	RETURNS bigint LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_find_job';

-- The last 100 jobs of a queue. Those that have ended are searched among the last 10,000 of all
-- queues.
CREATE VIEW jobq.newest_jobs WITH (security_barrier) AS
SELECT q.name AS queue, j.job_id, j.state, j.name, j.priority, j.group_key, j.attempt,
	j.max_attempts, j.run_at, j.lease_until, j.worker, j.progress, j.last_error, j.created,
	j.started, j.finished, j.payload, j.headers, j.result, j.unique_key, j.expires, j.group_seq
FROM jobq.queue q
	CROSS JOIN LATERAL (
		(SELECT o.id FROM jobq.job o WHERE o.queue_id = q.id ORDER BY o.id DESC LIMIT 100)
		UNION ALL
		(SELECT o.id FROM jobq.dead_letter o WHERE o.queue_id = q.id ORDER BY o.id DESC LIMIT 100)
		UNION ALL
		(SELECT o.id
			FROM (SELECT h.id, h.queue_id FROM jobq.history h ORDER BY h.id DESC LIMIT 10000) o
			WHERE o.queue_id = q.id
			ORDER BY o.id DESC
			LIMIT 100)
		ORDER BY id DESC
		LIMIT 100
	) i
	CROSS JOIN LATERAL jobq.job(i.id) j
WHERE jobq._may_read(q.id);
CREATE FUNCTION jobq.explain_job(job_id bigint)
	RETURNS text LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_explain_job';

-- Two callers with the same resource run one after the other, because the first one locks the row
-- until it commits. A call with the highest token so far writes nothing.
CREATE FUNCTION jobq.fence(resource text, token bigint)
	RETURNS void
	LANGUAGE plpgsql SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $fn$
DECLARE
	highest bigint;
BEGIN
	IF $1 IS NULL OR $2 IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN $1 IS NULL THEN 'resource' ELSE 'token' END
			USING ERRCODE = 'null_value_not_allowed';
	END IF;
	IF octet_length($1) NOT BETWEEN 1 AND 256 THEN
		RAISE EXCEPTION 'resource name has % bytes', octet_length($1)
			USING ERRCODE = 'invalid_parameter_value',
				DETAIL = 'A resource name has 1 to 256 bytes.';
	END IF;
	INSERT INTO jobq.resource_fence AS f (resource, token, at)
		VALUES ($1, $2, clock_timestamp())
		ON CONFLICT ON CONSTRAINT resource_fence_pkey
			DO UPDATE SET token = EXCLUDED.token, at = EXCLUDED.at WHERE f.token < EXCLUDED.token;
	IF NOT FOUND THEN
		SELECT f.token INTO STRICT highest FROM jobq.resource_fence f WHERE f.resource = $1;
		IF highest > $2 THEN
			RAISE EXCEPTION 'token % for resource "%" is stale: token % has been there',
				$2, $1, highest
				USING ERRCODE = 'JQ001',
					HINT = 'The job was taken over by another worker. '
						'Stop working on it and write nothing.';
		END IF;
	END IF;
END
$fn$;
