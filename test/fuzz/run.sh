#!/bin/bash
# The fuzz test on a private server: several roles call everything in the schema jobq with ordinary and hostile arguments,
# beside a DBA's maintenance. Exit status 0: nothing was found.
#
#	test/fuzz/run.sh                  a minute
#	test/fuzz/run.sh --soak           ten minutes; or choose with --seconds S
#	test/fuzz/run.sh --seed 42        the same random decisions as another run with this seed; the timing differs
# It finds more on a server that was configured with --enable-cassert: PG_CONFIG names its pg_config.
#
# What it looks for: crashes, internal errors, statements that hang, rows of jobq.verify(), and privileges that a role gained.
# Each finding is printed with the shortest script that shows it, if one statement after another does show it.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../scripts/lib/server.sh"
"$PYTHON" -c 'import psycopg2' 2>/dev/null || jobq_die "no python3-psycopg2: run scripts/install-deps.sh test first"

jobq_start fsync=off jit=off restart_after_crash=on max_prepared_transactions=20 max_connections=60 deadlock_timeout=200ms \
	autovacuum_naptime=5s 'log_line_prefix=%m [%p] %e %b %q%a '
cp -r "$here" "$JOBQ_TMP/fuzz" # the server's user may not be able to read the checkout
as_pg "$PYTHON" "$JOBQ_TMP/fuzz/fuzz.py" --log "$JOBQ_TMP/server.log" "$@"
