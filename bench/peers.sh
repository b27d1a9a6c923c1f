#!/bin/bash
# Compares jobq's worker libraries with other job queues, and writes doc/internals/comparison.md
# with its plots.
#
#	bash bench/peers.sh [PEER...]
#
# The peers, all of them when none is named: graphile-worker pg-boss bullmq procrastinate pgmq river. Each is installed by its
# package name into a directory outside of the checkout, and runs in turns with jobq on the same private server.
#
# A whole run takes some 40 minutes, after the installation. SECS=4 gives steadier numbers, in an hour.
#
# Environment:
#	RUNS=3       rounds of the parts "single", "rate", "groups" and "limits"; the median counts
#	SECS=2       length of a measurement; three times that with slow commits, six times with an old snapshot
#	PARTS="single rate groups limits snapshot delayed slow"
#	             PARTS=slow takes five minutes, and replaces only its own section of the page
#	DELAYED=1000000
#	             delayed jobs in the part "delayed", at most
#	PEERS_DIR    where the peers are installed; by default in the user's cache
#	OUT=DIR      output directory for the page and its plots (default: doc/internals)
set -euo pipefail

export SECS=${SECS:-2} RUNS=${RUNS:-3} PARTS=${PARTS:-single rate groups limits snapshot delayed slow} DELAYED=${DELAYED:-1000000}
export PEERS=${*:-graphile-worker pg-boss bullmq procrastinate pgmq river}

cd "$(dirname "$0")/.."
out=$(realpath "${OUT:-doc/internals}")
bash scripts/install-deps.sh demo
bash bench/peers/install.sh
. bench/peers/paths.sh
. scripts/lib/server.sh
[ -e "$PEERS_DIR/python.done" ] || jobq_die "the measurements need Python's packages; see $PEERS_DIR/python.log"

# The programs in Go are one, of the peers' module and the library of this checkout.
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
settings=(shared_buffers=2GB max_wal_size=8GB synchronous_commit=on max_connections=300)
jobq_start "${settings[@]}"
POSTGRES_PID=$(head -1 "$JOBQ_DATA/postmaster.pid")
export POSTGRES_PID PEERS_SOCKET=$JOBQ_TMP/redis REDIS_PID='' REDIS_CLI=''

# What BullMQ advises for production: an append-only file that is flushed once a second, and no eviction.
if [ -e "$PEERS_DIR/redis.done" ]; then
	mkdir "$PEERS_SOCKET"
	"${redis_program[@]}" "$REDIS/bin/redis-server" --port 0 --unixsocket "$PEERS_SOCKET/redis" --dir "$PEERS_SOCKET" --save '' \
		--appendonly yes --appendfsync everysec --maxmemory-policy noeviction >"$JOBQ_TMP/redis.log" &
	REDIS_PID=$!
	REDIS_CLI="${redis_program[*]} $REDIS/bin/redis-cli -s $PEERS_SOCKET/redis"
fi

python=$PEERS_DIR/python/bin/python
export PYTHONDONTWRITEBYTECODE=1 PGDATABASE=postgres
: >"$PEERS_DIR/last-errors.log"
"$python" bench/peers/measure.py "$PEERS_DIR/results.json"
"$python" bench/peers/report.py "$PEERS_DIR/results.json" "$out"
