# shellcheck shell=bash
# Functions for locating PostgreSQL and for creating and starting clusters. Source this file. The
# cluster functions run executables from JOBQ_BIN, which is set by jobq_install in build.sh.

# shellcheck disable=SC2034 # for the callers
JOBQ_SRC=$(CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)

# PostgreSQL refuses to run as root.
if [ "$(id -u)" = 0 ]; then
	JOBQ_OS_USER=$(id -un postgres 2>/dev/null || echo nobody)
	JOBQ_CACHE=${JOBQ_CACHE:-/var/cache/jobq}
else
	JOBQ_OS_USER=$(id -un)
	JOBQ_CACHE=${JOBQ_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/jobq}
fi
[[ $JOBQ_CACHE == /* ]] || JOBQ_CACHE=$PWD/$JOBQ_CACHE

# Print an error message and exit.
jobq_die()
{
	echo "error: $*" >&2
	exit 1
}

# Run a command as the server's OS user, with JOBQ_TMP (if set) as the working directory.
as_pg()
{
	if [ "$(id -u)" = 0 ]; then
		# setpriv execs the command rather than forking, so signals reach it directly.
		(cd "${JOBQ_TMP:-/}" &&
			exec setpriv --reuid="$JOBQ_OS_USER" --regid="$(id -g "$JOBQ_OS_USER")" --init-groups \
				env HOME="${JOBQ_TMP:-/}" USER="$JOBQ_OS_USER" LOGNAME="$JOBQ_OS_USER" "$@")
	else
		(cd "${JOBQ_TMP:-/}" && exec "$@")
	fi
}

# Print the path to pg_config: PG_CONFIG if set, else the newest installation with server headers.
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

# Create a temporary directory in which the server's OS user can run programs, and print its path.
# It goes in JOBQ_TMP_PARENT if that is set, and otherwise in the first suitable directory among the
# arguments, /tmp and /var/tmp. Keep paths short, because a Unix socket's is limited to 107 bytes.
# shellcheck disable=SC2120 # other scripts pass arguments
jobq_make_temporary_directory()
{
	local parent directory parents=("$@" /tmp /var/tmp)
	[ -z "${JOBQ_TMP_PARENT:-}" ] || parents=("$(realpath -m -- "$JOBQ_TMP_PARENT")")
	[[ ${parents[0]} != *[[:space:]]* ]] || jobq_die "JOBQ_TMP_PARENT must not contain spaces: ${parents[0]}"
	for parent in "${parents[@]}"; do
		directory=$(mktemp -d "$parent/jobq.XXXXXX") || continue
		if chmod 755 "$directory" && jobq_can_execute_in "$directory"; then
			echo "$directory"
			return
		fi
		rmdir "$directory"
	done
	jobq_die "user $JOBQ_OS_USER cannot run programs in a temporary directory (tried ${parents[*]}).
Set JOBQ_TMP_PARENT to a directory that this user can access, and that is not mounted noexec."
}

# Return true if the server's OS user can run programs in directory $1. This fails on a noexec mount.
jobq_can_execute_in()
{
	local status=0
	command install -m 755 /dev/null "$1/probe" && as_pg test -x "$1/probe" || status=1
	rm -f "$1/probe"
	return $status
}

# jobq_has_compiler PG_CONFIG: return true if the compiler that built this server is installed.
jobq_has_compiler()
{
	command -v "$("$1" --cc | cut -d ' ' -f 1)" >/dev/null
}

# jobq_initdb DATA [INITDB OPTION...]: create a cluster with postgres as its superuser.
jobq_initdb()
{
	local output
	output=$(as_pg "$JOBQ_BIN/initdb" -U postgres -E UTF8 --locale=C.UTF-8 -D "$@" 2>&1 </dev/null) ||
		{ echo "$output" >&2; jobq_die "initdb failed"; }
}

# jobq_configure DATA NAME=VALUE...: append settings to a new cluster's postgresql.conf.
jobq_configure()
{
	local setting
	for setting in 'log_line_prefix=%m [%p] %b %q%a ' "${@:2}"; do
		echo "${setting%%=*} = '${setting#*=}'"
	done >>"$1/postgresql.conf"
}

# jobq_launch DATA LOG [PG_CTL OPTION...]: start the server and wait until it is ready.
jobq_launch()
{
	as_pg "$JOBQ_BIN/pg_ctl" -D "$1" -l "$2" -w -t 60 "${@:3}" start >/dev/null </dev/null
}
