\echo Use "ALTER EXTENSION jobq UPDATE" to load this file. \quit
-- Update script for the mock next version, following the rules in src/sql/README.md.
SET LOCAL search_path TO pg_catalog, pg_temp;
SET LOCAL lock_timeout TO '5s'; -- workers would queue up behind our lock requests
SELECT jobq_internal.begin_update();

CREATE FUNCTION jobq.is_old()
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_is_old';
REVOKE ALL ON FUNCTION jobq.is_old FROM PUBLIC;
GRANT EXECUTE ON FUNCTION jobq.is_old TO pg_database_owner WITH GRANT OPTION;
GRANT EXECUTE ON FUNCTION jobq.is_old TO PUBLIC;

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

-- Append to the signatures of once() and enqueue() without changing their OIDs.
DO $do$
DECLARE
	target regproc;
	signature text;
BEGIN
	FOR target, signature IN VALUES
		('jobq.once', $$(key text, ttl interval DEFAULT '30 days', hint text DEFAULT NULL)
			RETURNS TABLE (first boolean, result jsonb, added int)$$),
		('jobq.enqueue', format('(%s, label text DEFAULT NULL) RETURNS bigint',
			pg_get_function_arguments('jobq.enqueue'::regproc)))
	LOOP
		EXECUTE format('CREATE FUNCTION jobq_internal.new_form %s LANGUAGE plpgsql AS %L',
			signature, 'BEGIN END');
		UPDATE pg_proc f
		SET pronargs = n.pronargs, pronargdefaults = n.pronargdefaults,
			proargdefaults = n.proargdefaults, proargtypes = n.proargtypes,
			proallargtypes = n.proallargtypes, proargmodes = n.proargmodes,
			proargnames = n.proargnames
		FROM pg_proc n
		WHERE f.oid = target AND n.oid = to_regproc('jobq_internal.new_form');
		DROP FUNCTION jobq_internal.new_form;
	END LOOP;
END
$do$;
COMMENT ON FUNCTION jobq.once IS 'It has one more argument, and one more column.';

ALTER TYPE jobq.delivery ADD ATTRIBUTE added int;
