-- The end of the script, with all privileges. At first, only superusers and the owner of the
-- extension can call the functions. Members of pg_monitor can read the views, including the
-- payloads, headers and results of jobs. PUBLIC has no privileges. grant_queue() and create_queue()
-- give the other roles what they need (src/admin/function_privileges.c).

-- The launcher learns of this database when the transaction commits.
CREATE FUNCTION jobq._register_database()
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_register_database';
COMMENT ON FUNCTION jobq._register_database IS
'Internal: registers this database with the launcher. CREATE EXTENSION calls it.';

-- The owner of the schema could replace the functions in it. So the schema must belong to a
-- superuser.
DO $do$
DECLARE
	schema_owner name;
BEGIN
	SELECT r.rolname INTO schema_owner
		FROM pg_namespace n JOIN pg_roles r ON r.oid = n.nspowner
		WHERE n.nspname = 'jobq' AND NOT r.rolsuper AND r.rolname <> current_user;
	IF FOUND THEN
		RAISE EXCEPTION 'schema "jobq" belongs to role "%", which is not a superuser', schema_owner
			USING ERRCODE = 'insufficient_privilege',
				HINT = 'Drop the schema or give it to a superuser, '
					'then create the extension again.';
	END IF;
END
$do$;

REVOKE ALL ON SCHEMA jobq FROM PUBLIC;
REVOKE ALL ON ALL TABLES IN SCHEMA jobq FROM PUBLIC;
REVOKE ALL ON ALL SEQUENCES IN SCHEMA jobq FROM PUBLIC;
REVOKE ALL ON ALL ROUTINES IN SCHEMA jobq FROM PUBLIC;

GRANT USAGE ON SCHEMA jobq TO pg_monitor;
GRANT SELECT ON jobq.queues, jobq.jobs, jobq.dependencies, jobq.groups, jobq.biggest_groups,
	jobq.blocked_groups, jobq.handlers, jobq.workers, jobq.dead_letters, jobq.schedules,
	jobq.schedule_runs, jobq.steps, jobq.signals, jobq.grants TO pg_monitor;
GRANT EXECUTE ON FUNCTION jobq.clock, jobq.job, jobq.list_jobs, jobq.search, jobq.list_errors,
	jobq.list_groups, jobq.metrics, jobq.queue_metrics, jobq.database_metrics, jobq.queue_rates,
	jobq.queue_flow, jobq.events, jobq.explain_job, jobq.job_reasons, jobq.queue_reasons,
	jobq.problems, jobq.outbox_metrics TO pg_monitor;
-- The views call these functions with the privileges of the current user.
GRANT EXECUTE ON FUNCTION jobq._may_read, jobq._may_see, jobq._queue_counts, jobq._joining,
	jobq._lease_end, jobq._handler_progress, jobq._long_backlogs, jobq._lease_counts TO pg_monitor;

-- An index and views call these functions for every role. The first one reads nothing, and the
-- second one only says what the role itself may do.
GRANT EXECUTE ON FUNCTION jobq.error_kind, jobq._queue_privileges TO PUBLIC;

SELECT jobq._register_database();
