-- Triggering, pausing and resuming a schedule, and preserving its owner.
\i sql/include/setup.sql
\pset null -
SET client_min_messages = warning;
SET timezone = 'UTC';
SELECT jobq.create_queue('reports'), jobq.create_queue('other');
CREATE ROLE regress_jobq_author;
CREATE ROLE regress_jobq_operator;
CREATE ROLE regress_jobq_reader;
SELECT jobq.grant_queue('reports', 'regress_jobq_author', '{manage}'),
	jobq.grant_queue('reports', 'regress_jobq_operator', '{manage}'),
	jobq.grant_queue('reports', 'regress_jobq_reader', '{consume}');
SET ROLE regress_jobq_author;
SELECT jobq.schedule('yearly', '0 0 1 1 *', 'reports', '{"kind": "year"}',
	job_name => 'report', priority => 7) > now() AS planned;
SELECT jobq.schedule('once', 'at 2100-01-01 00:00', 'reports') AS once;
RESET ROLE;
SELECT jobq.schedule('foreign', '0 0 1 1 *', 'other') > now() AS planned;
CREATE VIEW plan AS
	SELECT name, state, as_postgres(owner) AS owner, next_run_at > now() AS planned,
		last_job_id IS NOT NULL AS job, last_outcome, last_error
	FROM jobq.schedules ORDER BY name;

SET ROLE regress_jobq_operator;
SELECT jobq.run_schedule('yearly') AS job \gset
SELECT state, name, priority, payload, headers ->> 'schedule' AS schedule,
		(headers ->> 'scheduled_at')::timestamptz > now() - interval '1 min' AS now
	FROM jobq.jobs WHERE job_id = :job;
SELECT schedule, outcome, job_id = :job AS job, as_postgres(detail) AS detail FROM jobq.schedule_runs;
SELECT jobq.pause_schedule('yearly'), jobq.pause_schedule('yearly');
RESET ROLE;
SELECT * FROM plan;
-- run_schedule() works on a paused schedule.
SELECT jobq.run_schedule('yearly') > :job AS job;
SET ROLE regress_jobq_operator;
SELECT jobq.resume_schedule('yearly') > now() AS planned, jobq.resume_schedule('yearly') > now() AS again;
SELECT jobq.pause_schedule('once'), jobq.resume_schedule('once') = '2100-01-01 00:00+00' AS once;
RESET ROLE;
SELECT schedule, outcome, as_postgres(detail) AS detail FROM jobq.schedule_runs ORDER BY schedule, at;
SELECT * FROM plan;
-- Only a schedule's last 100 runs are kept.
SELECT count(DISTINCT jobq.run_schedule('yearly')) FROM generate_series(1, 120);
SELECT count(*), count(DISTINCT job_id) AS jobs FROM jobq.schedule_runs WHERE schedule = 'yearly';

-- These functions require the manage privilege, and report unreadable schedules as nonexistent.
SET ROLE regress_jobq_operator;
SELECT outcome(format('SELECT jobq.%s_schedule(%L)', call, name))
	FROM unnest('{run,pause,resume}'::text[]) call, unnest('{foreign,none}'::text[]) name;
SELECT outcome('SELECT jobq.run_schedule(NULL)');
RESET ROLE;
SET ROLE regress_jobq_reader;
SELECT outcome(format('SELECT jobq.%s_schedule(%L)', call, 'yearly')) FROM unnest('{run,pause,resume}'::text[]) call;
RESET ROLE;

SELECT jobq.unschedule(s) FROM unnest('{yearly,once,foreign}'::text[]) s;
SELECT jobq.drop_queue('reports', force => true), jobq.drop_queue('other', force => true);
SELECT * FROM jobq.verify();
DROP ROLE regress_jobq_author, regress_jobq_operator, regress_jobq_reader;
