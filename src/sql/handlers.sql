-- Handlers: functions in this database that run the jobs of a queue.

CREATE FUNCTION jobq.set_handler(queue text, handler text, name text DEFAULT '*',
	concurrency int DEFAULT 1, timeout interval DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_set_handler';
COMMENT ON FUNCTION jobq.set_handler IS
'Runs the jobs of a queue with a function in this database. The function runs as the current role,
with the current search_path.

Arguments:
- handler: a function, by name or signature; it takes no argument, or `jsonb` (the payload), or
  jobq.delivery (the job)
- name: the handler runs the jobs of this name; `*`: all jobs without a handler of their own
- concurrency: how many jobs it may run at the same time, 1 .. 1,024
- timeout: the longest run of a job that has no `timeout` of its own, 1 ms .. 30 days; NULL: that
  of the queue, or 30 s if it has none

If there is already a handler for this `name`, the new one replaces it. If `concurrency` is greater
than jobq.max_executors, a notice says so.

Errors:
- 42883 if the function does not exist or has other arguments.
- 42725 if several functions of that name fit.
- 42809 if it is a procedure, an aggregate or a window function.
- 42P13 if it does not return void or a single value.
- 42501 if the role may not execute it, or if the owner of the function does not have the privileges
  of the role.
- 22004 if `name` is NULL.';

CREATE FUNCTION jobq.drop_handler(queue text, name text DEFAULT '*')
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drop_handler';
COMMENT ON FUNCTION jobq.drop_handler IS
'Removes a handler. It returns false if there was none.

A job that the handler is running continues. The other jobs wait, or fail if the queue still has
handlers for other names.';

CREATE FUNCTION jobq.stop_handlers(timeout interval DEFAULT '30 s')
	RETURNS int LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_stop_handlers';
COMMENT ON FUNCTION jobq.stop_handlers IS
'Stops all handlers in this database until start_handlers(), even if the server restarts. It does
not affect workers outside the database. It returns the number of processes that are still running.

Running jobs have `timeout` (0 .. 30 days) to finish. After that they are interrupted and returned
to their queues, and no attempt is counted. The call takes effect immediately, not at COMMIT.

Errors: 0A000 if a handler calls it.';

CREATE FUNCTION jobq.start_handlers()
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_start_handlers';
COMMENT ON FUNCTION jobq.start_handlers IS
'Lets the handlers of this database run again after COMMIT. It returns true if they were stopped.';

CREATE VIEW jobq.handlers WITH (security_barrier) AS
	SELECT q.name AS queue, h.name, h.handler, h.role::text, h.concurrency, h.timeout,
		h.search_path,
		-- to_regprocedure() would fail for a reader who may not use the schema of the function. The
		-- quotes of an identity depend on the reader's quote_all_identifiers.
		h.confirmed AND EXISTS (SELECT FROM pg_proc p
				WHERE strpos(h.handler, replace(p.proname, '"', '""')) > 0
					AND replace((pg_identify_object(p.tableoid, p.oid, 0)).identity, '"', '')
						= replace(h.handler, '"', ''))
			AND EXISTS (SELECT FROM pg_catalog.pg_roles r WHERE r.rolname = h.role::text) AS usable
	FROM jobq_internal.handler h JOIN jobq_internal.queue q ON q.id = h.queue_id
	WHERE jobq_internal.may_read(q.id);
COMMENT ON VIEW jobq.handlers IS
'Shows the functions that set_handler() has assigned to queues, with the arguments of that call. A
function runs as `role`, with search_path.';
COMMENT ON COLUMN jobq.handlers.name IS 'The name of the jobs. `*` stands for all other jobs.';
COMMENT ON COLUMN jobq.handlers.timeout IS 'NULL: that of the queue, or 30 s if it has none.';
COMMENT ON COLUMN jobq.handlers.usable IS
'False if the function or the role does not exist any more, or if the handler must be confirmed
after a restore or a change of owner.';

-- to_regprocedure() would fail for a restored signature that is malformed. The pattern takes the
-- name of the function, with or without quotes, so that the search can use an index.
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
'Internal: the functions that handlers name, with the roles that run them. wrong_owner:
the owner of the function lacks the privileges of the role. changes_role: the function runs as its
owner, who is another role.';

CREATE VIEW jobq_internal.unconfirmed_handler AS
SELECT DISTINCT q.id AS queue_id, q.name AS queue, h.handler AS function,
	format('The handlers of queue "%s" do not run, because %s is not confirmed for role "%s". '
		'Read the function, then call set_handler() as the role that is to run it. Repeat the '
		'name, concurrency, timeout and search_path that the view handlers shows.',
		q.name, h.handler, h.role) AS message
FROM jobq_internal.handler h JOIN jobq_internal.queue q ON q.id = h.queue_id
WHERE NOT h.confirmed;
COMMENT ON VIEW jobq_internal.unconfirmed_handler IS
'Internal: the handlers that do not run until they are confirmed, for problems() and adopt().';
