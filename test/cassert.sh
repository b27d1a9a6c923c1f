#!/bin/bash
# Runs the tests on a server built with --enable-cassert, which checks that jobq uses PostgreSQL's
# internal APIs correctly and overwrites freed memory. Run it as root on Debian.
#
#	test/cassert.sh                     the regression, isolation and TAP tests
#	test/cassert.sh sql/groups*.sql     only these suites or files, as with test/check.sh
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
bash scripts/install-deps.sh cassert || exit 1

PG_CONFIG=$(bash test/lib/cassert-server.sh) || exit 1
export PG_CONFIG JOBQ_TIMEOUT_SCALE=${JOBQ_TIMEOUT_SCALE:-2}
[ $# -gt 0 ] || set -- tap-long tap isolation regress sql-long
exec bash test/check.sh "$@"
