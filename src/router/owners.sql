-- First part of the extension script: set up the schemas, and the event trigger that enforces
-- object ownership.
--
-- Whoever owns one of the router's functions or schemas, or its foreign server, controls what code
-- the router's users run and which role they connect as. All these objects must therefore belong to
-- the bootstrap superuser. Any other superuser could lose SUPERUSER, or lose the objects through
-- REASSIGN OWNED, which fires no event trigger. The check is written in SQL because a router does
-- not load the jobq library.
SET LOCAL search_path TO pg_catalog, pg_temp;

DO $$
DECLARE
	started_at timestamptz := clock_timestamp();
	writer name;
BEGIN
	IF '@extschema@' = 'public' THEN
		RAISE EXCEPTION 'jobq_router must be installed in a dedicated schema'
			USING ERRCODE = 'invalid_schema_name',
			HINT = 'Run CREATE SCHEMA jobq, then CREATE EXTENSION jobq_router SCHEMA jobq.';
	END IF;

	-- check_owners() would miss objects that other sessions create before we commit, or have
	-- created but not yet committed. Make sure that only superusers can create objects in the
	-- schema, and then wait for any transactions that might already have done so.
	IF EXISTS (
		SELECT FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace,
			aclexplode(n.nspacl) a
		WHERE e.extname = 'jobq_router' AND a.privilege_type = 'CREATE'
			AND a.grantee NOT IN (SELECT oid FROM pg_roles WHERE rolsuper))
	THEN
		RAISE EXCEPTION 'cannot install jobq_router in a schema where non-superusers have the '
			'CREATE privilege'
			USING ERRCODE = 'insufficient_privilege', HINT = 'Revoke the privilege, or use a new '
				'schema.';
	END IF;
	LOOP
		SELECT rolname INTO writer FROM pg_roles WHERE NOT rolsuper AND rolname IN (
			SELECT usename FROM pg_stat_activity
			WHERE datname = current_database() AND pid <> pg_backend_pid()
				AND backend_xid IS NOT NULL AND xact_start < started_at
			UNION ALL
			SELECT owner FROM pg_prepared_xacts WHERE database = current_database());
		EXIT WHEN NOT FOUND;
		IF clock_timestamp() > started_at + '5 s' THEN
			RAISE EXCEPTION 'cannot install jobq_router while role "%" has an open transaction',
				writer USING ERRCODE = 'object_in_use', HINT = 'Try again after that transaction '
					'commits or rolls back.';
		END IF;
		PERFORM pg_sleep(0.05), pg_stat_clear_snapshot();
	END LOOP;
END
$$;
CREATE SCHEMA jobq_router;

-- Check the ownership of any router objects that a DDL command created or altered. This covers the
-- extension's members, its schemas and their contents, and the foreign server. Raises 42501 if an
-- owner is not a superuser. Objects owned by other superusers are reassigned to the bootstrap
-- superuser, so that any superuser can install, update and restore a router.
--
-- This trigger fires for every role's DDL, so it must not reference anything outside pg_catalog.
CREATE FUNCTION jobq_router.check_owners() RETURNS event_trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
	SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
DECLARE
	bootstrap CONSTANT oid := 10;
	router oid := (pg_get_object_address('extension', '{jobq_router}', '{}')).objid;
	schemas oid[];
	owners_query text;
	misowned record;
