# shellcheck shell=bash
# Bash functions for a private server with jobq in it. Source this file. It needs no installed jobq,
# and changes nothing outside one temporary directory and the build cache.
#
#	jobq_build [MAKE ARGUMENT...]   builds this checkout, and installs it in a private installation
#	jobq_start work_mem=8MB ...     starts a new cluster with jobq preloaded, and sets the PG variables
#	jobq_sql 'SELECT 1'             runs psql, unaligned, up to the first error
#	as_pg COMMAND...                runs a command as the server's user
#	jobq_start_pooler ARGUMENT...   starts a PgBouncer; the arguments are those of pooler-ini.sh
#	jobq_stop [fast|immediate]      jobq_restart [fast|immediate]
#
# PG_CONFIG chooses the server, and PYTHON the interpreter for the tests. When the shell exits, it
# stops the servers and removes the directory (JOBQ_KEEP=1 keeps it). A script with an EXIT trap of
# its own calls jobq_cleanup there.

# shellcheck source=scripts/lib/build.sh
. "$(dirname "${BASH_SOURCE[0]}")/build.sh"
JOBQ_TMP=
JOBQ_DATA=
JOBQ_BIN=

# install-deps.sh gives the modules to Debian's Python, or to one in the cache.
if [ -z "${PYTHON:-}" ]; then
	for PYTHON in "$JOBQ_CACHE/python/bin/python3" /usr/bin/python3 python3; do
		! command -v "$PYTHON" >/dev/null || break
	done
fi
export PYTHON

# Makes the temporary directory. The other functions call this one when they need it.
jobq_tmp()
{
	[ -z "$JOBQ_TMP" ] || return 0
	# The path is short, because the name of a Unix socket has at most 107 bytes.
	JOBQ_TMP=$(mktemp -d "${JOBQ_TMP_PARENT:-/tmp}/jobq.XXXXXX") || exit 1
	chmod 755 "$JOBQ_TMP"
	chown "$JOBQ_OS_USER" "$JOBQ_TMP"
	trap jobq_cleanup EXIT
	trap 'exit 130' INT
	trap 'exit 143' TERM HUP
}

# Creates a private installation with the jobq of this checkout. Sets JOBQ_BIN and JOBQ_BUILT to its
# programs, and adds them to PATH. Export JOBQ_BUILT to share the installation with child scripts.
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

# Copies the checkout to the new directory $1, where the server's user can read it. Leaves out build
# results, and the data of any jobq-dev server.
jobq_copy_checkout()
{
	mkdir "$1" || return 1
	tar -C "$JOBQ_SRC" -c --exclude={'*.'{o,bc,gch,so},.build-type,node_modules,dist,.venv,_site} \
		--exclude=./{.git,results,output_iso,tmp_check,'regression.*'} \
		--exclude-tag-all=jobq-dev.tag . | tar -C "$1" -x --no-same-owner && chmod -R a+rX "$1"
}

# Starts a new cluster; the arguments are settings, name=value. fsync is on unless fsync=off is given.
# JOBQ_PRELOAD= (empty) starts it without jobq. JOBQ_DISK is the directory for its data, if not the temporary one.
jobq_start()
{
	local data
	jobq_build || exit 1
	[ -z "$JOBQ_DATA" ] || jobq_die "a server is already running"
	data=${JOBQ_DISK:-$JOBQ_TMP}/data
	mkdir -p "$JOBQ_TMP/socket"
	chown "$JOBQ_OS_USER" "$JOBQ_TMP/socket"
	chmod 700 "$JOBQ_TMP/socket" # other users cannot connect
	rm -rf "$data"
	jobq_initdb "$data" -A trust --no-sync
	jobq_configure "$data" listen_addresses= unix_socket_directories="$JOBQ_TMP/socket" \
		shared_preload_libraries="${JOBQ_PRELOAD-jobq}" "$@"
	JOBQ_DATA=$data
	export PGHOST=$JOBQ_TMP/socket PGPORT=5432 PGUSER=postgres PGDATABASE=postgres PSQLRC=/dev/null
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

# Leaves the process id in DIRECTORY/pooler.pid. The caller ends the process.
jobq_start_pooler()
{
	bash "$JOBQ_SRC/scripts/lib/pooler-ini.sh" "$@" "pidfile=$1/pooler.pid" >"$1/pooler.ini"
	chown -R "$JOBQ_OS_USER" "$1"
	as_pg env PATH="$PATH:/usr/sbin" pgbouncer -q -d "$1/pooler.ini" </dev/null >&2 ||
		jobq_die 'could not start PgBouncer'
}

jobq_sql()
{
	"$JOBQ_BIN/psql" -X -q -A -t -v ON_ERROR_STOP=1 -c "$1"
}

# Stops every server whose data directory is below the temporary directory: also one that a killed test left.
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
		# The small disks of a test.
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
