#!/bin/bash
# Regenerate doc/reference/sql, the table of alerts and test/catalog.txt. See api.py.
set -eu
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/server.sh
jobq_build WERROR=1 DEBUG=1 # the same build as the tests, so it is usually cached
jobq_start fsync=off
"$PYTHON" scripts/docs/api.py
