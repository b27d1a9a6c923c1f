-- Attempt counting, and the backoff between attempts.
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('q', backoff => 'exponential', backoff_base => '1 min', lease => '1 h');
-- Run a job once, optionally saving a step, and then fail, crash or release it.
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

-- The default is 25 attempts. Without backoff_cap, the backoff is capped at 10 minutes or
-- backoff_base, whichever is longer.
SELECT jobq.enqueue('q') AS id \gset
SELECT 'CALL run(' || :id || ', ''fail'')' AS failure \gset
:failure; :failure; :failure; :failure; :failure;
SELECT jobq.alter_queue('q', backoff_base => '15 min');
:failure;
SELECT jobq.alter_queue('q', backoff_base => '1 min', backoff_cap => '1 h');
:failure;

-- A job follows changes to its queue's max_attempts. If it is already over the new limit, its next
-- failure is final.
SELECT jobq.alter_queue('q', max_attempts => 30);
:failure;
SELECT jobq.alter_queue('q', max_attempts => 2);
CALL run(:id, 'crash');
:failure;
SELECT jobq.alter_queue('q', max_attempts => 4), jobq.redrive('q');
:failure;

-- A per-job max_attempts counts failures but not crashes, even when set by alter_job().
CALL run(:id, 'crash');
SELECT jobq.alter_job(:id, max_attempts => 3), jobq.alter_queue('q', max_attempts => 9);
:failure;
SELECT jobq.alter_job(:id, max_attempts => 2);
:failure;

-- Saving a new step resets the attempts and the backoff. Changing an existing step's result only
-- resets the crash count.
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
