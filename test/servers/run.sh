#!/bin/bash
# Runs the code in doc/operations/sharding.md on several servers, as README.md in this directory
# describes. The last line is "N passed, N failed".
#
#	run.sh SCRIPT [--jobs N]    SCRIPT is a suite in this directory
set -eu
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
exec </dev/null

. scripts/lib/server.sh
. scripts/lib/packages.sh

conf=$(jobq_pg_config)
if [[ $1 == */citus.py && ! -e $("$conf" --sharedir)/extension/citus.control ]]; then
	major=$("$conf" --version | grep -oE '[0-9]+' | head -n 1)
	echo "requires Citus: install Citus's postgresql-$major-citus-VERSION package, or set" \
		'PG_CONFIG to a server that has Citus'
	exit 77
fi
jobq_build

# The applications are built here, with the Go dependencies of the manual's other examples.
export APP_DIR=$JOBQ_TMP/app
cp -R test/servers/app "$APP_DIR"
cp test/docs/prelude/go.{mod,sum} "$APP_DIR"
go mod edit -replace="jobq=$PWD/clients/go" "$APP_DIR/go.mod"
bash clients/conformance/install.sh node "$APP_DIR/node_modules/jobq-client"
ln -s "$CLIENTS_DIR/node-library/node_modules/pg" "$APP_DIR/node_modules/"
bash clients/conformance/install.sh python "$APP_DIR/bin"

export JOBQ_TMP JOBQ_OS_USER
PYTHONPATH=test/servers:test/docs PYTHONUNBUFFERED=1 "$PYTHON" -B "$@"
