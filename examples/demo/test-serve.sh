#!/bin/bash
# The suite demo-serve.
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
exec "$PYTHON" examples/demo/test_serve.py
