-- Check the conventions of the SQL interface: naming, function attributes, privileges, comments,
-- and what pg_dump includes. Individual signatures, volatilities and grants are in
-- test/catalog.txt.
\set QUIET on
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS pgtap;
SET search_path = public, pg_catalog;
SELECT * FROM no_plan();

-- State right after CREATE EXTENSION
CREATE FUNCTION pg_temp.dumped_rows() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	rel regclass;
	filled text[] := '{}';
	found boolean;
BEGIN
	FOR rel IN
		SELECT c.oid FROM pg_extension e, unnest(e.extconfig) x, pg_class c
		WHERE e.extname = 'jobq' AND c.oid = x AND c.relkind = 'r' LOOP
		EXECUTE format('SELECT EXISTS (SELECT FROM %s)', rel) INTO found;
		IF found THEN
			filled := filled || rel::text;
		END IF;
	END LOOP;
	RETURN array_to_string(filled, ', ');
END
$$;
SELECT is(pg_temp.dumped_rows(), '', 'all dumped tables are empty in a new installation');
SELECT is(count(*), 1::bigint, 'a new installation has one identity row') FROM jobq_internal.identity;
SELECT is(extversion || CASE WHEN extrelocatable THEN ' relocatable' ELSE '' END,
	(SELECT default_version FROM pg_available_extensions WHERE name = 'jobq'),
	'the extension has the default version and is not relocatable')
	FROM pg_extension WHERE extname = 'jobq';
SELECT is(extnamespace::regnamespace::text, 'pg_catalog',
		'the extension is registered in pg_catalog')
	FROM pg_extension WHERE extname = 'jobq';

CREATE TEMP VIEW routine AS
	SELECT p.oid, p.proname::text COLLATE "default" AS name, p.proparallel, p.prosecdef,
		p.proconfig, p.proisstrict, p.proacl, p.proowner
	FROM pg_proc p WHERE p.pronamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]);

SELECT is_empty($$SELECT object, name
		FROM (SELECT c.relname, a.attname::text, a.atttypid
				FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
				WHERE c.relnamespace = 'jobq'::regnamespace AND c.relkind IN ('r', 'v', 'c')
			UNION ALL SELECT p.proname, a.*
				FROM pg_proc p,
					unnest(p.proargnames, coalesce(p.proallargtypes, p.proargtypes::oid[])) a
				WHERE p.pronamespace = 'jobq'::regnamespace) t (object, name, type)
		WHERE type = 'timestamptz'::regtype AND name !~ '(^|_)at$|^start_after$'$$,
	'all timestamp names end in "at", except the page cursor start_after');
SELECT is_empty($$SELECT name FROM routine WHERE proparallel <> 'u'$$, 'all functions are parallel unsafe');
SELECT is_empty($$SELECT name FROM routine WHERE proisstrict
	AND name NOT IN ('role_in', 'role_out', 'role_recv', 'role_send')$$,
	'only type I/O functions are strict');
SELECT results_eq($$SELECT name FROM routine WHERE prosecdef ORDER BY 1$$, $$VALUES ('verify')$$,
	'verify() is the only SECURITY DEFINER function');
SELECT is_empty($$SELECT name FROM routine
		WHERE prosecdef
			AND NOT coalesce('search_path=pg_catalog, pg_temp' = ANY (proconfig), false)$$,
	'SECURITY DEFINER functions set search_path');

SELECT is_empty($$SELECT r.name FROM routine r JOIN pg_proc p USING (oid)
		WHERE p.probin IS NULL AND p.prosqlbody IS NULL
			AND p.prolang <> (SELECT oid FROM pg_language WHERE lanname = 'internal')
			AND 'search_path=pg_catalog, pg_temp' <> ALL (coalesce(p.proconfig, '{}'))$$,
	'no function depends on the caller''s search_path');

-- Privileges (see t/075_strangers.pl for individual functions and views)
SELECT is_empty($$SELECT a.privilege_type
		FROM pg_namespace n, aclexplode(coalesce(n.nspacl, acldefault('n', n.nspowner))) a
		WHERE n.nspname IN ('jobq', 'jobq_internal') AND a.grantee = 0$$,
	'PUBLIC has no privilege on the schemas');
SELECT ok(NOT has_schema_privilege('pg_monitor', 'jobq_internal', 'USAGE'), 'pg_monitor has no USAGE on jobq_internal');
SELECT results_eq($$SELECT relname::text COLLATE "default"
		FROM pg_class WHERE relnamespace = 'jobq'::regnamespace AND relkind IN ('r', 'S')$$,
	$$VALUES ('outbox')$$, 'outbox is the only table or sequence in schema jobq');
SELECT is_empty($$SELECT relname FROM pg_class WHERE relnamespace = 'jobq'::regnamespace AND relkind = 'v'
	AND NOT has_table_privilege('public', oid, 'SELECT')$$, 'PUBLIC can read every view in schema jobq');
SELECT is_empty($$SELECT c.relname FROM pg_class c, aclexplode(c.relacl) a
		WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
			AND a.grantee <> c.relowner
			AND (a.privilege_type <> 'SELECT'
				OR c.relkind <> 'v' AND a.grantee <> 'pg_database_owner'::regrole)$$,
	'only SELECT is granted, and on tables only to the database owner');
SELECT is_empty($$SELECT r.name FROM routine r JOIN pg_proc p USING (oid) WHERE r.prosecdef AND p.prosqlbody IS NULL$$,
	'SECURITY DEFINER functions do not resolve table names at run time');
