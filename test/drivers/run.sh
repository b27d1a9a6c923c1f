#!/bin/bash
# Tests five database drivers, both directly and through PgBouncer in transaction mode. Each driver
# runs its example worker from examples/workers. psycopg and JDBC send explicit parameter types, so
# they also run steps.txt. Missing dependencies are installed automatically. The last line of output
# is "N passed, N failed".
#
#	bash test/drivers/run.sh              all drivers
#	bash test/drivers/run.sh python go    selected drivers: python, node, go, java, c
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
exec </dev/null
unset PYTHONDONTWRITEBYTECODE # let Python cache psycopg's bytecode

langs=("$@")
[ $# -gt 0 ] || langs=(python node go java c)
here=$PWD/test/drivers
workers=$PWD/examples/workers

. scripts/lib/checks.sh
bash scripts/install-deps.sh drivers || exit 1
. scripts/lib/server.sh
. scripts/lib/packages.sh
jdbc=$CLIENTS_DIR/jdbc/postgresql.jar

out=
cleanup()
{
	[ ! -s "$out/pooler.pid" ] || kill "$(cat "$out/pooler.pid")" 2>/dev/null
	jobq_cleanup
}

# build LANG: installs the pinned version of the driver, and compiles the test programs into $out.
build()
{
	local conf
	case $1 in
		python) install_venv "$CLIENTS_DIR/psycopg" "$here/python/requirements.txt" ;;
		node) install_npm "$CLIENTS_DIR/pg" "$here/node" ;;
		go)
			(cd "$here/go" && go build -o "$out/worker-go" "$workers/worker.go")
			;;
		java)
			install_jar "$jdbc" "$here/java/driver.lock" &&
				javac -J-XX:TieredStopAtLevel=1 -Xlint:all -Werror -cp "$jdbc" -d "$out/java" \
					"$here/java/Steps.java" "$workers/Worker.java"
			;;
		c)
			# Use the system's pg_config, because the test installation has no libpq headers.
			conf=$(jobq_pg_config)
			gcc -std=gnu2x -Wall -Wextra -Werror -O1 -o "$out/worker-c" "$workers/worker.c" \
				-I"$("$conf" --includedir)" -L"$("$conf" --libdir)" -lpq
			;;
		*) false ;;
	esac
}

# program LANG NAME: stores the program's command line in cmd. Fails if LANG has no such program.
program()
{
	case $1-$2 in
		python-steps) cmd=("$CLIENTS_DIR/psycopg/bin/python" "$here/python/steps.py") ;;
		python-*) cmd=("$CLIENTS_DIR/psycopg/bin/python" "$workers/$2.py") ;;
		java-*) cmd=(java -XX:TieredStopAtLevel=1 -cp "$jdbc:$out/java" "${2^}") ;;
		node-worker) cmd=(env NODE_PATH="$CLIENTS_DIR/pg/node_modules" node "$workers/worker.js") ;;
		*-worker) cmd=("$out/worker-$1") ;;
		*) return 1 ;;
	esac
}

# client MODE COMMAND...: execs COMMAND with the connection settings for MODE. Call in a subshell.
client()
{
	local mode=$1 port=$server_port pooled=0
	shift
	[ "$mode" = direct ] || port=$pooler_port pooled=1
	exec env PGHOST=127.0.0.1 PGPORT="$port" PGUSER=postgres PGPASSWORD="$password" \
		PGDATABASE="$db" JOBQ_POOLED=$pooled "$@"
}

sql()
{
	PGDATABASE=$db jobq_sql "$1"
}

# Opens three pooled server connections. With only two, the two clients might never switch sessions.
fill_pool()
{
	local pids=()
	for _ in 1 2 3; do
		(client pooled psql -X -q -A -t -c 'SELECT pg_sleep(0.5)') >/dev/null &
		pids+=($!)
	done
	wait "${pids[@]}"
}

# run_steps LANG MODE: runs steps.txt, and checks that every step reported a result, in order.
run_steps()
{
	local log=$out/$db.log rc=0 wanted
	program "$1" steps || return 0
	(client "$2" timeout --foreground --kill-after=5 300 "${cmd[@]}" "$out/steps.txt") >"$log" 2>&1 || rc=$?
	cat "$log"
	wanted=$(sed -nE 's/^(call|do( direct)?) //p' "$out/steps.txt")
	[ "$(sed -nE 's/^(not )?ok [0-9]+ - //; T; s/ # SKIP.*//; p' "$log")" = "$wanted" ] || rc=1
	[ "$rc" = 0 ] || result 1 "$1, $2: all steps run and the program exits with 0 (got $rc)"
}

