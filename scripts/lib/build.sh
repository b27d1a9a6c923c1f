# shellcheck shell=bash
# Builds jobq, and installs it into a private copy of PostgreSQL. Source this file.
#
# Builds are cached in $JOBQ_CACHE/builds, as one archive for each combination of sources, compiler
# flags and server. Servers never run from the cache, so it is safe to delete at any time.
# If ccache is installed, a new build only compiles the files that an edit affects.

# shellcheck source=scripts/lib/postgres.sh
. "$(dirname "${BASH_SOURCE[0]}")/postgres.sh"
. "$JOBQ_SRC/scripts/lib/progress.sh"

# jobq_install ROOT [MAKE ARGUMENT...]: create a private PostgreSQL installation at ROOT, install
# this checkout into it, and set JOBQ_BIN to its bin directory. Compiles only on a cache miss.
jobq_install()
{
	local root=$1 conf
	conf=$(jobq_pg_config) && conf=$(realpath -s "$(command -v "$conf")") || return 1
	(
		umask 022
		build_dir=$(mktemp -d "${JOBQ_TMP:-${JOBQ_TMP_PARENT:-/tmp}}/jobq.XXXXXX") || exit 1
		trap 'rm -rf "$build_dir"' EXIT
		# Hash and build a copy of the sources, so that a concurrent edit cannot poison the cache.
		jobq_sources | tar -C "$JOBQ_SRC" -chT - | tar -C "$build_dir" -xm --no-same-owner &&
			cd "$build_dir" && jobq_get_archive "$conf" "${@:2}" &&
			jobq_make_prefix "$root" "$conf" && tar -C "$root" -xzf build.tar.gz --no-same-owner
	) || return 1
	# shellcheck disable=SC2034 # for the caller
	JOBQ_BIN=$root$("$conf" --bindir)
}

# List the build's input files, relative to the repository root.
jobq_sources()
{
	env -C "$JOBQ_SRC" find -L Makefile jobq.control tools/jobq-top src \
		tools/web -type f \( ! -path 'tools/web/*' -o -regextype egrep \
		-regex 'tools/web/(embed\.sh|protocol\.h|\w+\.sql|(page|vendor)/.*)' \) \
		! -name '*.o' ! -name '*.bc' ! -name '*.gch' ! -name '*.md' ! -name '.*' | LC_ALL=C sort
}

# jobq_get_archive PG_CONFIG [MAKE ARGUMENT...]: create build.tar.gz, containing the result of "make
# install" for the sources in the current directory. Uses the cache if possible.
jobq_get_archive()
{
	local conf=$1 compiler cached
	local -a make=(make --no-print-directory PG_CONFIG="$conf" DESTDIR=installed
		PRECOMPILE=1)
	compiler=$("$conf" --cc)
	if ! jobq_has_compiler "$conf"; then
		# Fall back to cc. It may not support the server's CFLAGS, so pass only the essential ones.
		# Servers built against glibc before 2.26 include xlocale.h, which newer versions lack.
		mkdir fallback && echo '#include <locale.h>' >fallback/xlocale.h
		compiler=cc
		make+=(CC=cc CFLAGS='-O2 -fwrapv -fno-strict-aliasing -idirafter fallback')
	fi
	# ccache's depend mode needs -MD, which lists the server's headers as well as ours.
	! jobq_configure_ccache || make+=(CC="ccache $compiler -MD")
	make+=("${@:2}")

	cached=$JOBQ_CACHE/builds/$({
		export LC_ALL=C
		find . -type f -exec sha256sum {} + | sort
		# The dry run captures every compiler flag, including any set in the environment.
		"${make[@]}" --dry-run install
		$compiler --version
		cksum "$("$conf" --bindir)/postgres" "$("$conf" --includedir-server)/pg_config.h"
	} 2>&1 | sha256sum | cut -c 1-32).tar.gz

	# Verify the archive, since it may have been truncated by a power failure, for example.
	if { cp "$cached" build.tar.gz && gzip -t build.tar.gz; } 2>/dev/null; then
		touch -c "$cached" 2>/dev/null || true
		return 0
	fi
	jobq_compile "${make[@]}" && tar -C installed -czf build.tar.gz . || return 1
	jobq_save_archive "$cached" || echo "warning: could not save the build in $JOBQ_CACHE" >&2
}

# Export ccache's settings. Returns false if ccache is not installed, or has nowhere to write.
jobq_configure_ccache()
{
	# ccache fails on another user's subdirectories, so never share a directory.
	export CCACHE_DIR=$JOBQ_CACHE/ccache/$UID CCACHE_MAXSIZE=1G
	# Each build has a new directory, whose name must not be part of the cache key.
	export CCACHE_NOHASHDIR=1
	# Depend mode skips the preprocessor, so a cache miss costs no more than a plain compilation.
	export CCACHE_DEPEND=1
	# A precompiled header requires the first two. The next two allow files that were created a
	# moment ago, which is safe because nobody edits our copy. The locale only affects warnings.
	export CCACHE_SLOPPINESS=pch_defines,time_macros,include_file_mtime,include_file_ctime,locale
	command -v ccache >/dev/null && mkdir -p "$CCACHE_DIR" 2>/dev/null && [ -w "$CCACHE_DIR" ]
}

# jobq_compile MAKE...: run the make command in the current directory, and show any errors.
jobq_compile()
{
	echo 'building jobq; later runs will reuse this build' >&2
	with_progress building jobq_percent_compiled quietly build.log "$@" -j"$(nproc)" install &&
		return 0
	# Show just the compiler diagnostics. If there are none, show the end of the log.
	{ grep -v -- ' -Wall ' build.log | grep -A4 -E '(error|warning): |undefined ref|No rule' ||
		tail -20 build.log; } | head -60 >&2
	echo 'error: the build failed' >&2
	return 1
}

jobq_percent_compiled()
{
	echo $((100 * $(find src -name '*.o' | wc -l) / $(find src -name '*.c' | wc -l)))
}

# Save build.tar.gz in the cache as $1, and evict builds that have not been used for a week.
jobq_save_archive()
{
	mkdir -p "${1%/*}" && cp build.tar.gz "$1.$$" && mv "$1.$$" "$1" &&
		find "${1%/*}" -ignore_readdir_race -name '*.tar.gz*' -mtime +7 -delete
}

# jobq_make_prefix ROOT PG_CONFIG: clone a PostgreSQL installation under ROOT. PostgreSQL locates
# its files relative to its executables, so we only need to copy those and symlink the rest.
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
	# Remove symlinks through which "make install" could overwrite the real installation.
	rm -rf "$root$lib"/{jobq.*,bitcode} "$root$share"/extension/jobq*
	# Conda's executables have absolute paths patched into them, padded with NUL bytes to allow for
	# longer paths. Relocate our copies by patching them the same way.
	[ "$("$root$bin/pg_config" --pkglibdir)" = "$root$lib" ] ||
		ROOT=$root PREFIX=${bin%/bin} perl -0777 -pi -e 'my $n = length $ENV{ROOT};
			s{(?<![\w=,/ -])(\Q$ENV{PREFIX}\E/[\w/]+\0)\0{$n}}{$ENV{ROOT}$1}g' "$root$bin"/*
	[ "$("$root$bin/pg_config" --pkglibdir)" = "$root$lib" ] ||
		{ echo "error: the PostgreSQL installation in $bin is not relocatable" >&2; return 1; }
}
