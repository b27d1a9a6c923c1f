#!/bin/bash
# Compares jobq's worker libraries with other job queues, and writes doc/internals/comparison.md
# with its plots.
#
#	bash bench/peers.sh [PEER...]            start a new comparison
#	bash bench/peers.sh --resume [PEER...]   run only the measurements that are missing or failed
#	bash bench/peers.sh --report             regenerate the page from the saved results
#
# The peers are graphile-worker, pg-boss, bullmq, insert, procrastinate, pgmq, django and river. By
# default, all of them are measured. They are installed outside the checkout, and take turns with
# jobq on the same temporary server.
#
# Environment:
#	PARTS="single rate groups limits django snapshot delayed slow"
#	RUNS=3       runs per measurement; the last three parts always run once
#	SECS=2       base duration of a measurement; some parts use a multiple
#	MINUTES=35   stop repeating measurements after this long; raise it along with RUNS or SECS
#	DELAYED=1000000
#	             maximum number of delayed jobs in the part "delayed"
#	PEERS_DIR    where the peers are installed (default: ~/.cache/jobq-peers)
#	RESULTS      where results are saved after each measurement (default: $PEERS_DIR/results.json);
#	             a new comparison keeps the previous file as a numbered backup
#	OUT=DIR      output directory for the page and its plots (default: doc/internals)
set -euo pipefail

mode=new
case ${1:-} in
	--resume | --report) mode=${1#--}; shift ;;
	-*) echo 'usage: peers.sh [--resume | --report] [PEER...]' >&2; exit 2 ;;
esac
export SECS=${SECS:-2} RUNS=${RUNS:-3} MINUTES=${MINUTES:-35} DELAYED=${DELAYED:-1000000}
export PARTS=${PARTS:-single rate groups limits django snapshot delayed slow}
export PEERS=${*:-graphile-worker pg-boss bullmq insert procrastinate pgmq django river}
export PYTHONDONTWRITEBYTECODE=1

cd "$(dirname "$0")/.."
. bench/peers/paths.sh
python=$PEERS_DIR/python/bin/python
results=${RESULTS:-$PEERS_DIR/results.json}
out=${OUT:-doc/internals}
mkdir -p "$out"
[ "$mode" != report ] || exec "$python" bench/peers/report.py "$results" "$out"

bash scripts/install-deps.sh demo
bash bench/peers/install.sh
. bench/peers/paths.sh # again, because Redis's library directory exists only after installation
. scripts/lib/server.sh
[ -e "$PEERS_DIR/python.done" ] || jobq_die "the measurements need Python's packages; see $PEERS_DIR/python.log"

# One Go program contains both River and this checkout's library.
if [ -e "$PEERS_DIR/go.done" ]; then
	cp bench/peers/go/*.go "$PEERS_DIR/go/"
	(cd "$PEERS_DIR/go" && go mod edit -require=jobq@v0.0.0 -replace=jobq="$JOBQ_SRC/clients/go" && go build -o peers .) ||
		jobq_die 'the programs in Go do not compile'
fi

leave()
{
	local rc=$?
	trap '' INT TERM HUP
	[ -z "${REDIS_PID:-}" ] || kill "$REDIS_PID" 2>/dev/null || true
	jobq_cleanup || true
	exit "$rc"
}

jobq_tmp
trap leave EXIT
[ "$(stat -f -c %T "$JOBQ_TMP")" != tmpfs ] ||
	jobq_die "$JOBQ_TMP is in memory, where flushes cost nothing; set JOBQ_TMP_PARENT to a directory on disk"
settings=(shared_buffers=2GB max_wal_size=8GB synchronous_commit=on max_connections=300)
jobq_start "${settings[@]}"
POSTGRES_PID=$(head -1 "$JOBQ_DATA/postmaster.pid")
export POSTGRES_PID PEERS_SOCKET=$JOBQ_TMP/redis REDIS_PID='' REDIS_CLI=''

# BullMQ recommends an append-only file and no eviction. measure.py sets appendfsync for each run.
if [ -e "$PEERS_DIR/redis.done" ]; then
	mkdir "$PEERS_SOCKET"
	"${redis_program[@]}" "$REDIS/bin/redis-server" --port 0 --unixsocket "$PEERS_SOCKET/redis" --dir "$PEERS_SOCKET" --save '' \
		--appendonly yes --maxmemory-policy noeviction >"$JOBQ_TMP/redis.log" &
	REDIS_PID=$!
	REDIS_CLI="${redis_program[*]} $REDIS/bin/redis-cli -e -s $PEERS_SOCKET/redis"
fi

if [ "$mode" = new ]; then
	: >"$PEERS_DIR/last-errors.log"
	[ ! -e "$results" ] || mv --backup=numbered "$results" "$results.old"
fi
"$python" bench/peers/measure.py "$results"
"$python" bench/peers/report.py "$results" "$out"
