#!/bin/bash
# Runs every example of README.md and doc/*.md, and compares the pages with the catalog. The last
# line is "N passed, N failed".
#
#	bash test/docs/examples.sh              all pages
#	bash test/docs/examples.sh doc/api.md   one of them
#
# The sql blocks of a page run in order, in one psql session and a new database of a private server.
# examples.py explains how a page states what a block must print.
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
exec </dev/null
export LC_ALL=C.UTF-8

. scripts/lib/server.sh

# The runner keeps a connection for each page, and the examples open more.
jobq_start fsync=off max_connections=100 jit=off timezone=UTC jobq.max_databases=40 \
	max_worker_processes=60
[ $# -gt 0 ] || set -- README.md doc/*.md
"$PYTHON" test/docs/examples.py "$@"
