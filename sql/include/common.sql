-- Functions for all regression and isolation tests. setup.sql reads this file.

-- What a statement comes to: its result, or SQLSTATE, message, detail and hint.
CREATE FUNCTION outcome(statement text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	result text;
	message text;
	detail text;
	hint text;
BEGIN
	EXECUTE statement INTO result;
	RETURN coalesce(nullif(result, ''), 'ok');
EXCEPTION WHEN OTHERS THEN
	GET STACKED DIAGNOSTICS message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
	-- ids differ from run to run
	RETURN concat_ws(' | ',
		SQLSTATE || ' ' || regexp_replace(message, '(job|batch) -?\d+', '\1 N', 'g'),
		nullif(detail, ''), nullif(hint, ''));
END
$$;
-- How many pages a statement reads.
CREATE FUNCTION pages(statement text) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
	plan json;
BEGIN
	EXECUTE 'EXPLAIN (ANALYZE, BUFFERS, FORMAT json) ' || statement INTO plan;
	RETURN (plan -> 0 -> 'Plan' ->> 'Shared Hit Blocks')::int + (plan -> 0 -> 'Plan' ->> 'Shared Read Blocks')::int;
END
$$;
-- Asks until the answer is true, for half a minute at most.
CREATE PROCEDURE becomes_true(question text) LANGUAGE plpgsql AS $$
DECLARE
	answer boolean;
	until timestamptz := clock_timestamp() + interval '30 s';
BEGIN
	LOOP
		EXECUTE question INTO answer;
		EXIT WHEN answer;
		IF clock_timestamp() > until THEN
			RAISE EXCEPTION 'never came true: %', question;
		END IF;
		COMMIT;
		PERFORM pg_sleep(0.005);
	END LOOP;
END
$$;
-- A text in which the superuser that runs the tests is called postgres, whatever its name is.
CREATE FUNCTION as_postgres(words text) RETURNS text LANGUAGE sql AS $$
	SELECT CASE words WHEN session_user THEN 'postgres'
		ELSE replace(words, ' by ' || session_user, ' by postgres') END$$;
-- A text without times and ids, which differ from run to run. Ids have three digits and more.
CREATE FUNCTION masked(words text) RETURNS text LANGUAGE sql AS $$SELECT regexp_replace(
	regexp_replace(as_postgres(words), '\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?\+00', 'TIME', 'g'),
	'\d{3,}', 'N', 'g')$$;
-- The rows of explain_job() as the lines of a text. A function that helps follows its sentence in brackets.
CREATE FUNCTION explanation(job_id bigint) RETURNS text LANGUAGE sql STABLE AS $$
	SELECT string_agg(message || coalesce(' [' || fix_function || ']', ''), E'\n' ORDER BY ordinality)
	FROM jobq.explain_job(job_id) WITH ORDINALITY
$$;
-- Call the functions of jobq with these names, and return how many jobs they have changed.
CREATE FUNCTION run_now(bigint[]) RETURNS bigint LANGUAGE sql SET search_path = pg_catalog AS
	$$SELECT count(DISTINCT job_id) FROM jobq.run_now($1) WHERE status IN ('ok', 'replayed', 'pending')$$;
CREATE FUNCTION delete_jobs(bigint[]) RETURNS bigint LANGUAGE sql SET search_path = pg_catalog AS
	$$SELECT count(DISTINCT job_id) FROM jobq.delete_jobs($1) WHERE status = 'ok'$$;