BEGIN
	-- Also protect the "plproxy" schema: if the foreign server doesn't exist, PL/Proxy calls
	-- functions in that schema to get its connection strings.
	SELECT array_remove(ARRAY[e.extnamespace, to_regnamespace('plproxy')::oid], NULL) || ARRAY(
			SELECT d.objid FROM pg_depend d
			WHERE d.classid = 'pg_namespace'::regclass AND d.deptype = 'e' AND d.refobjid = router)
		INTO schemas
	FROM pg_extension e WHERE e.oid = router;
	IF NOT FOUND THEN
		RAISE EXCEPTION 'extension "jobq_router" was created after this transaction''s snapshot '
			'was taken'
			USING ERRCODE = 'serialization_failure', HINT = 'Retry the transaction.';
	END IF;

	WITH command AS (
		SELECT c.*, c.classid = 'pg_namespace'::regclass AND c.objid = ANY (schemas) AS on_schema
		FROM pg_event_trigger_ddl_commands() c
	), object AS (
		-- Match on the names reported for the command, since our snapshot may be too old to see the
		-- object itself.
		SELECT c.classid, c.objid FROM command c
		WHERE to_regnamespace(quote_ident(c.schema_name)) = ANY (schemas)
			OR c.classid = 'pg_foreign_server'::regclass AND c.object_identity = 'jobq'
			OR router IN (SELECT d.refobjid FROM pg_depend d
				WHERE d.classid = c.classid AND d.objid = c.objid AND d.deptype = 'e')
		UNION ALL
		SELECT c.classid, unnest(schemas) FROM command c WHERE c.on_schema
		UNION ALL
		-- Commands don't report implicitly created objects, such as an operator's commutator, so
		-- find those in pg_depend. Rows written by this transaction have age(xmin) <= 0.
		SELECT d.classid, d.objid FROM pg_depend d
		WHERE (d.refclassid = 'pg_namespace'::regclass AND d.refobjid = ANY (schemas)
				OR d.refclassid = 'pg_extension'::regclass AND d.refobjid = router
					AND d.deptype = 'e')
			AND (age(d.xmin) <= 0 OR EXISTS (SELECT FROM command c WHERE c.on_schema))
	)
	-- Read each owner from the object's own catalog, because pg_shdepend omits predefined roles.
	-- The owner is NULL if the object is not visible to our snapshot.
	SELECT string_agg(format('SELECT %s::oid, oid, %I FROM unnest(%L::oid[]) oid '
			'LEFT JOIN %s USING (oid)', o.classid, a.attname, o.ids, o.classid::regclass),
			' UNION ALL ')
		INTO owners_query
	FROM (SELECT classid, array_agg(DISTINCT objid) AS ids FROM object
			-- Extensions must be checked too, because installing a trusted extension requires no
			-- privilege on the schema. There is no ALTER EXTENSION OWNER TO, so accept any
			-- superuser as the owner. jobq_router and plproxy themselves may have any owner.
			WHERE classid <> 'pg_extension'::regclass OR objid NOT IN (
				SELECT e.oid FROM pg_extension e
				WHERE e.extname IN ('jobq_router', 'plproxy')
					OR pg_has_role(e.extowner, bootstrap, 'USAGE'))
			GROUP BY classid) o,
		LATERAL (SELECT a.attname FROM pg_attribute a
			WHERE a.attrelid = o.classid AND a.attname LIKE '%owner' LIMIT 1) a;

	WHILE owners_query IS NOT NULL LOOP
		-- Sort subsidiary objects such as array types last, since they change owner automatically
		-- along with their parent object.
		EXECUTE format($query$
			SELECT i.type, i.identity, pg_has_role(o.owner, $1, 'USAGE') AS owner_is_superuser
			FROM (%s) o (classid, objid, owner), pg_identify_object(o.classid, o.objid, 0) i
			WHERE o.owner IS DISTINCT FROM $1
			ORDER BY (SELECT count(*) FROM pg_depend d
				WHERE d.classid = o.classid AND d.objid = o.objid AND d.deptype IN ('i', 'a'))
			LIMIT 1$query$, owners_query) INTO misowned USING bootstrap;
		EXIT WHEN misowned IS NULL;
		IF misowned.owner_is_superuser IS NOT TRUE THEN
			RAISE EXCEPTION '% % must be owned by a superuser', misowned.type, misowned.identity
				USING ERRCODE = 'insufficient_privilege',
				DETAIL = 'The object''s owner could impersonate any role that uses jobq_router.',
				HINT = 'Use grant_queue() to give roles access, and keep their objects in other '
					'schemas.';
		END IF;
		EXECUTE format('ALTER %s %s OWNER TO %s',
			replace(replace(misowned.type, 'statistics object', 'statistics'), '-', ' '),
			misowned.identity, bootstrap::regrole);
		-- This notice is suppressed while an extension script is running.
		RAISE NOTICE 'changed owner of % % to %, which owns all router objects',
			misowned.type, misowned.identity, bootstrap::regrole;
	END LOOP;
END
$$;

-- Create the trigger early, so that every object has its final owner before a GRANT records its
-- initial privileges.
CREATE EVENT TRIGGER jobq_router_owners ON ddl_command_end
	EXECUTE FUNCTION jobq_router.check_owners();
ALTER EVENT TRIGGER jobq_router_owners ENABLE ALWAYS;

-- Because this command targets a schema, it also makes the trigger check all preexisting objects in
-- the router's schemas.
COMMENT ON SCHEMA jobq_router IS
'Administrators call set_shards(), check(), place() and relay(). Everything else is internal.';
