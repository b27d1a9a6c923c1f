#!/bin/bash
# Tests the build cache of scripts/lib/build.sh, with the real Makefile and two tiny files in place
# of jobq's C code. The last line is "N passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
jobq_tmp
jobq_copy_checkout "$JOBQ_TMP/a checkout" || exit 1
JOBQ_SRC="$JOBQ_TMP/a checkout" JOBQ_CACHE="$JOBQ_TMP/the cache" root=$JOBQ_TMP/install
cd "$JOBQ_SRC" || exit 1
find src -name '*.c' -delete
echo '#define WORD "first header"' >src/base/compat.h
echo 'const char *words = WORD ", first source";' >src/jobq.c
echo '#define OTHER "first include"' >src/base/other.h
printf '#include "base/other.h"\nconst char *other = OTHER;\n' >src/base/other.c

# installs built|cached TEXT [MAKE ARGUMENT...]: install jobq, and check that it was built or taken
# from the cache as expected, and that the installed files contain TEXT.
installs()
{
	local how=cached
	rm -rf "$root"
	jobq_install "$root" "${@:3}" 2>"$JOBQ_TMP/output" || { cat "$JOBQ_TMP/output"; return 1; }
	! grep -q '^building jobq' "$JOBQ_TMP/output" || how=built
	echo "jobq was $how"
	[ $how = "$1" ] && grep -rqF --include='jobq*' "$2" "$root"
}

# compiles COUNT TEXT: like "installs built TEXT", but also check how many of our two files and the
# precompiled header had to be compiled.
compiles()
{
	local hits
	if ! command -v ccache >/dev/null; then
		echo 'note: skipped: counting compiled files requires ccache'
		installs built "$2"
		return
	fi
	jobq_configure_ccache && ccache --zero-stats && installs built "$2" || return 1
	hits=$(ccache --print-stats | awk '$1 == "direct_cache_hit" { print $2 }')
	echo "$((3 - hits)) files were compiled"
	[ $((3 - hits)) = "$1" ]
}

fails_twice()
{
	! installs built '' && ! installs cached '' && grep 'jobq.c.*error' "$JOBQ_TMP/output"
}

# Simulate saving a file during a build, using a compiler wrapper that edits the checkout.
edit_during_build()
{
	printf 'sed -i s/second/third/ %q; exec cc "$@"\n' "$JOBQ_SRC/src/jobq.c" >"$JOBQ_TMP/cc"
	installs built 'second source' CC="bash $JOBQ_TMP/cc" &&
		installs built 'third source' CC="bash $JOBQ_TMP/cc"
}

# Simulate a minor version upgrade, which changes the server binary but not its path.
updated_server()
{
	local bin
	bin=$JOBQ_TMP/server$("$(jobq_pg_config)" --bindir)
	jobq_make_prefix "$JOBQ_TMP/server" "$(jobq_pg_config)" || return 1
	PG_CONFIG=$bin/pg_config
	installs built source && installs cached source &&
		echo >>"$bin/postgres" && installs built source
}

check 'the first run builds jobq' installs built 'first header, first source'
touch src/jobq.c && echo >>src/base/README.md
check 'the second run uses the cache, even after a documentation change' installs cached source
sed -i s/first/second/ src/jobq.c
check 'an edited C file is the only one compiled' compiles 1 'second source'
sed -i s/first/second/ src/base/compat.h
check 'editing the precompiled header compiles everything' compiles 3 'second header'
sed -i s/first/second/ src/base/other.h
check 'editing another header compiles the file that includes it' compiles 1 'second include'
echo '-- edited SQL' >>src/sql/end.sql
check 'an edited SQL file is installed without compiling' compiles 0 'edited SQL'
echo '// a new screen' >tools/web/page/new.js
check 'a new dashboard file triggers a build' installs built source
check 'a different make argument triggers a build' installs built source DEBUG=1
COPT=-Dwords=renamed_words check 'changing COPT triggers a build' installs built renamed_words
check 'a server upgrade triggers a build' updated_server
check 'earlier builds stay in the cache' installs cached source
truncate --size=-1 "$JOBQ_CACHE"/builds/*
check 'an incomplete archive is not used' installs built source
check 'an edit during a build triggers another build' edit_during_build
JOBQ_CACHE=/dev/null/cache check 'the build works without a writable cache' installs built source
echo 'a mistake' >>src/jobq.c
check 'a failed build shows its error, and is not cached' fails_twice

echo "$passed passed, $failed failed"
((failed == 0))
