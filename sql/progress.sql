-- progress: reporting a running job's progress.
\i sql/include/setup.sql

-- Return the WAL bytes that a statement writes. Use the minimum of three runs to exclude full-page
-- writes after a checkpoint.
CREATE FUNCTION wal_bytes(statement text) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	plan json;
	least bigint;
BEGIN
	FOR i IN 1 .. 3 LOOP
		EXECUTE 'EXPLAIN (ANALYZE, WAL, FORMAT JSON) ' || replace(statement, '{i}', i::text) INTO plan;
		least := least(least, (plan -> 0 -> 'Plan' ->> 'WAL Bytes')::bigint);
	END LOOP;
	RETURN least;
END
$$;
SELECT jobq.create_queue('q', lease => '10 min', backoff => 'fixed', backoff_base => '0');

-- Extending a shared lease does not rewrite its jobs' progress values.
SELECT count(*) FROM jobq.enqueue_many('q', (SELECT jsonb_agg(n) FROM generate_series(1, 64) n));
CREATE TEMP TABLE hand AS SELECT payload::int AS n, job_id, token FROM jobq.dequeue('q', 64);
SELECT count(DISTINCT token) AS leases FROM hand;
SELECT count(jobq.progress(job_id, token,
		to_jsonb((
			SELECT string_agg(md5(random()::text), '') FROM generate_series(1, 300) WHERE n > 0))))
	FROM hand;
SELECT wal_bytes(format('SELECT jobq.extend(%s, %s, ''{i} hours'')', job_id, token))
		< 3000 AS few_bytes
	FROM hand WHERE n = 1;
-- Each job has one progress row, which holds the latest value.
SELECT jobq.progress(job_id, token, to_jsonb(n)), jobq.progress(job_id, token, to_jsonb(-n)) FROM hand WHERE n < 6;
SELECT count(*), count(DISTINCT job_id) AS jobs FROM jobq_internal.step;
SELECT n, progress FROM hand JOIN jobq.jobs USING (job_id) WHERE n < 6 ORDER BY n;

-- The progress row is deleted when a job finishes. Completed and cancelled jobs keep the value in
-- the history.
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 1;
SELECT jobq.cancel(job_id), jobq.fail(job_id, token, 'stopped') FROM hand WHERE n = 2;
SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM hand WHERE n = 3;
SELECT n, state, progress FROM hand, jobq.job(job_id) WHERE n < 4 ORDER BY n;
SELECT count(*) FROM jobq_internal.step JOIN hand USING (job_id) WHERE n < 4;
-- A retry starts with no progress value.
SELECT jobq.fail(job_id, token, 'broken') FROM hand WHERE n = 4;
SELECT state, progress FROM hand, jobq.job(job_id) WHERE n = 4;
SELECT job_id AS job, token FROM jobq.dequeue('q') \gset
SELECT attempt, progress FROM jobq.jobs WHERE job_id = :job;
SELECT jobq.progress(:job, :token, '"again"');
SELECT progress FROM jobq.job(:job);
SELECT jobq.release(:job, :token);
SELECT delete_jobs(ARRAY[:job::bigint]);
SELECT count(*) FROM jobq_internal.step WHERE job_id = :job;
-- The progress row is also deleted in a queue without history.
SELECT jobq.alter_queue('q', keep_completed => '0');
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 5;
SELECT count(*) FROM jobq_internal.step JOIN hand USING (job_id) WHERE n = 5;
SELECT * FROM jobq.verify();
SELECT jobq.drop_queue('q', force => true);
SELECT count(*) FROM jobq_internal.step;

-- Progress survives every kind of wait that does not use an attempt.
CREATE FUNCTION shown(id bigint) RETURNS text LANGUAGE sql AS $$
	SELECT concat_ws(' ', j.state, j.progress,
		CASE WHEN v.progress IS DISTINCT FROM j.progress THEN 'but the view differs' END)
	FROM jobq.job(id) j, jobq.jobs v WHERE v.job_id = id
$$;
CREATE TABLE waits (name text, call text, group_key text, id bigint, waiting text, resumed text);
INSERT INTO waits
SELECT * FROM (VALUES
		('signal', $$suspend($1, $2, 'paid')$$),
		('sleep', $$suspend($1, $2, 'nap', '1 h')$$),
		('child', $$await($1, $2, jobq.spawn($1, $2, 's', '[{"queue": "children"}]'))$$),
		('snooze', $$release($1, $2, '1 h')$$),
		('release', $$release($1, $2)$$),
		('fail', $$fail($1, $2, 'broken', '1 h')$$)) v (name, call),
	unnest(ARRAY[NULL, name]) group_key
