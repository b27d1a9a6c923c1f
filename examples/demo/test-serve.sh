#!/bin/bash
# Entry point for the demo-serve suite.
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
exec "$PYTHON" examples/demo/test_serve.py
