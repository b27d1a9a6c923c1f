-- Print the definitions of jobq_router's functions and views. They are derived from the jobq
-- extension in the current database, so their names, arguments, defaults and result types always
-- match jobq's.
--
--	psql -XAtq -v ON_ERROR_STOP=1 -f src/router/generate.sql
--
-- The "route" table specifies which shards each jobq function runs on. If a function is not listed
-- explicitly, its route is inferred from its signature. The script fails if that is not possible.
SET client_min_messages = warning;
SET search_path = pg_catalog, pg_temp;
BEGIN;

-- The routes are:
-- - id: the shard that stores the job given as the first argument
-- - group: the shard determined by the queue and group_key arguments
-- - any: the first reachable shard, since every shard returns the same result
-- - queue: each shard that stores the queue given as the first argument, sequentially
-- - all: every shard, sequentially
-- - bulk: like id, but for an array of jobs; results are returned in input order
-- - parallel: every shard in parallel, returning the combined rows
-- - reachable: every reachable shard, with a warning for each unreachable one
-- - diagnostic: the job's or queue's shards, or else every reachable shard; suggested fixes are
--   rewritten to call the router
-- - page: the shard that stores the queue given as the first argument; not supported if the queue
--   spans shards, because their pages cannot be merged
-- - schedule: the shard that stores the named schedule
-- - custom: handwritten in bodies.sql
-- - unsupported: raises an error, because the function must run in the database that holds the data
-- - omitted: not generated, because the function is internal or only useful on a shard
CREATE TEMP TABLE route (route text, names text[]);
INSERT INTO route VALUES
	('id', '{batch,close_batch,members,_graph,_timeline}'),
	('any', '{_error_kind,schedule_next}'),
	('parallel', '{verify}'),
	('reachable', '{_held_back,_queue_flow,_search}'),
	('diagnostic', '{explain_job,explain_queue,problems}'),
	('page', '{_list_errors,_list_groups,list_jobs}'),
	('schedule', '{pause_schedule,resume_schedule,run_schedule}'),
	('queue', '{create_queue,drop_handler,purge_queue,_result_fits}'),
	('all', '{drain_worker,start_handlers,undrain_worker,unschedule}'),
	('custom', '{_can_create_queue,clock,complete_and_dequeue,cool_down,dequeue,dequeue_any,enqueue,
		enqueue_many,events,find_job,_job_stats,open_batch,end_leases,redrive,rename_queue,
		report_worker,schedule,spawn,wait_job,_complete_many,_dequeue_any,_enqueue,
		_enqueue_json}'),
	('unsupported', '{adopt,assert_lease,fence,once,once_done,test_clock,test_reset,test_settle,
		wait,wait_idle,_dashboard}'),
	('omitted', '{discard_outbox,metric_values,metrics,receive_outbox,retry_outbox,set_shard,
		stop_handlers}');
INSERT INTO route
SELECT CASE
		WHEN starts_with(proname, '_') THEN 'omitted'
		WHEN prokind = 'p' THEN NULL
		WHEN proargnames[1] = 'job_id' THEN 'id'
		WHEN proargnames[1] = 'job_ids' THEN 'bulk'
		WHEN proargnames[1:2] = '{queue,group_key}' THEN 'group'
		WHEN proargnames[1] = 'queue' AND prorettype = 'void'::regtype THEN 'queue'
	END, ARRAY[proname]
FROM pg_proc
WHERE pronamespace = 'jobq'::regnamespace
	AND NOT EXISTS (SELECT FROM route WHERE proname = ANY (names));

-- One row per jobq function. "forwarded_args" is the list "$1, $2, ..." that forwards all its
-- arguments.
CREATE TEMP TABLE api_function AS
SELECT p.proname AS name, r.route, p.prokind AS kind, p.proretset AS returns_set,
	pg_get_function_arguments(p.oid) AS arguments,
	pg_get_function_identity_arguments(p.oid) AS plain_arguments,
	replace(pg_get_function_result(p.oid), 'jobq.', '@extschema@.') AS result,
	p.pronargs AS n,
	p.proargnames AS argument_names,
	ARRAY(SELECT format_type(t, NULL)
		FROM unnest(p.proargtypes::oid[]) WITH ORDINALITY u(t, i) ORDER BY i) AS types,
	(SELECT string_agg('$' || i, ', ' ORDER BY i) FROM generate_series(1, p.pronargs) i)
		AS forwarded_args
