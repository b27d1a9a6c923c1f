# shellcheck shell=bash
# Builds jobq, and installs it into a private copy of PostgreSQL. Source this file.
#
# Builds are cached in $JOBQ_CACHE/builds, as one archive for each combination of sources, compiler
# flags and server. Servers never run from the cache, so it is safe to delete at any time.

# shellcheck source=scripts/lib/postgres.sh
. "$(dirname "${BASH_SOURCE[0]}")/postgres.sh"
. "$JOBQ_SRC/scripts/lib/progress.sh"

# jobq_install ROOT [MAKE ARGUMENT...]: creates a private PostgreSQL installation at ROOT, with the
# jobq of this checkout, and sets JOBQ_BIN to its programs. Compiles only if the cache has no match.
jobq_install()
{
	local root=$1 conf
	conf=$(jobq_pg_config) && conf=$(realpath -s "$(command -v "$conf")") || return 1
	(
		umask 022
		build_dir=$(mktemp -d "${JOBQ_TMP:-${JOBQ_TMP_PARENT:-/tmp}}/jobq.XXXXXX") || exit 1
		trap 'rm -rf "$build_dir"' EXIT
		# The key and the build both come from this copy, so an edit cannot make them disagree.
		jobq_sources | tar -C "$JOBQ_SRC" -chT - | tar -C "$build_dir" -xm --no-same-owner &&
			cd "$build_dir" && jobq_get_archive "$conf" "${@:2}" &&
			jobq_make_prefix "$root" "$conf" && tar -C "$root" -xzf build.tar.gz --no-same-owner
	) || return 1
	# shellcheck disable=SC2034 # for the caller
	JOBQ_BIN=$root$("$conf" --bindir)
}

# Lists the files that the build reads, relative to the checkout.
jobq_sources()
{
	env -C "$JOBQ_SRC" find -L Makefile jobq.control tools/jobq-{top,move} src \
		tools/web -type f \( ! -path 'tools/web/*' -o -regextype egrep \
		-regex 'tools/web/(embed\.sh|protocol\.h|\w+\.sql|(page|vendor)/.*)' \) \
		! -name '*.o' ! -name '*.bc' ! -name '*.gch' ! -name '*.md' ! -name '.*' | LC_ALL=C sort
}

# jobq_get_archive PG_CONFIG [MAKE ARGUMENT...]: writes build.tar.gz, with the files that
# "make install" installs for the sources in the current directory.
jobq_get_archive()
{
	local conf=$1 compiler cached
	local -a make=(env -u MAKEFLAGS make --no-print-directory PG_CONFIG="$conf" DESTDIR=installed
		PRECOMPILE=1 DEBUG= "${@:2}")
	compiler=$("$conf" --cc)
	if ! jobq_has_compiler "$conf"; then
		# Another compiler may not know the server's options, so it gets only those that jobq needs.
		# A server that was built with glibc before 2.26 includes a header that later versions lack.
		mkdir fallback && echo '#include <locale.h>' >fallback/xlocale.h
		compiler=cc
		make+=(CC=cc CFLAGS='-O2 -fwrapv -fno-strict-aliasing -idirafter fallback')
	fi

	cached=$JOBQ_CACHE/builds/$({
		export LC_ALL=C
		find . -type f -exec sha256sum {} + | sort
		# The commands that make would run contain every flag, including those from the environment.
		"${make[@]}" --dry-run install
		$compiler --version
		cksum "$("$conf" --bindir)/postgres" "$("$conf" --includedir-server)/pg_config.h"
	} 2>&1 | sha256sum | cut -c 1-32).tar.gz

	# gzip's checksum detects an archive that is incomplete, for example after a power failure.
	if { cp "$cached" build.tar.gz && gzip -t build.tar.gz; } 2>/dev/null; then
		touch -c "$cached" 2>/dev/null || true
		return 0
	fi
	jobq_compile "${make[@]}" && tar -C installed -czf build.tar.gz . || return 1
	jobq_save_archive "$cached" || echo "warning: could not save the build in $JOBQ_CACHE" >&2
}

# jobq_compile MAKE...: runs this make command in the current directory, and shows any errors.
jobq_compile()
{
	echo 'building jobq; later runs will reuse this build' >&2
	with_progress building jobq_percent_compiled quietly build.log "$@" -j"$(nproc)" install &&
		return 0
	# Show the compiler's messages without the long command lines, or else the end of the log.
	{ grep -v -- ' -Wall ' build.log | grep -A4 -E '(error|warning): |undefined ref|No rule' ||
		tail -20 build.log; } | head -60 >&2
	echo 'error: the build failed' >&2
	return 1
}

jobq_percent_compiled()
{
	echo $((100 * $(find src -name '*.o' | wc -l) / $(find src -name '*.c' | wc -l)))
}

# Saves build.tar.gz in the cache under the path $1, and removes builds unused for a week.
jobq_save_archive()
{
	mkdir -p "${1%/*}" && cp build.tar.gz "$1.$$" && mv "$1.$$" "$1" &&
		find "${1%/*}" -ignore_readdir_race -name '*.tar.gz*' -mtime +7 -delete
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
		{ echo "error: the PostgreSQL installation in $bin is not relocatable" >&2; return 1; }
}
