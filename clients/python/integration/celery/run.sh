#!/bin/bash
# Tests jobq as a Celery broker, using real workers and the examples in doc/frameworks/celery.md.
# Arguments are passed to pytest. The last line of output is "N passed, N failed".
#
# Pass --oldest as the first argument to use the Celery version in requirements-oldest.txt.
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../../../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. clients/python/integration/celery/install.sh

if [ "${1:-}" = --oldest ]; then
	shift
	oldest=$CLIENTS_DIR/celery-oldest
	install_venv "$oldest" clients/python/integration/celery/requirements-oldest.txt || exit 1
	PYTHONPATH+=:$(echo "$oldest"/lib/*/site-packages)
fi

jobq_start fsync=off max_connections=200
# One test restarts the server.
export -f as_pg jobq_restart jobq_stop jobq_up jobq_launch jobq_die
export JOBQ_BIN JOBQ_DATA JOBQ_TMP JOBQ_OS_USER

run_pytest "$celery_python" clients/python/integration/celery "$@"
