-- Members of pg_monitor can also read jobs with functions. But an update does not give them the
-- payloads, errors and keys if the administrator has revoked the view jobs from them.
DO $do$
BEGIN
	IF has_table_privilege('pg_monitor', 'jobq.jobs', 'SELECT') THEN
		GRANT EXECUTE ON FUNCTION jobq.job, jobq.explain_job, jobq.job_reasons, jobq.list_jobs,
			jobq.list_errors, jobq.search TO pg_monitor;
	END IF;
END
$do$;

-- An index and views call these functions for every role. The first one reads nothing, and the
-- second one only says what the role itself may do.
GRANT EXECUTE ON FUNCTION jobq.error_kind, jobq._queue_privileges TO PUBLIC;
