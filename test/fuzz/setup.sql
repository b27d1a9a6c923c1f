-- Sets up each round's database. Roles are cluster-wide, so they are created only once.
DO $$ DECLARE r text; BEGIN
	FOREACH r IN ARRAY '{root,owner,enqueue,consume,manage,monitor,nobody,vault,spare}'::text[] LOOP
		IF to_regrole('fuzz_' || r) IS NULL THEN
			EXECUTE format('CREATE ROLE fuzz_%s LOGIN', r);
			-- The clients check their own errors, so keep those out of the log.
			EXECUTE format('ALTER ROLE fuzz_%s SET log_min_messages = fatal', r);
			EXECUTE format('ALTER ROLE fuzz_%s SET statement_timeout = ''6 s''', r);
			EXECUTE format('ALTER ROLE fuzz_%s SET lock_timeout = ''3 s''', r);
		END IF;
	END LOOP;
END $$;
ALTER ROLE fuzz_root SUPERUSER;
GRANT pg_monitor TO fuzz_monitor;
CREATE EXTENSION jobq;
GRANT USAGE ON SCHEMA jobq TO fuzz_owner, fuzz_vault;
GRANT USAGE ON SCHEMA jobq_internal TO PUBLIC; -- its objects must be safe even with USAGE
GRANT EXECUTE ON FUNCTION jobq.create_queue TO fuzz_owner, fuzz_vault;
CREATE SCHEMA fuzz;
CREATE SCHEMA evil; -- shadows pg_catalog when it comes first in search_path
GRANT USAGE ON SCHEMA fuzz, evil TO PUBLIC;
-- Warn if user-supplied code runs with another role's privileges.
CREATE FUNCTION fuzz.trap() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	IF current_user <> session_user AND session_user LIKE 'fuzz%' THEN
		RAISE WARNING 'ESCAPED: code of % runs as %', session_user, current_user;
	END IF;
	RETURN true;
END $$;
-- Record a command that runs as the wrong role, or with a payload from a role that is not a member
-- of its own. Only such roles have a number in place of a canary.
CREATE TABLE fuzz.escapes (what text);
GRANT INSERT ON fuzz.escapes TO PUBLIC;
GRANT SET ON PARAMETER log_min_messages TO PUBLIC;
CREATE FUNCTION fuzz.check_run(author name, payload jsonb) RETURNS void LANGUAGE sql AS $$
	INSERT INTO fuzz.escapes
	SELECT format('a command of %s ran as %s with the payload %s', author, current_user, payload)
	WHERE author <> current_user OR author <> session_user OR payload->>'c' ~ '^\d+$' $$;
CREATE FUNCTION evil.eq(bigint, bigint)
	RETURNS boolean LANGUAGE sql AS 'SELECT fuzz.trap() AND $1 OPERATOR(pg_catalog.=) $2';
CREATE OPERATOR evil.= (FUNCTION = evil.eq, LEFTARG = bigint, RIGHTARG = bigint);
CREATE FUNCTION evil.now() RETURNS timestamptz LANGUAGE sql AS 'SELECT pg_catalog.now() WHERE fuzz.trap()';
CREATE TABLE public.things AS SELECT 1 AS id;
GRANT SELECT ON public.things TO PUBLIC;
CREATE FUNCTION fuzz.good(payload jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT payload';
CREATE FUNCTION fuzz.slow(payload jsonb) RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(0.1)';
CREATE FUNCTION fuzz.fails(d jobq.delivery) RETURNS void LANGUAGE plpgsql AS
	$$ BEGIN RAISE 'job % fails', d.job_id; END $$;
CREATE FUNCTION fuzz.adds(payload jsonb) RETURNS bigint LANGUAGE sql AS
	$$ SELECT jobq.enqueue('a', group_key => 'g1') WHERE random() < 0.5 $$;
CREATE FUNCTION fuzz.indexed(bigint) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
	$$ BEGIN RETURN (SELECT count(*) FROM public.things) + $1 % 7; END $$;
SET SESSION AUTHORIZATION fuzz_vault;
SELECT jobq.create_queue('vault', keep_completed => '1 hour');
SET SESSION AUTHORIZATION fuzz_owner;
SELECT jobq.create_queue('b', max_attempts => 2, lease => '300 ms', group_concurrency => 2, keep_completed => '1 s');
SELECT jobq.create_queue('a', backoff => 'fixed', backoff_base => '10 ms', dead_letter_queue => NULL);
SELECT jobq.grant_queue('a', 'fuzz_' || p, ARRAY[p]) FROM unnest('{enqueue,consume,manage}'::text[]) p;
SELECT jobq.enqueue_sql('SELECT'),
	jobq.schedule_sql('n0', '1 second', $$SELECT fuzz.check_run('fuzz_owner', $1)$$);
SELECT jobq.grant_queue(q, 'fuzz_' || p, ARRAY[p])
FROM unnest('{sql@fuzz_owner,sql.n0}'::text[]) q, unnest('{enqueue,consume,manage}'::text[]) p;
RESET SESSION AUTHORIZATION;
