#!/bin/bash
# Runs Celery with jobq as its broker: real workers, and the examples of doc/celery.md. The arguments
# are those of pytest. The last line is "N passed, N failed".
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. test/lib/server.sh
. test/celery/install.sh

jobq_start fsync=off max_connections=200
# One test restarts the server.
export -f as_pg jobq_restart jobq_stop jobq_up jobq_die
export JOBQ_BIN JOBQ_DATA JOBQ_TMP JOBQ_OS_USER

"$celery_python" -m pytest -q -rfE --tb=short -p no:cacheprovider --basetemp="$JOBQ_TMP/pytest" \
	test/celery "$@" | tee "$JOBQ_TMP/log"
status=${PIPESTATUS[0]}
passed=$(tail -n 1 "$JOBQ_TMP/log" | grep -oP '\d+(?= passed)')
echo "${passed:-0} passed, $(grep -cE '^(FAILED|ERROR) ' "$JOBQ_TMP/log") failed"
exit "$status"
