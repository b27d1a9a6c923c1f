-- Functions and views for managing in-database handlers, which run jobs inside the server.

CREATE FUNCTION jobq.set_handler(queue text, handler text, name text DEFAULT '*',
	concurrency int DEFAULT 1, timeout interval DEFAULT NULL, on_conflict text DEFAULT 'error')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_set_handler';
COMMENT ON FUNCTION jobq.set_handler IS
'Registers a database function as a queue''s handler. The function will run as your current role,
with your current search_path. To change those or the other settings, register the same function
again. A function counts as the same after a rename, or if you drop it and recreate it with another
argument.

Arguments:
- handler: Function name or signature. The function takes no arguments, the payload as `jsonb`, or
  the whole job as jobq.delivery.
- name: Job name to handle. `*` matches every job that has no handler of its own.
- concurrency: Maximum number of concurrent jobs, 1 to 1,024. You receive a NOTICE if it exceeds
  jobq.max_executors.
- timeout: Time limit for jobs that do not set their own, 1 ms to 30 days. Default: the queue''s
  timeout, or 30 seconds if it has none.
- on_conflict: What to do if `name` already has a handler. `error` raises 42710 unless it is the
  same function, `replace` also accepts another function, and `keep` leaves the handler unchanged.

Errors:
- 42710 if `name` is handled by another function.
- 42883 if no function with that name and suitable arguments exists.
- 42725 if the name is ambiguous.
- 42809 if it names a procedure, aggregate or window function.
- 42P13 if the function returns anything other than void or a single value.
- 42501 if your role cannot execute the function, or the function''s owner lacks your role''s
  privileges.
- 22004 if `name` is NULL.';

CREATE FUNCTION jobq.drop_handler(queue text, name text DEFAULT '*')
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drop_handler';
COMMENT ON FUNCTION jobq.drop_handler IS
'Unregisters an in-database handler. Returns false if there was no such handler.

Running jobs continue. The handler''s remaining jobs stay in the queue, but fail if the queue still
has handlers for other job names.';

CREATE FUNCTION jobq.stop_handlers(timeout interval DEFAULT '30 s')
	RETURNS int LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_stop_handlers';
COMMENT ON FUNCTION jobq.stop_handlers IS
'Stops all in-database handlers and SQL commands in this database until you call start_handlers(),
even across server restarts. External workers are not affected. Returns the number of processes
still running.

Running jobs get a grace period of `timeout` (0 to 30 days), after which they are interrupted and
requeued without using an attempt. A command fails instead if it has committed part of its work, or
was given `max_attempts => 1`. The call takes effect immediately, without waiting for COMMIT.

Errors: 0A000 if called from an in-database handler or a command.';

CREATE FUNCTION jobq.start_handlers()
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_start_handlers';
COMMENT ON FUNCTION jobq.start_handlers IS
'Restarts this database''s in-database handlers when you commit. Returns true if they had been
stopped.';

CREATE VIEW jobq.handlers WITH (security_barrier) AS
	SELECT q.name AS queue, h.name, h.handler, h.role::text, h.concurrency, h.timeout,
		h.search_path,
		-- We can't use to_regprocedure(), which fails if the user lacks USAGE on the function's
		-- schema. Ignore quotes when comparing, because they depend on quote_all_identifiers.
		h.confirmed AND EXISTS (SELECT FROM pg_proc p
				WHERE strpos(h.handler, replace(p.proname, '"', '""')) > 0
					AND replace((pg_identify_object(p.tableoid, p.oid, 0)).identity, '"', '')
						= replace(h.handler, '"', ''))
			AND EXISTS (SELECT FROM pg_catalog.pg_roles r WHERE r.rolname = h.role::text) AS usable
	FROM jobq_internal.handler h JOIN jobq_internal.queue q ON q.id = h.queue_id
	WHERE q.commands IS NULL AND jobq_internal.may_read(q.id);
COMMENT ON VIEW jobq.handlers IS
'Lists in-database handlers with the arguments passed to set_handler(). Each function runs with the
`role` and search_path shown.';
COMMENT ON COLUMN jobq.handlers.name IS
'Job name handled. `*` matches every job that has no handler of its own.';
COMMENT ON COLUMN jobq.handlers.timeout IS
'If NULL, the queue''s timeout applies, or 30 seconds if it has none.';
COMMENT ON COLUMN jobq.handlers.usable IS
'False if the function or role no longer exists, or if the handler needs to be confirmed after a
restore or ownership change.';

-- We can't use to_regprocedure(), which would fail on a malformed signature restored from a dump.
-- The regular expression extracts the (possibly quoted) function name, so that the pg_proc lookup
-- can use an index.
CREATE VIEW jobq_internal.used_function AS
SELECT u.signature, u.role, r.oid AS role_oid, u.confirmed, p.oid AS function,
	NOT pg_has_role(p.proowner, r.oid, 'USAGE') AS wrong_owner,
	p.prosecdef AND p.proowner <> r.oid AS changes_role
FROM (SELECT DISTINCT handler AS signature, role::text, confirmed FROM jobq_internal.handler) u
	CROSS JOIN LATERAL (
		SELECT * FROM pg_proc p
		WHERE p.proname = (SELECT coalesce(m[2], replace(m[1], '""', '"'))::name
				FROM regexp_match(u.signature,
					'^(?:"(?:[^"]|"")+"|[^".]+)[.](?:"((?:[^"]|"")+)"|([^"(]+))[(]') m)
			AND (pg_identify_object(p.tableoid, p.oid, 0)).identity = u.signature
		OFFSET 0) p
	LEFT JOIN pg_roles r ON r.rolname::text = u.role;
COMMENT ON VIEW jobq_internal.used_function IS
'Internal: handler functions and the roles that run them.
- wrong_owner: The function''s owner lacks the role''s privileges.
- changes_role: The function is SECURITY DEFINER and owned by a different role.';

CREATE VIEW jobq_internal.needed_handler AS
SELECT h.queue_id, q.name AS queue, q.commands, h.handler, h.role, h.confirmed
FROM jobq_internal.handler h JOIN jobq_internal.queue q ON q.id = h.queue_id
WHERE q.commands IS DISTINCT FROM 'o' OR EXISTS (
	SELECT FROM jobq_internal.job_command c JOIN jobq_internal.job j ON j.id = c.job_id
	WHERE c.queue_id = q.id);
COMMENT ON VIEW jobq_internal.needed_handler IS
'Internal: all handlers, except those of enqueue_sql() queues that have no unfinished jobs.';

CREATE VIEW jobq_internal.unconfirmed_handler AS
SELECT DISTINCT h.queue_id, h.queue, h.handler AS function,
	format(CASE h.commands
		WHEN 's' THEN 'The command of queue "%1$s" cannot run because it is not confirmed for role '
			'"%3$s". Review it in jobq.schedules, then call schedule_sql() as that role.'
		WHEN 'o' THEN 'The commands in queue "%1$s" cannot run because they were not written by '
			'today''s role "%3$s". Review them in jobq.commands, pass those that should run to '
			'enqueue_sql(), and cancel the originals.'
		ELSE 'Handlers for queue "%s" cannot run because %s is not confirmed for role "%s". '
			'Review the function, then call set_handler() as the role that should run it, with the '
			'name, concurrency, timeout and search_path shown in jobq.handlers.' END,
		h.queue, h.handler, h.role) AS message
FROM jobq_internal.needed_handler h
WHERE NOT h.confirmed;
COMMENT ON VIEW jobq_internal.unconfirmed_handler IS
'Internal: handlers that need confirmation before they can run. Used by problems() and adopt().';
