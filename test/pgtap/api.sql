-- The contract of the SQL interface: functions with the names, order, types and defaults of their arguments, their marks, privileges and
-- comments, and what pg_dump takes along.
\set QUIET on
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS pgtap;
SET intervalstyle = postgres;
SET search_path = public, pg_catalog;
SELECT * FROM no_plan();

-- right after its creation
CREATE FUNCTION pg_temp.dumped_rows() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	rel regclass;
	filled text[] := '{}';
	found boolean;
BEGIN
	FOR rel IN SELECT c.oid FROM pg_extension e, unnest(e.extconfig) x, pg_class c WHERE e.extname = 'jobq' AND c.oid = x AND c.relkind = 'r' LOOP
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
SELECT is(extnamespace::regnamespace::text, 'pg_catalog', 'registered in a schema that each database has') FROM pg_extension WHERE extname = 'jobq';

-- f: function, p: procedure; v: volatile, s: stable
CREATE TEMP TABLE expected (name text, args text, result text, kind "char", volatility "char");
INSERT INTO expected VALUES
('create_queue', 'queue text, max_attempts int = NULL, lease interval = NULL, timeout interval = NULL, on_crash text = NULL, backoff text = NULL, backoff_base interval = NULL, backoff_cap interval = NULL, backoff_function text = NULL, concurrency int = NULL, rate_limit int = NULL, rate_interval interval = NULL, rate_burst int = NULL, limit_name text = NULL, aging boolean = NULL, group_concurrency int = NULL, group_rate_limit int = NULL, group_rate_interval interval = NULL, group_lease interval = NULL, on_retry text = NULL, on_dead text = NULL, isolate_above int = NULL, max_payload_bytes int = NULL, keep_completed interval = NULL, keep_payload boolean = NULL, keep_dead interval = NULL, dead_letter_queue text = NULL, notify boolean = NULL, events text[] = NULL, alert_dead int = NULL, alert_dead_interval interval = NULL, on_conflict text = NULL', 'boolean', 'f', 'v'),
('alter_queue', 'queue text, max_attempts int = NULL, lease interval = NULL, timeout interval = NULL, on_crash text = NULL, backoff text = NULL, backoff_base interval = NULL, backoff_cap interval = NULL, backoff_function text = NULL, concurrency int = NULL, rate_limit int = NULL, rate_interval interval = NULL, rate_burst int = NULL, limit_name text = NULL, aging boolean = NULL, group_concurrency int = NULL, group_rate_limit int = NULL, group_rate_interval interval = NULL, group_lease interval = NULL, on_retry text = NULL, on_dead text = NULL, isolate_above int = NULL, max_payload_bytes int = NULL, keep_completed interval = NULL, keep_payload boolean = NULL, keep_dead interval = NULL, dead_letter_queue text = NULL, notify boolean = NULL, events text[] = NULL, alert_dead int = NULL, alert_dead_interval interval = NULL, reset text[] = ''{}''', 'void', 'f', 'v'),
('rename_queue', 'queue text, new_name text', 'void', 'f', 'v'),
('drop_queue', 'queue text, force boolean = false', 'void', 'f', 'v'),
('pause_queue', 'queue text, reason text = NULL', 'void', 'f', 'v'),
('resume_queue', 'queue text', 'void', 'f', 'v'),
('purge_queue', 'queue text, states text[] = ''{ready,delayed}'', max_jobs int = 2147483647', 'bigint', 'f', 'v'),
('enqueue', 'queue text, payload jsonb = ''{}'', name text = NULL, priority int = NULL, delay interval = NULL, run_at timestamptz = NULL, expires_in interval = NULL, max_attempts int = NULL, timeout interval = NULL, cost int = NULL, headers jsonb = NULL, group_key text = NULL, group_lease interval = NULL, unique_key text = NULL, unique_for interval = NULL, on_conflict text = ''keep'', max_delay interval = NULL, after bigint[] = NULL, after_dead text = ''wait'', batch bigint = NULL', 'bigint', 'f', 'v'),
('open_batch', 'queue text, payload jsonb = ''{}'', name text = NULL, priority int = NULL, delay interval = NULL, run_at timestamptz = NULL, expires_in interval = NULL, max_attempts int = NULL, timeout interval = NULL, cost int = NULL, headers jsonb = NULL, group_key text = NULL, group_lease interval = NULL, unique_key text = NULL, unique_for interval = NULL, on_conflict text = ''error'', max_delay interval = NULL, after bigint[] = NULL, after_dead text = ''wait'', batch bigint = NULL', 'bigint', 'f', 'v'),
('batch', 'batch bigint', 'TABLE(open boolean, total bigint, waiting bigint, completed bigint, dead bigint, cancelled bigint)', 'f', 's'),
('members', 'batch bigint, start_after bigint = 0, max_jobs int = NULL', 'TABLE(job_id bigint, name text, state text, result jsonb, error text, finished_at timestamptz)', 'f', 's'),
('close_batch', 'batch bigint', 'boolean', 'f', 'v'),
('enqueue_many', 'queue text, payloads jsonb, name text = NULL, priority int = NULL, delay interval = NULL, run_at timestamptz = NULL, expires_in interval = NULL, max_attempts int = NULL, timeout interval = NULL, costs int[] = NULL, headers jsonb = NULL, group_keys text[] = NULL, group_lease interval = NULL, unique_keys text[] = NULL, unique_for interval = NULL, on_conflict text = ''keep'', max_delay interval = NULL, after bigint[] = NULL, after_dead text = ''wait'', batch bigint = NULL', 'TABLE(ord int, job_id bigint, status text)', 'f', 'v'),
('dequeue', 'queue text, max_jobs int = 1, lease interval = NULL, worker text = NULL, wait interval = ''00:00:00'', group_batch int = 1, groups text = NULL', 'SETOF jobq.delivery', 'f', 'v'),
('dequeue_any', 'queues text[], max_jobs int = 1, lease interval = NULL, worker text = NULL, wait interval = ''00:00:00'', group_batch int = 1, groups text = NULL', 'SETOF jobq.delivery', 'f', 'v'),
('complete', 'job_id bigint, token bigint, result jsonb = NULL', 'boolean', 'f', 'v'),
('ack', 'job_id bigint, token bigint', 'boolean', 'f', 'v'),
('fail', 'job_id bigint, token bigint, error text = NULL, retry_in interval = NULL, retry boolean = true', 'text', 'f', 'v'),
('nack', 'job_id bigint, token bigint', 'text', 'f', 'v'),
('release', 'job_id bigint, token bigint, delay interval = ''00:00:00'', reason text = NULL', 'text', 'f', 'v'),
('extend', 'job_id bigint, token bigint, lease interval = NULL', 'text', 'f', 'v'),
('complete_many', 'job_ids bigint[], tokens bigint[], results jsonb = NULL', 'TABLE(job_id bigint, status text)', 'f', 'v'),
('fail_many', 'job_ids bigint[], tokens bigint[], error text = NULL, retry_in interval = NULL, errors text[] = NULL, retry_ins interval[] = NULL, retries boolean[] = NULL', 'TABLE(job_id bigint, status text)', 'f', 'v'),
('release_many', 'job_ids bigint[], tokens bigint[], delay interval = ''00:00:00'', reason text = NULL', 'TABLE(job_id bigint, status text)', 'f', 'v'),
('extend_many', 'job_ids bigint[], tokens bigint[], lease interval = NULL', 'TABLE(job_id bigint, status text)', 'f', 'v'),
('complete_and_dequeue', 'job_id bigint, token bigint, queue text, result jsonb = NULL, max_jobs int = 1, lease interval = NULL, worker text = NULL, wait interval = ''00:00:00'', group_batch int = 1, groups text = NULL', 'SETOF jobq.delivery', 'f', 'v'),
('progress', 'job_id bigint, token bigint, value jsonb', 'void', 'f', 'v'),
('step', 'job_id bigint, token bigint, name text, result jsonb = NULL, on_conflict text = ''keep''', 'boolean', 'f', 'v'),
('suspend', 'job_id bigint, token bigint, name text, timeout interval = NULL, run_at timestamptz = NULL, any_of text[] = NULL', 'TABLE(status text, payload jsonb)', 'f', 'v'),
('spawn', 'job_id bigint, token bigint, step text, jobs jsonb', 'bigint[]', 'f', 'v'),
('await', 'job_id bigint, token bigint, job_ids bigint[]', 'TABLE(status text, job_id bigint, state text, result jsonb, error text)', 'f', 'v'),
('signal', 'job_id bigint, name text, payload jsonb = NULL, unique_key text = NULL', 'text', 'f', 'v'),
('log', 'job_id bigint, token bigint, lines jsonb, seq int = NULL', 'void', 'f', 'v'),
('job_log', 'job_id bigint, start_after bigint = 0, max_lines int = 1000', 'TABLE(line_no bigint, attempt int, at timestamptz, line jsonb, run int)', 'f', 's'),
('set_cost', 'job_id bigint, token bigint, cost int', 'void', 'f', 'v'),
('cool_down', 'queue text, delay interval, group_key text = ''''', 'void', 'f', 'v'),
('assert_lease', 'job_id bigint, token bigint', 'void', 'f', 'v'),
('fence', 'resource text, token bigint', 'void', 'f', 'v'),
('cancel', 'job_id bigint', 'text', 'f', 'v'),
('job', 'job_id bigint', 'TABLE(job_id bigint, queue text, state text, name text, priority int, group_key text, attempt int, max_attempts int, run_at timestamptz, lease_expires_at timestamptz, worker text, progress jsonb, last_error text, enqueued_at timestamptz, started_at timestamptz, finished_at timestamptz, payload jsonb, headers jsonb, result jsonb, failures jsonb, deadline_at timestamptz, unique_key text, expires_at timestamptz, group_seq bigint, crashes int, cost int, outdated boolean)', 'f', 's'),
('_can_create_queue', 'queue text', 'boolean', 'f', 's'),
('find_job', 'queue text, unique_key text', 'bigint', 'f', 's'),
('explain_job', 'job_id bigint', 'TABLE(kind text, message text, fix_function text, fix_arguments jsonb)', 'f', 's'),
('_list_groups', 'queue text, state text = NULL, start_after text = NULL, begins text = NULL, max_groups int = 50', 'TABLE(group_key text, state text, jobs bigint, worker text, token bigint, lease_expires_at timestamptz, wake_at timestamptz, blocked_reason text, head_job_id bigint, wait_began_at timestamptz, priority int, turn bigint, weight int, lease interval, rate_limit int, rate_interval interval, concurrency int, active int, next text)', 'f', 's'),
('group_page', 'of_queue int, in_state text, start_after text, begins text, max_groups int', 'TABLE(group_key text, state text, jobs bigint, worker text, token bigint, lease_expires_at timestamptz, wake_at timestamptz, blocked_reason text, head_job_id bigint, wait_began_at timestamptz, priority int, turn bigint, weight int, lease interval, rate_limit int, rate_interval interval, concurrency int, active int, next text)', 'f', 's'),
('error_page', 'of_queue int, start_after text, max_errors int', 'TABLE(error_kind text, jobs bigint, first_finished_at timestamptz, last_finished_at timestamptz, last_job_id bigint, last_error text, outdated bigint, next text)', 'f', 's'),
('job_page', 'of_queue int, in_state text, start_after text, with_name text, in_group text, has jsonb, of_kind text, max_jobs int', 'TABLE(job_id bigint, token bigint, enqueued_at timestamptz, next text)', 'f', 's'),
('search_rows', 'word text, seen int[], readable int[]', 'TABLE(kind text, queue text, key text, job_id bigint)', 'f', 's'),
('parts_left', 'parts bigint[], start_after text', 'TABLE(part int, key text, at timestamptz, a bigint, b bigint)', 'f', 'i'),
('place', 'part int, key text, at timestamptz, a bigint, b bigint', 'text', 'f', 'i'),
('_list_errors', 'queue text, start_after text = NULL, max_errors int = 50', 'TABLE(error_kind text, jobs bigint, first_finished_at timestamptz, last_finished_at timestamptz, last_job_id bigint, last_error text, outdated bigint, next text)', 'f', 's'),
('_error_kind', 'error text', 'text', 'f', 'i'),
('end_leases', 'worker text, queue text = ''*''', 'bigint', 'f', 'v'),
('run_schedule', 'name text', 'bigint', 'f', 'v'),
('pause_schedule', 'name text', 'void', 'f', 'v'),
('resume_schedule', 'name text', 'timestamptz', 'f', 'v'),
('queue_privileges', 'queue_id int', 'text[]', 'f', 's'),
('_search', 'word text', 'TABLE(kind text, queue text, key text, job_id bigint)', 'f', 's'),
('list_jobs', 'queue text, state text, start_after text = NULL, name text = NULL, group_key text = NULL, has jsonb = NULL, error_kind text = NULL, max_jobs int = 50', 'TABLE(job_id bigint, queue text, state text, name text, priority int, group_key text, attempt int, max_attempts int, run_at timestamptz, lease_expires_at timestamptz, worker text, progress jsonb, last_error text, enqueued_at timestamptz, started_at timestamptz, finished_at timestamptz, payload jsonb, headers jsonb, result jsonb, failures jsonb, deadline_at timestamptz, unique_key text, expires_at timestamptz, group_seq bigint, crashes int, cost int, outdated boolean, next text)', 'f', 's'),
('explain_queue', 'queue text', 'TABLE(kind text, message text, fix_function text, fix_arguments jsonb)', 'f', 'v'),
('problems', 'min_wait interval = ''00:01:00''', 'TABLE(kind text, queue text, key text, jobs bigint, began_at timestamptz, message text, fix_function text, fix_arguments jsonb, severity text, waiting bigint, job_id bigint, error text)', 'f', 'v'),
('alter_job', 'job_id bigint, payload jsonb = NULL, priority int = NULL, run_at timestamptz = NULL, max_attempts int = NULL', 'void', 'f', 'v'),
('run_now', 'job_ids bigint[]', 'TABLE(job_id bigint, status text)', 'f', 'v'),
('delete_jobs', 'job_ids bigint[]', 'TABLE(job_id bigint, status text)', 'f', 'v'),
('receive_outbox', 'connection text, role text, name text = ''jobq_outbox''', 'void', 'f', 'v'),
('retry_outbox', '', 'bigint', 'f', 'v'),
('discard_outbox', 'source uuid, ids bigint[]', 'bigint', 'f', 'v'),
('set_shard', 'number int', 'void', 'f', 'v'),
('_enqueue_json', 'queue text, payload jsonb, options jsonb', 'bigint', 'f', 'v'),
('_enqueue_relayed', 'key text, queue text, payload jsonb, options jsonb', 'bigint', 'f', 'v'),
('_enqueue', 'queue text, payload text, name text, options text', 'text', 'f', 'v'),
('_dequeue_any', 'queues text[], max_jobs int, lease interval, worker text, wait interval, group_batch int, groups text, max_each int[], max_bytes int, group_batch_each int[]', 'text', 'f', 'v'),
('_complete_many', 'job_ids bigint[], tokens bigint[], results jsonb, lock_timeout int', 'text', 'f', 'v'),
('enqueue_received', 'o jobq.outbox', 'jobq.outbox', 'f', 'v'),
('redrive', 'queue text, job_ids bigint[] = ''[0:0]={0}'', error_kind text = ''@any'', max_jobs int = NULL, keep_steps boolean = true', 'bigint', 'f', 'v'),
('wait', 'IN queues text[], IN timeout interval = ''00:00:30'', IN groups text = NULL, INOUT queue text = NULL', '', 'p', 'v'),
('alter_group', 'queue text, group_key text, weight int = NULL, lease interval = NULL, rate_limit int = NULL, rate_interval interval = NULL, concurrency int = NULL, reset text[] = ''{}''', 'void', 'f', 'v'),
('pause_group', 'queue text, group_key text', 'void', 'f', 'v'),
('resume_group', 'queue text, group_key text', 'void', 'f', 'v'),
('unblock_group', 'queue text, group_key text, head text = ''retry''', 'void', 'f', 'v'),
('drain_worker', 'worker text, step int = 5, pause interval = ''00:00:01''', 'bigint', 'f', 'v'),
('undrain_worker', 'worker text', 'boolean', 'f', 'v'),
('events', 'start_after bigint = NULL, queue text = NULL, max_events int = 1000', 'TABLE("position" bigint, at timestamptz, queue text, event text, job_id bigint, name text, attempt int, max_attempts int, delay interval, group_key text, error text, count bigint, duration interval, result jsonb)', 'f', 'v'),
('once', 'key text, ttl interval = ''30 days''', 'TABLE(first boolean, result jsonb)', 'f', 'v'),
('once_done', 'key text, result jsonb', 'void', 'f', 'v'),
('wait_job', 'IN job_id bigint, IN timeout interval = ''00:00:30'', INOUT state text = NULL, INOUT result jsonb = NULL', '', 'p', 'v'),
('joining', '', 'SETOF bigint', 'f', 's'),
('long_backlogs', '', 'TABLE(queue_id int, group_id bigint, pages bigint)', 'f', 's'),
('schedule', 'name text, cron text, queue text, payload jsonb = ''{}'', timezone text = ''UTC'', missed text = ''skip'', overlap text = ''allow'', jitter interval = NULL, enabled boolean = true, on_conflict text = ''replace'', job_name text = NULL, priority int = NULL, expires_in interval = NULL, max_attempts int = NULL, timeout interval = NULL, cost int = NULL, headers jsonb = NULL, group_key text = NULL', 'timestamptz', 'f', 'v'),
('unschedule', 'name text', 'boolean', 'f', 'v'),
('schedule_next', 'cron text, timezone text = ''UTC'', start_after timestamptz = now(), n int = 5', 'SETOF timestamptz', 'f', 's'),
('set_handler', 'queue text, handler text, name text = ''*'', concurrency int = 1, timeout interval = ''00:00:30''', 'void', 'f', 'v'),
('grant_queue', 'queue text, role text, privileges text[]', 'void', 'f', 'v'),
('revoke_queue', 'queue text, role text, privileges text[]', 'void', 'f', 'v'),
('may_read', 'queue_id int, enqueued_by jobq_internal.role = NULL', 'boolean', 'f', 's'),
('test_clock', 'ahead interval, local boolean = false', 'timestamptz', 'f', 'v'),
('_next_start', 'queue text', 'timestamptz', 'f', 's'),
('test_reset', '', 'void', 'f', 'v'),
('test_settle', '', 'void', 'f', 'v'),
('wait_idle', 'IN queues text[], IN timeout interval = ''00:00:30'', IN stop_at timestamptz = NULL, INOUT idle boolean = NULL', '', 'p', 'v'),
('clock', '', 'timestamptz', 'f', 'v'),
('may_see', 'queue_id int', 'boolean', 'f', 's'),
('drop_handler', 'queue text, name text = ''*''', 'boolean', 'f', 'v'),
('stop_handlers', 'timeout interval = ''00:00:30''', 'int', 'f', 'v'),
('start_handlers', '', 'boolean', 'f', 'v'),
('handlers_changed', '', 'trigger', 'f', 'v'),
('role_in', 'cstring', 'jobq_internal.role', 'f', 's'),
('role_out', 'jobq_internal.role', 'cstring', 'f', 's'),
('check_received_order', 'o jobq.outbox, sender_role text', 'void', 'f', 'v'),
('adopt', '', 'void', 'f', 'v'),
('verify', '', 'TABLE(rule text, detail text)', 'f', 's'),
('oldest_ready_age', 'queue_id int', 'interval', 'f', 's'),
('queue_counts', '', 'TABLE(queue_id int, ready bigint, delayed bigint, suspended bigint, pending bigint, active bigint, dead bigint, suspects bigint, enqueued_total bigint, completed_total bigint, failed_total bigint, retried_total bigint, dead_total bigint, cancelled_total bigint, expired_leases_total bigint, expired_total bigint, crashes_total bigint, next_due timestamptz, exact boolean, totals_since timestamptz)', 'f', 'v'),
('_timeline', 'job_id bigint', 'TABLE(kind text, name text, attempt int, started_at timestamptz, finished_at timestamptz, state text, worker text, error text, result jsonb)', 'f', 's'),
('timeline_rows', 'job_id bigint', 'TABLE(kind text, name text, attempt int, started_at timestamptz, finished_at timestamptz, state text, worker text, error text, result jsonb)', 'f', 's'),
('rerun', 'job_id bigint, payload jsonb = NULL', 'bigint', 'f', 'v'),
('_job_stats', 'queue text = NULL, per text = ''name'', period interval = ''01:00:00''', 'TABLE(queue text, key text, completed bigint, failed bigint, dead bigint, cost double precision, run_seconds double precision, run_p50 double precision, run_p95 double precision, run_trend double precision[], sampled bigint, exact boolean)', 'f', 's'),
('report_worker', 'worker text, queues text[], slots int[] = NULL, library text = NULL, version text = NULL, uptime interval = NULL, stopped boolean = false', 'boolean', 'f', 'v'),
('reported_workers', '', 'TABLE(queue_id int, worker text, slots int, total_slots int, library text, version text, started timestamptz, last_heartbeat timestamptz, silent_after interval)', 'f', 's'),
('lease_counts', 'silent boolean', 'TABLE(queue_id int, worker text, started timestamptz, lease_until timestamptz, draining boolean, jobs int, last_heartbeat timestamptz)', 'f', 's'),
('lease_end', 'token bigint, lease_until timestamptz', 'timestamptz', 'f', 's'),
('handler_progress', 'job_id bigint, token bigint', 'jsonb', 'f', 's'),
('metrics', '', 'text', 'f', 'v'),
('_queue_flow', 'hours boolean = false', 'TABLE(queue text, began_at timestamptz, enqueued bigint[], completed bigint[], failed bigint[], dead bigint[], expired_leases bigint[], ready bigint[], wait_p50 real[], wait_p95 real[], run_p50 real[], run_p95 real[])', 'f', 'v'),
('metric_values', '', 'TABLE(name text, queue text, le double precision, value double precision)', 'f', 'v'),
('may_become', 'role text', 'boolean', 'f', 's'),
('unconfirm', '', 'trigger', 'f', 'v'),
('queue_announced', '', 'trigger', 'f', 'v'),
('settings_changed', '', 'trigger', 'f', 'v'),
('receive_job', '', 'trigger', 'f', 'v'),
('outboxes', '', 'TABLE(name text, role text, enabled boolean, connected boolean, errors bigint, started timestamptz, busy_since timestamptz)', 'f', 's'),
('register_database', '', 'void', 'f', 'v');

