#!/bin/bash
# Count CPU instructions per job on the hot paths. Unlike timings, these counts are repeatable, so
# they show the cost of a change even on a noisy machine.
#
#	bash bench/instructions.sh [CHECKOUT [CHECKOUT]]
#	CASES=functions bash bench/instructions.sh   only the SQL functions
#	CASES=libraries bash bench/instructions.sh   only a job's full lifecycle in each library
#	CASES=groups bash bench/instructions.sh      ordered and parallel groups, 10,000 of each
#	CASES=first bash bench/instructions.sh       only the first statement on a new connection
#
# The default is to measure this checkout. Given two checkouts, we also print the percentage change
# from the first to the second. The columns are:
#
#	function   the C function and its callees
#	commit     the commit, including jobq's transaction callbacks
#	statement  all server work, from reading the statement through commit
#
# The SQL functions are measured in a single-user server under Valgrind, and their C entry points
# are the only jobq symbols we rely on. There is no scheduler in that mode, so every dequeue checks
# for due delayed jobs itself.
#
# The libraries are measured against a full server under Valgrind, using the programs in life/ to
# enqueue and run jobs one at a time. This captures the statements that the libraries actually send,
# both through PgBouncer (unprepared) and directly (prepared by the workers). A claim includes
# waiting for the job. These counts vary slightly with timing, and exclude background processes.
# shellcheck disable=SC2030,SC2031 # the subshell in count() deliberately has its own JOBQ_TMP
set -euo pipefail

CALLS=50 # measured calls per case
WARM=10  # warm-up calls, not measured
LIVES=20 # measured calls per library case; these are much slower

