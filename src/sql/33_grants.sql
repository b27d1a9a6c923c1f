-- The privileges of roles on queues. The tables contain the names of roles, not their oids, so that a
-- dump can be restored before the roles exist.
CREATE TABLE jobq.queue_acl (
	queue_id   int NOT NULL,
	role       text COLLATE "C" NOT NULL,
	privileges text[] NOT NULL,
	grantor    text NOT NULL,
	PRIMARY KEY (queue_id, role)
);
COMMENT ON TABLE jobq.queue_acl IS
'One row per queue and role that grant_queue() was called for. The role public stands for all roles.
Rows of roles that do not exist have no effect.';
SELECT pg_catalog.pg_extension_config_dump('jobq.queue_acl', '');
CREATE TRIGGER settings_changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON jobq.queue_acl
	FOR EACH STATEMENT EXECUTE FUNCTION jobq._settings_changed();
ALTER TABLE jobq.queue_acl ENABLE ALWAYS TRIGGER settings_changed;
REVOKE ALL ON jobq.queue_acl FROM PUBLIC;

CREATE FUNCTION jobq.grant_queue(queue text, role text, privileges text[])
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_grant_queue';
CREATE FUNCTION jobq.revoke_queue(queue text, role text, privileges text[])
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_revoke_queue';

-- The views read with the privileges of their owner. These functions limit them to what the current
-- user has privileges on. With enqueued_by, _may_read() is also true for the jobs that he has enqueued.
CREATE FUNCTION jobq._may_read(queue_id int, enqueued_by text DEFAULT NULL)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_may_read';
CREATE FUNCTION jobq._may_see(queue_id int)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_may_see';

CREATE VIEW jobq.grants WITH (security_barrier) AS
	SELECT q.name AS queue, a.role, a.privileges, a.grantor,
		a.role = 'public'
			OR EXISTS (SELECT FROM pg_catalog.pg_roles r WHERE r.rolname = a.role) AS usable
	FROM jobq.queue_acl a JOIN jobq.queue q ON q.id = a.queue_id
	WHERE jobq._may_read(q.id) OR jobq._may_see(q.id) AND a.role IN ('public', current_user);
COMMENT ON VIEW jobq.grants IS
'The privileges that grant_queue() has given on queues. usable: the role exists. A user without the
right to read a queue sees only his own privileges and those of public.';
