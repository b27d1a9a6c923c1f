-- Prepares a test application's database.
CREATE EXTENSION jobq;
SELECT jobq.create_queue('mail', max_attempts => 1), jobq.create_queue('private');
SELECT jobq.grant_queue('mail', 'app', '{manage,enqueue}');
SELECT jobq.enqueue('mail', '{"to": "confidential"}', '<img src=x onerror=alert(1)>');

-- Blocks while the test holds the lock.
CREATE FUNCTION hold() RETURNS text LANGUAGE sql SET lock_timeout = 0
RETURN pg_advisory_xact_lock_shared(1)::text;

-- Tests add their own routes to the real ones, to run statements that the dashboard doesn't have.
CREATE FUNCTION real_routes() RETURNS TABLE (path text, route text, content bytea)
	LANGUAGE C AS 'jobq', 'jobq_dashboard';
CREATE TABLE test_routes (path text, route text, content bytea);
CREATE TABLE written (value jsonb);
GRANT ALL ON test_routes, written TO app;

-- Static files are looked up before the mount applies its settings, so settings.js reveals any
-- settings that leaked from an earlier request.
CREATE OR REPLACE FUNCTION jobq._dashboard() RETURNS TABLE (path text, route text, content bytea)
	LANGUAGE sql STABLE
AS $$
	WITH real AS (SELECT * FROM public.real_routes())
	TABLE real
	UNION ALL
	TABLE public.test_routes
	UNION ALL
	SELECT 'settings.js', route, convert_to(ARRAY(
		SELECT coalesce(current_setting(name, true), '')
		FROM unnest('{search_path,statement_timeout,lock_timeout,jit,TimeZone,plan_cache_mode,
			client_encoding,transaction_read_only,jobq_web.payloads}'::text[]) name)::text, 'UTF8')
	FROM real WHERE path = 'app.js'
$$;
