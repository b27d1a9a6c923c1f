#!/bin/bash
# Compares a private server with the reference model. README.md explains it, and --help lists the
# options. --soak, as the first argument, makes 200,000 calls with random seeds and faults. The last
# line is "N passed, N failed".
set -eu
here=$(CDPATH='' cd "$(dirname "$0")" && pwd)
. "$here/../../scripts/lib/server.sh"

[ "${1:-}" != --soak ] || set -- --seed random --faults --calls 200000 "${@:2}"

jobq_start fsync=off full_page_writes=off jit=off autovacuum=off shared_buffers=16MB \
	max_connections=10 lock_timeout=5s plan_cache_mode=force_generic_plan \
	client_min_messages=error log_min_messages=log jobq.test=on jobq.max_queues=16 \
	jobq.event_buffer=2048 jobq.scheduler_idle_timeout=1d jobq.max_commands=0
cp -R "$here" "$JOBQ_TMP/reference" # the server's user may not be able to read the checkout
as_pg env PGDATA="$JOBQ_DATA" PYTHONHASHSEED=0 "$PYTHON" "$JOBQ_TMP/reference/machine.py" "$@"
