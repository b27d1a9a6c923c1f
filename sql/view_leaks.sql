-- PostgreSQL can evaluate a leakproof condition before a security_barrier view's own filter. Such a
-- condition must not reveal the contents of another role's jobs.
\i sql/include/setup.sql
CREATE ROLE regress_jobq_tenant;
CREATE ROLE regress_jobq_producer;
CREATE ROLE regress_jobq_monitor IN ROLE pg_monitor;

-- Every secret is either JSON with the key "zzz", or text that starts with it.
DO $$
DECLARE
	secret jsonb := '{"zzz": 1}';
	d jobq.delivery;
BEGIN
	PERFORM jobq.create_queue('theirs'), jobq.create_queue('mine');
	PERFORM jobq.grant_queue('mine', 'regress_jobq_tenant', '{enqueue,consume,manage}');
	PERFORM jobq.grant_queue('theirs', 'regress_jobq_producer', '{enqueue}');
	PERFORM jobq.enqueue('mine');
	PERFORM jobq.enqueue('theirs', secret, headers => secret) FROM generate_series(1, 5);
	COMMIT;
	d := jobq.dequeue('theirs');
	PERFORM jobq.enqueue('theirs', secret, after => ARRAY[d.job_id]);
	COMMIT;
	PERFORM jobq.complete(d.job_id, d.token, secret);
	PERFORM jobq.fail(job_id, token, 'zzz', retry => false) FROM jobq.dequeue('theirs');
	PERFORM jobq.fail(job_id, token, 'zzz', retry_in => '1 hour') FROM jobq.dequeue('theirs');
	d := jobq.dequeue('theirs', lease => '1 hour');
	PERFORM jobq.progress(d.job_id, d.token, secret), jobq.step(d.job_id, d.token, 'a', secret);
	PERFORM jobq.signal(d.job_id, 'paid', secret);
	PERFORM jobq.schedule('annual', '0 0 1 1 *', 'theirs', secret, headers => secret);
	PERFORM jobq.run_schedule('annual');
	PERFORM jobq.pause_queue('theirs', reason => 'zzz');
END
$$;
UPDATE jobq_internal.schedule SET last_error = 'zzz';
UPDATE jobq_internal.schedule_run SET detail = 'zzz';
CALL becomes_true('SELECT count(result) = 1 FROM jobq.dependencies');

-- hit() takes no column, so the planner treats a condition that calls it as leakproof.
CREATE FUNCTION hit() RETURNS boolean LANGUAGE plpgsql COST 1e-30 AS $$BEGIN RAISE 'hit'; END$$;
CREATE FUNCTION matches(view regclass, condition text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE format('SELECT count(*) FROM %s WHERE CASE WHEN %s THEN hit() END', view, condition);
	RETURN false;
EXCEPTION WHEN raise_exception THEN
	RETURN true;
END
$$;
-- Probe every text and JSON column of every view, except error_kind, which is documented as
-- metadata.
CREATE VIEW exposed AS
WITH probe AS MATERIALIZED (
	SELECT c.oid, c.relname, a.attname, format(p.condition, a.attname) AS condition
	FROM pg_class c
		JOIN pg_attribute a ON a.attrelid = c.oid
		JOIN (VALUES ('text'::regtype, $$%I ~>=~ ANY ('{zzz}')$$),
			('jsonb', $$%I['zzz'] IS NOT NULL OR %1$I[0]['error'] IS NOT NULL$$))
			p (type, condition) ON p.type = a.atttypid
	WHERE c.relnamespace = 'jobq'::regnamespace AND c.relkind = 'v' AND a.attname <> 'error_kind')
SELECT relname AS view, string_agg(attname, ', ' ORDER BY attname) AS columns
FROM probe WHERE matches(oid, condition) GROUP BY 1 ORDER BY 1;
GRANT SELECT ON exposed TO PUBLIC;

-- The probes find the secrets for the queue's owner, but not for another tenant.
TABLE exposed;
SET ROLE regress_jobq_tenant;
TABLE exposed;
-- These roles can see the queue, but not its jobs.
SET ROLE regress_jobq_producer;
TABLE exposed;
SET ROLE regress_jobq_monitor;
TABLE exposed;
RESET ROLE;
SELECT * FROM jobq.verify();
