-- Triggers and constraints that check direct SQL writes to jobq's tables, such as during a restore.
-- jobq itself bypasses the executor for most writes, so these checks add no per-job overhead.

CREATE FUNCTION jobq_internal.write_guard()
	RETURNS trigger LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_write_guard';
COMMENT ON FUNCTION jobq_internal.write_guard IS
'Internal: trigger that restricts direct writes to jobq''s tables to superusers.';

-- Use ENABLE ALWAYS, so that the trigger can't be bypassed by setting session_replication_role.
DO $do$
DECLARE
	guarded regclass;
BEGIN
	FOR guarded IN SELECT oid FROM pg_class
		WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind = 'r'
	LOOP
		EXECUTE format('CREATE TRIGGER write_guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE
			ON %s FOR EACH STATEMENT EXECUTE FUNCTION jobq_internal.write_guard()', guarded);
		EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER write_guard', guarded);
	END LOOP;
END
$do$;

-- A restored handler may refer to a role that doesn't exist. Mark it as unconfirmed, so that it
-- won't run as an unrelated role that is later created with that name. The restore still succeeds,
-- and adopt() lists the handlers that need confirming.
CREATE FUNCTION jobq_internal.unconfirm() RETURNS trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	NEW.confirmed := false;
	RETURN NEW;
END
$$;
COMMENT ON FUNCTION jobq_internal.unconfirm IS
'Internal: trigger that prevents restored code from running as another role.';

CREATE TRIGGER restore BEFORE INSERT ON jobq_internal.handler FOR EACH ROW
	WHEN (to_regrole(quote_ident(NEW.role::text)) IS NULL)
	EXECUTE FUNCTION jobq_internal.unconfirm();
ALTER TABLE jobq_internal.handler ENABLE ALWAYS TRIGGER restore;

-- Detect the restore of a dump that uses INSERT statements, which loads announced_queue first. A
-- restore that uses COPY is detected without this trigger, whichever table it starts with.
CREATE FUNCTION jobq_internal.queue_announced()
	RETURNS trigger LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_queue_announced';
COMMENT ON FUNCTION jobq_internal.queue_announced IS
'Internal: trigger that detects the start of a restore.';
CREATE TRIGGER restore AFTER INSERT ON jobq_internal.announced_queue
	FOR EACH ROW EXECUTE FUNCTION jobq_internal.queue_announced();
ALTER TABLE jobq_internal.announced_queue ENABLE ALWAYS TRIGGER restore;

-- A FOR ALL TABLES publication includes the publisher's identity row. Discard that row, or the
-- subscriber could mistake itself for the original database and run the same jobs.
CREATE FUNCTION jobq_internal.skip_row() RETURNS trigger
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION jobq_internal.skip_row IS
'Internal: trigger that prevents logical replication from copying the database identity.';
CREATE TRIGGER restore BEFORE INSERT ON jobq_internal.identity FOR EACH ROW
	WHEN (pg_replication_origin_session_is_setup()) EXECUTE FUNCTION jobq_internal.skip_row();
ALTER TABLE jobq_internal.identity ENABLE ALWAYS TRIGGER restore;

-- A publication or a pg_dump filter can leave out a table. These views follow the group_ticket,
-- group_leases and job_state rules in verify(), which is too slow for adopt() to call.
CREATE VIEW jobq_internal.intact_group AS
SELECT g.id
FROM jobq_internal.job_group g
	JOIN jobq_internal.queue q ON q.id = g.queue_id
	LEFT JOIN jobq_internal.group_use u ON u.group_id = g.id
	LEFT JOIN (
		SELECT r.group_id, r.leases FROM jobq_internal.ready r WHERE r.group_id IS NOT NULL
		UNION ALL
		SELECT d.group_id, d.leases FROM jobq_internal.delayed d WHERE d.group_id = d.job_id
		UNION ALL
		SELECT b.group_id, NULL FROM jobq_internal.blocked_group b) t ON t.group_id = g.id
	LEFT JOIN (SELECT l.group_id, count(*) AS leases FROM jobq_internal.lease l
		GROUP BY l.group_id) l ON l.group_id = g.id
	LEFT JOIN (SELECT d.group_id, sum(d.leases) AS leases FROM jobq_internal.delayed d
		WHERE d.group_id <> d.job_id GROUP BY d.group_id) r ON r.group_id = g.id
WHERE CASE WHEN q.group_concurrency IS NULL THEN t.group_id IS NOT NULL OR l.group_id IS NOT NULL
	ELSE (t.group_id IS NOT NULL OR u.parked)
		AND greatest(u.started, t.leases) - u.ended <= coalesce(l.leases, 0) + coalesce(r.leases, 0)
	END;
COMMENT ON VIEW jobq_internal.intact_group IS
'Internal: groups that have a ticket or a row in its place, and all the leases that they count.';

CREATE VIEW jobq_internal.stranded_job AS
-- The token is set only for a lease, which still lists the jobs that have left it.
WITH ticket (job_id, token) AS (
	SELECT CASE r.lane WHEN 1 THEN r.seq ELSE r.job_id END, NULL::bigint
	FROM jobq_internal.ready r WHERE r.group_id IS NULL
	UNION ALL
	SELECT d.job_id, NULL FROM jobq_internal.delayed d WHERE coalesce(d.group_id, 0) = 0
	UNION ALL
	SELECT n.job_id, NULL
	FROM jobq_internal.group_backlog n JOIN jobq_internal.intact_group g ON g.id = n.group_id
	UNION ALL
	SELECT unnest(l.job_ids), l.token
	FROM jobq_internal.lease l LEFT JOIN jobq_internal.intact_group g ON g.id = l.group_id
	WHERE l.group_id IS NULL OR g.id IS NOT NULL
	UNION ALL
	SELECT jobq_internal.joining(), NULL
)
SELECT j.id AS job_id FROM jobq_internal.job j
WHERE NOT EXISTS (SELECT FROM ticket t
	WHERE t.job_id = j.id AND (j.left_token >= t.token) IS NOT TRUE);
COMMENT ON VIEW jobq_internal.stranded_job IS
'Internal: jobs that would never run, because their ticket or their group''s is missing.';

-- delete_jobs() and drop_queue() find jobs through their tickets, and cannot run on a subscriber.
CREATE FUNCTION jobq_internal.delete_stranded_jobs() RETURNS TABLE (queue text, job jsonb)
	LANGUAGE sql SET search_path = pg_catalog, pg_temp SET enable_nestloop = off SET jit = off
AS $$
WITH job AS (
	DELETE FROM jobq_internal.job WHERE id IN (TABLE jobq_internal.stranded_job) RETURNING *),
failure AS (DELETE FROM jobq_internal.failure WHERE job_id IN (SELECT id FROM job)),
step AS (DELETE FROM jobq_internal.step WHERE job_id IN (SELECT id FROM job)),
dependency AS (DELETE FROM jobq_internal.dependency WHERE job_id IN (SELECT id FROM job)),
-- Delete what is left of the broken groups, so that their keys can be used again.
broken AS (
	SELECT id FROM jobq_internal.job_group
	UNION SELECT group_id FROM jobq_internal.group_backlog
	UNION SELECT group_id FROM jobq_internal.lease
	UNION SELECT group_id FROM jobq_internal.blocked_group
	EXCEPT TABLE jobq_internal.intact_group),
job_group AS (DELETE FROM jobq_internal.job_group WHERE id IN (TABLE broken)),
backlog AS (DELETE FROM jobq_internal.group_backlog WHERE group_id IN (TABLE broken)),
group_use AS (DELETE FROM jobq_internal.group_use WHERE group_id IN (TABLE broken)),
blocked AS (DELETE FROM jobq_internal.blocked_group WHERE group_id IN (TABLE broken)),
ready AS (DELETE FROM jobq_internal.ready WHERE group_id IN (TABLE broken)),
delayed AS (DELETE FROM jobq_internal.delayed WHERE group_id IN (TABLE broken)),
lease AS (DELETE FROM jobq_internal.lease WHERE group_id IN (TABLE broken)),
-- After adopt(), the scheduler updates the jobs that were waiting for these.
unresolved AS (
	INSERT INTO jobq_internal.unresolved (seq, job_id, from_job)
	SELECT id, id, 0 FROM job WHERE id IN (SELECT on_job FROM jobq_internal.dependency))
SELECT q.name, to_jsonb(j) FROM job j LEFT JOIN jobq_internal.queue q ON q.id = j.queue_id
ORDER BY j.id
$$;
COMMENT ON FUNCTION jobq_internal.delete_stranded_jobs IS
'Internal: deletes and returns the jobs that keep adopt() from accepting an incomplete copy. Only a
superuser can write to the tables.';

-- Validate the values that the C code branches on, uses as array indexes or copies into buffers.
-- The history tables get their constraint in tables.sql.
ALTER TABLE jobq_internal.queue ADD CONSTRAINT well_formed CHECK (
	id > 0 AND octet_length(name) BETWEEN 1 AND 128
	AND backoff IN ('fixed', 'linear', 'exponential', 'exponential_jitter')
	AND on_retry IN ('hold', 'pass') AND on_dead IN ('block', 'skip')
	AND on_crash IN ('auto', 'retry', 'fail')
	AND events <@ '{all, waiting, active, suspended, completed, failed, retrying, dead, cancelled,
		expired, deleted, group_blocked, group_unblocked, dead_alert}');
ALTER TABLE jobq_internal.queue_acl ADD CONSTRAINT well_formed CHECK (
	privileges <@ '{enqueue,consume,manage,read}');
ALTER TABLE jobq_internal.job ADD CONSTRAINT well_formed CHECK (after_dead IN ('w', 'c', 'r'));
ALTER TABLE jobq_internal.ready ADD CONSTRAINT well_formed CHECK (lane BETWEEN 0 AND 5);
ALTER TABLE jobq_internal.lease ADD CONSTRAINT well_formed CHECK (
	lane BETWEEN 0 AND 5
	AND cardinality(job_tids) = cardinality(job_ids)
	AND cardinality(attempts) = cardinality(job_ids));
ALTER TABLE jobq_internal.dependency ADD CONSTRAINT well_formed CHECK (
	ended IN ('d', 'x', 'e', 'r', 'D', 'X', 'E', 'R'));
ALTER TABLE jobq_internal.outcome
	ADD CONSTRAINT well_formed CHECK (state IN ('c', 'x', 'e', 'd', 'r'));
ALTER TABLE jobq_internal.group_backlog ADD CONSTRAINT well_formed CHECK (
	suspended IS NULL OR suspended AND not_before IS NOT NULL);
ALTER TABLE jobq_internal.blocked_group
	ADD CONSTRAINT well_formed CHECK (reason IN ('paused', 'blocked'));
ALTER TABLE jobq_internal.step ADD CONSTRAINT well_formed CHECK (
	kind IN ('p', 's', 'a', 'i', 'm', 'k', 'w', 'c', 'l') AND outcome IN ('s', 't'));
ALTER TABLE jobq_internal.dead_letter ADD CONSTRAINT well_formed CHECK (
	reason IN ('max_attempts', 'rejected', 'crashed', 'expired', 'lease_expired',
		'claim_rolled_back'));
-- Scheduled jobs are enqueued as a superuser, so their options must not reference other jobs. The
-- casts reject values that would make the schedules view fail. enqueue() validates the rest.
ALTER TABLE jobq_internal.schedule ADD CONSTRAINT well_formed CHECK (
	missed IN ('skip', 'last', 'all') AND overlap IN ('allow', 'skip')
	AND last_outcome IN ('enqueued', 'skipped', 'missed', 'failed')
	AND jsonb_typeof(options) = 'object' AND NOT options ?| '{after,batch}'
	AND num_nulls((options ->> 'priority')::int, (options ->> 'max_attempts')::int,
		(options ->> 'cost')::int, (options ->> 'timeout')::interval,
		(options ->> 'expires_in')::interval) >= 0);
ALTER TABLE jobq_internal.schedule_run ADD CONSTRAINT well_formed CHECK (
	outcome IN ('enqueued', 'skipped', 'missed', 'failed', 'paused', 'resumed', 'unscheduled'));