-- the catalog's words made short: "integer DEFAULT NULL::integer" reads "int = NULL"
CREATE FUNCTION pg_temp.short(words text) RETURNS text LANGUAGE sql AS $$
	SELECT regexp_replace(replace(replace(replace(words, ' DEFAULT ', ' = '), 'timestamp with time zone', 'timestamptz'), 'integer', 'int'),
		'::[a-z._]+(\[\])?', '', 'g')
$$;
CREATE TEMP VIEW routine AS
	SELECT p.oid, p.proname::text COLLATE "default" AS name, pg_temp.short(pg_get_function_arguments(p.oid)) AS args,
		coalesce(pg_temp.short(pg_get_function_result(p.oid)), '') AS result, p.prokind AS kind, p.provolatile AS volatility, p.proparallel,
		p.prosecdef, p.proconfig, p.proisstrict, p.proacl, p.proowner
	FROM pg_proc p
	WHERE p.pronamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]);

SELECT is(r.args, e.args, e.name || ': arguments') FROM expected e LEFT JOIN routine r USING (name) ORDER BY e.name;
SELECT is(r.result, e.result, e.name || ': result') FROM expected e LEFT JOIN routine r USING (name) ORDER BY e.name;
SELECT results_eq('SELECT name, kind, volatility FROM routine ORDER BY 1', 'SELECT name, kind, volatility FROM expected ORDER BY 1',
	'these routines, without overloads, of these kinds and volatilities, and no others');
