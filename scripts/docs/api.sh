#!/bin/bash
# Regenerate doc/reference/sql and test/catalog.txt from this checkout's extension. See api.py.
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/server.sh
jobq_start fsync=off
"$PYTHON" scripts/docs/api.py
