-- How many attempts a job has, and how long it waits between them.
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('q', backoff => 'exponential', backoff_base => '1 min', lease => '1 h');
-- Runs a job once. It can store a step, and then fails, crashes or is released.
CREATE PROCEDURE run(id bigint, ending text, step text DEFAULT NULL, result jsonb DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
	d record;
	j record;
BEGIN
	PERFORM run_now(ARRAY[id]);
	COMMIT;
	SELECT * INTO STRICT d FROM jobq.dequeue('q', worker => 'w');
	PERFORM jobq.step(id, d.token, step, result, 'replace') WHERE step IS NOT NULL;
	CASE ending
		WHEN 'fail' THEN PERFORM jobq.fail(id, d.token, 'no');
		WHEN 'release' THEN PERFORM jobq.release(id, d.token);
		WHEN 'crash' THEN PERFORM jobq.end_leases('w');
	END CASE;
	SELECT * INTO j FROM jobq.job(id);
	ASSERT j.max_attempts = (SELECT max_attempts FROM jobq.jobs WHERE job_id = id);
	RAISE NOTICE 'attempt % of %, then % with % crashes%', d.attempt, d.max_attempts, j.state, j.crashes,
		coalesce(' for ' || ceil(extract(epoch FROM j.run_at - jobq.clock()) / 60) || ' min', '');
END
$$;

-- A job has 25 attempts. Its backoff stops at 10 minutes, or at the base, unless there is a cap.
SELECT jobq.enqueue('q') AS id \gset
SELECT 'CALL run(' || :id || ', ''fail'')' AS failure \gset
:failure; :failure; :failure; :failure; :failure;
SELECT jobq.alter_queue('q', backoff_base => '15 min');
:failure;
SELECT jobq.alter_queue('q', backoff_base => '1 min', backoff_cap => '1 h');
:failure;

-- It follows the setting of its queue. If it has used more attempts, its next failure is the last.
SELECT jobq.alter_queue('q', max_attempts => 30);
:failure;
SELECT jobq.alter_queue('q', max_attempts => 2);
CALL run(:id, 'crash');
:failure;
SELECT jobq.alter_queue('q', max_attempts => 4), jobq.redrive('q');
:failure;

-- A setting of its own counts failures only, also if alter_job gives it.
CALL run(:id, 'crash');
SELECT jobq.alter_job(:id, max_attempts => 3), jobq.alter_queue('q', max_attempts => 9);
:failure;
SELECT jobq.alter_job(:id, max_attempts => 2);
:failure;

-- A new step gives back the attempts and the first backoff. A new result only ends the crashes.
SELECT jobq.enqueue('q', max_attempts => 3) AS id \gset
CALL run(:id, 'fail');
CALL run(:id, 'fail');
CALL run(:id, 'fail', 'one');
CALL run(:id, 'release', 'two');
CALL run(:id, 'fail');
CALL run(:id, 'crash');
CALL run(:id, 'crash', 'two');
CALL run(:id, 'release', 'two', '2');
CALL run(:id, 'fail', 'two', '3');
CALL run(:id, 'fail');

SELECT * FROM jobq.verify();
