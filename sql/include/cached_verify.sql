-- For tests that call verify() many times. Its query takes fifteen times longer to plan than to
-- run, so this file moves the same query into PL/pgSQL, which plans it once per session.
--
-- Any change to a queue invalidates the plans that read jobq_internal.queue, so the query reads
-- that table through a function. The function is STABLE, and therefore uses the query's snapshot.
CREATE FUNCTION public.queue_rows() RETURNS SETOF jobq_internal.queue LANGUAGE plpgsql STABLE AS
	$$BEGIN RETURN QUERY TABLE jobq_internal.queue; END$$;
ALTER EXTENSION jobq ADD FUNCTION public.queue_rows;

DO $do$BEGIN
	EXECUTE format($$CREATE OR REPLACE FUNCTION jobq.verify() RETURNS TABLE (rule text, detail text)
			LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
			SET enable_nestloop = off SET jit = off AS %L$$,
		replace(replace(pg_get_function_sqlbody('jobq.verify'::regproc),
			'BEGIN ATOMIC', 'BEGIN RETURN QUERY'),
			'jobq_internal.queue ', 'public.queue_rows() '));
END$do$;
