-- Runs before the manual's SQL examples, in the same psql session.
\set VERBOSITY verbose
\set SHOW_CONTEXT never

-- CALL expect(query, want) polls until the query returns the expected value. Multiple rows are
-- joined with commas.
CREATE PROCEDURE expect(query text, want text) LANGUAGE plpgsql AS $$
DECLARE
	got text;
BEGIN
	FOR i IN 1..1200 LOOP
		EXECUTE format('SELECT array_to_string(ARRAY(%s)::text[], '','')', query) INTO got;
		IF got = want THEN
			RETURN;
		END IF;
		COMMIT;
		PERFORM pg_sleep(0.05);
	END LOOP;
	RAISE '%: got "%", want "%"', query, got, want;
END$$;
