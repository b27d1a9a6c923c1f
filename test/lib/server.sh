# shellcheck shell=bash
# Bash functions for a private server with jobq in it. Source this file. It needs no installed jobq,
# and changes nothing outside one temporary directory.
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

JOBQ_SRC=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
JOBQ_TMP=
JOBQ_DATA=
JOBQ_BIN=

# PostgreSQL refuses to run as root.
if [ "$(id -u)" = 0 ]; then
	JOBQ_OS_USER=$(id -un postgres 2>/dev/null || echo nobody)
	JOBQ_CACHE=/var/cache/jobq
else
	JOBQ_OS_USER=$(id -un)
	JOBQ_CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/jobq
fi

# install-deps.sh gives the modules to Debian's Python, or to one in the cache.
if [ -z "${PYTHON:-}" ]; then
	for PYTHON in "$JOBQ_CACHE/python/bin/python3" /usr/bin/python3 python3; do
		! command -v "$PYTHON" >/dev/null || break
	done
fi
export PYTHON

# Prints a message to stderr and ends the script.
jobq_die()
{
	echo "error: $*" >&2
	exit 1
}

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
	jobq_die "no PostgreSQL server headers: run test/lib/install-deps.sh first"
}

# Returns true if the compiler that has built the server of the pg_config $1 is on this machine.
jobq_has_compiler()
{
	command -v "$("$1" --cc | cut -d ' ' -f 1)" >/dev/null
}

