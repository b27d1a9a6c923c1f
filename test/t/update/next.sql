-- The mock next version's additions to the install script, inserted before end.sql.

CREATE FUNCTION jobq.is_old()
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_is_old';

CREATE OR REPLACE VIEW jobq.schedule_runs WITH (security_barrier) AS
SELECT r.schedule, r.instant AS scheduled_at, r.outcome, r.job_id, r.at, r.detail,
	coalesce((SELECT o.state FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id),
		(SELECT j.state FROM jobq.job(r.job_id) j)) AS job_state,
	(SELECT o.error FROM jobq_internal.last_outcome o WHERE o.negated_id = -r.job_id) AS job_error,
	s.queue, NULL::timestamptz AS started_at, NULL::interval AS duration, NULL::jsonb AS result,
	NULL::text AS warning, NULL::text AS command, s.cron
FROM jobq_internal.schedule_run r
	JOIN jobq_internal.schedule s ON s.name = r.schedule
WHERE jobq_internal.may_read(s.queue_id);

CREATE INDEX dead_letter_name ON jobq_internal.dead_letter (name);

DROP FUNCTION jobq.once;
CREATE FUNCTION jobq.once(key text, ttl interval DEFAULT '30 days', hint text DEFAULT NULL)
	RETURNS TABLE (first boolean, result jsonb, added int)
	LANGUAGE C ROWS 1 AS 'MODULE_PATHNAME', 'jobq_once';
COMMENT ON FUNCTION jobq.once IS 'It has one more argument, and one more column.';

ALTER TYPE jobq.delivery ADD ATTRIBUTE added int;
