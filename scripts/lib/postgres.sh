# shellcheck shell=bash
# Finds PostgreSQL, and creates and starts clusters. Source this file. The functions for clusters
# use the programs in JOBQ_BIN, which jobq_install in build.sh sets.

# shellcheck disable=SC2034 # for the callers
JOBQ_SRC=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)

# PostgreSQL refuses to run as root.
if [ "$(id -u)" = 0 ]; then
	JOBQ_OS_USER=$(id -un postgres 2>/dev/null || echo nobody)
	JOBQ_CACHE=${JOBQ_CACHE:-/var/cache/jobq}
else
	JOBQ_OS_USER=$(id -un)
	JOBQ_CACHE=${JOBQ_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/jobq}
fi
[[ $JOBQ_CACHE == /* ]] || JOBQ_CACHE=$PWD/$JOBQ_CACHE

# Prints a message to stderr and ends the script.
jobq_die()
{
	echo "error: $*" >&2
	exit 1
}

# Runs a command as the server's user, in JOBQ_TMP if that is set.
as_pg()
{
	if [ "$(id -u)" = 0 ]; then
		# setpriv replaces itself, so that a signal to this process reaches the command.
		(cd "${JOBQ_TMP:-/}" &&
			exec setpriv --reuid="$JOBQ_OS_USER" --regid="$(id -g "$JOBQ_OS_USER")" --init-groups \
				env HOME="${JOBQ_TMP:-/}" USER="$JOBQ_OS_USER" LOGNAME="$JOBQ_OS_USER" "$@")
	else
		(cd "${JOBQ_TMP:-/}" && exec "$@")
	fi
}

# Prints the path of pg_config: PG_CONFIG, or that of the newest server that has its headers here.
jobq_pg_config()
{
	local c
	if [ -n "${PG_CONFIG:-}" ]; then
		echo "$PG_CONFIG"
		return
	fi
	for c in $(printf '%s\n' /usr/lib/postgresql/*/bin/pg_config | sort -rV) pg_config; do
		if [ -e "$("$c" --includedir-server 2>/dev/null)/postgres.h" ]; then
			echo "$c"
			return
		fi
	done
	jobq_die "PostgreSQL server headers not found; run scripts/install-deps.sh first"
}

# Returns true if the compiler that has built the server of the pg_config $1 is on this machine.
jobq_has_compiler()
{
	command -v "$("$1" --cc | cut -d ' ' -f 1)" >/dev/null
}

# jobq_initdb DATA [OPTION of initdb...]: makes a cluster whose superuser is postgres.
jobq_initdb()
{
	local output
	output=$(as_pg "$JOBQ_BIN/initdb" -U postgres -E UTF8 --locale=C.UTF-8 -D "$@" 2>&1 </dev/null) ||
		{ echo "$output" >&2; jobq_die "initdb failed"; }
}

# jobq_configure DATA NAME=VALUE...: adds settings to a new cluster.
jobq_configure()
{
	local setting
	for setting in 'log_line_prefix=%m [%p] %b %q%a ' "${@:2}"; do
		echo "${setting%%=*} = '${setting#*=}'"
	done >>"$1/postgresql.conf"
}

# jobq_launch DATA LOG [OPTION of pg_ctl...]: starts the server, and waits until it is ready.
jobq_launch()
{
	as_pg "$JOBQ_BIN/pg_ctl" -D "$1" -l "$2" -w -t 60 "${@:3}" start >/dev/null </dev/null
}
