#!/bin/bash
# Runs Celery with jobq as its broker: real workers, and the examples of doc/frameworks/celery.md. The
# arguments are those of pytest. The last line is "N passed, N failed".
#
# With --oldest as the first argument, it uses the Celery of requirements-oldest.txt.
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/../../../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. clients/python/integration/celery/install.sh

if [ "${1:-}" = --oldest ]; then
	shift
	oldest=$CLIENTS_DIR/celery-oldest
	pins=clients/python/integration/celery/requirements-oldest.txt
	install_once "$oldest" "$("$PYTHON" -VV && cat "$pins")" \
		"$celery_python" -m pip install --no-input --no-deps --target "$oldest" -r "$pins" || exit 1
	PYTHONPATH+=:$oldest
fi

jobq_start fsync=off max_connections=200
# One test restarts the server.
export -f as_pg jobq_restart jobq_stop jobq_up jobq_launch jobq_die
export JOBQ_BIN JOBQ_DATA JOBQ_TMP JOBQ_OS_USER

run_pytest "$celery_python" clients/python/integration/celery "$@"
