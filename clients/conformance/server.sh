#!/bin/bash
# Runs a private server behind PgBouncer for run.py until stdin is closed. The first output line is
# `up`, followed by the server port, the PgBouncer port, their password, and the directory
# containing the built extension. The script then reads one command per line and responds to each
# with `done`:
#
#	stop fast|immediate    start    pooler stop    pooler start    crashes    disk fill|free
#
# `crashes` prints any crash reports from the logs before `done`. JOBQ_POOL_SIZE sets the size of
# PgBouncer's pool.
#
# With --slow-disk, a WAL flush takes 3 ms. If the script can mount file systems, it also puts the
# scenarios' databases on a small disk, which the `disk` commands require.
set -u
here=$(CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scripts/lib/server.sh
. "$here/../../scripts/lib/server.sh"

pooler_stop()
{
	local pid
	pid=$(cat "$JOBQ_TMP/pooler/pooler.pid" 2>/dev/null) || return 0
	kill -KILL "$pid"
	while kill -0 "$pid" 2>/dev/null; do sleep 0.02; done
	rm -f "$JOBQ_TMP/pooler/pooler.pid"
}

pooler_start()
{
	jobq_start_pooler "$JOBQ_TMP/pooler" "$pooler_port" "host=127.0.0.1 port=$port" \
		default_pool_size="${JOBQ_POOL_SIZE:-8}" server_round_robin=1
}

# mount_disk NAME SIZE: mounts a tmpfs in the temporary directory.
mount_disk()
{
	mkdir "$JOBQ_TMP/$1" &&
		mount -t tmpfs -o "size=$2,mode=700,uid=$(id -u "$JOBQ_OS_USER")" jobq "$JOBQ_TMP/$1"
}

cleanup()
{
	pooler_stop
	jobq_cleanup
}

jobq_tmp
trap cleanup EXIT
read -r port pooler_port < <("$PYTHON" -c '
import socket
s = [socket.socket(), socket.socket()]
for x in s: x.bind(("127.0.0.1", 0))
print(*[x.getsockname()[1] for x in s])')
password=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')

flush=(fsync=off) tablespace=pg_default
if [ "${1:-}" = --slow-disk ]; then
	# commit_delay has no effect without fsync. On a tmpfs, the fsync itself adds no time.
	flush=(fsync=on commit_delay=3000 commit_siblings=0)
	if mount_disk cluster 2g && mount_disk small 150m; then
		JOBQ_DISK=$JOBQ_TMP/cluster tablespace=small
	fi
fi

# Scenarios run concurrently, each in its own database, so raise the limits.
jobq_start "${flush[@]}" max_connections=300 max_worker_processes=100 jobq.max_databases=64
jobq_sql "ALTER ROLE postgres PASSWORD '$password'" || exit 1
jobq_sql "CREATE ROLE app LOGIN PASSWORD '$password'" || exit 1
printf 'local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n' >"$JOBQ_DATA/pg_hba.conf"
printf "listen_addresses = '127.0.0.1'\nport = %s\n" "$port" >>"$JOBQ_DATA/postgresql.conf"
export PGPORT=$port
jobq_restart fast
if [ $tablespace = small ]; then
	jobq_sql "CREATE TABLESPACE small LOCATION '$JOBQ_TMP/small'" || exit 1
fi

# The scenarios run in copies of this database. It cannot be copied while a session, such as jobq's
# scheduler, is connected to it.
jobq_sql "CREATE DATABASE scenario TABLESPACE $tablespace" || exit 1
PGDATABASE=scenario jobq_sql 'CREATE EXTENSION jobq;
	GRANT ALL ON SCHEMA public TO app;
	ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app;
	ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO app' || exit 1
psql -Xq -v ON_ERROR_STOP=1 -d scenario -f "$JOBQ_SRC/sql/include/cached_verify.sql" || exit 1
jobq_sql 'ALTER DATABASE scenario ALLOW_CONNECTIONS false' || exit 1
jobq_sql "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
	WHERE datname = 'scenario'" >/dev/null

mkdir "$JOBQ_TMP/pooler"
printf '"postgres" "%s"\n"app" "%s"\n' "$password" "$password" >"$JOBQ_TMP/pooler/users"
chmod 600 "$JOBQ_TMP/pooler/users"
pooler_start

echo "up $port $pooler_port $password $JOBQ_BUILT"
while read -r command; do
	if [ "$command" = crashes ]; then
		grep -ahE 'was terminated by signal|TRAP:|PANIC:| FATAL @src' \
			"$JOBQ_TMP/server.log" "$JOBQ_TMP/pooler/pooler.log"
	fi
	case $command in
		crashes) ;;
		'stop '*)
			data=$JOBQ_DATA
			jobq_stop "${command#stop }"
			JOBQ_DATA=$data
			;;
		start) jobq_up ;;
		'pooler stop') pooler_stop ;;
		'pooler start') pooler_start ;;
		'disk fill') head -c 150M /dev/zero >"$JOBQ_TMP/small/filler" 2>/dev/null ;;
		'disk free') rm "$JOBQ_TMP/small/filler" ;;
		*) jobq_die "unknown command: $command" ;;
	esac >&2
	echo 'done'
done