# answers TEXT QUERY: succeeds if the query's output is TEXT.
answers()
{
	[ "$(sql "$2")" = "$1" ]
}

# eventually COMMAND...: repeats the command until it succeeds, for at most a minute.
eventually()
{
	local end=$((SECONDS + 60))
	until "$@"; do
		[ $SECONDS -lt $end ] || return 1
		sleep 0.2
	done
}

# has_ended PID...: succeeds if at least one of the processes has exited.
has_ended()
{
	local pid
	for pid; do kill -0 "$pid" 2>/dev/null || return 0; done
	return 1
}

# Enqueues twenty ordinary emails, one that always fails, and a slow one. The first attempt to send
# to "slow" or "late" blocks until that address is inserted into the gate table.
set_up_mails()
{
	sql "CREATE TABLE mail_sent (address text NOT NULL);
	CREATE TABLE gate (address text);
	CREATE SEQUENCE slow;
	CREATE SEQUENCE late;
	CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
		IF nextval(NEW.address) = 1 THEN
			WHILE NEW.address NOT IN (TABLE gate) LOOP PERFORM pg_sleep(0.05); END LOOP;
		END IF;
		RETURN NEW;
	END';
	CREATE TRIGGER hold BEFORE INSERT ON mail_sent FOR EACH ROW
		WHEN (NEW.address IN ('slow', 'late')) EXECUTE FUNCTION hold();
	SELECT jobq.create_queue('mail', lease => '10 min', backoff => 'fixed', backoff_base => '0');
	SELECT jobq.enqueue('mail', '{\"to\": \"slow\"}', priority => 1);
	SELECT jobq.enqueue('mail', '{\"address\": 5}', max_attempts => 2);
	SELECT jobq.enqueue('mail', jsonb_build_object('to', n || '@example.org'))
		FROM generate_series(1, 20) n" >/dev/null
}

# run_workers LANG MODE: tests two concurrent instances of the example worker.
run_workers()
{
	local what="$1, $2, worker" log=$out/$db.log pids=() pid rc before=$failed
	local mails="FROM jobq.jobs WHERE queue = 'mail'"
	local open="SELECT count(*) $mails AND state NOT IN ('completed', 'dead')"
	set_up_mails || { result 1 "$what: the test queue can be created"; return; }
	program "$1" worker
	: >"$log"
	# --kill-after must be generous, because its timer also starts when timeout forwards the SIGTERM
	# that we send below.
	for _ in 1 2; do
		client "$2" timeout --foreground --kill-after=120 300 "${cmd[@]}" mail >>"$log" 2>&1 &
		pids+=($!)
	done
	eventually answers '1|t' "SELECT ($open), is_called FROM slow" &&
		sql "SELECT jobq.end_leases(worker) $mails AND state = 'active'" >/dev/null &&
		eventually answers 0 "$open"
	result $? "$what: all jobs finish"
	answers 21 "SELECT count(*) $mails AND result ->> 'sent' = payload ->> 'to'"
	result $? "$what: results are stored"
	answers '2|t' "SELECT attempt, length(last_error) > 3 FROM jobq.dead_letters
		WHERE payload ? 'address'"
	result $? "$what: a failing job becomes dead after its last attempt, with its error stored"
	answers 2 'SELECT last_value FROM slow'
	result $? "$what: the other worker retries a job whose lease was revoked"
	sql "INSERT INTO gate VALUES ('slow')"
	eventually grep -q lost "$log"
	result $? "$what: a lost lease is logged"

	sql "SELECT jobq.enqueue('mail', '{\"to\": \"late\"}')" >/dev/null
	eventually answers t 'SELECT is_called FROM late'
	kill -TERM "${pids[@]}"
	# Wait for the idle worker to exit. By then, the busy worker has received the signal too.
	eventually has_ended "${pids[@]}"
	sql "INSERT INTO gate VALUES ('late')"
	for pid in "${pids[@]}"; do
		wait "$pid"
		rc=$?
		# The JVM exits with status 143 after SIGTERM, even if it shut down cleanly.
		[ "$1" != java ] || [ $rc != 143 ] || rc=0
		[ $rc = 0 ] || { echo "# exit status $rc"; break; }
	done
	result $rc "$what: exits cleanly on SIGTERM"
	answers '1|0' "SELECT count(*), ($open) FROM mail_sent WHERE address = 'late'"
	result $? "$what: finishes its running job before exiting"
	answers '22|22' 'SELECT count(*), count(DISTINCT address) FROM mail_sent'
	result $? "$what: each job's write commits exactly once"
	[ "$failed" = "$before" ] || sed 's/^/# /' "$log"
}

