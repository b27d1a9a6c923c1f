#!/bin/bash
# Runs the import in doc/get-started/from-pg-cron.md against the real pg_cron, and interrupts it on
# either side of the commit that creates a schedule. The last line is "N passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. test/lib/blocks.sh

if [ ! -e "$("$(jobq_pg_config)" --sharedir)/extension/pg_cron.control" ]; then
	echo 'pg_cron is not installed'
	exit 77
fi

# The page's code blocks, in order.
LIST=1 PREPARE=2 CREATE=3 RUN=4 CLEAN_UP=5
ODD_DATABASE="it's a\\db"

# page BLOCK: runs one of those blocks in psql.
page()
{
	blocks doc/get-started/from-pg-cron.md number="$1" | psql -Xq -v ON_ERROR_STOP=1
}

# is DATABASE QUERY EXPECTED: compares the query's output with the expected text.
is()
{
	diff <(echo "$3") <(PGDATABASE=$1 jobq_sql "$2" 2>&1)
}

eventually()
{
	becomes is "$@" >/dev/null || is "$@"
}

# add_job NAME [DATABASE [ROLE [SCHEDULE [COMMAND]]]]: adds a job that is rarely due by default.
add_job()
{
	jobq_sql "SELECT FROM cron.schedule_in_database(\$\$$1\$\$, '${4:-0 3 29 2 *}',
		\$\$${5:-SELECT 1}\$\$, \$\$${2:-shop}\$\$, '${3:-reports}')" || exit 1
}

# is_active NAME IN_PG_CRON IN_JOBQ: checks where a job in the database "shop" is active.
is_active()
{
	is postgres "SELECT count(*) FROM cron.job WHERE jobname = '$1' AND active" "$2" &&
		is shop "SELECT count(*) FROM jobq.schedules WHERE name ~ '^$1' AND state = 'active'" "$3"
}

# Prints everything that the import could change.
snapshot()
{
	jobq_sql 'SELECT * FROM cron.job ORDER BY jobid'
	for database in postgres shop "$ODD_DATABASE"; do
		PGDATABASE=$database jobq_sql 'SELECT name, state, command, changed_at FROM jobq.schedules'
	done
}

jobq_tmp
JOBQ_PRELOAD=jobq,pg_cron jobq_start fsync=off max_worker_processes=16 \
	cron.host="$JOBQ_TMP/socket" cron.timezone=Asia/Tokyo
psql -Xq -v ON_ERROR_STOP=1 -v odd="$ODD_DATABASE" <<'SQL' || exit 1
CREATE EXTENSION pg_cron;
CREATE ROLE reports LOGIN;
CREATE ROLE billing LOGIN;
CREATE ROLE stranger LOGIN;
CREATE ROLE rotated LOGIN IN ROLE billing;
ALTER ROLE rotated SET role = billing;
CREATE DATABASE shop;
CREATE DATABASE bare;
CREATE DATABASE :"odd";
ALTER ROLE postgres SET search_path = public, pg_catalog;
ALTER ROLE reports SET search_path = public;
ALTER ROLE reports IN DATABASE shop SET search_path = "Sales", public;
\c shop
CREATE SCHEMA "Sales" AUTHORIZATION reports;
CREATE SCHEMA billing AUTHORIZATION billing;
CREATE TABLE "Sales".marks (who text);
ALTER TABLE "Sales".marks OWNER TO reports;
SQL
for database in postgres shop "$ODD_DATABASE"; do
	PGDATABASE=$database check "step 1 prepares $database" page $PREPARE
done
PGDATABASE=shop jobq_sql "GRANT USAGE ON SCHEMA jobq TO billing;
	GRANT EXECUTE ON FUNCTION jobq.create_queue TO billing;
	SELECT FROM jobq.create_queue('mail'), jobq.schedule('digest', '0 3 29 2 *', 'mail')"
PGDATABASE=bare jobq_sql "CREATE EXTENSION jobq; SELECT FROM jobq.create_queue('mail')"
jobq_sql 'CREATE DATABASE clone TEMPLATE bare'
PGDATABASE=bare jobq_sql 'DROP EXTENSION jobq'

add_job purge shop reports '0 3 29 2 *' "INSERT INTO marks VALUES (current_user || ' 100%')" # 1
add_job purge shop billing
add_job digest
add_job 'all*'
jobq_sql "SELECT FROM cron.schedule('0 3 29 2 *', 'VACUUM')" # 5
add_job inactive
jobq_sql 'SELECT FROM cron.alter_job(6, active := false)'
add_job odd "$ODD_DATABASE"
add_job rotated shop rotated
add_job bare bare
add_job denied shop stranger # 10
add_job typo shop reports '0 3 29 2 *' 'SELEC 1'
add_job trim postgres reports '0 3 29 2 *' 'DELETE FROM cron.job_run_details'
add_job remote
jobq_sql "UPDATE cron.job SET nodename = 'db2.invalid' WHERE jobname = 'remote'"
add_job clone clone
add_job running shop reports @reboot 'SELECT pg_sleep(3600)' # 15
add_job reboot shop reports @reboot

