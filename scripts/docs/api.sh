#!/bin/bash
# Writes doc/reference/sql and test/catalog.txt from the extension in this checkout: see api.py.
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/server.sh
jobq_start fsync=off
"$PYTHON" scripts/docs/api.py