SELECT is_empty($$SELECT object, name FROM (
		SELECT c.relname, a.attname::text, a.atttypid FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE c.relnamespace = 'jobq'::regnamespace AND c.relkind IN ('r', 'v', 'c')
		UNION ALL
		SELECT p.proname, a.* FROM pg_proc p, unnest(p.proargnames, coalesce(p.proallargtypes, p.proargtypes::oid[])) a
		WHERE p.pronamespace = 'jobq'::regnamespace AND p.proname <> 'schedule_next') t (object, name, type)
	WHERE type = 'timestamptz'::regtype AND name !~ '(^|_)at$'$$, 'the name of each time ends in at, except for the position in the list of schedule_next');
SELECT is_empty($$SELECT name FROM routine WHERE proparallel <> 'u'$$, 'all are parallel unsafe');
SELECT is_empty($$SELECT name FROM routine WHERE proisstrict AND name NOT IN ('role_in', 'role_out')$$,
	'only those of a type are strict: a NULL is answered by the function');
SELECT results_eq($$SELECT name FROM routine WHERE prosecdef ORDER BY 1$$, $$VALUES ('verify')$$,
	'these run with their owner''s privileges');
SELECT is_empty($$SELECT name FROM routine WHERE prosecdef AND NOT coalesce('search_path=pg_catalog, pg_temp' = ANY (proconfig), false)$$,
	'each of them has its search_path set');

