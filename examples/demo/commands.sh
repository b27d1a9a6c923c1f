#!/bin/bash
# Demo of SQL commands, which the server runs itself. One schedule purges expired rows, another runs
# VACUUM, and a third fails. Meanwhile a backfill commits in batches. We terminate its process
# partway through, then verify that its retry updated every row exactly once.
#
#	bash examples/demo/commands.sh
#
# The demo cleans up after itself, except for any packages it had to install, and exits with status
# 0 if all checks pass.
set -euo pipefail

CDPATH='' cd "$(dirname "$0")/../.."
bash scripts/install-deps.sh demo
. scripts/lib/server.sh
. examples/demo/lib.sh

# Print the SQL, and then run it.
show()
{
	printf '%s\n' "$1"
	psql -Xq -P pager=off -P footer=off -v ON_ERROR_STOP=1 -c "$1"
}

demo_server max_connections=20

psql -Xq -v ON_ERROR_STOP=1 <<'SQL'
CREATE TABLE sessions AS
	SELECT now() + n * interval '5 ms' AS expires FROM generate_series(1, 1000) n;
CREATE TABLE users (id int PRIMARY KEY, writes int NOT NULL DEFAULT 0);
INSERT INTO users SELECT generate_series(1, 5000);
CREATE TABLE backfill_position AS SELECT 0 AS last_id;
CREATE SEQUENCE stops;

CREATE PROCEDURE backfill() LANGUAGE plpgsql AS $$
DECLARE
	done int := (SELECT last_id FROM backfill_position);
BEGIN
	WHILE done < 5000 LOOP
		UPDATE users SET writes = writes + 1 WHERE id > done AND id <= done + 1000;
		UPDATE backfill_position SET last_id = done + 1000 RETURNING last_id INTO done;
		-- The first attempt hangs in its third batch, until the demo terminates it.
		IF nextval('stops') = 3 THEN
			PERFORM pg_sleep(3600);
		END IF;
		COMMIT;
		RAISE NOTICE 'done up to %', done;
	END LOOP;
END $$;
SQL

say 'one statement schedules any SQL'
show "SELECT jobq.schedule_sql('purge', 'every 1 seconds', 'DELETE FROM sessions WHERE expires < now()');"
show "SELECT jobq.schedule_sql('vacuum', 'every 2 seconds', 'VACUUM sessions');"
show "SELECT jobq.schedule_sql('typo', 'every 3 seconds', 'ANALYZE sesions');"

say 'a backfill runs once, followed by a REINDEX'
show "SELECT jobq.enqueue_sql('REINDEX TABLE CONCURRENTLY users',
  after => ARRAY[jobq.enqueue_sql('CALL backfill()', name => 'backfill', max_attempts => 3)]);"
hanging="FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
wait_until "SELECT count(*) = 1 $hanging"
show "SELECT state, attempt, progress FROM jobq.jobs WHERE name = 'backfill';"

say 'terminating the backfill; its retry resumes at the third batch'
jobq_sql "SELECT pg_terminate_backend(pid) $hanging" >/dev/null
reindexed="SELECT count(*) FROM jobq.commands WHERE command ~ '^REINDEX' AND state = 'completed'"
wait_until "SELECT ($reindexed) = 1"
show "SELECT l.attempt, line FROM jobq.jobs, jobq.job_log(job_id) l WHERE name = 'backfill';"

say 'what the schedules did'
wait_until "SELECT NOT EXISTS (TABLE sessions) AND count(DISTINCT schedule) = 3
	FROM jobq.schedule_runs WHERE job_state IN ('completed', 'dead')"
show 'SELECT schedule, started_at::time(0), duration, job_state, result
FROM jobq.schedule_runs ORDER BY scheduled_at, schedule LIMIT 12;'
show "SELECT message FROM jobq.problems() WHERE kind = 'dead_schedule';"

say 'results'
line 'sessions that the purges reported deleting' "$(jobq_sql "SELECT sum(substr(result #>> '{}', 8)::int)
	FROM jobq.jobs WHERE queue = 'sql.purge'")" 1000
line 'schedules that have completed a run' "$(jobq_sql "SELECT count(DISTINCT schedule)
	FROM jobq.schedule_runs WHERE job_state = 'completed'")" 2
line 'schedules reported as failing' \
	"$(jobq_sql "SELECT count(*) FROM jobq.problems() WHERE kind = 'dead_schedule'")" 1
line 'attempts of the backfill' "$(jobq_sql "SELECT attempt FROM jobq.jobs WHERE name = 'backfill'")" 2
line '  rows updated exactly once' "$(jobq_sql 'SELECT count(*) FROM users WHERE writes = 1')" 5000
line '  REINDEX completed afterward' "$(jobq_sql "$reindexed")" 1
line 'problems found by jobq.verify()' "$(jobq_sql 'SELECT count(*) FROM jobq.verify()')" 0
demo_verdict
