# shellcheck shell=bash
# Functions for running a temporary PostgreSQL server with jobq. Source this file. jobq need not be
# installed, and nothing is written outside a temporary directory and the build cache.
#
#	jobq_build [MAKE ARGUMENT...]   build this checkout into a private installation
#	jobq_start work_mem=8MB ...     start a new cluster with jobq preloaded, and export PGHOST
#	etc.
#	jobq_sql 'SELECT 1'             run SQL with unaligned output, stopping at the first error
#	as_pg COMMAND...                run a command as the server's OS user
#	jobq_start_pooler ARGUMENT...   start PgBouncer; see pooler-ini.sh for the arguments
#	jobq_stop [fast|immediate]      stop the server
#	jobq_restart [fast|immediate]   restart the server
#
# PG_CONFIG selects the PostgreSQL installation. PYTHON selects the interpreter for the test scripts,
# which also work with Debian's. Programs that use the Python library run on the python3 in PATH.
# On exit, we stop all servers and remove the directory (set JOBQ_KEEP=1 to keep it). A script that
# sets its own EXIT trap must call jobq_cleanup from it.

# shellcheck source=scripts/lib/build.sh
. "$(dirname "${BASH_SOURCE[0]}")/build.sh"
. "$JOBQ_SRC/scripts/lib/environment.sh"
JOBQ_TMP=
JOBQ_DATA=
JOBQ_BIN=

# Find the Python that install-deps.sh set up: either the cached venv or the system interpreter.
if [ -z "${PYTHON:-}" ]; then
	for PYTHON in "$JOBQ_CACHE/python/bin/python3" /usr/bin/python3 python3; do
		! command -v "$PYTHON" >/dev/null || break
	done
fi
export PYTHON

# Reset the environment and create the temporary directory, if not done already. The other functions
# call this as needed. The arguments are parent directories to try before the usual ones.
# shellcheck disable=SC2120 # other scripts pass arguments
jobq_tmp()
{
	[ -z "$JOBQ_TMP" ] || return 0
	jobq_reset_environment
	JOBQ_TMP=$(jobq_make_temporary_directory "$@") || exit 1
	chown "$JOBQ_OS_USER" "$JOBQ_TMP"
	trap jobq_cleanup EXIT
	trap 'exit 130' INT
	trap 'exit 143' TERM HUP
}

# Build this checkout into a private installation. Sets JOBQ_BIN and JOBQ_BUILT to its bin
# directory, and adds that to PATH. Export JOBQ_BUILT to share the installation with child scripts.
# shellcheck disable=SC2120 # other scripts pass arguments
jobq_build()
{
	jobq_tmp
	[ -z "$JOBQ_BIN" ] || return 0
	JOBQ_BIN=${JOBQ_BUILT:-}
	[ -n "$JOBQ_BIN" ] || jobq_install "$JOBQ_TMP/install" "$@" || return 1
	JOBQ_BUILT=$JOBQ_BIN
	export PATH=$JOBQ_BIN:$PATH
}

# Copy the checkout to a new directory $1 that the server's OS user can read, excluding build
# artifacts and jobq-dev data directories.
jobq_copy_checkout()
{
	mkdir "$1" || return 1
	tar -C "$JOBQ_SRC" -c --exclude={'*.'{o,bc,gch,so},.build-type,node_modules,dist,.venv,_site} \
		--exclude=./{.git,results,output_iso,tmp_check,'regression.*'} \
		--exclude-tag-all=jobq-dev.tag . | tar -C "$1" -x --no-same-owner && chmod -R a+rX "$1"
}

# Create and start a cluster. The arguments are name=value settings; fsync is on by default. Set
# JOBQ_PRELOAD to the empty string to start without jobq, or JOBQ_DISK to store the data outside the
# temporary directory.
jobq_start()
{
	local data
	jobq_build || exit 1
	[ -z "$JOBQ_DATA" ] || jobq_die "a server is already running"
	data=${JOBQ_DISK:-$JOBQ_TMP}/data
	mkdir -p "$JOBQ_TMP/socket"
	chown "$JOBQ_OS_USER" "$JOBQ_TMP/socket"
	chmod 700 "$JOBQ_TMP/socket" # keep other users from connecting
	rm -rf "$data"
	jobq_initdb "$data" -A trust --no-sync
	jobq_configure "$data" listen_addresses= unix_socket_directories="$JOBQ_TMP/socket" \
		shared_preload_libraries="${JOBQ_PRELOAD-jobq}" "$@"
	JOBQ_DATA=$data
	export PGHOST=$JOBQ_TMP/socket PGPORT=5432 PGUSER=postgres PGDATABASE=postgres
	jobq_up
}

jobq_up()
{
	jobq_launch "$JOBQ_DATA" "$JOBQ_TMP/server.log" ||
		{ tail -20 "$JOBQ_TMP/server.log" >&2; jobq_die "could not start the server"; }
}

jobq_stop()
{
	[ -n "$JOBQ_DATA" ] || return 0
	if [ -e "$JOBQ_DATA/postmaster.pid" ]; then
		as_pg "$JOBQ_BIN/pg_ctl" -D "$JOBQ_DATA" -w -t 60 -m "${1:-fast}" stop >/dev/null || return 1
	fi
	JOBQ_DATA=
}

jobq_restart()
{
	local data=$JOBQ_DATA
	jobq_stop "${1:-fast}"
	JOBQ_DATA=$data
	jobq_up
}

# Start PgBouncer and write its PID to DIRECTORY/pooler.pid. The caller must stop it.
jobq_start_pooler()
{
	bash "$JOBQ_SRC/scripts/lib/pooler-ini.sh" "$@" "pidfile=$1/pooler.pid" >"$1/pooler.ini"
	chown -R "$JOBQ_OS_USER" "$1"
	as_pg env PATH="$PATH:/usr/sbin" pgbouncer -q -d "$1/pooler.ini" </dev/null >&2 ||
		jobq_die 'could not start PgBouncer'
}

jobq_sql()
{
	"$JOBQ_BIN/psql" -X -q -A -t -P pager=off -v ON_ERROR_STOP=1 -c "$1"
}

# Stop every server under the temporary directory, including any left behind by a killed test.
jobq_stop_all()
{
	local pid
	find "$JOBQ_TMP" -name postmaster.pid 2>/dev/null | while read -r pid; do
		as_pg "$JOBQ_BIN/pg_ctl" -D "$(dirname "$pid")" -w -t 30 -m immediate stop >/dev/null 2>&1 </dev/null || true
	done || true
}

jobq_cleanup()
{
	local rc=$?
	if [ -n "$JOBQ_TMP" ]; then
		jobq_stop_all
		# Unmount any file systems that the tests have mounted.
		awk -v dir="$JOBQ_TMP/" 'index($2, dir) == 1 { print $2 }' /proc/mounts | xargs -r umount -l
		if [ -n "${JOBQ_KEEP:-}" ]; then
			echo "kept: $JOBQ_TMP" >&2
		else
			rm -rf "$JOBQ_TMP"
		fi
		JOBQ_TMP=
	fi
	return "$rc"
}
