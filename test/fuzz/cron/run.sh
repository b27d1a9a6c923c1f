#!/bin/bash
# Compares schedule_next() with the croniter library over 400 days in 12 time zones. The last line
# of output is "N passed, N failed".
#
#	test/fuzz/cron/run.sh              use the default seed
#	test/fuzz/cron/run.sh --seed 42    generate different random expressions
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../../.." || exit 1
exec </dev/null
export PYTHONDONTWRITEBYTECODE=1

. scripts/lib/server.sh
"$PYTHON" -c 'import croniter, psycopg2' 2>/dev/null ||
	jobq_die "python3-croniter is not installed; run scripts/install-deps.sh test"

jobq_start fsync=off max_connections=30 jit=off timezone=UTC
"$PYTHON" test/fuzz/cron/compare.py "$@"
