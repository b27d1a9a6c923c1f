-- The privileges of roles on queues.

CREATE FUNCTION jobq.grant_queue(queue text, role text, privileges text[])
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_grant_queue';
COMMENT ON FUNCTION jobq.grant_queue IS
'Gives a role privileges on a queue, and USAGE on the schema jobq. Only the owner of the queue,
members of that role and superusers can call it. Granting a privilege twice is not an error.

Arguments:
- role: the name of a role, `public`, current_user or session_user
- privileges: one or more of `enqueue` (add jobs), `consume` (take and finish jobs), `manage`
  (change the queue and its jobs, groups, schedules and handlers) and `read` (see all of these).
  `consume` and `manage` also allow what `read` does

Errors: 42704 if the role does not exist, 22023 if a privilege is unknown or the array is empty,
22004 if it contains a NULL.';

CREATE FUNCTION jobq.revoke_queue(queue text, role text, privileges text[])
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_revoke_queue';
COMMENT ON FUNCTION jobq.revoke_queue IS
'Takes privileges on a queue away from a role. The arguments and the errors are those of
grant_queue(). Revoking a privilege that was never granted is not an error.

The change applies to the next call, in open sessions too. When the role has no privilege on any
queue left, it also loses USAGE on the schema.';

-- The views read with the privileges of their owner. These functions limit them to what the current
-- user has privileges on. With enqueued_by, may_read() is also true for the jobs that this user
-- has enqueued.
CREATE FUNCTION jobq_internal.may_read(queue_id int, enqueued_by jobq_internal.role DEFAULT NULL)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_may_read';
COMMENT ON FUNCTION jobq_internal.may_read IS
'Internal: returns whether the current user can read the jobs of the queue with this id: as its
owner, or with read, consume or manage. With enqueued_by, the answer is for jobs that this role has
enqueued. If the user is a member of the role, the privilege enqueue is then enough. For the
views.';

CREATE FUNCTION jobq_internal.may_see(queue_id int)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_may_see';
COMMENT ON FUNCTION jobq_internal.may_see IS
'Internal: returns whether the current user has any privilege on the queue with this id, or is a
member of pg_monitor. For the views.';

-- Returns what the current user may do on a queue.
CREATE FUNCTION jobq_internal.queue_privileges(queue_id int)
	RETURNS text[] LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_queue_privileges';
COMMENT ON FUNCTION jobq_internal.queue_privileges IS
'Internal: returns what the current user may do on a queue, for the view queues.';

CREATE VIEW jobq.grants WITH (security_barrier) AS
	SELECT q.name AS queue, a.role::text COLLATE "C" AS role, a.privileges, a.grantor::text,
		a.role = 'public'
			OR EXISTS (SELECT FROM pg_catalog.pg_roles r WHERE r.rolname = a.role::text) AS usable
	FROM jobq_internal.queue_acl a JOIN jobq_internal.queue q ON q.id = a.queue_id
	WHERE jobq_internal.may_read(q.id) OR jobq_internal.may_see(q.id)
		AND a.role::text IN ('public', current_user);
COMMENT ON VIEW jobq.grants IS
'Shows which role has which privileges on which queue, as grant_queue() has given them. A user who
may not read a queue sees only their own privileges and those of `public`.';
COMMENT ON COLUMN jobq.grants.grantor IS 'The role that gave the privileges.';
COMMENT ON COLUMN jobq.grants.usable IS 'False if the role does not exist any more.';
