-- The router's administration functions, and the relay.

-- Configure the shards, given one connection string for each, in shard number order. Every role
-- connects to the shards as itself. The function can be called again, for example after a shard has
-- moved.
CREATE FUNCTION jobq_router.set_shards(connections text[]) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	n int := coalesce(cardinality(connections), 0);
	old_count int := jobq_router.shard_count();
	-- Shards recognize router connections by application_name; see src/hooks/shard_guard.c.
	options text := (
		SELECT string_agg(format('%s p%s %L',
			CASE WHEN i <= old_count THEN 'SET' WHEN old_count > 0 THEN 'ADD' ELSE '' END, i - 1,
			c || ' application_name=jobq_router'), ', ' ORDER BY i)
		FROM unnest(connections) WITH ORDINALITY u(c, i));
BEGIN
	IF n NOT IN (1, 2, 4, 8, 16, 32, 64, 128, 256)
		OR array_position(connections, NULL) IS NOT NULL THEN
		RAISE EXCEPTION 'number of shards must be a power of two up to 256, and each shard must '
			'have a connection string'
			USING ERRCODE = 'invalid_parameter_value';
	END IF;
	-- Reject credentials: PL/Proxy would use them for every role, and every role can read them.
	IF EXISTS (SELECT FROM unnest(connections) c
		WHERE c ~ '(user|password|\mapplication_name)\s*=|^\s*postgres(ql)?://')
	THEN
		RAISE EXCEPTION 'shard connection string must not be a URI or contain user, password, or '
			'application_name'
			USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Use the format "host=... port=... dbname=...". Each role connects as itself, '
				'with the password from its user mapping or the password file.';
	END IF;
	IF old_count NOT IN (0, n) THEN
		RAISE EXCEPTION 'cannot change the number of shards (currently %)', old_count
			USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'The shard count determines where queues and groups are stored. To add '
				'capacity, move existing shards to other servers.';
	END IF;
	IF old_count > 0 THEN
		EXECUTE 'ALTER SERVER jobq OPTIONS (' || options || ')';
		RETURN;
	END IF;
	-- Treat a shard as unreachable if it doesn't respond within a minute.
	EXECUTE 'CREATE SERVER jobq FOREIGN DATA WRAPPER plproxy OPTIONS (query_timeout ''60'', '
		|| options || ')';
	CREATE USER MAPPING FOR PUBLIC SERVER jobq;
	GRANT USAGE ON FOREIGN SERVER jobq TO PUBLIC;
	-- Make check_owners() recheck all objects before we give other roles access to them.
	EXECUTE format('ALTER SCHEMA jobq_router OWNER TO %s', 10::regrole);
	GRANT USAGE ON SCHEMA @extschema@, jobq_router TO PUBLIC;
END
$$;

-- PL/Proxy requires USAGE on the foreign server, but that privilege also lets a role create its own
-- user mapping. Forbid the "user" option, with which it could impersonate another role on the
-- shards.
--
-- If our snapshot predates the foreign server or a change to the role, pg_user_mappings hides the
-- mapping or its options. To be safe, accept a mapping only if we can see a password and no other
-- option. pg_has_role() doesn't depend on the snapshot. OID 10 is the bootstrap superuser.
CREATE FUNCTION jobq_router.check_user_mapping() RETURNS event_trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF NOT pg_has_role(10, 'USAGE') AND EXISTS (
		SELECT FROM pg_event_trigger_ddl_commands() c
			LEFT JOIN pg_user_mappings m ON m.umid = c.objid
			LEFT JOIN pg_options_to_table(m.umoptions) o ON true
		WHERE (pg_identify_object_as_address(c.classid, c.objid, 0)).object_args = '{jobq}'
			AND o.option_name IS DISTINCT FROM 'password')
	THEN
		RAISE EXCEPTION 'user mapping for server "jobq" must specify a password and no other '
			'options'
			USING ERRCODE = 'insufficient_privilege',
			HINT = 'Each role connects to the shards as itself. Only a superuser can override '
				'this.';
	END IF;
END
$$;
CREATE EVENT TRIGGER jobq_router_user_mapping ON ddl_command_end
	WHEN TAG IN ('CREATE USER MAPPING', 'ALTER USER MAPPING')
	EXECUTE FUNCTION jobq_router.check_user_mapping();
ALTER EVENT TRIGGER jobq_router_user_mapping ENABLE ALWAYS;

