-- Per-queue privileges.

CREATE FUNCTION jobq.grant_queue(queue text, role text, privileges text[])
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_grant_queue';
COMMENT ON FUNCTION jobq.grant_queue IS
'Grants a role privileges on a queue, along with USAGE on the `jobq` schema. You must be the
queue''s owner, a member of the owning role or a superuser. Repeating a grant is harmless.

`role` is a role name, `public`, current_user or session_user. `privileges` lists one or more of the
following.

Privileges:
- enqueue: Add jobs.
- consume: Dequeue and finish jobs. Includes `read`.
- manage: Change the queue and its jobs, groups, schedules and handlers. Includes `read`.
- read: View the queue and its jobs, groups, schedules and handlers.

Errors: 42704 if the role does not exist; 22023 if the array is empty or a privilege is unknown;
22004 if the array contains NULL.';

CREATE FUNCTION jobq.revoke_queue(queue text, role text, privileges text[])
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_revoke_queue';
COMMENT ON FUNCTION jobq.revoke_queue IS
'Revokes a role''s privileges on a queue. The arguments and errors are the same as for
grant_queue(). Revoking a privilege that was never granted is harmless.

The change applies from the role''s next call, even in open sessions. A role left with no privileges
on any queue also loses USAGE on the schema.';

-- Views read their tables with the view owner's privileges, so they call these functions to filter
-- rows for the current user. If enqueued_by is given, may_read() also accepts the user's own jobs.
-- Views repeat the check around each confidential column; README.md explains why.
CREATE FUNCTION jobq_internal.may_read(queue_id int, enqueued_by jobq_internal.role DEFAULT NULL)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_may_read';
COMMENT ON FUNCTION jobq_internal.may_read IS
'Internal: returns true if the current user can read a queue''s jobs, as its owner or
through read, consume or manage. With enqueued_by, it checks access to that role''s jobs, for which
a member of the role needs only the enqueue privilege.';

CREATE FUNCTION jobq_internal.may_see(queue_id int)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_may_see';
COMMENT ON FUNCTION jobq_internal.may_see IS
'Internal: returns true if the current user has any privilege on a queue or is a member of
pg_monitor.';

CREATE FUNCTION jobq_internal.queue_privileges(queue_id int)
	RETURNS text[] LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_queue_privileges';
COMMENT ON FUNCTION jobq_internal.queue_privileges IS
'Internal: returns the current user''s privileges on a queue. Used by the queues view.';

CREATE VIEW jobq.grants WITH (security_barrier) AS
	SELECT q.name AS queue, a.role::text COLLATE "C" AS role, a.privileges, a.grantor::text,
		a.role = 'public'
			OR EXISTS (SELECT FROM pg_catalog.pg_roles r WHERE r.rolname = a.role::text) AS usable
	FROM jobq_internal.queue_acl a JOIN jobq_internal.queue q ON q.id = a.queue_id
	WHERE jobq_internal.may_read(q.id) OR jobq_internal.may_see(q.id)
		AND a.role::text IN ('public', current_user);
COMMENT ON VIEW jobq.grants IS
'Lists the privileges granted with grant_queue(), by queue and role. If you cannot read a queue, you
see only your own grants and grants to `public`.';
COMMENT ON COLUMN jobq.grants.grantor IS 'Role that granted the privileges.';
COMMENT ON COLUMN jobq.grants.usable IS 'False if the role has been dropped.';

CREATE FUNCTION jobq_internal.owner_changed()
	RETURNS trigger LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_owner_changed';
COMMENT ON FUNCTION jobq_internal.owner_changed IS
'Internal: trigger that makes DROP ROLE fail for the owner of a queue, schedule or handler.';

CREATE TRIGGER owner_changed AFTER INSERT OR UPDATE OF owner OR DELETE ON jobq_internal.queue
	FOR EACH ROW EXECUTE FUNCTION jobq_internal.owner_changed();
ALTER TABLE jobq_internal.queue ENABLE ALWAYS TRIGGER owner_changed;

CREATE TRIGGER owner_changed AFTER INSERT OR UPDATE OF owner OR DELETE ON jobq_internal.schedule
	FOR EACH ROW EXECUTE FUNCTION jobq_internal.owner_changed();
ALTER TABLE jobq_internal.schedule ENABLE ALWAYS TRIGGER owner_changed;

CREATE TRIGGER owner_changed AFTER INSERT OR UPDATE OF role OR DELETE ON jobq_internal.handler
	FOR EACH ROW EXECUTE FUNCTION jobq_internal.owner_changed();
ALTER TABLE jobq_internal.handler ENABLE ALWAYS TRIGGER owner_changed;
