#!/bin/bash
# Runs one HTTP and browser suite against the ways to mount the dashboard. The last line is
# "N passed, N failed". Arguments are passed to pytest.
#
#	bash tools/web/test/mounts/run.sh                          one mount per kind of web server
#	bash tools/web/test/mounts/run.sh --all-mounts             every framework and driver
#	bash tools/web/test/mounts/run.sh -k 'django and origin'   selects by mount and test name
set -eu
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../../../.."
exec </dev/null
here=tools/web/test/mounts

bash scripts/install-deps.sh mounts
. scripts/lib/server.sh
. scripts/lib/checks.sh
. scripts/lib/packages.sh
. scripts/lib/go.sh
jobq_require_go
jobq_start fsync=off timezone=UTC max_connections=200 jobq.max_databases=20 max_worker_processes=40
mkdir "$JOBQ_TMP/pooler"
jobq_start_pooler "$JOBQ_TMP/pooler" "$PGPORT" "host=$PGHOST port=$PGPORT user=app"
trap 'kill "$(cat "$JOBQ_TMP/pooler/pooler.pid")" || true; jobq_cleanup' EXIT

install_npm "$CLIENTS_DIR/mounts-node" $here
install_venv "$CLIENTS_DIR/mounts-python" $here/requirements.txt
bash clients/conformance/install.sh node "$JOBQ_TMP/node/jobq-client"
bash clients/conformance/install.sh python "$JOBQ_TMP/python"
bash clients/conformance/install.sh go "$JOBQ_TMP/go"
ln -s "$CLIENTS_DIR"/mounts-python/lib/*/site-packages/* "$JOBQ_TMP/python/site/"
go build -C clients/go/test -o "$JOBQ_TMP/go-app" "$PWD/$here/app.go"

as_pg psql -Xq -c 'CREATE ROLE app LOGIN; ALTER ROLE app SET default_transaction_isolation = serializable'

export JOBQ_TMP PYTHONDONTWRITEBYTECODE=1 NODE_PATH=$JOBQ_TMP/node:$CLIENTS_DIR/mounts-node/node_modules
run_pytest /usr/bin/python3 $here "$@" || exit