[ $# -gt 0 ] || set -- "$(dirname "$0")/.."
[ $# -le 2 ] || { echo 'usage: instructions.sh [CHECKOUT [CHECKOUT]]' >&2; exit 2; }
mapfile -t checkouts < <(realpath "$@")

CDPATH='' cd "$(dirname "$0")/.."
CASES=${CASES:-functions libraries first}
bash scripts/install-deps.sh demo
[[ $CASES != *libraries* ]] || bash scripts/install-deps.sh libraries
. scripts/lib/server.sh
. bench/lib.sh
command -v valgrind >/dev/null || jobq_die 'valgrind is not installed'

# Each case is NAME|C FUNCTION|JOBS PER CALL|STATEMENT, where <n> stands for the iteration number.
# The "taken" table is preloaded with 100 leased jobs per row.
cases=(
	"enqueue|jobq_enqueue|1|SELECT jobq.enqueue('q', '$PAYLOAD')"
	"enqueue_many, 100|jobq_enqueue_many|100|SELECT count(*) FROM jobq.enqueue_many('q', (SELECT list FROM payloads WHERE n = 100))"
	"dequeue|jobq_dequeue|1|SELECT count(*) FROM jobq.dequeue('q')"
	"dequeue, 100|jobq_dequeue|100|SELECT count(*) FROM jobq.dequeue('q', 100)"
	"extend|jobq_extend|1|SELECT jobq.extend(ids[<n>], tokens[<n>]) FROM taken WHERE n = 0"
	"extend_many, 100|jobq_extend_many|100|SELECT count(*) FROM taken, jobq.extend_many(ids, tokens) WHERE n = <n>"
	"complete|jobq_complete|1|SELECT jobq.complete(ids[<n>], tokens[<n>]) FROM taken WHERE n = 0"
	"complete_many, 100|jobq_complete_many|100|SELECT count(*) FROM taken, jobq.complete_many(ids, tokens) WHERE n = <n>"
	"19 kB: enqueue|jobq_enqueue|1|SELECT jobq.enqueue('large', '<large>')"
	"19 kB: dequeue|jobq_dequeue|1|INSERT INTO taken SELECT -<n>, ARRAY[job_id], ARRAY[token] FROM jobq.dequeue('large')"
	"19 kB: complete|jobq_complete|1|SELECT jobq.complete(ids[1], tokens[1]) FROM taken WHERE n = -<n>"
	"key: enqueue|jobq_enqueue|1|SELECT jobq.enqueue('keyed', '$PAYLOAD', unique_key => 'k<n>')"
	"key: dequeue|jobq_dequeue|1|INSERT INTO taken SELECT -100 - <n>, ARRAY[job_id], ARRAY[token] FROM jobq.dequeue('keyed')"
	"key: complete|jobq_complete|1|SELECT jobq.complete(ids[1], tokens[1]) FROM taken WHERE n = -100 - <n>"
	"history: enqueue_many, 100|jobq_enqueue_many|100|SELECT count(*) FROM jobq.enqueue_many('kept', (SELECT list FROM payloads WHERE n = 100))"
	"history: dequeue, 100|jobq_dequeue|100|INSERT INTO taken SELECT -200 - <n>, array_agg(job_id), array_agg(token) FROM jobq.dequeue('kept', 100)"
	"history: complete_many, 100|jobq_complete_many|100|SELECT count(*) FROM taken, jobq.complete_many(ids, tokens) WHERE n = -200 - <n>"
)

# Unlike queue q, these two queues retain completed jobs.
setup=(-c "SELECT jobq.create_queue(q, lease => '1 day') FROM unnest('{kept,large}'::text[]) q")
setup+=(-c "SELECT jobq.create_queue('keyed', lease => '1 day', keep_completed => '0')")
if [ "$CASES" = groups ]; then
	cases=()
	for kind in ordered parallel; do
		setup+=(-c "SELECT jobq.create_queue('$kind', lease => '1 day', keep_completed => '0',
			group_concurrency => CASE '$kind' WHEN 'parallel' THEN 3 END)"
			-c "SELECT count(jobq.enqueue('$kind', '$PAYLOAD', group_key => (n % 10000)::text)) FROM generate_series(1, 40000) n")
		keys="ARRAY(SELECT (<n> * 100 + n)::text FROM generate_series(1, 100) n)"
		for n in 1 100; do
			row="$((${#cases[@]} + 1))000 + <n>"
			cases+=(
				"$kind: enqueue_many, $n|jobq_enqueue_many|$n|SELECT count(*) FROM jobq.enqueue_many('$kind', (SELECT jsonb_path_query_array(list, '\$[0 to $((n - 1))]') FROM payloads WHERE n = 100), group_keys => ($keys)[1:$n])"
				"$kind: dequeue, $n|jobq_dequeue|$n|INSERT INTO taken SELECT $row, array_agg(job_id), array_agg(token) FROM jobq.dequeue('$kind', $n)"
				"$kind: complete_many, $n|jobq_complete_many|$n|SELECT count(*) FROM taken, jobq.complete_many(ids, tokens) WHERE n = $row"
			)
		done
	done
fi

# Print the single-user server's input, one statement per line. Callgrind dumps its counters at each
# pg_backend_pid() call, so the even-numbered dumps contain the measured calls.
statements()
{
	local c i
	for ((i = 0; i <= WARM + CALLS; i++)); do
		echo "INSERT INTO taken SELECT $i, array_agg(job_id), array_agg(token) FROM jobq.dequeue('q', 100)"
	done
	for c in "${cases[@]}"; do
		c=${c##*|}
		c=${c/<large>/$large}
		for ((i = 1; i <= WARM + CALLS; i++)); do
			[ $i != $((WARM + 1)) ] || echo 'SELECT pg_backend_pid()'
			echo "${c//<n>/$i}"
		done
		echo 'SELECT pg_backend_pid()'
	done
}

count_functions()
{
	jobq_start autovacuum=off fsync=off full_page_writes=off
	export PGDATABASE=bench
	data=$JOBQ_DATA
	fresh jobq
	sql -c 'CREATE TABLE taken (n int, ids bigint[], tokens bigint[])' "${setup[@]}" \
		-c "SELECT jobq.alter_queue('q', lease => '1 day')" \
		-c "SELECT count(*) FROM jobq.enqueue_many('q',
			(SELECT jsonb_agg(list -> 0) FROM payloads, generate_series(1, 20000) WHERE n = 100))" >/dev/null
	large=$(sql -f "$BENCH/life/large_payload.sql")
	settle bench
	jobq_stop

	# Fake a nearly frozen clock. Otherwise, jobq's periodic work would run more often on a slow
	# machine and inflate the counts.
	gcc -O2 -shared -fPIC -o "$JOBQ_TMP/clock.so" -x c - <<-'END'
		#include <sys/time.h>
		#include <time.h>
		int gettimeofday(struct timeval *restrict tv, void *restrict zone)
		{
			static long start, calls;
			if (start == 0)
				start = time(NULL);
			tv->tv_sec = start + ++calls / 1000000;
			tv->tv_usec = calls % 1000000;
			return 0;
		}
	END

	statements >"$JOBQ_TMP/statements"
	as_pg env LD_PRELOAD="$JOBQ_TMP/clock.so" valgrind --tool=callgrind --callgrind-out-file="$JOBQ_TMP/counts" \
		--compress-strings=no --dump-before=pg_backend_pid \
		postgres --single -D "$data" bench <"$JOBQ_TMP/statements" >"$JOBQ_TMP/single.log" 2>&1 ||
		{ tail -5 "$JOBQ_TMP/single.log" >&2; jobq_die 'the single-user server failed'; }
	! grep -m5 -E '(ERROR|FATAL|PANIC): |count = "0"' "$JOBQ_TMP/single.log" >&2 || jobq_die 'a statement failed or found no jobs'

	part=0
	for c in "${cases[@]}"; do
		IFS='|' read -r name symbol jobs _ <<<"$c"
		part=$((part + 2))
		# In Callgrind output, the line after "calls=" ends with the callee's inclusive cost.
		awk -v name="$name" -v symbol="$symbol" -v n=$((CALLS * jobs)) '
			/^cfn=/ { callee = substr($0, 5) }
			/^calls=/ { getline; inside[callee] += $NF }
			/^summary: / { all = $2 }
			END { printf "%s|%.1f|%.1f|%.1f\n", name, inside[symbol] / n, inside["CommitTransactionCommand"] / n, all / n }' "$JOBQ_TMP/counts.$part"
	done
}

# life NAME JOBS_PER_CALL COMMAND...: run a program from life/, and print its server-side cost. Each
# backend writes a Callgrind file with one dump per statement. For each kind of statement, we start
# counting after WARM statements of that kind have inserted tuples.
life()
{
	"${@:3}" >&2
	until [ "$(sql -c "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'")" = 1 ]; do sleep 0.1; done
	awk -v name="$1" -v n=$((LIVES * $2)) -v warm=$WARM '
		/^desc: Trigger: / { answered = /ReadyForQuery/; kind = ""; own = commit = wrote = 0 }
		/^summary: / { all = $2 }
		/^cfn=/ { callee = substr($0, 5) }
		/^calls=/ {
			getline
			if (callee == "CommitTransactionCommand") commit += $NF
			if (callee ~ /^heap_(multi_)?insert/) wrote = 1
			if (callee !~ /^jobq_(enqueue|dequeue_any|wait$|complete_many)/) next
			kind = callee ~ /enqueue/ ? "enqueue" : callee ~ /complete/ ? "completion" : "claim"
			own += $NF
		}
		function add(to) { owns[to] += own; commits[to] += commit; alls[to] += all }
		/^totals: / && answered && kind != "" {
			if (seen[kind] >= warm) { add(kind); add("whole job") }
			seen[kind] += wrote
		}
		END {
			split("enqueue,claim,completion,whole job", kinds, ",")
			for (i = 1; i <= 4; i++) {
				if (!(kinds[i] in alls)) exit 1
				printf "%s: %s|%.1f|%.1f|%.1f\n", name, kinds[i], owns[kinds[i]] / n, commits[kinds[i]] / n, alls[kinds[i]] / n
			}
		}' "$JOBQ_TMP"/life.* || jobq_die "$1 did not send all of the expected statements"
	rm "$JOBQ_TMP"/life.*
}

# pooled COMMAND...: run the command through a temporary PgBouncer. Use session pooling, so that
# each client stays on the backend it has warmed up.
pooled()
{
	local dir=$JOBQ_TMP/socket pid
	jobq_start_pooler "$dir" 6432 "host=$dir port=$PGPORT user=postgres" pool_mode=session
	timeout 60 sh -c 'until pg_isready -q -p 6432; do sleep 0.1; done' ||
		jobq_die "could not start PgBouncer: $(tail -n 1 "$dir/pooler.log")"
	pid=$(cat "$dir/pooler.pid")
	PGPORT=6432 "$@" || { kill "$pid"; return 1; }
	kill "$pid"
}

# Restart the server so that each backend writes its counts to life.PID, one dump per statement.
restart_under_valgrind()
{
	local data=$JOBQ_DATA
	jobq_stop
	JOBQ_DATA=$data
	as_pg valgrind --tool=callgrind --callgrind-out-file="$JOBQ_TMP/life.%p" --compress-strings=no --dump-line=no --combine-dumps=yes \
		--dump-before=ReadyForQuery "$JOBQ_BIN/postgres" -D "$data" >"$JOBQ_TMP/valgrind.log" 2>&1 &
	until pg_isready -q; do
		kill -0 $! 2>/dev/null || { tail -5 "$JOBQ_TMP/valgrind.log" >&2; jobq_die 'could not start the server'; }
		sleep 1
	done
}

# first NAME DATABASE ROLE STATEMENT: print the cost of running the statement on a new connection.
# We connect twice and measure the second time, when the shared caches are warm.
first()
{
	local pid
	sql -d "$2" -U "$3" -c "$4" >/dev/null
	pid=$(sql -d "$2" -U "$3" -c "$4" -c 'SELECT pg_backend_pid()' | tail -n 1)
	awk -v name="$1" '
		/^desc: Trigger: / { part++ }
		part != 2 { next }
		/^summary: / { all = $2 }
		/^cfn=/ { callee = substr($0, 5); sub(/^jobq_enqueue.*/, "enqueue", callee) }
		/^calls=/ { getline; inside[callee] += $NF }
		END { printf "first %s|%d|%d|%d\n", name, inside["enqueue"], inside["CommitTransactionCommand"], all }' "$JOBQ_TMP/life.$pid"
}

count_first()
{
	local n library="SELECT jobq._enqueue('q1', '{}', 'n', NULL)"
	export PGDATABASE=postgres
	jobq_start autovacuum=off fsync=off full_page_writes=off
	sql -c 'CREATE ROLE app LOGIN' -c 'CREATE TABLE t (id bigserial PRIMARY KEY, payload jsonb)'
	for n in 1 500; do
		sql -c "CREATE DATABASE queues_$n"
		sql -d queues_$n -c 'CREATE EXTENSION jobq' -c "SELECT jobq.create_queue('q' || n) FROM generate_series(1, $n) n" \
			-c "SELECT jobq.grant_queue('q1', 'app', '{enqueue}')" >/dev/null
	done
	restart_under_valgrind
	first 'INSERT' postgres postgres "INSERT INTO t (payload) VALUES ('{}') RETURNING id"
	first 'library enqueue' queues_1 postgres "$library"
	first 'library enqueue, 500 queues' queues_500 postgres "$library"
	first 'library enqueue, ordinary role' queues_1 app "$library"
	first 'SQL enqueue' queues_1 postgres "SELECT jobq.enqueue('q1', '{}')"
	first 'SQL enqueue, ordinary role' queues_1 app "SELECT jobq.enqueue('q1', '{}')"
	jobq_stop
	wait # for Valgrind to finish writing its output
}

count_libraries()
{
	local small=$BENCH/baselines/payload.json large=$JOBQ_TMP/large.json calls=$((WARM + LIVES))
	local node=(env "NODE_PATH=$JOBQ_TMP/node/node_modules" node "$BENCH/life/life.js" "$JOBQ_TMP/node")
	local python=("$JOBQ_TMP/python/python" "$BENCH/life/life.py")
	bash "$JOBQ_SRC"/*/conformance/install.sh node "$JOBQ_TMP/node"
	bash "$JOBQ_SRC"/*/conformance/install.sh python "$JOBQ_TMP/python"
	(. scripts/lib/packages.sh && cd "$JOBQ_SRC/clients/go" && go build -o "$JOBQ_TMP/go" "$BENCH/life/life.go")

	export PGDATABASE=postgres
	jobq_start autovacuum=off fsync=off full_page_writes=off
	sql -c 'CREATE EXTENSION jobq' -c "SELECT jobq.create_queue('q')" >/dev/null
	sql -f "$BENCH/life/large_payload.sql" >"$large"
	sql -f "$BENCH/life/large_text.sql" >"$large.text"
	restart_under_valgrind

	life 'Node.js' 1 pooled "${node[@]}" "$small" $calls 1
	life 'Python' 1 pooled "${python[@]}" "$small" $calls
	life 'Go' 1 pooled "$JOBQ_TMP/go" "$small" $calls
	life 'Node.js, one option' 1 pooled "${node[@]}" "$small" $calls 1 5
	life 'Node.js, direct' 1 "${node[@]}" "$small" $calls 1
	life 'Python, direct' 1 "${python[@]}" "$small" $calls
	life 'Go, direct' 1 "$JOBQ_TMP/go" "$small" $calls
	life 'Node.js, direct, 19 kB' 1 "${node[@]}" "$large" $calls 1
	life 'Node.js, direct, 19 kB of text' 1 "${node[@]}" "$large.text" $calls 1
	life 'Node.js, direct, batch of 200' 200 "${node[@]}" "$small" $calls 200
	jobq_stop
	wait # for Valgrind to finish writing its output
}

# Measure checkout $1 and print its table. Runs in a subshell with its own server.
count()
(
	unset JOBQ_BUILT
	. scripts/lib/server.sh
	JOBQ_SRC=$1
	jobq_tmp
	note "$1"
	echo 'instructions per job|function|commit|statement'
	[[ $CASES != *functions* && $CASES != groups ]] || count_functions
	[[ $CASES != *libraries* ]] || count_libraries
	[[ $CASES != *first* ]] || count_first
)

jobq_tmp
for dir in "${checkouts[@]}"; do
	count "$dir" >"$JOBQ_TMP/table"
	table <"$JOBQ_TMP/table"
	echo
	cat "$JOBQ_TMP/table" >>"$JOBQ_TMP/tables"
done
if [ $# = 2 ]; then
	awk -F'|' '
		NR == 1 { print "change (%)|function|commit|statement" }
		/^instructions/ { next }
		$1 in own { printf "%s|%+.2f|%+.2f|%+.2f\n", $1, own[$1] ? 100 * ($2 / own[$1] - 1) : 0, 100 * ($3 / commit[$1] - 1), 100 * ($4 / all[$1] - 1); next }
		{ own[$1] = $2; commit[$1] = $3; all[$1] = $4 }' "$JOBQ_TMP/tables" | table
fi
