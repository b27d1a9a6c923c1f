-- Create a "SELECT *" view on each of jobq's public views and set-returning functions.
CREATE SCHEMA user_views;
DO $$
DECLARE
	name text;
	source text;
BEGIN
	FOR name, source IN
		SELECT relname, oid::regclass::text FROM pg_class
		WHERE relnamespace = 'jobq'::regnamespace AND relkind = 'v'
		UNION ALL
		SELECT proname || '()', format('jobq.%I(%s)', proname,
			(SELECT string_agg('NULL::' || t::regtype, ', ') FROM unnest(proargtypes) t))
		FROM pg_proc WHERE pronamespace = 'jobq'::regnamespace AND proretset AND proname !~ '^_'
	LOOP
		EXECUTE format('CREATE VIEW user_views.%I AS SELECT * FROM %s', name, source);
	END LOOP;
END
$$;
