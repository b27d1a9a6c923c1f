# shellcheck shell=bash
# Bash functions that build jobq into a private installation of PostgreSQL, and make and start a
# cluster of it. Source this file. tools/jobq-dev uses it, and so do the tests and the demos, through
# scripts/lib/server.sh. The caller sets JOBQ_BIN to the programs of the private installation.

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
	jobq_die "no PostgreSQL server headers: run scripts/install-deps.sh first"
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

# jobq_compile DIRECTORY PG_CONFIG [MAKE ARGUMENT...]: builds the sources in DIRECTORY/tree, and
# installs them in a new private installation, DIRECTORY/install. make allows no space in the path.
jobq_compile()
{
	local built=$1 conf=$2 log=$1/build.log
	local -a make
	echo 'building jobq, which takes about half a minute' >&2
	make=(env -u MAKEFLAGS make -C "$built/tree" PG_CONFIG="$built/install$("$conf" --bindir)/pg_config"
		with_llvm=no DEBUG= "${@:3}")
	if ! jobq_has_compiler "$conf"; then
		# Another compiler may not know the server's options, so it gets only those that the code needs.
		# A server that was built with glibc before 2.26 includes a header that later ones lack.
		echo '#include <locale.h>' >"$built/xlocale.h"
		make+=(CC=cc CFLAGS="-O2 -fwrapv -fno-strict-aliasing -idirafter $built")
	fi
	if ! { jobq_make_prefix "$built/install" "$conf" && "${make[@]}" -j"$(nproc)" all &&
		"${make[@]}" install; } >"$log" 2>&1 </dev/null; then
		# The messages of the compiler, without the long command lines, or else the end of the log.
		{ grep -v -- ' -Wall ' "$log" | grep -A4 -E '(error|warning): |undefined reference|No rule' ||
			tail -20 "$log"; } | head -60 >&2
		echo "error: the build failed" >&2
		return 1
	fi
	chmod -R a+rX "$built/tree" "$built/install"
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
