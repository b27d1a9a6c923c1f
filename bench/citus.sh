#!/bin/bash
# Measure how the server CPU time per job divides among a Citus coordinator and one to three nodes.
# Requires Citus; set PG_CONFIG to choose the PostgreSQL installation.
set -eu
CDPATH='' cd "$(dirname "$0")/.."
bash scripts/install-deps.sh servers
exec bash test/servers/run.sh bench/citus.py
