-- The contract of the SQL interface: the rules for the names, marks, privileges and comments of its
-- objects, and what pg_dump takes along. test/catalog.txt has each signature, volatility and grant.
\set QUIET on
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS pgtap;
SET search_path = public, pg_catalog;
SELECT * FROM no_plan();

-- right after its creation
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
SELECT is(pg_temp.dumped_rows(), '', 'a new installation has no row in a dumped table');
SELECT is(count(*), 1::bigint, 'and one identity') FROM jobq_internal.identity;
SELECT is(extversion || CASE WHEN extrelocatable THEN ' relocatable' ELSE '' END,
	(SELECT default_version FROM pg_available_extensions WHERE name = 'jobq'), 'version, not relocatable')
	FROM pg_extension WHERE extname = 'jobq';
SELECT is(extnamespace::regnamespace::text, 'pg_catalog',
		'registered in a schema that each database has')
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
	'the name of each time ends in at, except for a position in a list');
SELECT is_empty($$SELECT name FROM routine WHERE proparallel <> 'u'$$, 'all are parallel unsafe');
SELECT is_empty($$SELECT name FROM routine WHERE proisstrict
	AND name NOT IN ('role_in', 'role_out', 'role_recv', 'role_send')$$,
	'only those of a type are strict: a NULL is answered by the function');
SELECT results_eq($$SELECT name FROM routine WHERE prosecdef ORDER BY 1$$, $$VALUES ('verify')$$,
	'these run with their owner''s privileges');
SELECT is_empty($$SELECT name FROM routine
		WHERE prosecdef
			AND NOT coalesce('search_path=pg_catalog, pg_temp' = ANY (proconfig), false)$$,
	'each of them has its search_path set');

SELECT is_empty($$SELECT r.name FROM routine r JOIN pg_proc p USING (oid)
		WHERE p.probin IS NULL AND p.prosqlbody IS NULL
			AND p.prolang <> (SELECT oid FROM pg_language WHERE lanname = 'internal')
			AND 'search_path=pg_catalog, pg_temp' <> ALL (coalesce(p.proconfig, '{}'))$$,
	'no function finds a name by the search_path of its caller');

-- privileges; t/075_strangers.pl has those on each function and view
SELECT is_empty($$SELECT a.privilege_type
		FROM pg_namespace n, aclexplode(coalesce(n.nspacl, acldefault('n', n.nspowner))) a
		WHERE n.nspname IN ('jobq', 'jobq_internal') AND a.grantee = 0$$,
	'PUBLIC has no privilege on the schemas');
SELECT ok(NOT has_schema_privilege('pg_monitor', 'jobq_internal', 'USAGE'), 'nor has pg_monitor on the internal one');
SELECT results_eq($$SELECT relname::text COLLATE "default"
		FROM pg_class WHERE relnamespace = 'jobq'::regnamespace AND relkind IN ('r', 'S')$$,
	$$VALUES ('outbox')$$, 'all other tables and all sequences are internal');
SELECT is_empty($$SELECT relname FROM pg_class WHERE relnamespace = 'jobq'::regnamespace AND relkind = 'v'
	AND NOT has_table_privilege('public', oid, 'SELECT')$$, 'and so are the views that are not for users');
SELECT is_empty($$SELECT c.relname FROM pg_class c, aclexplode(c.relacl) a
		WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
			AND a.grantee <> c.relowner
			AND (a.privilege_type <> 'SELECT'
				OR c.relkind <> 'v' AND a.grantee <> 'pg_database_owner'::regrole)$$,
	'no role may write, and only the owner of the database reads the tables');
SELECT is_empty($$SELECT r.name FROM routine r JOIN pg_proc p USING (oid) WHERE r.prosecdef AND p.prosqlbody IS NULL$$,
	'functions with their owner''s privileges do not find tables by name');
SELECT ok(has_schema_privilege('pg_monitor', 'jobq', 'USAGE')
		AND NOT has_schema_privilege('pg_monitor', 'jobq', 'CREATE'),
	'pg_monitor may look into the schema');

-- comments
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
	'every table and sequence is dumped with its rows, but for two that are about this copy');
SELECT is_empty(
	$$SELECT c FROM pg_extension e, unnest(e.extcondition) c WHERE e.extname = 'jobq' AND c <> ''$$,
	'and with all of them');
SELECT is_empty($$SELECT c.relname FROM pg_class c
		WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
			AND c.relkind IN ('r', 'v', 'S')
			AND NOT EXISTS (SELECT FROM pg_depend d
				WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e')$$,
	'all relations in the schema are the extension''s');

-- the C code knows the columns by number
CREATE FUNCTION pg_temp.columns(rel regclass) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(attname, ' ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = rel AND attnum > 0
$$;
SELECT is(pg_temp.columns('jobq_internal.' || t.name), t.columns, t.name || ': columns')
	FROM (VALUES ('job',
			'id created queue_id max_attempts priority timeout expires name group_key unique_key '
			'payload headers outdated cancel_requested after_dead run_at enqueued_by group_lease '
			'batch returned crashes free_attempts replaces cost dependent awaited left_token '
			'no_handler was_dead'),
		('dependency', 'job_id on_job ended since queue_id'),
		('unresolved', 'seq job_id from_job cancels since'),
		('member', 'batch job_id check_at in_after child unknown queue_id'),
		('outcome', 'job_id ended check_at queue_id state enqueued_by name result error revived'),
		('unique_window', 'queue_id unique_key job_id until since'),
		('ready', 'seq job_id queue_id attempt lane priority job_tid group_id from_group_seq since leases bytes'),
		('delayed',
			'visible_at job_id queue_id attempt priority job_tid group_id from_group_seq suspended leases '
			'recheck_xid recheck_ms'),
		('lease', 'token started lease_until deadline cancel queue_id job_ids job_tids attempts '
			'worker group_id group_seqs draining lane session return_seq length drain_told '
			'extended_late crashes holder'),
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
			'group_concurrency'),
		('failure', 'job_id at attempt error token started worker is_free queue_id retry_at'),
		('step',
			'job_id kind name token at until outcome value bytes wait started signal '
			'unique_key names queue_id attempt'),
		('dead_letter',
			'id created died queue_id attempt max_attempts priority timeout expires reason '
			'last_error name group_key unique_key payload headers failures outdated enqueued_by '
			'token started worker group_lease batch steps crashes free_attempts cost log dependent '
			'awaited left_token'),
		('history_far',
			'id token created started finished expiry queue_id attempt max_attempts priority state '
			'name group_key unique_key worker payload headers result progress failures enqueued_by '
			'batch steps crashes cost log given_attempts given_cost timeout group_lease '
			'dependent')) t (name, columns);
SELECT is(count(*)::text || ' ' || count(DISTINCT pg_temp.columns(oid))::text, '33 1',
		'the history tables are alike')
	FROM pg_class
	WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind = 'r'
		AND relname ~ '^history_(\d|far)';

SELECT is_empty('SELECT * FROM jobq.verify()', 'all is well at the end');
SELECT * FROM finish();
