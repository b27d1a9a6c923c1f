#!/bin/bash
# Runs the manual's code examples on a private server, as README.md in this directory describes.
# The last line is "N passed, N failed".
#
#	bash test/docs/examples.sh [--only js|python|go|sql] [PAGE]...
set -eu
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
exec </dev/null

. scripts/lib/server.sh
. scripts/lib/packages.sh
. scripts/lib/go.sh
jobq_require_go
jobq_start fsync=off max_connections=200 jit=off timezone=UTC jobq.max_databases=40 \
	max_worker_processes=60

export EXAMPLES_DIR=$JOBQ_TMP/examples
cp -R test/docs/prelude "$EXAMPLES_DIR"

bash clients/conformance/install.sh node "$EXAMPLES_DIR/node_modules/jobq-client"
ln -s "$CLIENTS_DIR"/node-library/node_modules/* "$EXAMPLES_DIR/node_modules/"
mkdir "$EXAMPLES_DIR/node_modules/.bin"
chmod +x "$EXAMPLES_DIR/node_modules/jobq-client/dist/cli.js"
ln -s ../jobq-client/dist/cli.js "$EXAMPLES_DIR/node_modules/.bin/jobq"

bash clients/conformance/install.sh python "$EXAMPLES_DIR/bin"
cp test/docs/prelude/*.py "$EXAMPLES_DIR/bin/site/"

# Web servers, for the examples that mount the dashboard.
install_npm "$CLIENTS_DIR/mounts-node" tools/web/test/mounts
install_venv "$CLIENTS_DIR/mounts-python" tools/web/test/mounts/requirements.txt
ln -s "$CLIENTS_DIR/mounts-node/node_modules/express" "$EXAMPLES_DIR/node_modules/"
ln -s "$CLIENTS_DIR"/mounts-python/lib/*/site-packages/{h11,uvicorn} "$EXAMPLES_DIR/bin/site/"

export GOFLAGS="$GOFLAGS -ldflags=-s"
go mod edit -replace="jobq=$PWD/clients/go" "$EXAMPLES_DIR/go.mod"

export PATH=$EXAMPLES_DIR/bin:$CLIENTS_DIR/node-library/node_modules/.bin:$PWD/tools:$PATH
PYTHONUNBUFFERED=1 "$PYTHON" -B test/docs/examples.py "$@"