SELECT ok(has_schema_privilege('pg_monitor', 'jobq', 'USAGE')
		AND NOT has_schema_privilege('pg_monitor', 'jobq', 'CREATE'),
	'pg_monitor has USAGE but not CREATE on schema jobq');

-- Comments
SELECT is_empty($$SELECT name FROM routine WHERE coalesce(obj_description(oid, 'pg_proc'), '') = ''$$,
	'every routine has a comment');
SELECT is_empty($$SELECT relname FROM pg_class
		WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind IN ('r', 'v')
			AND coalesce(obj_description(oid, 'pg_class'), '') = ''$$,
	'every table and view has a comment');

-- pg_dump
SELECT results_eq($$SELECT c.relname::text COLLATE "default" FROM pg_class c
		WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
			AND c.relkind IN ('r', 'S')
			AND c.relname NOT IN ('identity', 'handlers_stopped', 'schedule_lock')
		ORDER BY 1$$,
	$$SELECT c.relname::text COLLATE "default"
		FROM pg_extension e, unnest(e.extconfig) x, pg_class c
		WHERE e.extname = 'jobq' AND c.oid = x ORDER BY 1$$,
	'all tables and sequences are dumped, except those local to this copy of the database');
SELECT is_empty(
	$$SELECT c FROM pg_extension e, unnest(e.extcondition) c WHERE e.extname = 'jobq' AND c <> ''$$,
	'no dumped table has a row filter');
SELECT is_empty($$SELECT c.relname FROM pg_class c
		WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
			AND c.relkind IN ('r', 'v', 'S')
			AND NOT EXISTS (SELECT FROM pg_depend d
				WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e')$$,
	'all relations in jobq''s schemas belong to the extension');

-- The C code accesses columns by attribute number.
CREATE FUNCTION pg_temp.columns(rel regclass) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(attname, ' ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = rel AND attnum > 0
$$;
SELECT is(pg_temp.columns('jobq_internal.' || t.name), t.columns, t.name || ': column order matches the C code')
	FROM (VALUES ('job',
			'id created queue_id max_attempts priority timeout expires name group_key unique_key '
			'payload headers outdated cancel_requested after_dead run_at enqueued_by group_lease '
			'batch returned crashes free_attempts cost dependent awaited left_token '
			'no_handler no_transaction was_dead unstarted round last_wait payload_bytes '
			'handler_attempts yielded'),
		('dependency', 'job_id on_job ended since queue_id'),
		('unresolved', 'seq job_id from_job cancels since'),
		('member', 'batch job_id check_at in_after child unknown queue_id'),
		('outcome', 'job_id ended check_at queue_id state enqueued_by name result error revived '
			'started stopped'),
		('unique_window', 'queue_id unique_key job_id until since name'),
		('ready', 'seq job_id queue_id attempt lane priority job_tid group_id from_group_seq since leases bytes'),
		('delayed',
			'visible_at job_id queue_id attempt priority job_tid group_id from_group_seq suspended leases '
			'recheck_xid recheck_ms'),
		('lease', 'token started lease_until deadline cancel queue_id job_ids job_tids attempts '
			'worker group_id group_seqs draining lane session return_seq length drain_told '
			'extended_late crashes holder claim_id handler_attempts handler_timeout'),
		('job_group', 'id queue_id group_key'),
		('group_backlog',
			'group_id group_seq version job_id attempt priority job_tid since crashes not_before suspended timeout'),
		('blocked_group',
			'group_id queue_id priority reason since from_group_seq dead_job dead_group_seq'),
		('group_setting',
			'queue_id group_key weight lease rate_limit rate_interval paused concurrency'),
		('group_use', 'group_id version started ended queue_id parked partial heads'),
		('group_rate', 'queue_id group_key next_at cost'),
		('cool_down', 'queue_id group_key until'),
		('queue_rate', 'queue_id used_until shared reach'),
		('queue', 'id name owner paused max_attempts lease timeout backoff backoff_base '
			'backoff_cap concurrency rate_limit rate_interval rate_burst '
			'keep_completed keep_dead dead_letter_queue max_payload_bytes notify on_retry on_dead '
			'group_rate_limit group_rate_interval group_lease isolate_above created events '
			'alert_dead alert_dead_interval limit_name aging on_crash keep_payload '
			'group_concurrency commands'),
		('job_command',
			'job_id check_at queue_id warnings role defined_by search_path command warning'),
		('failure', 'job_id at attempt error token started worker is_free queue_id retry_at'),
		('step',
			'job_id kind name token at until outcome value bytes wait started signal '
			'unique_key names queue_id attempt'),
		('dead_letter',
			'id created died queue_id attempt max_attempts priority timeout expires reason '
			'last_error name group_key unique_key payload headers failures outdated enqueued_by '
			'token started worker group_lease batch steps crashes free_attempts cost log dependent '
			'awaited left_token round handler_attempts'),
		('history_far',
			'id token created started finished expiry queue_id attempt max_attempts priority state '
			'name group_key unique_key worker payload headers result progress failures enqueued_by '
			'batch steps crashes cost log given_attempts given_cost timeout group_lease '
			'dependent round cancelled_by')) t (name, columns);
SELECT is(count(*)::text || ' ' || count(DISTINCT pg_temp.columns(oid))::text, '33 1',
		'all history tables have the same columns')
	FROM pg_class
	WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind = 'r'
		AND relname ~ '^history_(\d|far)';

SELECT is_empty('SELECT * FROM jobq.verify()', 'verify() reports no violations at the end');
SELECT * FROM finish();
