-- Functions for all regression and isolation tests. setup.sql reads this file.

-- Run a statement, and return its result or its error's SQLSTATE, message, detail and hint.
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
	-- Mask IDs, which vary between runs.
	RETURN concat_ws(' | ',
		SQLSTATE || ' ' || regexp_replace(message, '(job|batch) -?\d+', '\1 N', 'g'),
		nullif(detail, ''), nullif(hint, ''));
END
$$;
-- Return the number of pages that a statement reads.
CREATE FUNCTION pages(statement text) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
	plan json;
BEGIN
	EXECUTE 'EXPLAIN (ANALYZE, BUFFERS, FORMAT json) ' || statement INTO plan;
	RETURN (plan -> 0 -> 'Plan' ->> 'Shared Hit Blocks')::int + (plan -> 0 -> 'Plan' ->> 'Shared Read Blocks')::int;
END
$$;
-- Poll a query until it returns true, for up to 30 seconds.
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
-- Replace the test superuser's name with "postgres", to keep the output stable.
CREATE FUNCTION as_postgres(words text) RETURNS text LANGUAGE sql AS $$
	SELECT CASE words WHEN session_user THEN 'postgres'
		ELSE replace(words, ' by ' || session_user, ' by postgres') END$$;
-- Mask timestamps and IDs, which vary between runs. Any number with three or more digits is treated
-- as an ID.
CREATE FUNCTION masked(words text) RETURNS text LANGUAGE sql AS $$SELECT regexp_replace(
	regexp_replace(as_postgres(words), '\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?\+00', 'TIME', 'g'),
	'\d{3,}', 'N', 'g')$$;
-- Return explain_job()'s messages, one per line, each followed by its fix function in brackets.
CREATE FUNCTION explanation(job_id bigint) RETURNS text LANGUAGE sql STABLE AS $$
	SELECT string_agg(message || coalesce(' [' || fix_function || ']', ''), E'\n' ORDER BY ordinality)
	FROM jobq.explain_job(job_id) WITH ORDINALITY
$$;
-- Wrappers for the jobq functions of the same names, which return the number of jobs affected.
CREATE FUNCTION run_now(bigint[]) RETURNS bigint LANGUAGE sql SET search_path = pg_catalog AS
	$$SELECT count(DISTINCT job_id) FROM jobq.run_now($1) WHERE status IN ('ok', 'replayed', 'pending')$$;
CREATE FUNCTION delete_jobs(bigint[]) RETURNS bigint LANGUAGE sql SET search_path = pg_catalog AS
	$$SELECT count(DISTINCT job_id) FROM jobq.delete_jobs($1) WHERE status = 'ok'$$;