# Makes a private installation at $1 of the server of the pg_config $2. PostgreSQL finds its files
# relative to its programs, so it is enough to copy the programs and to link the rest.
jobq_make_prefix()
{
	local root=$1 conf=$2 bin lib share inc f
	bin=$("$conf" --bindir) lib=$("$conf" --pkglibdir) share=$("$conf" --sharedir)
	inc=$("$conf" --includedir-server)
	mkdir -p "$root$bin" "$root$lib" "$root$share/extension" "$root$(dirname "$inc")"
	cp "$bin"/{postgres,psql,pg*,*db} "$root$bin/" || return 1
	ln -s "$lib"/* "$root$lib/"
	for f in "$share"/*; do [ "$f" = "$share/extension" ] || ln -s "$f" "$root$share/"; done
	ln -s "$share"/extension/* "$root$share/extension/"
	ln -s "$inc" "$root$inc"
	# make install must not write through a link into the real installation.
	rm -rf "$root$lib"/{jobq.*,bitcode} "$root$share"/extension/jobq*
	# The programs of conda do not look beside themselves. It writes their directories into them, and
	# leaves zero bytes for longer ones, so the copies can get their new directories in the same way.
	[ "$("$root$bin/pg_config" --pkglibdir)" = "$root$lib" ] ||
		ROOT=$root PREFIX=${bin%/bin} perl -0777 -pi -e 'my $n = length $ENV{ROOT};
			s{(?<![\w=,/ -])(\Q$ENV{PREFIX}\E/[\w/]+\0)\0{$n}}{$ENV{ROOT}$1}g' "$root$bin"/*
	[ "$("$root$bin/pg_config" --pkglibdir)" = "$root$lib" ] ||
		{ echo "error: the programs in $bin do not find their files relative to their own place" >&2; return 1; }
}

# Builds a copy of the checkout in $JOBQ_BUILT/tree, and installs it in a private installation. Sets
# JOBQ_BIN and PATH. If JOBQ_BUILT is set already, as by test/check.sh, it uses that build.
# shellcheck disable=SC2120 # other scripts pass arguments
jobq_build()
{
	local conf log
	local -a make
	jobq_tmp
	[ -z "$JOBQ_BIN" ] || return 0
	conf=$(jobq_pg_config) || exit 1
	JOBQ_BUILT=${JOBQ_BUILT:-$JOBQ_TMP}
	JOBQ_BIN=$JOBQ_BUILT/install$("$conf" --bindir)
	export PATH=$JOBQ_BIN:$PATH
	[ ! -e "$JOBQ_BUILT/tree" ] || return 0

	echo 'building jobq, which takes about half a minute' >&2
	mkdir "$JOBQ_BUILT/tree"
	tar -C "$JOBQ_SRC" -c --exclude={./.git,'*.o','*.bc','*.so',node_modules,.venv,_site} \
		--exclude=./{results,output_iso,tmp_check,'regression.*'} . |
		tar -C "$JOBQ_BUILT/tree" -x --no-same-owner || return 1
	log=$JOBQ_TMP/build.log
	make=(env -u MAKEFLAGS make -C "$JOBQ_BUILT/tree" PG_CONFIG="$JOBQ_BIN/pg_config"
		with_llvm=no DEBUG= "$@")
	if ! jobq_has_compiler "$conf"; then
		# Another compiler may not know the server's options, so it gets only those that the code needs.
		# A server that was built with glibc before 2.26 includes a header that later ones lack.
		echo '#include <locale.h>' >"$JOBQ_BUILT/xlocale.h"
		make+=(CC=cc CFLAGS="-O2 -fwrapv -fno-strict-aliasing -idirafter $JOBQ_BUILT")
	fi
	if ! { jobq_make_prefix "$JOBQ_BUILT/install" "$conf" && "${make[@]}" -j"$(nproc)" all &&
		"${make[@]}" install; } >"$log" 2>&1 </dev/null; then
		# The messages of the compiler, without the long command lines, or else the end of the log.
		{ grep -v -- ' -Wall ' "$log" | grep -A4 -E '(error|warning): |undefined reference|No rule' ||
			tail -20 "$log"; } | head -60 >&2
		echo "error: the build failed" >&2
		return 1
	fi
	chmod -R a+rX "$JOBQ_BUILT/tree" "$JOBQ_BUILT/install"
}

# Starts a new cluster; the arguments are settings, name=value. fsync is on unless fsync=off is given.
# JOBQ_PRELOAD= (empty) starts it without jobq. JOBQ_DISK is the directory for its data, if not the temporary one.
jobq_start()
{
	local data s
	jobq_build || exit 1
	[ -z "$JOBQ_DATA" ] || jobq_die "a server is running already"
	data=${JOBQ_DISK:-$JOBQ_TMP}/data
	mkdir -p "$JOBQ_TMP/socket"
	chown "$JOBQ_OS_USER" "$JOBQ_TMP/socket"
	chmod 700 "$JOBQ_TMP/socket" # other users cannot connect
	rm -rf "$data"
	as_pg "$JOBQ_BIN/initdb" -D "$data" -U postgres -A trust -E UTF8 --locale=C.UTF-8 --no-sync >"$JOBQ_TMP/initdb.log" 2>&1 ||
		{ cat "$JOBQ_TMP/initdb.log" >&2; jobq_die "initdb failed"; }
	{
		echo "listen_addresses = ''"
		echo "unix_socket_directories = '$JOBQ_TMP/socket'"
		echo "shared_preload_libraries = '${JOBQ_PRELOAD-jobq}'"
		echo "log_line_prefix = '%m [%p] %b %q%a '"
		for s in "$@"; do
			echo "${s%%=*} = '${s#*=}'"
		done
	} >>"$data/postgresql.conf"
	JOBQ_DATA=$data
	export PGHOST=$JOBQ_TMP/socket PGPORT=5432 PGUSER=postgres PGDATABASE=postgres PSQLRC=/dev/null
	jobq_up
}

jobq_up()
{
	as_pg "$JOBQ_BIN/pg_ctl" -D "$JOBQ_DATA" -l "$JOBQ_TMP/server.log" -w -t 60 start >/dev/null </dev/null ||
		{ tail -20 "$JOBQ_TMP/server.log" >&2; jobq_die "the server did not start"; }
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
	bash "$JOBQ_SRC/test/lib/pooler-ini.sh" "$@" "pidfile=$1/pooler.pid" >"$1/pooler.ini"
	chown -R "$JOBQ_OS_USER" "$1"
	as_pg env PATH="$PATH:/usr/sbin" pgbouncer -q -d "$1/pooler.ini" </dev/null >&2 ||
		jobq_die 'PgBouncer did not start'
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
