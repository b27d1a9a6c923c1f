#!/bin/bash
# Runs the TAP tests of "make installcheck", or says why it cannot.
#
#	prove.sh DIRECTORY_OF_THE_SERVER'S_MODULES PROVE ARGUMENT...
set -eu
modules=$1
shift
if ! perl -MIPC::Run -e 1 2>/dev/null || [ ! -e "$modules/PostgreSQL/Test/Cluster.pm" ]; then
	echo "skipped: the TAP tests need Perl's IPC::Run and the server's PostgreSQL::Test::Cluster"
	exit
fi
[ "$(id -u)" = 0 ] || exec "$@"

# The tests start servers, and PostgreSQL refuses to run as root. So they run as another user, in a
# copy of this directory, which that user may not be able to read. Their logs are copied back.
# shellcheck source=scripts/lib/server.sh
. "$(dirname "$0")/../../scripts/lib/server.sh"
jobq_tmp
copy=$JOBQ_TMP/tree
cp -a . "$copy"
chown -R "$JOBQ_OS_USER" "$copy"
status=0
as_pg env -C "$copy" PATH="${PATH//$PWD/$copy}" TESTDIR="$copy" TESTDATADIR="$copy/tmp_check" \
	TESTLOGDIR="$copy/tmp_check/log" "$@" || status=$?
cp -R "$copy/tmp_check/log" tmp_check/
exit $status
