#!/bin/bash
# Measures the latency of each jobq-web query and the server load caused by an open page.
#
#	bash bench/web.sh                100 queues, 1,000,000 jobs, 100,000 groups
#	JOBS=200000 bash bench/web.sh    a fifth of the jobs and groups
#
# Each query runs in three new sessions (first), then three more times in each session (later). As
# on every screen, a new session starts by fetching the queues. The table shows median latency,
# worst latency and server CPU time (work). jobq-web measures latency from statement to result. CPU
# time is largely unaffected by other load on the machine.
set -eu
here=$(CDPATH='' cd "$(dirname "$0")" && pwd)
bash "$here/../scripts/install-deps.sh" dashboard
. "$here/../scripts/lib/server.sh"
jobq_start fsync=off shared_buffers=2GB max_wal_size=8GB
printf 'local all postgres trust\nlocal all all scram-sha-256\n' >"$JOBQ_DATA/pg_hba.conf"
as_pg pg_ctl -D "$JOBQ_DATA" reload >/dev/null
cp -R "$JOBQ_SRC/tools/web" "$here/web_times.py" "$here/sql/web.sql" "$JOBQ_TMP/"
make -s -C "$JOBQ_TMP/web" PG_CONFIG="$(jobq_pg_config)" jobq-web
as_pg env PYTHONDONTWRITEBYTECODE=1 PYTHONPATH="$JOBQ_TMP/web/test" JOBQ_DATA="$JOBQ_DATA" \
	"$PYTHON" "$JOBQ_TMP/web_times.py" "${JOBS:-1000000}"
