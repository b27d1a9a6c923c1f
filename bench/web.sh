#!/bin/bash
# How long each answer takes that jobq-web asks for, and what an open page costs the server.
#
#	bash bench/web.sh                100 queues, 1,000,000 jobs, 100,000 groups
#	JOBS=200000 bash bench/web.sh    a fifth of the jobs and groups
#
# Each answer is asked for in three new sessions (first), and three times more in each of them (later). As on every screen, a new
# session begins by asking for the queues. The table has the median of the times, the worst one, and the processor time of the
# server (work). jobq-web measures the times, from the statement to its result.
# The processor time hardly depends on what else the machine does.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
bash "$here/../scripts/install-deps.sh" dashboard
. "$here/../scripts/lib/server.sh"
jobq_start fsync=off shared_buffers=2GB max_wal_size=8GB
printf 'local all postgres trust\nlocal all all scram-sha-256\n' >"$JOBQ_DATA/pg_hba.conf"
as_pg pg_ctl -D "$JOBQ_DATA" reload >/dev/null
cp -r "$JOBQ_SRC/tools/web" "$here/web_times.py" "$here/sql/web.sql" "$JOBQ_TMP/"
make -s -C "$JOBQ_TMP/web" PG_CONFIG="$(jobq_pg_config)" jobq-web
as_pg env PYTHONDONTWRITEBYTECODE=1 PYTHONPATH="$JOBQ_TMP/web/test" JOBQ_DATA="$JOBQ_DATA" \
	"$PYTHON" "$JOBQ_TMP/web_times.py" "${JOBS:-1000000}"
