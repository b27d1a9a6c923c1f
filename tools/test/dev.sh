#!/bin/bash
# The "dev" suite, which tests tools/jobq-dev. When started as root, it runs dev-cases.sh both as
# root and as an ordinary user. Each run uses a copy of the checkout that no other user can read.
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
jobq_tmp
# The build is much quicker without optimization.
export COPT='-O0 -g0 -U_FORTIFY_SOURCE' JOBQ_TMP_PARENT=$JOBQ_TMP

# copy NAME USER: creates a home directory containing a checkout, and stores its path in $home.
copy()
{
	home="$JOBQ_TMP/home of $1"
	mkdir -m 700 "$home" "$home/jobq"
	tar -c --exclude={'*.o','*.bc','*.gch',node_modules} Makefile jobq.control README.md doc src tools \
		clients scripts test/{lib,drivers} | tar -C "$home/jobq" -x --no-same-owner
	chown -R "$2" "$home"
}

copy first "$(id -un)"
JOBQ_CACHE="$JOBQ_TMP/the cache" bash "$home/jobq/tools/test/dev-cases.sh" all | tee "$JOBQ_TMP/results"
result "${PIPESTATUS[0]}" "all cases pass as $(id -un)" >>"$JOBQ_TMP/results"
if [ "$(id -u)" = 0 ]; then
	copy second "$JOBQ_OS_USER"
	as_pg env -u XDG_STATE_HOME -u XDG_CACHE_HOME HOME="$home" PATH=/usr/bin:/bin \
		bash "$home/jobq/tools/test/dev-cases.sh" defaults | tee -a "$JOBQ_TMP/results"
	result "${PIPESTATUS[0]}" "all cases pass as $JOBQ_OS_USER" >>"$JOBQ_TMP/results"
fi
failed=$(grep -c '^not ok' "$JOBQ_TMP/results")
echo "$(grep -c '^ok' "$JOBQ_TMP/results") passed, $failed failed"
((failed == 0))