SELECT is_empty($$SELECT r.name FROM routine r JOIN pg_proc p USING (oid) WHERE p.probin IS NULL AND p.prosqlbody IS NULL
	AND 'search_path=pg_catalog, pg_temp' <> ALL (coalesce(p.proconfig, '{}'))$$, 'no function finds a name by the search_path of its caller');

-- privileges; t/075_strangers.pl has those on each function and view
SELECT is_empty($$SELECT a.privilege_type FROM pg_namespace n, aclexplode(coalesce(n.nspacl, acldefault('n', n.nspowner))) a
	WHERE n.nspname IN ('jobq', 'jobq_internal') AND a.grantee = 0$$, 'PUBLIC has no privilege on the schemas');
SELECT ok(NOT has_schema_privilege('pg_monitor', 'jobq_internal', 'USAGE'), 'nor has pg_monitor on the internal one');
SELECT results_eq($$SELECT relname::text COLLATE "default" FROM pg_class WHERE relnamespace = 'jobq'::regnamespace AND relkind IN ('r', 'S')$$,
	$$VALUES ('outbox')$$, 'all other tables and all sequences are internal');
SELECT is_empty($$SELECT relname FROM pg_class WHERE relnamespace = 'jobq'::regnamespace AND relkind = 'v'
	AND NOT has_table_privilege('public', oid, 'SELECT')$$, 'and so are the views that are not for users');
