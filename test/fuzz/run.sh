#!/bin/bash
# Fuzzes a temporary server. Several roles call every function in the jobq schema with plausible and
# hostile arguments, while a simulated DBA runs maintenance. Exits with 0 if nothing is found.
#
#	test/fuzz/run.sh              run for one minute, or set the duration with --seconds S
#	test/fuzz/run.sh --soak       run for ten minutes
#	test/fuzz/run.sh --seed 42    repeat a run's random choices (the timing will differ)
#
# To find more bugs, point PG_CONFIG at a server built with --enable-cassert.
#
# The fuzzer looks for crashes, internal errors, hung statements, jobq.verify() failures and
# privilege escalation. If a finding can be reproduced serially, it prints a minimized script.
set -eu
here=$(CDPATH='' cd "$(dirname "$0")" && pwd)
. "$here/../../scripts/lib/server.sh"
"$PYTHON" -c 'import psycopg2' 2>/dev/null ||
	jobq_die "python3-psycopg2 is not installed; run scripts/install-deps.sh test"

jobq_start fsync=off jit=off restart_after_crash=on max_prepared_transactions=20 max_connections=60 deadlock_timeout=200ms \
	autovacuum_naptime=5s 'log_line_prefix=%m [%p] %e %b %q%a '
cp -R "$here" "$JOBQ_TMP/fuzz" # the server's user may not be able to read the checkout
as_pg "$PYTHON" "$JOBQ_TMP/fuzz/fuzz.py" --log "$JOBQ_TMP/server.log" "$@"
