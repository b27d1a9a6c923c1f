#!/bin/bash
# Tests jobq-run against pinned versions of third-party programs, which this script installs.
# Arguments are passed to pytest. The last line of output is "N passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. scripts/lib/packages.sh

cache=$CLIENTS_DIR/run-targets
export NODE_PATH=$cache-node/node_modules CLASSPATH=$cache-java/standardwebhooks.jar
install_venv "$cache-python" tools/run/integration/requirements.txt &&
	install_npm "$cache-node" tools/run/integration &&
	install_jar "$CLASSPATH" tools/run/integration/java.lock || exit 1
export PATH=$cache-python/bin:$PATH:/usr/sbin PYTHONPYCACHEPREFIX=$cache-python/compiled
unset PYTHONDONTWRITEBYTECODE JOBQ_SECRET

jobq_start fsync=off
jobq_sql 'CREATE EXTENSION jobq' || exit 1
mkdir "$JOBQ_TMP/bin"
(cd tools/run && CGO_ENABLED=0 go build -o "$JOBQ_TMP/bin/jobq-run" .) || exit 1
PATH=$JOBQ_TMP/bin:$PATH

run_pytest "$cache-python/bin/python" tools/run/integration "$@"