SELECT is_empty($$SELECT c.relname FROM pg_class c, aclexplode(c.relacl) a WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND a.grantee <> c.relowner
	AND (a.privilege_type <> 'SELECT' OR c.relkind <> 'v' AND a.grantee <> 'pg_database_owner'::regrole)$$,
	'no role may write, and only the owner of the database reads the tables');
SELECT is_empty($$SELECT r.name FROM routine r JOIN pg_proc p USING (oid) WHERE r.prosecdef AND p.prosqlbody IS NULL$$,
	'functions with their owner''s privileges do not find tables by name');
SELECT ok(has_schema_privilege('pg_monitor', 'jobq', 'USAGE') AND NOT has_schema_privilege('pg_monitor', 'jobq', 'CREATE'),
	'pg_monitor may look into the schema');

-- comments
SELECT is_empty($$SELECT name FROM routine WHERE coalesce(obj_description(oid, 'pg_proc'), '') = ''$$, 'every routine has a comment');
SELECT is_empty($$SELECT relname FROM pg_class WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind IN ('r', 'v')
	AND coalesce(obj_description(oid, 'pg_class'), '') = ''$$, 'every table and view has a comment');

-- pg_dump
SELECT results_eq($$SELECT c.relname::text COLLATE "default" FROM pg_class c WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND c.relkind IN ('r', 'S')
		AND c.relname NOT IN ('identity', 'handlers_stopped') ORDER BY 1$$,
	$$SELECT c.relname::text COLLATE "default" FROM pg_extension e, unnest(e.extconfig) x, pg_class c WHERE e.extname = 'jobq' AND c.oid = x ORDER BY 1$$,
	'every table and sequence is dumped with its rows, but for two that are about this copy');
