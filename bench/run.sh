#!/bin/bash
# Benchmark jobq against its baselines, in alternating runs on a temporary server. The sections are
# described in bench/README.md.
#
#	bash bench/run.sh [SECTION...]
#
# Sections (default: all):
#	enqueue enqueue_many drain life one_by_one many_workers snapshot claim latency waiters
#	one_transaction queues limits
#	group_enqueue groups group_claim group_cycles group_fair parallel commit_locks
#	slow_workers slow_variants slow_tenants slow_control slow_enqueue slow_wide slow_lock_table
#	slow_after slow_burst slow_node
#
# Environment:
#	RUNS=5             number of runs or pairs of runs; the median is reported
#	SECS=10            duration of a timed run
#	SNAPSHOT_SECS=120  duration of a run with an old snapshot
#	LOCK_SECS=2        duration of a commit_locks run; LOCK_CASES=regex selects the cases
#	OUT=file           also write the tables to this file
#	PROFILE=1          profile the server with perf during the pgbench runs; see also
#	                   PROFILE_DIR=. and PROFILE_SECS=5
#	BACKLOG=500000     jobs for drain
#	ONES=200000        jobs for one_by_one
#	MILLION=1000000    delayed and finished jobs for claim
#	ROUNDS=2000        samples for latency
#	IDLE_SECS=20       duration of waiters
#	IN_ONE=20000       dequeues for one_transaction
#	GROUP_JOBS=100000  jobs for groups and parallel
#
# Exits with status 1 if any result misses its target.
set -euo pipefail

RUNS=${RUNS:-5}
SECS=${SECS:-10}
SNAPSHOT_SECS=${SNAPSHOT_SECS:-120}
BACKLOG=${BACKLOG:-500000}
ONES=${ONES:-200000}
MILLION=${MILLION:-1000000}
ROUNDS=${ROUNDS:-2000}
IDLE_SECS=${IDLE_SECS:-20}
IN_ONE=${IN_ONE:-20000}
GROUP_JOBS=${GROUP_JOBS:-100000}
profile=${PROFILE:-}
unset PROFILE # PGXS would treat it as compiler flags
PROFILE_DIR=$(realpath "${PROFILE_DIR:-.}")
[ -z "${OUT:-}" ] || OUT=$(realpath "$OUT")
sections=(enqueue enqueue_many drain life one_by_one many_workers snapshot claim latency waiters one_transaction queues limits
	group_enqueue groups group_claim group_cycles group_fair parallel commit_locks
	slow_workers slow_variants slow_tenants slow_control slow_enqueue slow_wide slow_lock_table slow_after slow_burst slow_node)
chosen=("${@:-all}")
[ "${chosen[*]}" != all ] || chosen=("${sections[@]}")

CDPATH='' cd "$(dirname "$0")/.."
bash scripts/install-deps.sh demo
. scripts/lib/server.sh
. bench/lib.sh
. bench/sections.sh
. bench/group_sections.sh
. bench/lock_sections.sh
. bench/slow_sections.sh

for s in "${chosen[@]}"; do
	declare -F "section_$s" >/dev/null || jobq_die "unrecognized section $s; choose from: ${sections[*]}"
done
if [ -n "$profile" ] && ! perf record -q -e cpu-clock -o /dev/null -- true >/dev/null 2>&1; then
	jobq_die 'PROFILE=1 needs a working perf'
fi

leave()
{
	local rc=$? pid
	trap '' INT TERM HUP
	for pid in $(jobs -p); do
		kill -TERM "$pid" 2>/dev/null || true
	done
	jobq_cleanup || true
	exit "$rc"
}

jobq_tmp
trap leave EXIT
WORK=$JOBQ_TMP/bench
mkdir -p "$WORK"

# Use the settings in bench/README.md, with enough connections for 128 workers.
jobq_start shared_buffers=2GB max_wal_size=8GB synchronous_commit=on max_connections=150
export PGDATABASE=bench
system_pg=$(jobq_pg_config) # our private installation doesn't include libpq
gcc -O2 -Wall -I"$("$system_pg" --includedir)" "$BENCH/waiters.c" -o "$WORK/waiters" -L"$("$system_pg" --libdir)" -lpq

for s in "${chosen[@]}"; do
	"section_$s"
done

{
	cpu=$(LC_ALL=C lscpu | sed -n 's/^Model name: *//p')
	echo "$(sql -d postgres -c 'SELECT version()' | cut -d' ' -f1,2), $(nproc) CPUs ($cpu), median of $RUNS runs, $(date -u +%Y-%m-%d)"
	echo
	print_results
} | tee "$WORK/table"
[ -z "${OUT:-}" ] || cp "$WORK/table" "$OUT"
[ "$short" = 0 ]
