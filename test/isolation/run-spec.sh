#!/bin/bash
# pg_isolation_regress launches each isolation test through this script, which creates a new
# database with the helpers from sql/include/specs.sql. With a shared database, a test that failed
# before its teardown would break all later tests. Job IDs depend on earlier permutations, so we
# replace them with N in errors and warnings.
#
#	run-spec.sh PSQL ISOLATIONTESTER CONNECTION <SPEC
set -e -o pipefail
"$1" -Xq -v ON_ERROR_STOP=1 -d "$3" -f sql/include/setup.sql -c '\set ECHO none' \
	-f sql/include/specs.sql </dev/null >/dev/null
"$2" dbname=regress_jobq 2>&1 | sed -E '/(ERROR|WARNING):  /s/(job|batch) [0-9]{3,}/\1 N/g'
