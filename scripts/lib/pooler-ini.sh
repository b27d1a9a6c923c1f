#!/bin/bash
# Print a PgBouncer configuration that pools all of a server's databases in transaction mode. The
# log (pooler.log) and the Unix socket go in DIRECTORY. If the password file DIRECTORY/users exists,
# PgBouncer requires authentication and listens on the loopback interface instead.
#
#	pooler-ini.sh DIRECTORY PORT 'host=... port=...' [SETTING=VALUE...]
set -eu
directory=$1 port=$2 server=$3
shift 3

cat <<INI
[databases]
* = $server
[pgbouncer]
listen_port = $port
logfile = $directory/pooler.log
log_connections = 0
log_disconnections = 0
pool_mode = transaction
max_client_conn = 1000
ignore_startup_parameters = extra_float_digits
; By default, PgBouncer rejects clients for 15 seconds after a server restart.
server_login_retry = 0.2
INI
if [ -e "$directory/users" ]; then
	printf '%s\n' listen_addr=127.0.0.1 unix_socket_dir= auth_type=scram-sha-256 \
		"auth_file=$directory/users"
else
	printf '%s\n' "unix_socket_dir=$directory" auth_type=any
fi
# The caller's settings come last, so that they override ours.
printf '%s\n' "$@"
