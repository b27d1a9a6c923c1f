#!/bin/bash
# Tests the code in doc/frameworks/spring-boot.md in a Spring Boot application that uses JPA and a
# non-superuser role. The last line of output is "N passed, N failed".
#
#	bash test/docs/recipes/spring/run.sh [PAGE]
#
# To check that the tests catch a bug, pass a modified copy of the page as PAGE.
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../../../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. scripts/lib/packages.sh
. test/lib/blocks.sh

page=${1:-doc/frameworks/spring-boot.md}
here=$PWD/test/docs/recipes/spring
jars=$CLIENTS_DIR/spring
pid=

install_jars()
{
	mvn -B -q -C -f "$here/pom.xml" -Dmaven.repo.local="$jars/m2" -DoutputDirectory="$jars" \
		dependency:copy-dependencies && rm -r "$jars/m2"
}

# eventually COMMAND...: waits until the command succeeds.
eventually()
{
	local end=$((SECONDS + 60 * ${JOBQ_TIMEOUT_SCALE:-1}))
	until "$@"; do
		((SECONDS < end)) || return 1
		sleep 0.1
	done
}

is_true()
{
	[ "$(jobq_sql "$1")" = t ]
}

becomes()
{
	eventually is_true "$1" ||
		! jobq_sql "SELECT name, state, attempt, left(last_error, 80) FROM jobq.jobs LIMIT 20"
}

# logged COUNT TEXT: succeeds if the application has printed this line at least COUNT times.
logged()
{
	[ "$(grep -acxF "$2" "$app/log")" -ge "$1" ]
}

# booked ACCOUNT COUNT: succeeds if the account's amounts are exactly 1 to COUNT, in order.
booked()
{
	is_true "SELECT ARRAY(SELECT amounts FROM account_amounts WHERE account_id = $1 ORDER BY place)
		= ARRAY(SELECT generate_series(1, $2))"
}

# ends JOB CONDITION ACCOUNT COUNT: waits for the job to meet CONDITION, then checks the bookings.
ends()
{
	becomes "SELECT $2 FROM jobq.job($1)" && booked "$3" "$4"
}

post()
{
	curl -fsS --noproxy '*' -m 60 -X POST "http://127.0.0.1:$(<"$app/port")/$1"
}

# enqueue NAME ACCOUNT [ARGUMENTS]: creates the account and an ungrouped job, and prints the job ID.
enqueue()
{
	jobq_sql "INSERT INTO account VALUES ($2); SELECT jobq.enqueue('bookings',
		'{\"account\": $2, \"amount\": 1}', name => '$1' ${3:+, $3})"
}

# Five handlers exhaust the connection pool, leaving a sixth thread to claim any job whose lease
# expires. Auto-commit is off, so any call that the adapter makes outside a transaction is lost.
start_application()
{
	rm -f "$app/port"
	: >"$app/log"
	env -C "$app" java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "classes:$jars/*" \
		com.example.shop.Shop --server.address=127.0.0.1 --server.port=0 \
		--spring.datasource.{url="jdbc:postgresql://127.0.0.1:$PGPORT/shop",username=shop} \
		--spring.datasource.{password="$password",hikari.maximum-pool-size=5} \
		--spring.datasource.hikari.auto-commit=false --spring.jpa.open-in-view=true \
		--spring.lifecycle.timeout-per-shutdown-phase=5m \
		--jobq.queues=bookings,graveyard --jobq.threads=6 >>"$app/log" 2>&1 &
	pid=$!
	eventually test -s "$app/port" ||
		{ tail -60 "$app/log"; jobq_die 'the application did not start'; }
}

kill_application()
{
	[ -z "$pid" ] || { kill -KILL "$pid" && wait "$pid"; } 2>/dev/null
	pid=
}

install_once "$jars" "$(cat "$here/pom.xml")" install_jars ||
	jobq_die 'Maven could not install the dependencies'