-- Revoke any grants on PL/Proxy's own functions, such as those made by GRANT ON ALL FUNCTIONS IN
-- SCHEMA. Nobody needs to call these directly, and plproxy_fdw_validator() crashes the server when
-- passed an option without a value. DDL commands are safe, since their options always have values.
CREATE FUNCTION jobq_router.revoke_plproxy_grants() RETURNS event_trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	statement text;
BEGIN
	FOR statement IN
		SELECT format('REVOKE ALL ON FUNCTION %s FROM %s CASCADE', p.oid::regprocedure,
			coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
		WHERE p.proname LIKE 'plproxy%' AND p.probin LIKE '%plproxy' AND a.grantee <> p.proowner
			AND pg_has_role(p.proowner, 'USAGE')
	LOOP
		EXECUTE statement;
	END LOOP;
END
$$;
CREATE EVENT TRIGGER jobq_router_plproxy ON ddl_command_end WHEN TAG IN ('GRANT')
	EXECUTE FUNCTION jobq_router.revoke_plproxy_grants();
ALTER EVENT TRIGGER jobq_router_plproxy ENABLE ALWAYS;

-- This GRANT is a no-op whose only purpose is to fire the trigger.
GRANT EXECUTE ON FUNCTION jobq_router.revoke_plproxy_grants TO PUBLIC;

-- The foreign server survives DROP EXTENSION. Don't reuse it, because nothing has been checking its
-- user mappings in the meantime.
DO $do$
BEGIN
	IF EXISTS (SELECT FROM pg_catalog.pg_foreign_server s WHERE s.srvname = 'jobq') THEN
		RAISE EXCEPTION 'server "jobq" already exists' USING ERRCODE = 'duplicate_object',
			HINT = 'Run DROP SERVER jobq CASCADE, which also deletes its user mappings. Then '
				'create the extension and call set_shards() again.';
	END IF;
END
$do$;

-- Return a shard's jobq version and DateStyle. Queries that run on a shard must schema-qualify
-- every name, because the shard's database owner controls search_path.
CREATE FUNCTION jobq_router.inspect_catalog(shard int)
	RETURNS TABLE (version text, datestyle text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1;
	SELECT (SELECT e.extversion FROM pg_catalog.pg_extension e
			WHERE e.extname OPERATOR(pg_catalog.=) 'jobq') AS version,
		pg_catalog.current_setting('datestyle') AS datestyle;
$$;

CREATE FUNCTION jobq_router.inspect_identity(shard int) RETURNS TABLE (number int, database_id text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1;
	SELECT (s.last_value OPERATOR(pg_catalog.>>) 37)::pg_catalog.int4 AS number,
		(SELECT i.id::pg_catalog.text FROM jobq_internal.identity i) AS database_id
	FROM jobq_internal.job_block_seq s;
$$;

-- Check every shard's configuration, and return one row per problem.
CREATE FUNCTION jobq_router.check() RETURNS TABLE (shard int, problem text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	catalog_info record;
	shard_info record;
	seen_databases text[] := '{}';
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			SELECT * INTO catalog_info FROM jobq_router.inspect_catalog(i);
			-- If the extension isn't installed, its schemas could belong to anyone, so stop here.
			IF catalog_info.version IS NULL THEN
				RETURN QUERY SELECT i, 'The jobq extension is not installed on this shard.'::text;
				CONTINUE;
			END IF;
			SELECT * INTO shard_info FROM jobq_router.inspect_identity(i);
			IF catalog_info.version <> '@version@' THEN
				RETURN QUERY SELECT i,
					format('The shard has jobq version %s, but the router has @version@.',
						catalog_info.version);
			END IF;
			IF shard_info.number <> i THEN
				RETURN QUERY SELECT i,
					format('The database is configured as shard %s. Call jobq.set_shard(%s) on it '
						'before enqueuing any jobs.', shard_info.number, i);
			END IF;
			IF catalog_info.datestyle NOT LIKE 'ISO%' THEN
				RETURN QUERY SELECT i,
					format('The shard''s DateStyle is %s. Set it to ISO, or routers may misread '
						'timestamps.', catalog_info.datestyle);
			END IF;
			IF shard_info.database_id = ANY (seen_databases) THEN
				RETURN QUERY SELECT i, 'Another shard points to the same database.'::text;
			END IF;
			seen_databases := seen_databases || shard_info.database_id;
		EXCEPTION WHEN OTHERS THEN
			RETURN QUERY SELECT i, SQLERRM;
		END;
	END LOOP;
END
$$;

CREATE FUNCTION jobq_router.has_schedule(shard int, schedule text) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1;
	SELECT EXISTS (SELECT FROM jobq.schedules s WHERE s.name OPERATOR(pg_catalog.=) $2);
$$;

CREATE FUNCTION jobq_router.is_paused_schedule(shard int, schedule text) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1;
	SELECT EXISTS (SELECT FROM jobq.schedules s
		WHERE s.name OPERATOR(pg_catalog.=) $2 AND s.paused);
$$;

-- Find the shard that stores a schedule. If the schedule doesn't exist, return any shard that the
-- role can access. Raises an error if the schedule was not found and a shard is unreachable.
CREATE FUNCTION jobq_router.schedule_shard(schedule text) RETURNS int
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	failed_shard int;
	error_message text;
	fallback_shard int;
BEGIN
	FOR shard IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			IF jobq_router.has_schedule(shard, schedule) THEN
				RETURN shard;
			END IF;
			fallback_shard := shard;
		EXCEPTION
			WHEN insufficient_privilege THEN
				NULL; -- the role may still have privileges on other shards
			WHEN OTHERS THEN
				IF NOT jobq_router.is_unreachable(SQLSTATE) THEN
					RAISE;
				END IF;
				failed_shard := shard;
				error_message := SQLERRM;
		END;
	END LOOP;
	IF failed_shard IS NOT NULL THEN
		RAISE EXCEPTION 'shard % is unreachable, so schedule "%" could not be looked up',
			failed_shard, schedule
			USING ERRCODE = 'connection_exception', DETAIL = error_message;
	END IF;
	RETURN coalesce(fallback_shard, 0);
END
$$;

REVOKE ALL ON FUNCTION jobq_router.set_shards, jobq_router.inspect_catalog,
	jobq_router.inspect_identity, jobq_router.check FROM PUBLIC;

-- The relay, for a router database that also has jobq installed. The application enqueues jobs
-- locally, as part of its own transaction. The relay runs as the queue's in-database handler and
-- forwards each job to its shard exactly once. A group's jobs arrive in commit order, because the
-- handler receives them one at a time.
CREATE FUNCTION jobq_router.enqueue_relayed(
	shard int, key text, queue text, payload jsonb, options jsonb)
	RETURNS bigint LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq._enqueue_relayed($2, $3, $4, $5) x; $$;

DO $do$
BEGIN
	-- If the extension isn't installed, a schema named "jobq" could belong to anyone. Don't use it.
	IF NOT EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'jobq') THEN
		RETURN;
	END IF;
	CREATE FUNCTION jobq_router.forward(d jobq.delivery) RETURNS jsonb
		LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
		SET IntervalStyle = postgres -- parses correctly regardless of the shard's IntervalStyle
	AS $$
	DECLARE
		j record;
		key text;
	BEGIN
		SELECT * INTO j FROM jobq_router.options o WHERE o.id = d.job_id;
		key := coalesce(d.group_key, j.options ->> 'unique_key');
		RETURN to_jsonb(jobq_router.enqueue_relayed(
			CASE WHEN key IS NULL
				THEN jobq_router.queue_shard(j.queue)
					+ (d.job_id % jobq_router.queue_span(j.queue))::int
				ELSE jobq_router.key_shard(j.queue, key) END,
			format('%s %s', j.source, d.job_id), j.queue, d.payload, j.options));
	EXCEPTION WHEN OTHERS THEN
		IF NOT jobq_router.is_unreachable(SQLSTATE) THEN
			RAISE;
		END IF;
		-- Retry later without using an attempt. Jobs for other shards can proceed in the meantime.
		PERFORM jobq.release(d.job_id, d.token, '15 s', SQLERRM);
		RETURN NULL;
	END
	$$;

	-- The enqueue() arguments needed to re-create each job on its shard, visible to roles that can
	-- read the job. They come from the job's columns of the same name, except for the start time
	-- and dependencies, which have already been handled locally. "source" identifies this database
	-- in the deduplication keys of relayed jobs.
	CREATE VIEW jobq_router.options WITH (security_barrier) AS
	SELECT j.id, i.id AS source,
		(SELECT q.name FROM jobq_internal.queue q WHERE q.id = j.queue_id) AS queue,
		CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN
		(SELECT jsonb_object_agg(c.key, c.value)
			FROM jsonb_each(to_jsonb(j) - '{payload,run_at,after_dead,batch}'::text[]) c, pg_proc p
			WHERE p.proname = 'enqueue' AND p.pronamespace = 'jobq'::regnamespace
				AND c.key = ANY (p.proargnames))
		|| jsonb_build_object(
			'expires_in', CASE WHEN j.expires IS NOT NULL
				THEN greatest(j.expires - clock_timestamp(), '1 ms') END,
			'on_conflict', CASE WHEN j.replaces THEN 'replace' END,
			'unique_for', (SELECT w.until - statement_timestamp() FROM jobq_internal.unique_window w
				WHERE (w.queue_id, w.unique_key, w.job_id) = (j.queue_id, j.unique_key, j.id)
					AND w.until > statement_timestamp() + '1 ms'))
		END AS options
	FROM jobq_internal.job j LEFT JOIN (SELECT id FROM jobq_internal.identity LIMIT 1) i ON true
	WHERE jobq_internal.may_read(j.queue_id, j.enqueued_by);
	GRANT SELECT ON jobq_router.options TO PUBLIC;

	-- Start forwarding a queue's jobs to their shards.
	CREATE FUNCTION jobq_router.relay(queue text, concurrency int DEFAULT 1) RETURNS void
		LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
	AS $$
	BEGIN
		-- Use a long timeout, so that a call to a hung shard times out before the handler does.
		PERFORM jobq.set_handler(queue, 'jobq_router.forward', concurrency => concurrency,
			timeout => '5 min');
	END
	$$;
END
$do$;
