#!/bin/bash
# Measure the per-job cost of a large, mostly idle fleet of workers.
#
#	bash bench/fleet.sh [WORKERS [JOBS_PER_SECOND [SECONDS]]]   SQL calls (defaults: 200, 20, 60)
#	bash bench/fleet.sh wakeups [WORKERS...]   wake-ups and start latency (default: 60 and 500)
set -euo pipefail

CDPATH='' cd "$(dirname "$0")/.."
bash scripts/install-deps.sh node
. scripts/lib/server.sh
. bench/lib.sh

# Starts a new server for $1 workers. Further arguments are settings.
start()
{
	jobq_stop immediate
	jobq_start fsync=off max_connections=$((2 * $1 + 20)) "${@:2}"
	sql -c 'CREATE EXTENSION jobq' -c "SELECT jobq.create_queue('q')" >/dev/null
}

jobq_build
bash clients/conformance/install.sh node "$JOBQ_TMP/modules/jobq-client"
export NODE_PATH=$JOBQ_TMP/modules:$JOBQ_TMP/modules/jobq-client/node_modules
if [ "${1:-}" = wakeups ]; then
	shift
	[ $# -gt 0 ] || set -- 60 500
	echo 'jobs|client|workers|wake-ups per start|median delay (ms)|max delay (ms)' >"$JOBQ_TMP/results"
	for workers; do
		for kind in dequeue library; do
			# Connection checks wake each session once a second, which would only add noise.
			start "$workers" client_connection_check_interval=0
			node bench/wakeups.js $kind "$workers" >>"$JOBQ_TMP/results"
		done
	done
	table <"$JOBQ_TMP/results"
else
	start "${1:-200}"
	node bench/fleet.js "${1:-200}" "${2:-20}" "${3:-60}" | table
fi