FROM pg_proc p
	LEFT JOIN route r ON p.proname = ANY (r.names)
WHERE p.pronamespace = 'jobq'::regnamespace;

DO $$
BEGIN
	IF EXISTS (SELECT FROM api_function WHERE route IS NULL) THEN
		RAISE 'no route for %',
			(SELECT string_agg(name, ', ') FROM api_function WHERE route IS NULL)
			USING HINT = 'Assign a route in src/router/generate.sql.';
	END IF;
END
$$;

SELECT format('CREATE TYPE @extschema@.delivery AS (%s);',
	string_agg(format('%I %s', attname, format_type(atttypid, NULL)), ', ' ORDER BY attnum))
FROM pg_attribute WHERE attrelid = 'jobq.delivery'::regclass;

-- Generate wrappers that call a function on a given shard, for the routes that need more than a
-- single PL/Proxy call. $1 is the shard number, followed by the jobq function's arguments. The bulk
-- functions that finish jobs also forward the caller's lock_timeout, so that a single locked job
-- cannot stall a worker.
SELECT format(E'CREATE FUNCTION jobq_router.%I(shard int%s) RETURNS %s\n\tLANGUAGE plproxy\n'
	'AS $$ CLUSTER ''jobq''; RUN ON $1; SELECT %s FROM jobq.%I(%s) x; $$;',
	name,
	concat(', ' || nullif(plain_arguments, ''),
		CASE WHEN has_lock_timeout
			THEN $$, lock_timeout text DEFAULT current_setting('lock_timeout')$$ END),
	result,
	CASE WHEN result LIKE 'TABLE(%' THEN
		(SELECT string_agg('x.' || quote_ident(a), ', ' ORDER BY i)
			FROM unnest(argument_names[n + 1:]) WITH ORDINALITY u(a, i))
		ELSE '*' END,
	name,
	(SELECT string_agg(CASE WHEN has_lock_timeout AND i = 1 THEN format(
			$$CASE WHEN $%s = '0' OR set_config('lock_timeout', $%1$s, true) <> '' THEN $2 END$$,
			n + 2) ELSE '$' || i + 1 END, ', ' ORDER BY i)
		FROM generate_series(1, n) i))
FROM api_function,
	LATERAL (SELECT name IN ('complete_many', 'fail_many', 'release_many') AS has_lock_timeout) l
WHERE kind = 'f' AND route IN ('queue', 'all', 'bulk', 'custom', 'any', 'schedule', 'reachable',
	'diagnostic')
ORDER BY name;

-- Collect the bodies of the user-facing functions.
CREATE TEMP TABLE body (name text, language text, body text);

INSERT INTO body
SELECT name, 'plproxy', format('CLUSTER ''jobq''; RUN ON %s; TARGET jobq.%I;', CASE route
	WHEN 'id' THEN format('jobq_router.job_shard(%I)', argument_names[1])
	WHEN 'group' THEN 'jobq_router.key_shard(queue, group_key)'
	WHEN 'page' THEN 'jobq_router.listing_shard(queue)'
	ELSE 'ALL' END, name)
FROM api_function WHERE route IN ('id', 'group', 'page', 'parallel');

-- schedule_shard() queries the shards, so it can't be used in RUN ON: PL/Proxy calls cannot be
-- nested.
INSERT INTO body
SELECT name, 'sql',
	format('SELECT jobq_router.%I(jobq_router.schedule_shard($1), %s)', name, forwarded_args)
FROM api_function WHERE route = 'schedule';

-- Build a function body that calls jobq_router.NAME(shard, ...) on every shard and returns the
-- combined rows. The generated code skips unreachable shards, but fails if no shard responds.
CREATE FUNCTION pg_temp.fan_out_body(name text, forwarded_args text,
	call_template text DEFAULT 'RETURN QUERY SELECT * FROM jobq_router.%I(%s);')
	RETURNS text
	LANGUAGE sql