WHERE group_key IS DISTINCT FROM 'child';
SELECT jobq.create_queue('waits', lease => '1 h'), jobq.create_queue('children');
CREATE PROCEDURE start_waits() LANGUAGE plpgsql AS $$
DECLARE
	job record;
BEGIN
	UPDATE waits SET id = jobq.enqueue('waits', group_key => group_key);
	COMMIT;
	FOR job IN SELECT job_id, token, call FROM jobq.dequeue('waits', 20) JOIN waits ON id = job_id LOOP
		PERFORM jobq.progress(job.job_id, job.token, '50');
		EXECUTE 'SELECT jobq.' || job.call USING job.job_id, job.token;
	END LOOP;
END
$$;
CALL start_waits();
UPDATE waits SET waiting = shown(id);
SELECT count(*) FROM jobq.run_now(ARRAY(SELECT id FROM waits));
CREATE TEMP TABLE resumed AS SELECT job_id, token FROM jobq.dequeue('waits', 20);
UPDATE waits SET resumed = shown(id);
SELECT count(jobq.complete(job_id, token)) FROM resumed;
SELECT name, group_key IS NOT NULL AS grouped, waiting, resumed, shown(id) FROM waits ORDER BY 1, 2;
-- Progress is kept in the history when a waiting job is cancelled.
CALL start_waits();
SELECT count(jobq.cancel(id)) FROM waits;
SELECT DISTINCT name, shown(id) FROM waits ORDER BY 1;
SELECT jobq.drop_queue(q, force => true) FROM unnest('{waits,children}'::text[]) q;

-- Rolling back restores the previous progress value.
SELECT jobq.create_queue('q');
SELECT jobq.enqueue('q') > 0 AS job;
SELECT job_id AS job, token FROM jobq.dequeue('q') \gset
SELECT jobq.progress(:job, :token, '1');
BEGIN;
SELECT jobq.progress(:job, :token, '2');
SELECT progress FROM jobq.job(:job);
ROLLBACK;
SELECT progress FROM jobq.job(:job);
SELECT jobq.complete(:job, :token);

-- An in-database handler's progress is visible before it commits. Advisory locks pause this handler
-- after each update.
CREATE FUNCTION slow(job jobq.delivery) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.progress(job.job_id, job.token, '"begun"');
	PERFORM pg_advisory_xact_lock(1);
	PERFORM jobq.progress(job.job_id, job.token, '"on"');
	PERFORM pg_advisory_xact_lock(2);
	PERFORM jobq.progress(job.job_id, job.token, to_jsonb(repeat('x', 2000)));
	PERFORM pg_advisory_xact_lock(3);
END
$$;
SELECT pg_advisory_lock(n) FROM generate_series(1, 3) n;
SELECT jobq.create_queue('slow');
SELECT jobq.set_handler('slow', 'slow', timeout => '2 min');
SELECT jobq.enqueue('slow') AS job \gset
CALL becomes_true(format($$SELECT progress = '"begun"' FROM jobq.jobs WHERE job_id = %s$$, :job));
SELECT progress FROM jobq.job(:job);
SELECT count(*) FROM jobq_internal.step;
SELECT pg_advisory_unlock(1);
CALL becomes_true(format($$SELECT progress = '"on"' FROM jobq.jobs WHERE job_id = %s$$, :job));
-- Uncommitted progress is hidden from roles that cannot read the job.
CREATE ROLE regress_jobq_other;
GRANT USAGE ON SCHEMA jobq_internal TO PUBLIC; -- security must not depend on schema privileges
SELECT jobq.create_queue('other');
SELECT jobq.grant_queue('other', 'regress_jobq_other', '{consume}');
SELECT token FROM jobq_internal.lease \gset
SELECT jobq_internal.handler_progress(:job, :token);
SET ROLE regress_jobq_other;
SELECT jobq_internal.handler_progress(:job, :token) IS NULL AS hidden;
RESET ROLE;
-- A large progress value only becomes visible after the handler commits.
SELECT pg_advisory_unlock(2);
CALL becomes_true(format($$SELECT progress IS NULL FROM jobq.jobs WHERE job_id = %s$$, :job));
SELECT state FROM jobq.job(:job);
SELECT pg_advisory_unlock(3);
CALL becomes_true(format($$SELECT state = 'completed' FROM jobq.job(%s)$$, :job));
SELECT length(progress #>> '{}') FROM jobq.job(:job);
SELECT jobq.drop_queue(q, force => true) FROM unnest('{q,slow,other}'::text[]) q;
DROP ROLE regress_jobq_other;
SELECT * FROM jobq.verify();
