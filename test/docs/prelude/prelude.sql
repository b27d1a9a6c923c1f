-- Runs before the manual's SQL examples, in the same psql session.
\set VERBOSITY verbose
\set SHOW_CONTEXT never

-- CALL expect(query, want) waits until the query returns the wanted value. Several rows are joined
-- with commas.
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
