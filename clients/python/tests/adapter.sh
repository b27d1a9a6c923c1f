#!/bin/bash
# Becomes the adapter of the conformance tests: test/conformance/README.md.
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=$(bash "$here/install.sh") || exit 1
exec env PYTHONPYCACHEPREFIX="$cache/compiled" PYTHONPATH="$here/../src" "$cache/venv/bin/python" "$here/adapter.py"
