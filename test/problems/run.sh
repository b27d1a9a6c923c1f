#!/bin/bash
# Checks that problems() reports each kind of problem steadily while workers are busy, as README.md
# in this directory describes. Arguments are passed to pytest. The last line of output is
# "N passed, N failed".
set -u -o pipefail
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
exec </dev/null
. scripts/lib/server.sh
. scripts/lib/checks.sh

# Each scenario runs on a copy of this cluster.
jobq_start fsync=off shared_buffers=32MB max_connections=30 max_worker_processes=24 jobq.test=on
jobq_sql 'CREATE EXTENSION jobq' || exit 1
export TEMPLATE_DATA=$JOBQ_DATA
jobq_stop || exit 1
bash clients/conformance/install.sh python "$JOBQ_TMP/python" || exit 1

export -f as_pg jobq_configure jobq_launch
export JOBQ_TMP JOBQ_BIN JOBQ_OS_USER
# Don't run from the repository root, where "import jobq" could pick up the extension's jobq.so.
cd test/problems && run_pytest "$JOBQ_TMP/python/python" --show-capture=no "$@"
