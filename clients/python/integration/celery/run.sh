#!/bin/bash
# Runs Celery with jobq as its broker: real workers, and the examples of doc/celery.md. The arguments
# are those of pytest. The last line is "N passed, N failed".
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/../../../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. clients/python/integration/celery/install.sh

jobq_start fsync=off max_connections=200
# One test restarts the server.
export -f as_pg jobq_restart jobq_stop jobq_up jobq_launch jobq_die
export JOBQ_BIN JOBQ_DATA JOBQ_TMP JOBQ_OS_USER

run_pytest "$celery_python" clients/python/integration/celery "$@"