run_first_job()
{
	local rc=0
	sql "SELECT jobq.create_queue('mail')" >/dev/null
	sql "SELECT jobq.enqueue('mail', '{\"to\": \"ada@example.org\"}')" >/dev/null
	program python first_job
	[ "$(client direct timeout --foreground 120 "${cmd[@]}" 2>&1)" = 'send a mail to ada@example.org' ] || rc=1
	[ "$(sql "SELECT state FROM jobq.jobs WHERE queue = 'mail'")" = completed ] || rc=1
	result $rc 'python: the first_job example completes its job'
	sql "SELECT jobq.drop_queue('mail')" >/dev/null
}

# run_driver LANG MODE: runs all tests for one driver in a new database.
run_driver()
{
	local db=client_$1_$2
	if ! { jobq_sql "CREATE DATABASE $db" && sql 'CREATE EXTENSION jobq'; }; then
		result 1 "$1, $2: the test database can be created"
		return
	fi
	[ "$2" = direct ] || fill_pool
	[ "$1 $2" != 'python direct' ] || run_first_job
	run_steps "$1" "$2"
	run_workers "$1" "$2"
	check "$1, $2: verify() finds no problems" \
		diff /dev/null <(sql 'SELECT * FROM jobq.verify()' 2>&1)
}

# Prints steps.txt, plus a generated step for each public function that it doesn't call. Generated
# steps bind every argument to check that the driver's types resolve, but don't run the function.
all_steps()
{
	cat "$here/steps.txt"
	client direct psql -X -A -t -v ON_ERROR_STOP=1 -f "$here/other_steps.sql" \
		-v called="$(grep '^	sql ' "$here/steps.txt" | grep -o 'jobq\.[a-z_]*(' | tr -d '\n')"
}

pooler_answers()
{
	(client pooled psql -X -q -c 'SELECT 1') >/dev/null 2>&1
}

jobq_tmp
trap cleanup EXIT
out=$JOBQ_TMP/clients
mkdir "$out"

read -r server_port pooler_port < <("$PYTHON" -c '
import socket
s = [socket.socket(), socket.socket()]
for x in s: x.bind(("127.0.0.1", 0))
print(*[x.getsockname()[1] for x in s])')
password=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
# Some drivers don't support Unix sockets, so listen on the loopback address and require a password.
jobq_start fsync=off max_connections=150 max_worker_processes=40 password_encryption=scram-sha-256
jobq_sql "ALTER ROLE postgres PASSWORD '$password'" || exit 1
printf 'local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n' >"$JOBQ_DATA/pg_hba.conf"
printf "listen_addresses = '127.0.0.1'\nport = %s\n" "$server_port" >>"$JOBQ_DATA/postgresql.conf"
export PGPORT=$server_port
jobq_restart fast

printf '"postgres" "%s"\n' "$password" >"$out/users"
chmod 600 "$out/users"
# Use round robin, so that each transaction gets the least recently used server connection.
jobq_start_pooler "$out" "$pooler_port" "host=$PGHOST port=$server_port user=postgres" \
	default_pool_size=4 server_round_robin=1
db=postgres
eventually pooler_answers || { cat "$out/pooler.log"; jobq_die 'PgBouncer did not start'; }

sql 'CREATE EXTENSION jobq'
(all_steps) >"$out/steps.txt" || jobq_die 'could not generate the steps'

# The tests spend most of their time waiting, so run them in parallel.
for lang in "${langs[@]}"; do
	if build "$lang"; then
		for mode in direct pooled; do
			run_driver "$lang" $mode >"$out/$lang-$mode.out" 2>&1 &
		done
	else
		result 1 "$lang: the driver installs and the test programs build"
	fi
done
wait
for file in "$out"/*.out; do
	echo "# $(basename "$file" .out)"
	cat "$file"
	passed=$((passed + $(grep -c '^ok ' "$file")))
	failed=$((failed + $(grep -c '^not ok ' "$file")))
done
crashes=$(grep -aE 'was terminated by signal|TRAP:|PANIC:' "$JOBQ_TMP/server.log")
check 'the server did not crash' [ -z "$crashes" ]

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
