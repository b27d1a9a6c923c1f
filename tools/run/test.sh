#!/bin/bash
# Runs jobq-run's Go tests against a temporary server. Arguments such as "-run TLS" are passed to go
# test. The last line of output is "N passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
exec </dev/null
export CGO_ENABLED=0

. scripts/lib/server.sh
. scripts/lib/checks.sh
. scripts/lib/packages.sh

jobq_start fsync=off
cd tools/run || exit 1
output=$(go test -count=1 -v -parallel 8 -timeout 8m "$@" . 2>&1)
status=$?
passed=$((passed + $(grep -c '^--- PASS: ' <<<"$output")))
sed -n 's/^--- PASS: /ok - /p' <<<"$output"
[ $status = 0 ] || grep -vE '^(=== |--- PASS: )' <<<"$output" | tail -150
result $status 'go test'
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
