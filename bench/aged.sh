#!/bin/bash
# Measures administration in an aged installation: 5 million finished, 100,000 recovered, 1 million
# waiting and 100,000 dead jobs, 100,000 groups, 100,000 schedules and 500 queues.
#
#	bash bench/aged.sh            takes about ten minutes and 4 GB of disk space
#	SCALE=10 bash bench/aged.sh   a tenth of that size
#
# It runs the dashboard's statements, the Python library's management calls, the queries in the
# operations guides, and a query on each view. The exit status is 1 if a dashboard statement exceeds
# the dashboard's timeout, or if a call about one small queue reads more than three times as many
# buffers as it does at SCALE=1.
#
# The server has default settings, plus pg_stat_statements to count the buffers.
set -euo pipefail
CDPATH='' cd "$(dirname "$0")/.."
bash scripts/install-deps.sh demo venv
. scripts/lib/server.sh
. scripts/lib/packages.sh
JOBQ_PRELOAD=jobq,pg_stat_statements jobq_start pg_stat_statements.track_planning=on

build()
{
	echo "building the $1 installation" >&2
	createdb --owner ops "$1"
	psql -Xq -v ON_ERROR_STOP=1 -v scale="$2" -o /dev/null -f bench/aged/build.sql "$1"
}

jobq_sql 'CREATE ROLE ops LOGIN; CREATE EXTENSION pg_stat_statements'
build young 1
build aged "${SCALE:-100}"
install_venv "$CLIENTS_DIR/demo" examples/demo/requirements.txt
PYTHONPATH=clients/python/src:test/docs "$CLIENTS_DIR/demo/bin/python" -B bench/aged/measure.py