RETURN format($body$#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			$body$ || call_template || $body$
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END$body$, name, concat_ws(', ', 'i', forwarded_args));

INSERT INTO body
SELECT name, 'plpgsql', pg_temp.fan_out_body(name, forwarded_args)
FROM api_function WHERE route = 'reachable';

CREATE TEMP VIEW diagnostic AS
SELECT api_function.*, c.columns
FROM api_function,
	LATERAL (SELECT string_agg(CASE a WHEN 'fix' THEN 'jobq_router.rewrite_fix(i, x.fix)'
			ELSE 'x.' || quote_ident(a) END, ', ' ORDER BY i) AS columns
		FROM unnest(argument_names[n + 1:]) WITH ORDINALITY u(a, i)) c
WHERE route = 'diagnostic';

INSERT INTO body
SELECT name, 'plpgsql',
	format(E'BEGIN\n\tRETURN QUERY SELECT %s FROM %s i, jobq_router.%I(i, $1) x;\nEND',
		columns, CASE name WHEN 'explain_job' THEN 'jobq_router.job_shard($1)'
			ELSE 'jobq_router.all_queue_shards($1)' END, name)
FROM diagnostic WHERE name <> 'problems';

-- problems() has both an argument and a result column named "queue", which PL/pgSQL does not allow.
-- We therefore write it in SQL, and move the loop over the shards into a helper function.
SELECT format(E'CREATE FUNCTION jobq_router.all_problems(min_wait interval) RETURNS %s\n'
	'\tLANGUAGE plpgsql SET search_path = pg_catalog, pg_temp\nAS $$\n%s\n$$;',
	result, pg_temp.fan_out_body(name, '$1, NULL',
		'RETURN QUERY SELECT ' || columns || ' FROM jobq_router.%I(%s) x;'))
FROM diagnostic WHERE name = 'problems';

INSERT INTO body
SELECT name, 'sql', format($body$
SELECT * FROM jobq_router.all_problems($1) WHERE $2 IS NULL
UNION ALL
SELECT %s FROM jobq_router.all_queue_shards($2) i, jobq_router.problems(i, $1, $2) x
WHERE $2 IS NOT NULL
$body$, columns)
FROM diagnostic WHERE name = 'problems';

INSERT INTO body
SELECT name, 'plpgsql', pg_temp.fan_out_body(name, forwarded_args,
	CASE WHEN returns_set THEN 'RETURN QUERY SELECT * FROM jobq_router.%I(%s); RETURN;'
		ELSE 'RETURN jobq_router.%I(%s);' END)
FROM api_function WHERE route = 'any';

INSERT INTO body
SELECT name, 'plpgsql', format('BEGIN PERFORM jobq_router.raise_unsupported(%L); END', name)
FROM api_function WHERE route = 'unsupported';

INSERT INTO body
SELECT name, 'sql',
	format('SELECT %s(jobq_router.%I(%s)) FROM generate_series(0, jobq_router.shard_count() - 1) i',
	CASE result WHEN 'boolean' THEN 'bool_or' ELSE 'sum' END, name,
	concat_ws(', ', 'i', forwarded_args))
FROM api_function WHERE route = 'all';

-- Functions that run on each of a queue's shards. Concurrency and rate limits are split among them.
INSERT INTO body
SELECT name, 'plpgsql', concat_ws(E'\n',
	'DECLARE', E'\tshard_ids int[] := jobq_router.place($1);',
	E'\tn int := cardinality(shard_ids);',
	CASE WHEN result <> 'void' THEN format(E'\ttotal %s;', result) END,
	'BEGIN',
	CASE WHEN 'limit_name' = ANY (argument_names)
		THEN E'\tPERFORM jobq_router.check_same_shards($1, dead_letter_queue, limit_name);' END,
	E'\tFOR i IN 1 .. n LOOP',
	format(CASE result
		WHEN 'void' THEN E'\t\tPERFORM jobq_router.%I(shard_ids[i], %s);'
		WHEN 'boolean'
			THEN E'\t\ttotal := jobq_router.%I(shard_ids[i], %s) OR coalesce(total, false);'
		ELSE E'\t\ttotal := coalesce(total, 0) + jobq_router.%I(shard_ids[i], %s);'
		END, name, shard_args),
	CASE WHEN 'max_jobs' = ANY (argument_names) THEN E'\t\tEXIT WHEN total >= max_jobs;' END,
	E'\tEND LOOP;',
	CASE WHEN result <> 'void' THEN E'\tRETURN total;' END,
	'END')
