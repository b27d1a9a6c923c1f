#!/bin/bash
# Checks the links and API names in the documentation. The last line is "N passed, N failed".
set -eu
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/server.sh
jobq_start fsync=off
"$PYTHON" -B test/docs/references.py
