#!/bin/bash
# Installs what the tests use into a directory outside of the checkout, and prints this directory.
# Does nothing when it is there. Quiet unless it fails.
set -u
cd "$(dirname "${BASH_SOURCE[0]}")" || exit 1
. ../../../test/drivers/paths.sh

venv=$CLIENTS_DIR/python-worker/venv
stamp=$(sha256sum <requirements.txt)$(/usr/bin/python3 --version)
if [ "$(cat "$venv/stamp" 2>/dev/null)" != "$stamp" ]; then
	mkdir -p "$CLIENTS_DIR/python-worker"
	log=$CLIENTS_DIR/python-worker/install.log
	# Adapters can start at the same time.
	exec 9>"$CLIENTS_DIR/python-worker/lock"
	flock 9
	if [ "$(cat "$venv/stamp" 2>/dev/null)" != "$stamp" ]; then
		rm -rf "$venv"
		if ! { /usr/bin/python3 -m venv "$venv" && "$venv/bin/pip" install --no-input --retries 2 --no-deps \
			--only-binary :all: --require-hashes -r requirements.txt; } >"$log" 2>&1 </dev/null; then
			tail -15 "$log" >&2
			echo "error: pip could not install what clients/python/tests/requirements.txt names" >&2
			exit 1
		fi
		echo "$stamp" >"$venv/stamp"
	fi
fi
echo "$CLIENTS_DIR/python-worker"