FROM api_function,
	LATERAL (SELECT string_agg(CASE
		WHEN argument_names[i] IN ('concurrency', 'rate_limit', 'rate_burst')
			THEN format('jobq_router.limit_share($%s, %L, i, n)', i, argument_names[i])
		WHEN argument_names[i] = 'max_jobs' THEN format('$%s - coalesce(total, 0)::int', i)
		ELSE '$' || i END, ', ' ORDER BY i) AS shard_args
		FROM generate_series(1, n) i) a
WHERE route = 'queue';

-- Bulk functions. If a shard is unreachable, process the jobs on the remaining shards before
-- raising the error, so that the worker doesn't lose those leases.
INSERT INTO body
SELECT name, 'plpgsql', concat_ws(E'\n',
	'#variable_conflict use_column', 'DECLARE', E'\ts record;', E'\tshard_error text;',
	E'\tr record;', E'\tstatuses text[];',
	'BEGIN', E'\tIF jobq_router.on_same_shard(job_ids) THEN',
	format(E'\t\tRETURN QUERY SELECT * FROM jobq_router.%I('
		'jobq_router.first_job_shard(job_ids), %s);',
		name, forwarded_args),
	E'\t\tRETURN;',
	E'\tEND IF;',
	E'\tFOR s IN SELECT * FROM jobq_router.group_by_shard(job_ids) LOOP\n\t\tBEGIN',
	format(E'\t\t\tFOR r IN SELECT * FROM jobq_router.%I(s.shard, %s) '
		'WITH ORDINALITY a(job_id, status, i) LOOP\n'
		'\t\t\t\tstatuses[s.positions[r.i]] := r.status;\n\t\t\tEND LOOP;', name, shard_args),
	$$		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.is_unreachable(SQLSTATE) THEN
				RAISE;
			END IF;
			shard_error := SQLERRM;
		END;
	END LOOP;
	IF shard_error IS NOT NULL THEN
		RAISE EXCEPTION 'a shard is unreachable, so only jobs on the other shards were processed'
			USING ERRCODE = 'connection_exception', DETAIL = shard_error, HINT = 'Retry the call.';
	END IF;$$,
	E'\tRETURN QUERY SELECT * FROM unnest(job_ids, statuses);',
	'END')
FROM api_function,
	LATERAL (SELECT string_agg(CASE WHEN types[i] LIKE '%[]' OR argument_names[i] = 'results'
		THEN format('jobq_router.array_subset(%L, $%s, cardinality(job_ids), s.positions)',
			argument_names[i], i)
		ELSE '$' || i END, ', ' ORDER BY i) AS shard_args
		FROM generate_series(1, n) i) a
WHERE route = 'bulk';

\ir bodies.sql

-- Print the user-facing functions. PL/Proxy sends timestamps as text, so force the ISO DateStyle to
-- keep the shard from confusing the day and the month.
SELECT format(E'CREATE %s @extschema@.%I(%s)%s\n\tLANGUAGE %s%s\nAS $$\n%s\n$$;',
	CASE kind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END, name, arguments,
	E'\n\tRETURNS ' || result, language,
	CASE WHEN language = 'plpgsql' OR route = 'all'
		THEN ' SET search_path = pg_catalog, pg_temp' ELSE '' END
	|| CASE WHEN route <> 'unsupported' AND 'timestamp with time zone' = ANY (types)
		THEN ' SET datestyle = ''ISO''' ELSE '' END,
	btrim(body, E'\n'))
