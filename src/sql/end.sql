-- The end of the script, with all privileges. PUBLIC gets the functions and views that check the
-- privileges on a queue, and grant_queue() gives a role USAGE on the schema. The other functions
-- need a GRANT.

-- The launcher learns of this database when the transaction commits.
CREATE FUNCTION jobq_internal.register_database()
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_register_database';
COMMENT ON FUNCTION jobq_internal.register_database IS
'Internal: registers this database with the launcher. CREATE EXTENSION calls it.';

-- This revokes what the server grants by default. ALTER DEFAULT PRIVILEGES is meant for the objects
-- of the application. Here it would let a role read the jobs of all queues.
--
-- The owner of the database administers jobq, and can dump it. So no function may do more for its
-- caller than this role may do. The owner passes these privileges on (src/hooks/owner_grants.c).
DO $do$
DECLARE
	roles text := (
		SELECT concat_ws(', ', 'PUBLIC', string_agg(DISTINCT a.grantee::regrole::text, ', '))
		FROM pg_default_acl d, aclexplode(d.defaclacl) a
		WHERE pg_get_userbyid(d.defaclrole) = current_user AND a.grantee NOT IN (0, d.defaclrole));
	members record;
BEGIN
	FOR members IN SELECT k.kind, k.privilege, string_agg(o.identity, ', ') AS names
		FROM pg_extension e
			JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			JOIN (VALUES ('pg_namespace'::regclass, 'SCHEMA', 'USAGE'),
				('pg_proc', 'ROUTINE', 'EXECUTE'), ('pg_class', 'TABLE', 'SELECT'))
				k (catalog, kind, privilege) ON k.catalog = d.classid,
			pg_identify_object(d.classid, d.objid, 0) o
		WHERE e.extname = 'jobq'
		GROUP BY k.kind, k.privilege
	LOOP
		EXECUTE format('REVOKE ALL ON %s %s FROM %s', members.kind, members.names, roles);
		EXECUTE format('GRANT %s ON %s %s TO pg_database_owner WITH GRANT OPTION',
			members.privilege, members.kind, members.names);
	END LOOP;
END
$do$;

-- Each object that PUBLIC gets must be safe for a role that has nothing, not even USAGE on the
-- schema. test/t/075_strangers.pl calls all of them. These are for producers.
GRANT EXECUTE ON ROUTINE jobq.enqueue, jobq.enqueue_many, jobq._enqueue, jobq._enqueue_json,
	jobq._enqueue_relayed, jobq.open_batch, jobq.close_batch, jobq.rerun, jobq.cancel, jobq.signal,
	jobq._can_create_queue TO PUBLIC;
-- These are for workers.
GRANT EXECUTE ON ROUTINE jobq.dequeue, jobq.dequeue_any, jobq._dequeue_any, jobq.complete,
	jobq.ack, jobq.fail, jobq.nack, jobq.release, jobq.extend, jobq.complete_many,
	jobq._complete_many, jobq.fail_many, jobq.release_many, jobq.extend_many,
	jobq.complete_and_dequeue, jobq.progress, jobq.set_cost, jobq.cool_down, jobq.log, jobq.step,
	jobq.suspend, jobq.spawn, jobq.await, jobq.assert_lease, jobq.wait,
	jobq.report_worker, jobq._held_back, jobq._result_fits,
	jobq.fence, jobq.once, jobq.once_done TO PUBLIC;
-- These manage a queue.
GRANT EXECUTE ON ROUTINE jobq.alter_queue, jobq.pause_queue, jobq.resume_queue,
	jobq.purge_queue, jobq.rename_queue, jobq.drop_queue, jobq.grant_queue, jobq.revoke_queue,
	jobq.alter_job, jobq.run_now, jobq.delete_jobs, jobq.redrive,
	jobq.end_leases, jobq.alter_group, jobq.pause_group, jobq.resume_group,
	jobq.unblock_group, jobq.set_handler, jobq.drop_handler, jobq.schedule, jobq.unschedule,
	jobq.run_schedule, jobq.pause_schedule, jobq.resume_schedule TO PUBLIC;
-- These only read.
GRANT EXECUTE ON ROUTINE jobq.job, jobq.job_log, jobq.find_job, jobq.wait_job,
	jobq.batch, jobq.members, jobq.explain_job, jobq.explain_queue, jobq.problems,
	jobq.list_jobs, jobq.events, jobq.metric_values, jobq.schedule_next, jobq.clock TO PUBLIC;
-- These read for the dashboard and jobq-top.
GRANT EXECUTE ON ROUTINE jobq._timeline, jobq._list_groups, jobq._list_errors, jobq._error_kind,
	jobq._list_jobs, jobq._list_failures, jobq._live_state, jobq._is_retryable, jobq._dashboard,
	jobq._search, jobq._job_stats, jobq._queue_flow, jobq._problems, jobq._graph TO PUBLIC;
GRANT SELECT ON jobq.status, jobq.queues, jobq.grants, jobq.jobs, jobq.dependencies,
	jobq.steps, jobq.signals, jobq.dead_letters, jobq.failures, jobq.groups, jobq.biggest_groups,
	jobq.workers, jobq.handlers, jobq.schedules, jobq.schedule_runs TO PUBLIC;
-- The views call these with the privileges of the current user.
GRANT EXECUTE ON ROUTINE jobq_internal.may_read, jobq_internal.may_see,
	jobq_internal.queue_privileges, jobq_internal.is_ending, jobq_internal.unnest_failures,
	jobq_internal.queue_counts, jobq_internal.oldest_ready_age, jobq_internal.joining,
		jobq_internal.lease_end,
	jobq_internal.handler_progress, jobq_internal.long_backlogs, jobq_internal.lease_counts,
		jobq_internal.reported_workers
	TO PUBLIC;
-- These are for the tests of applications.
GRANT EXECUTE ON ROUTINE jobq.test_clock, jobq.test_settle, jobq.wait_idle, jobq._next_start
	TO PUBLIC;

GRANT USAGE ON SCHEMA jobq TO pg_monitor;
GRANT EXECUTE ON ROUTINE jobq.metrics TO pg_monitor;

-- The planner would use statistics of these columns for a query on a view, and the estimates of
-- EXPLAIN would show the values in the queues of other roles.
DO $do$
DECLARE
	command text;
BEGIN
	FOR command IN SELECT format('ALTER TABLE %s %s', c.oid::regclass,
			string_agg(format('ALTER %I SET STATISTICS 0', a.attname), ', '))
		FROM pg_extension e
			JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE e.extname = 'jobq' AND c.relkind = 'r' AND c.relname <> 'queue'
			AND a.attname IN ('name', 'group_key', 'unique_key', 'worker', 'last_error')
		GROUP BY c.oid
	LOOP
		EXECUTE command;
	END LOOP;
END
$do$;

-- Creating the extension gives a role no access to it. This is only a warning, because the role may
-- be installing jobq for the database owner.
DO $do$
DECLARE
	creator regrole := (SELECT extowner FROM pg_extension WHERE extname = 'jobq');
BEGIN
	IF NOT pg_has_role(creator, 'pg_database_owner', 'USAGE') THEN
		RAISE WARNING 'role % cannot use jobq yet, because it does not own the database', creator
			USING HINT = format('Run migrations as the database owner, or have the owner run: '
				'GRANT USAGE ON SCHEMA jobq TO %1$s; '
				'GRANT EXECUTE ON FUNCTION jobq.create_queue TO %1$s;', creator);
	END IF;
END
$do$;

SELECT jobq_internal.register_database();
