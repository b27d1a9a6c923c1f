#!/bin/bash
# Compares jobq's worker libraries with other job queues, and writes doc/internals/comparison.md,
# its plot and bench/peers/results.md.
#
#	bash bench/peers.sh [PEER...]            start a new comparison
#	bash bench/peers.sh --resume [PEER...]   run only the measurements that are missing or failed
#	bash bench/peers.sh --report             regenerate the pages from the saved results
#
# The peers are graphile-worker, pg-boss, bullmq, dbos, procrastinate, pgmq, celery, dramatiq,
# taskiq, saq, arq, pgqueuer, django-tasks-db, river, and bare (SQL without a queue). By default,
# all of them are measured. They are installed outside the checkout, and take turns with jobq on the
# same temporary server. To measure jobq alone, name it as the only peer.
#
# Environment:
#	PARTS="headline local cloud single requests burst rate latency groups snapshot slow"
#	             headline is the summary, local and cloud run the workloads below, and the others
#	             run no-op jobs
#	WORKLOADS="wait idle insert progress steps children payload transaction query
#	           web gather web-order noop order"
#	LANGUAGES="node python asyncio django go"
#	PAIRS=5      pairs of runs for each row of the summary
#	HEADLINE_SECS=10   duration of each of those runs
#	RUNS=3       runs of the main measurements; the others run once
#	REPEAT=all   repeat every measurement, not only the main ones
#	SECS=2       base duration of a measurement; some parts use a multiple
#	SNAPSHOT_SECS=120  duration of the long transaction
#	MINUTES=75   stop repeating measurements after this long; raise it along with RUNS or SECS
#	PEERS_DIR    where the peers are installed (default: ~/.cache/jobq-peers)
#	RESULTS      where results are saved after each measurement (default: $PEERS_DIR/results.json);
#	             a new comparison keeps the previous file as a numbered backup
#	OUT=DIR      write the pages and the plot under this directory instead of the checkout
set -euo pipefail

mode=new
case ${1:-} in
	--resume | --report) mode=${1#--}; shift ;;
	-*) echo 'usage: peers.sh [--resume | --report] [PEER...]' >&2; exit 2 ;;
esac
export SECS=${SECS:-2} RUNS=${RUNS:-3} MINUTES=${MINUTES:-75} PEERS=$*
export PAIRS=${PAIRS:-5} HEADLINE_SECS=${HEADLINE_SECS:-10} SNAPSHOT_SECS=${SNAPSHOT_SECS:-120}
export PYTHONDONTWRITEBYTECODE=1

CDPATH='' cd "$(dirname "$0")/.."
. bench/peers/paths.sh
python=$PEERS_DIR/python/bin/python
results=${RESULTS:-$PEERS_DIR/results.json}
out=${OUT:-.}
[ "$mode" != report ] || exec "$python" bench/peers/report.py "$results" "$out"

bash scripts/install-deps.sh demo libraries
bash bench/peers/install.sh
# Reload the paths, because Redis's library directory exists only after installation.
. bench/peers/paths.sh
. scripts/lib/server.sh
[ -e "$PEERS_DIR/python.done" ] || jobq_die "could not install the Python packages; see $PEERS_DIR/python.log"

# One Go program contains both River and this checkout's library.
if [ -e "$PEERS_DIR/go.done" ]; then
	cp bench/peers/go/*.go "$PEERS_DIR/go/"
	(cd "$PEERS_DIR/go" && go mod edit -require=jobq@v0.0.0 -replace=jobq="$JOBQ_SRC/clients/go" && go build -o peers .) ||
		jobq_die 'could not compile the Go programs'
fi

leave()
{
	local rc=$?
	trap '' INT TERM HUP
	[ -z "${REDIS_PID:-}" ] || kill "$REDIS_PID" 2>/dev/null || true
	[ -z "${PROXY_PID:-}" ] || kill "$PROXY_PID" 2>/dev/null || true
	jobq_cleanup || true
	exit "$rc"
}

free_port()
{
	"$python" -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])'
}

jobq_tmp
trap leave EXIT
[ "$(stat -f -c %T "$JOBQ_TMP")" != tmpfs ] ||
	jobq_die "$JOBQ_TMP is in memory, where flushes cost nothing; set JOBQ_TMP_PARENT to a directory on disk"
settings=(shared_buffers=2GB max_wal_size=8GB synchronous_commit=on max_connections=300)
jobq_start "${settings[@]}"

# The workloads connect over TCP, which other users can reach too, so both servers get a password.
PGPASSWORD=$("$python" -c 'import secrets; print(secrets.token_hex())')
psql -Xq <<<"ALTER ROLE postgres PASSWORD '$PGPASSWORD'"
printf '%s\n' 'local all all trust' 'host all all 127.0.0.1/32 scram-sha-256' >"$JOBQ_DATA/pg_hba.conf"
PGPORT=$(free_port)
jobq_configure "$JOBQ_DATA" listen_addresses=127.0.0.1 port="$PGPORT"
jobq_restart fast
POSTGRES_PID=$(head -1 "$JOBQ_DATA/postmaster.pid")
REDIS_PORT=$(free_port)
PROXY_PORT=$(free_port)
export PGPASSWORD POSTGRES_PID PROXY_PORT REDIS_PORT REDIS_SOCKET=$JOBQ_TMP/redis/socket REDIS_PID=''

# BullMQ recommends an append-only file and no eviction. peers.py sets appendfsync for each run.
if [ -e "$PEERS_DIR/redis.done" ]; then
	mkdir "$JOBQ_TMP/redis"
	"${redis_program[@]}" "$REDIS/bin/redis-server" - --bind 127.0.0.1 --port "$REDIS_PORT" \
		--unixsocket "$REDIS_SOCKET" --dir "$JOBQ_TMP/redis" --save '' --appendonly yes \
		--maxmemory-policy noeviction <<<"requirepass $PGPASSWORD" >"$JOBQ_TMP/redis.log" &
	REDIS_PID=$!
fi
if [ -e "$PEERS_DIR/toxiproxy.done" ]; then
	# With one thread, the proxy takes less CPU time away from the queues.
	GOMAXPROCS=1 "$PEERS_DIR/toxiproxy/server" -host 127.0.0.1 -port "$PROXY_PORT" \
		>"$JOBQ_TMP/toxiproxy.log" 2>&1 &
	PROXY_PID=$!
fi

mkdir -p "$(dirname "$results")"
if [ "$mode" = new ]; then
	: >"$PEERS_DIR/last-errors.log"
	[ ! -e "$results" ] || mv --backup=numbered "$results" "$results.old"
fi
"$python" bench/peers/measure.py "$results"
"$python" bench/peers/report.py "$results" "$out"