FROM api_function JOIN body USING (name)
ORDER BY name;

-- The router provides only the views that have few rows. Per-queue counts are summed across shards.
CREATE TEMP TABLE view_column AS
SELECT c.relname AS name, a.attname AS column, format_type(a.atttypid, a.atttypmod) AS type,
	a.attnum AS n
FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
WHERE c.relnamespace = 'jobq'::regnamespace
	AND c.relname IN ('biggest_groups', 'grants', 'handlers', 'queues', 'schedules',
		'schedule_runs', 'status', 'workers');

SELECT format(E'CREATE FUNCTION jobq_router.%1$I(shard int) RETURNS TABLE (%2$s)\n'
	'\tLANGUAGE plproxy\n'
	'AS $$ CLUSTER ''jobq''; RUN ON $1; SELECT %3$s FROM jobq.%1$I v; $$;\n'
	'CREATE FUNCTION jobq_router.%1$I() RETURNS TABLE (%2$s)\n'
	'\tLANGUAGE plpgsql SET search_path = pg_catalog, pg_temp\n'
	'AS $$\n%4$s\n$$;', name,
	string_agg(format('%I %s', v.column, type), ', ' ORDER BY n),
	string_agg(format('v.%I', v.column), ', ' ORDER BY n),
	pg_temp.fan_out_body(name, NULL))
FROM view_column v GROUP BY name ORDER BY name;

-- The views can be granted to PUBLIC, because each shard filters rows by the caller's privileges.
SELECT format(E'CREATE VIEW @extschema@.%1$I AS\nSELECT %2$s FROM jobq_router.%1$I() v%3$s;\n'
	'GRANT SELECT ON @extschema@.%1$I TO PUBLIC;', name,
	CASE WHEN name IN ('queues', 'status') THEN string_agg(CASE
			WHEN v.column = 'queue' THEN 'v.queue'
			WHEN v.column = 'condition' THEN format('(array_agg(v.condition ORDER BY '
				'array_position(ARRAY(SELECT p.kind FROM @extschema@.problems() p ORDER BY '
				'array_position(%L, p.severity), p.kind), v.condition), v.condition = %L))[1] '
				'AS condition', '{critical,warning,notice}', 'ok')
			WHEN v.column IN ('cool_down_ends_at', 'oldest_ready_age', 'workers')
				THEN format('max(v.%1$I) AS %1$I', v.column)
			WHEN type = 'bigint' OR v.column IN ('concurrency', 'rate_limit', 'rate_burst')
				THEN format('sum(v.%1$I)::%2$s AS %1$I', v.column, type)
			WHEN type = 'boolean' THEN format('bool_and(v.%1$I) AS %1$I', v.column)
			WHEN type = 'timestamp with time zone' THEN format('min(v.%1$I) AS %1$I', v.column)
			WHEN type LIKE '%[]' THEN format('min(v.%1$I) AS %1$I', v.column)
			ELSE format('(array_agg(v.%1$I))[1] AS %1$I', v.column) END, ', ' ORDER BY n)
		WHEN name = 'workers' THEN string_agg(format(CASE
			WHEN v.column IN ('worker', 'queue') THEN 'v.%1$I'
			WHEN type = 'bigint' THEN 'sum(v.%1$I)::bigint AS %1$I'
			WHEN v.column = 'last_heartbeat_at' THEN 'max(v.%1$I) AS %1$I'
			-- For the state column, min() prefers "busy" and ranks "silent" last.
			ELSE 'min(v.%1$I) AS %1$I' END, v.column), ', ' ORDER BY n)
		ELSE 'DISTINCT v.*' END,
	CASE name WHEN 'queues' THEN ' GROUP BY v.queue'
		WHEN 'schedules' THEN ' ORDER BY v.name'
		WHEN 'status' THEN ' GROUP BY v.queue ORDER BY v.queue'
		WHEN 'workers' THEN ' GROUP BY v.worker, v.queue' ELSE '' END)
FROM view_column v GROUP BY name ORDER BY name;
