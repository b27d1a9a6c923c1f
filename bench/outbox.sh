#!/bin/bash
# Measures how many jobs per second a jobq server receives from an outbox, with and without a
# synchronous standby. Each flush on the jobq server takes 3 ms longer, as on a cloud disk.
set -eu
CDPATH='' cd "$(dirname "$0")/.."
. scripts/lib/server.sh
jobq_build
export JOBQ_TMP JOBQ_OS_USER
PYTHONPATH=test/servers "$PYTHON" -B bench/outbox.py