# A restart has pg_cron start a job without our waiting for the next minute.
jobq_restart
check 'pg_cron runs its jobs' eventually postgres \
	'SELECT status FROM cron.job_run_details ORDER BY jobid' $'running\nsucceeded'
jobq_sql "SELECT FROM cron.alter_job(15, schedule := '0 3 29 2 *')"

check 'step 1 lists the databases and roles' page $LIST
check 'the page shows the script' diff <(sed 1,3d tools/jobq-import-pg-cron.sql) \
	<(blocks doc/get-started/from-pg-cron.md number=$CREATE)
check 'step 2 creates the procedure' psql -Xq -v ON_ERROR_STOP=1 -f tools/jobq-import-pg-cron.sql
check 'step 3 runs it' page $RUN
check 'jobs are deactivated if they are imported, and otherwise have a reason' is postgres \
	"SELECT jobid, active, status, coalesce(r.schedule, reason)
	FROM cron.job LEFT JOIN cron_import.result r USING (jobid) ORDER BY jobid" \
	"1|f|imported|purge
2|f|imported|purge_2
3|f|imported|digest_3
4|f|imported|all*_4
5|f|imported|pg_cron_5
6|f|imported|inactive
7|f|imported|odd
8|f|imported|rotated
9|t|skipped|its database lacks the jobq extension
10|t|skipped|permission denied for schema jobq
11|t|skipped|syntax error at or near \"SELEC\"
12|t|skipped|its command uses pg_cron
13|t|skipped|it may run on another server, db2.invalid:5432
14|t|skipped|its database is a copy, and runs no jobs until you call jobq.adopt()
15|t|skipped|it is running, and deactivating it would cancel the run
16|t|skipped|invalid cron expression \"@reboot\": The shorthand \"@reboot\" is not recognized."
check "schedules have their job's role, state and search_path" is shop \
	'SELECT name, owner, state, search_path FROM jobq.schedules' \
	'all*_4|reports|active|"Sales", public
digest|postgres|active|
digest_3|reports|active|"Sales", public
inactive|reports|disabled|"Sales", public
purge|reports|active|"Sales", public
purge_2|billing|active|billing, public
rotated|billing|active|billing, public'
check "a job in pg_cron's own database is imported" is postgres \
	'SELECT name, command, missed FROM jobq.schedules' 'pg_cron_5|VACUUM|skip'
check 'a database name is quoted' is "$ODD_DATABASE" 'SELECT name FROM jobq.schedules' odd

