#!/bin/bash
# Compares jobq and Redis as Celery brokers, using no-op tasks. Requires redis-server.
#
#	bash bench/celery.sh                5 runs per broker, with 10,000 tasks each
#	RUNS=3 TASKS=3000 POOLS=solo bash bench/celery.sh
#
# PostgreSQL waits for a disk flush on every commit; Redis, with its default settings, does not.
# Exits with status 1 if tasks run more slowly with jobq.
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
. scripts/lib/server.sh
. clients/python/integration/celery/install.sh
command -v redis-server >/dev/null || jobq_die 'redis-server is not installed'

jobq_start fsync=on
jobq_sql 'CREATE EXTENSION jobq' || exit 1
redis-server --port 0 --unixsocket "$JOBQ_TMP/redis" --dir "$JOBQ_TMP" >/dev/null &
redis=$!
trap 'kill $redis; wait $redis; jobq_cleanup' EXIT

export PYTHONWARNINGS=ignore # Celery warns if it runs as root
PYTHONPATH+=:$PWD/bench "$celery_python" -m celery_tasks "redis+socket://$JOBQ_TMP/redis" \
	$redis "$(head -n 1 "$JOBQ_DATA/postmaster.pid")"
