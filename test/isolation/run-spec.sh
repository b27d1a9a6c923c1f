#!/bin/bash
# pg_isolation_regress starts each isolation test through this script, which gives the test a new
# database with the functions of sql/include/specs.sql. In a shared one, a test that fails before
# its teardown would fail all later ones. Messages show N for the id of a job, which depends on the
# permutations before.
#
#	run-spec.sh PSQL ISOLATIONTESTER CONNECTION <SPEC
set -e -o pipefail
"$1" -Xq -v ON_ERROR_STOP=1 -d "$3" -f sql/include/setup.sql -c '\set ECHO none' \
	-f sql/include/specs.sql </dev/null >/dev/null
"$2" dbname=regress_jobq 2>&1 | sed -E '/(ERROR|WARNING):  /s/(job|batch) [0-9]{3,}/\1 N/g'