SELECT is_empty($$SELECT c FROM pg_extension e, unnest(e.extcondition) c WHERE e.extname = 'jobq' AND c <> ''$$, 'and with all of them');
SELECT is_empty($$SELECT c.relname FROM pg_class c WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND c.relkind IN ('r', 'v', 'S')
	AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e')$$,
	'all relations in the schema are the extension''s');

-- the C code knows the columns by number
CREATE FUNCTION pg_temp.columns(rel regclass) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(attname, ' ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = rel AND attnum > 0
$$;
SELECT is(pg_temp.columns('jobq_internal.' || t.name), t.columns, t.name || ': columns') FROM (VALUES
	('job', 'id created queue_id max_attempts priority timeout expires name group_key unique_key payload headers outdated cancel_requested after_dead run_at enqueued_by group_lease batch returned crashes free_attempts replaces cost dependent awaited left_token'),
	('dependency', 'job_id on_job ended since'),
	('unresolved', 'seq job_id from_job cancels since'),
	('member', 'batch job_id check_at in_after child dropped'),
	('outcome', 'job_id ended check_at queue_id state enqueued_by name result error revived'),
	('unique_window', 'queue_id unique_key job_id until since'),
	('ready', 'seq job_id queue_id attempt lane priority job_tid group_id from_group_seq since leases bytes'),
	('delayed', 'visible_at job_id queue_id attempt priority job_tid group_id from_group_seq suspended leases'),
	('lease', 'token started lease_until deadline cancel queue_id job_ids job_tids attempts worker group_id group_seqs draining lane session return_seq length drain_told extended_late crashes holder'),
	('job_group', 'id queue_id group_key'),
	('group_backlog', 'group_id group_seq version job_id attempt priority job_tid since crashes not_before suspended timeout'),
	('blocked_group', 'group_id queue_id priority reason since from_group_seq dead_job dead_group_seq'),
	('group_setting', 'queue_id group_key weight lease rate_limit rate_interval paused concurrency'),
	('group_use', 'group_id version started ended queue_id parked partial heads'),
	('group_rate', 'queue_id group_key next_at cost'),
	('cool_down', 'queue_id group_key until'),
	('queue_rate', 'queue_id used_until shared reach'),
	('queue', 'id name owner paused max_attempts lease timeout backoff backoff_base backoff_cap backoff_function concurrency rate_limit rate_interval rate_burst keep_completed keep_dead dead_letter_queue max_payload_bytes notify on_retry on_dead group_rate_limit group_rate_interval group_lease isolate_above created events alert_dead alert_dead_interval limit_name aging on_crash keep_payload group_concurrency confirmed'),
	('failure', 'job_id at attempt error token started worker is_free'),
	('step', 'job_id kind name token at until outcome value bytes wait started signal unique_key names'),
	('dead_letter', 'id created died queue_id attempt max_attempts priority timeout expires reason last_error name group_key unique_key payload headers failures outdated enqueued_by token started worker group_lease batch steps crashes free_attempts cost log dependent awaited left_token'),
	('history_far', 'id token created started finished expiry queue_id attempt max_attempts priority state name group_key unique_key worker payload headers result progress failures enqueued_by batch steps crashes cost log given_attempts given_cost timeout group_lease dependent')) t (name, columns);
SELECT is(count(*)::text || ' ' || count(DISTINCT pg_temp.columns(oid))::text, '33 1', 'the history tables are alike')
	FROM pg_class WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind = 'r' AND relname ~ '^history_(\d|far)';

SELECT is_empty('SELECT * FROM jobq.verify()', 'all is well at the end');
SELECT * FROM finish();
