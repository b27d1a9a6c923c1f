#!/bin/bash
# Measures server and router overhead. Runs the same jobs through a router on 1, 2 and 3 servers,
# and compares clients with and without a router.
#
#	bash bench/router.sh             300,000 jobs each
#	JOBS=30000 bash bench/router.sh
#	PARTS=clients bash bench/router.sh    only one of the parts: servers clients
#
# All servers share this machine, so throughput says nothing about scaling. Instead, the script
# measures each server's CPU time, WAL and flushes. The theoretical speedup is the CPU time per job
# with one server, divided by the busiest server's CPU time per job.
#
# A shared machine's speed varies from second to second, so each comparison alternates between many
# short runs.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../scripts/lib/server.sh"
jobq_build
ports=()
# Start the router, plus separate sets of one, two and three shard servers.
for n in {0..6}; do
	data=$JOBQ_TMP/server$n
	port=$((15600 + n))
	ports+=("$port")
	as_pg initdb -D "$data" -A trust --no-sync >/dev/null
	cat >>"$data/postgresql.conf" <<-CONF
		port = $port
		listen_addresses = ''
		unix_socket_directories = '$JOBQ_TMP'
		max_connections = 200
		autovacuum = off
		shared_buffers = 256MB
		max_wal_size = 8GB
	CONF
	[ "$n" = 0 ] || printf "shared_preload_libraries = 'jobq'\njobq.max_databases = 32\nmax_worker_processes = 40\n" >>"$data/postgresql.conf"
	as_pg pg_ctl -D "$data" -l "$JOBQ_TMP/log$n" -w start >/dev/null
done
trap 'for n in {0..6}; do as_pg pg_ctl -D "$JOBQ_TMP/server$n" -m immediate stop >/dev/null || :; done; jobq_cleanup' EXIT
cp "$here/router.py" "$JOBQ_TMP/"
as_pg "$PYTHON" "$JOBQ_TMP/router.py" "${JOBS:-300000}" "$JOBQ_TMP" "${ports[@]}"