# pg_cron ignores cron.timezone before 1.5.
zone=$(jobq_sql "SELECT CASE WHEN extversion < '1.5' THEN 'GMT' ELSE 'Asia/Tokyo' END
	FROM pg_extension WHERE extname = 'pg_cron'")
check "schedules keep pg_cron's time zone, $zone" is shop \
	"SELECT DISTINCT timezone, cron FROM jobq.schedules WHERE command <> ''" "$zone|0 3 29 2 *"
PGDATABASE=shop jobq_sql "SELECT FROM jobq.run_schedule('purge')"
check 'an imported command runs as its role' eventually shop 'TABLE "Sales".marks' 'reports 100%'

PGDATABASE=shop jobq_sql "SELECT FROM jobq.unschedule('digest_3'), jobq.pause_schedule('purge_2')"
before=$(snapshot)
check 'step 2 can be repeated' page $CREATE
check 'step 3 can be repeated' page $RUN
check 'the second import changes nothing' diff <(echo "$before") <(snapshot)

PGDATABASE=shop jobq_sql 'GRANT USAGE ON SCHEMA jobq TO stranger;
	GRANT EXECUTE ON FUNCTION jobq.create_queue TO stranger'
jobq_sql "SELECT FROM pg_stat_activity WHERE CASE WHEN query = 'SELECT pg_sleep(3600)'
	THEN pg_cancel_backend(pid) END"
check "pg_cron's run finishes" eventually postgres \
	'SELECT status FROM cron.job_run_details WHERE jobid = 15' failed
add_job $'two\nlines' # 17
page $RUN >/dev/null
check 'a skipped job is imported once its role has the grants' is_active denied 0 1
check 'a skipped job is imported once it has stopped running' is_active running 0 1
check 'a name that jobq rejects is replaced' is postgres \
	'SELECT schedule FROM cron_import.result WHERE jobid = 17' pg_cron_17
jobq_sql "SELECT FROM cron.unschedule(16)"

add_job stale # 18
jobq_sql "INSERT INTO cron.job_run_details (jobid, runid, status)
	VALUES (18, 1000, 'connecting'), (18, 1001, 'succeeded')"
add_job url shop reports '0 3 29 2 *' "SELECT 'https://example.org/cron.php'"
add_job today shop reports '0 3 29 2 *' 'SELECT current_date'
for days in sat-sun 6-0 1,5-0 fri-mon sun-sat 0-0 mon-fri 6-7; do
	add_job "days $days" shop reports "0 3 * 2 $days"
done
jobq_sql "ALTER ROLE reports SET TimeZone = 'America/Lima'"
page $RUN >/dev/null
check "only a job's latest run counts" is_active stale 0 1
check 'a URL is not a use of pg_cron' is_active url 0 1
check "current_date keeps its role's time zone" is shop \
	"SELECT command FROM jobq.schedules WHERE name = 'today'" \
	"SET TimeZone = 'America/Lima'; SELECT current_date"
check 'a range that pg_cron never ran is skipped' is postgres \
	"SELECT string_agg(jobname, ', ' ORDER BY jobid) FROM cron.job WHERE active AND jobid > 18" \
	'days sat-sun, days 6-0, days 1,5-0, days fri-mon'

# Hold the import just before and just after it commits the schedule. A sequence doesn't roll back,
# so only the first attempt stops.
jobq_sql "CREATE SEQUENCE stops;
	CREATE FUNCTION stop_once() RETURNS trigger LANGUAGE plpgsql AS \$\$
	BEGIN
		PERFORM pg_sleep(3600) WHERE nextval('stops') = 1;
		RETURN new;
	END \$\$;
	CREATE TRIGGER stop_once BEFORE UPDATE ON cron_import.result
		FOR EACH ROW WHEN (new.schedule ~ '^after') EXECUTE FUNCTION stop_once();
	ALTER FUNCTION dblink_exec(text, text) RENAME TO real_dblink_exec;
	CREATE FUNCTION dblink_exec(text, text) RETURNS text LANGUAGE sql AS \$\$
		SELECT pg_sleep(3600) FROM cron_import.result
		WHERE CASE WHEN status = 'switching' AND schedule ~ '^before' THEN nextval('stops') = 1 END;
		SELECT real_dblink_exec(\$1, \$2) \$\$" || exit 1
stopped="FROM pg_stat_activity WHERE wait_event = 'PgSleep'"

for moment in before after; do
	for fault in termination crash; do
		name=${moment}_$fault
		add_job "$name"
		jobq_sql 'ALTER SEQUENCE stops RESTART'
		page $RUN >/dev/null 2>&1 &
		client=$!
		check "$name: the import stops" eventually postgres "SELECT count(*) $stopped" 1
		check "$name: the job is not active in both" \
			is_active "$name" 0 "$([ $moment = after ] && echo 1 || echo 0)"
		if [ $fault = crash ]; then
			jobq_sql "SELECT FROM setval('stops', 2)" # commits, so the crash can't undo it
			jobq_restart immediate
		else
			jobq_sql "SELECT pg_terminate_backend(pid) $stopped" >/dev/null
		fi
		wait $client
		check "$name: the import finishes by itself" eventually postgres \
			"SELECT DISTINCT state FROM jobq.commands WHERE command ~ 'cron_import'" completed
		check "$name: the job is active in jobq only, and once" is_active "$name" 0 1
	done
done

# Settings under which a copy would run at other times. Older releases of pg_cron lack them.
add_job friday shop reports '0 3 29 2 5'
for setting in timezone=UTC+3 launch_active_jobs=off match_dom_and_dow=on; do
	name=cron.${setting%=*}
	[ -n "$(jobq_sql "SELECT name FROM pg_settings WHERE name = '$name'")" ] || continue
	jobq_sql "ALTER SYSTEM SET $name = '${setting#*=}'"
	jobq_restart
	page $RUN >/dev/null
	check "a job is skipped with cron.$setting" is postgres "SELECT active, strpos(reason, '$name') > 0
		FROM cron.job JOIN cron_import.result USING (jobid) WHERE jobname = 'friday'" 't|t'
	jobq_sql "ALTER SYSTEM RESET $name"
done

check 'step 4 removes the import' page $CLEAN_UP
check 'the schedules outlive it' is_active after_crash 0 1
check 'no process has crashed' diff /dev/null <(grep 'terminated by signal' "$JOBQ_TMP/server.log")
check 'jobq.verify() finds nothing' is shop 'SELECT count(*) FROM jobq.verify()' 0

echo "$passed passed, $failed failed"
((failed == 0))
