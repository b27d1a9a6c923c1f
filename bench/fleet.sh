#!/bin/bash
# Counts the calls that a lightly loaded fleet of Node.js workers sends for each job.
#
#	bash bench/fleet.sh [WORKERS [JOBS_PER_SECOND [SECONDS]]]      by default 200, 20 and 60
set -euo pipefail

workers=${1:-200}
cd "$(dirname "$0")/.."
bash scripts/install-deps.sh node
. scripts/lib/server.sh
. bench/lib.sh

jobq_start fsync=off max_connections=$((2 * workers + 20))
bash clients/conformance/install.sh node "$JOBQ_TMP/node"
sql -c 'CREATE EXTENSION jobq' -c "SELECT jobq.create_queue('q')" >/dev/null
NODE_PATH=$JOBQ_TMP/node/node_modules node bench/fleet.js "$workers" "${2:-20}" "${3:-60}" | table
