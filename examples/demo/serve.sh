#!/bin/bash
# The long-running demo. Starts a temporary server, the dashboard and application.py, and prints a
# sign-in link. Ctrl-C stops the processes and removes their files.
#
#	bash examples/demo.sh --serve
set -euo pipefail

CDPATH='' cd "$(dirname "$0")/../.."
bash scripts/install-deps.sh serve
. scripts/lib/server.sh
. scripts/lib/packages.sh
. examples/demo/lib.sh
jobq_require_python

demo_server max_connections=60
# The dashboard only accepts roles that authenticate with a password.
printf 'local all %s\n' 'postgres trust' 'all scram-sha-256' >"$JOBQ_DATA/pg_hba.conf"
jobq_sql 'SELECT pg_reload_conf()' >/dev/null

say 'starting the dashboard and a sample application'
install_venv "$CLIENTS_DIR/demo" examples/demo/requirements.txt
cp -R tools/web "$JOBQ_TMP/web"
make -s -C "$JOBQ_TMP/web" -B -j"$(nproc)" PG_CONFIG="$(jobq_pg_config)" \
	CFLAGS=-O0 LDFLAGS="-Wl,-rpath,$("$(jobq_pg_config)" --libdir)" jobq-web ||
	jobq_die 'could not build the dashboard; install the libpq and libmicrohttpd header files'

echo "To connect with psql: $JOBQ_BIN/psql -h $PGHOST -U postgres demo"
PATH=$JOBQ_TMP/web:$PATH TMPDIR=$JOBQ_TMP PYTHONPATH=clients/python/src:examples/pipeline \
	setsid "$CLIENTS_DIR/demo/bin/python" -B examples/demo/serve.py \
	2>"$JOBQ_TMP/application.log" &
pids=($!)
wait $! || true
tail -n 20 "$JOBQ_TMP/application.log" >&2
jobq_die 'the sample application exited unexpectedly'
