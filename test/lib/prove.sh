#!/bin/bash
# Run the TAP tests for "make installcheck", or explain why they are being skipped.
#
#	prove.sh POSTGRES_PERL_MODULE_DIR PROVE ARGUMENT...
set -eu
modules=$1
shift
# prove's interpreter need not be the first Perl in PATH.
read -ra perl < <(sed -n '1s/^#!//p' "$(command -v "$1")" 2>/dev/null) || perl=(false)
if ! "${perl[@]}" -MIPC::Run -e 1 2>/dev/null || [ ! -e "$modules/PostgreSQL/Test/Cluster.pm" ]; then
	echo "skipped: the TAP tests need Perl's IPC::Run and the server's PostgreSQL::Test::Cluster"
	exit
fi
# shellcheck source=scripts/lib/server.sh
. "$(dirname "$0")/../../scripts/lib/server.sh"
jobq_reset_environment
[ "$(id -u)" = 0 ] || exec "$@"

# PostgreSQL refuses to run as root, so run the tests as another user. That user may be unable to
# read this directory, so work in a copy and bring the logs back afterward.
jobq_tmp
copy=$JOBQ_TMP/tree
cp -a . "$copy"
chown -R "$JOBQ_OS_USER" "$copy"
status=0
as_pg env -C "$copy" PATH="${PATH//$PWD/$copy}" TESTDIR="$copy" TESTDATADIR="$copy/tmp_check" \
	TESTLOGDIR="$copy/tmp_check/log" "$@" || status=$?
cp -R "$copy/tmp_check/log" tmp_check/
exit $status
