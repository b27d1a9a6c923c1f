#!/bin/bash
# Regenerates generated.sql from the jobq functions in this checkout.
# With --check, only verifies that the file is up to date.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=scripts/lib/server.sh
. "$here/../../scripts/lib/server.sh"
jobq_start fsync=off
jobq_sql 'CREATE EXTENSION jobq'
made=$(mktemp)
trap 'rm -f "$made"; jobq_cleanup' EXIT
{
	echo '-- Generated from the jobq extension by generate.sh. Do not edit.'
	psql -XAtq -v ON_ERROR_STOP=1 -f "$here/generate.sql"
} >"$made"
if [ "${1:-}" != --check ]; then
	cp "$made" "$here/generated.sql"
elif ! diff -u "$here/generated.sql" "$made"; then
	jobq_die "src/router/generated.sql is out of date; run \"make generate\""
fi
