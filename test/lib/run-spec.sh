#!/bin/sh
# pg_isolation_regress starts each isolation test through this script, which gives the test a new
# database. In a shared one, job ids would depend on the tests before, and a test that fails before
# its teardown would fail all later ones.
#
#	run-spec.sh PSQL ISOLATIONTESTER CONNECTION <SPEC
set -e
"$1" -Xq -v ON_ERROR_STOP=1 -d "$3" -f sql/include/setup.sql </dev/null
exec "$2" dbname=regress_jobq
