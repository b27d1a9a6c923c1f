#!/bin/bash
# Measures what jobq costs transactions that don't use it. Counts the server's CPU instructions per
# pgbench transaction, first without jobq, and then with jobq preloaded and installed.
#
#	bash bench/overhead.sh
#
# The difference is far too small to time, so the server runs under callgrind. Only pgbench's own
# sessions count. Subtracting a short run from a long one removes the cost of connecting.
set -euo pipefail

SHORT=100 # transactions
LONG=1100
WORKLOADS=({tpcb-like,select-only}/{simple,prepared})

CDPATH='' cd "$(dirname "$0")/.."
bash scripts/install-deps.sh demo
. scripts/lib/server.sh
. bench/lib.sh
command -v valgrind >/dev/null || jobq_die 'valgrind is not installed'

# Shows pgbench's output only if it fails.
run_pgbench()
{
	pgbench "$@" >"$JOBQ_TMP/pgbench.log" 2>&1 || jobq_die "$(cat "$JOBQ_TMP/pgbench.log")"
}

# Restarts the server under callgrind. Waiting for the client and flushing statistics depend on
# timing, so they are not counted.
restart_under_callgrind()
{
	local data=$JOBQ_DATA
	jobq_stop
	JOBQ_DATA=$data
	as_pg valgrind --tool=callgrind --callgrind-out-file="$JOBQ_TMP/counts.%p" \
		--toggle-collect={PostgresMain,secure_read,pgstat_report_stat} \
		"$JOBQ_BIN/postgres" -D "$data" -c log_disconnections=on -c log_line_prefix='%a %p ' \
		>"$JOBQ_TMP/valgrind.log" 2>&1 &
	until sql -c 'SELECT 1' >/dev/null 2>&1; do
		kill -0 $! 2>/dev/null || jobq_die "could not start the server: $(tail -5 "$JOBQ_TMP/valgrind.log")"
		sleep 1
	done
}

# instructions APPLICATION_NAME: prints the total for the sessions with this name.
instructions()
{
	awk -v name="$1" -v dir="$JOBQ_TMP" '$1 == name && /disconnection/ { print dir "/counts." $2 }' \
		"$JOBQ_TMP/valgrind.log" | xargs cat | awk '/^totals: / { n += $2 } END { printf "%.0f\n", n }'
}

# count LIBRARY: prints "WORKLOAD|INSTRUCTIONS" for each workload. LIBRARY is jobq, or empty.
count()
{
	local workload n
	note "counting with shared_preload_libraries = '$1'"
	JOBQ_PRELOAD=$1 jobq_start autovacuum=off fsync=off
	run_pgbench -i
	[ -z "$1" ] || sql -c 'CREATE EXTENSION jobq' -c "SELECT jobq.create_queue('q')" >/dev/null
	restart_under_callgrind
	for workload in "${WORKLOADS[@]}"; do
		# The first run loads the catalog pages into shared buffers.
		for n in 1 $SHORT $LONG; do
			PGAPPNAME=$workload/$n run_pgbench -n -b "${workload%/*}" -M "${workload#*/}" -t "$n" \
				--random-seed=1
		done
	done
	jobq_stop smart
	wait # for valgrind to write its files
	for workload in "${WORKLOADS[@]}"; do
		n=$(($(instructions "$workload/$LONG") - $(instructions "$workload/$SHORT")))
		echo "$workload|$((n / (LONG - SHORT)))"
	done
}

jobq_build
count '' >"$JOBQ_TMP/without"
count jobq >"$JOBQ_TMP/with"
paste -d'|' "$JOBQ_TMP/without" "$JOBQ_TMP/with" | awk -F'|' '
	BEGIN { print "instructions per transaction|without jobq|with jobq|overhead" }
	{ printf "%s|%d|%d|%+.2f%%\n", $1, $2, $4, 100 * ($4 / $2 - 1) }' | table