jobq_tmp
trap 'kill_application; jobq_cleanup' EXIT
app=$JOBQ_TMP/shop
mkdir "$app"
blocks "$page" number=3 >"$app/Jobq.java"
blocks "$page" number=4 >"$app/JobqWorker.java"
{ cat "$here/Shop.java" && blocks "$page" number=2; } >"$app/Shop.java"
javac -J-XX:TieredStopAtLevel=1 -Xlint:all,-path,-classfile -Werror -parameters -proc:none \
	-cp "$jars/*" -d "$app/classes" "$app"/*.java "$here/Setups.java" || exit 1

# JDBC requires TCP. Allow TCP connections only for the application's role.
jobq_start fsync=off
password=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
port=$("$PYTHON" -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
jobq_sql "CREATE ROLE shop LOGIN PASSWORD '$password'" &&
	jobq_sql 'CREATE DATABASE shop OWNER shop' || exit 1
printf '%s\n' 'local all all trust' 'host shop shop 127.0.0.1/32 scram-sha-256' \
	>"$JOBQ_DATA/pg_hba.conf"
printf '%s\n' "listen_addresses = '127.0.0.1'" "port = $port" >>"$JOBQ_DATA/postgresql.conf"
export PGPORT=$port PGUSER=shop PGDATABASE=shop
jobq_restart
jobq_sql "CREATE EXTENSION jobq; $(blocks "$page" number=1)
	SELECT jobq.create_queue('graveyard'), jobq.create_queue('setups');
	SELECT jobq.alter_queue('bookings', lease => '5 s', dead_letter_queue => 'graveyard');
	CREATE TABLE account (id bigint PRIMARY KEY CHECK (id > 0));
	CREATE TABLE account_amounts (account_id bigint REFERENCES account, place int, amounts int);
	CREATE TABLE checked_at_commit (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)" >/dev/null ||
	exit 1
start_application

post 'deposit?account=10&commit=false' && post 'deposit?account=11&commit=true'
check 'a committed enqueue runs its job, with lazy loading' eventually booked 11 1
check 'a rolled-back enqueue leaves neither its job nor its entity' is_true \
	'SELECT sum(enqueued_total) = 1 AND (SELECT count(*) FROM account) = 1 FROM jobq.queues'

account=20
for trouble in 'checked ^java.io.IOException: no luck' 'fatal ^java.lang.StackOverflowError' \
	'rollbackOnly UnexpectedRollbackException' 'badFlush account_id_check' \
	'badCommit checked_at_commit' 'late ^taken away'; do
	account=$((account + 1))
	job=$(enqueue "${trouble%% *}" $account)
	check "${trouble%% *}: the writes are rolled back, and the job is retried" ends "$job" \
		"state = 'completed' AND attempt = 2 AND failures -> 0 ->> 'error' ~ '${trouble#* }'" \
		$account 1
done

touch "$app/hold-1"
job=$(enqueue stubborn 30)
eventually logged 1 'holds stubborn 1' && jobq_sql "SELECT jobq.cancel($job)" >/dev/null
check 'cancel interrupts the handler' eventually logged 1 "ignores the interrupt of job $job"
check 'cancel rolls back a handler that ignores the interrupt' \
	ends "$job" "state = 'cancelled'" 30 0
job=$(enqueue stubborn 31 "timeout => '3 s', max_attempts => 1")
check 'a timeout interrupts the handler' eventually logged 1 "ignores the interrupt of job $job"
check 'a timed-out handler is rolled back' ends "$job" "state = 'dead'" 31 0
unknown=$(enqueue unknown 32)
for left in "job_id = $unknown" "queue = 'graveyard'"; do
	check "the job with $left is released for lack of a handler" becomes "SELECT count(*) > 0
		FROM jobq.jobs j, jobq.explain_job(j.job_id) e WHERE j.$left AND e.message ~ 'no handler'"
done

job=$(enqueue locking 33)
eventually logged 1 'holds locking 1'
check "the handler's lock on its job does not block the heartbeat" becomes "SELECT count(*) > 0
	FROM pg_stat_activity WHERE state = 'idle' AND query ~ 'extend_many'
		AND query_start > '$(jobq_sql 'SELECT now()')'"
rm "$app/hold-1"
check 'a handler that locks its own job completes on the first attempt' \
	ends "$job" "state = 'completed' AND attempt = 1" 33 1

# Run five groups of 40 jobs. In each group, jobs 10, 20 and 30 block with uncommitted writes.
touch "$app"/hold-{10,20,30}
for account in 1 2 3 4 5; do
	post "enqueue?name=step&account=$account&jobs=40"
	check "group $account reaches job 10" eventually logged $account 'holds step 10'
done
kill_application
rm "$app/hold-10"
start_application
check 'after SIGKILL, the groups reach job 20' eventually logged 5 'holds step 20'
jobq_restart immediate
rm "$app/hold-20"
check 'after a server crash, the groups reach job 30' eventually logged 5 'holds step 30'
check 'leases are renewed while the pool is exhausted' becomes "SELECT count(*) = 5 FROM jobq.jobs
	WHERE name = 'step' AND state = 'active' AND attempt = 1
		AND now() > '$(jobq_sql "SELECT now() + '7 s'")'"
rm "$app/hold-30"
check 'all 200 grouped jobs complete' \
	becomes "SELECT count(*) = 0 FROM jobq.jobs WHERE name = 'step'
	AND state <> 'completed'"
for account in 1 2 3 4 5; do
	check "group $account commits each write exactly once and in order" booked $account 40
done

touch "$app/hold-1"
job=$(enqueue step 40)
eventually logged 1 'holds step 1' && kill "$pid"
check 'after SIGTERM, the worker stops claiming and keeps its lease' becomes "SELECT
	max(query_start) FILTER (WHERE query ~ 'extend_many') > '$(jobq_sql "SELECT now() + '3 s'")'
		AND count(*) FILTER (WHERE state = 'active' AND query ~ 'dequeue_any') = 0
	FROM pg_stat_activity WHERE pid <> pg_backend_pid()"
rm "$app/hold-1"
check 'a running job completes after SIGTERM' ends "$job" "state = 'completed' AND attempt = 1" 40 1
timeout 60 tail --pid="$pid" -s 0.1 -f /dev/null && pid=
result $? 'after SIGTERM, the application exits once its job completes'

timeout 120 java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$app/classes:$jars/*" \
	-Dspring.datasource.{url="jdbc:postgresql://127.0.0.1:$PGPORT/shop",username=shop} \
	-Dspring.datasource.{password="$password",hikari.auto-commit=false} \
	com.example.shop.Setups >>"$app/log" 2>&1
for line in 'list: runs' {empty,test}': rests' {Asynchronous,Separate,Isolated}': A handler runs' \
	{manager,listener,afterCommit}': The transaction has ended' 'beforeCommit: accepted'; do
	check "without JPA, $line" grep -aq "^$line" "$app/log"
done
check 'only the accepted enqueue creates a job' is_true \
	"SELECT array_agg(name) = '{beforeCommit}' FROM jobq.jobs WHERE queue = 'setups'"
check 'jobq.verify() finds nothing' is_true 'SELECT count(*) = 0 FROM jobq.verify()'

[ "$failed" = 0 ] || grep -av '^	' "$app/log" | tail -40
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
