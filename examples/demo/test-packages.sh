#!/bin/bash
# The demo-packages suite: check that the demo tells a non-root user how to install missing
# packages.
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
command -v apt-get >/dev/null || { echo 'this suite requires apt-get'; exit 77; }
. scripts/lib/server.sh
. scripts/lib/checks.sh

jobq_tmp
mkdir -m 755 "$JOBQ_TMP/bin"
ln -s /usr/bin/* "$JOBQ_TMP/bin"
rm -f "$JOBQ_TMP/bin/make"

# Run the demo as a non-root user, with make missing from the PATH. $1 is PG_CONFIG.
asks_for_make()
{
	local output
	output=$(as_pg env PATH="$JOBQ_TMP/bin" PG_CONFIG="$1" bash "$PWD/examples/demo.sh" 2>&1) &&
		return 1
	echo "$output"
	grep -q '^ *sudo .*apt-get install .* make\b' <<<"$output"
}

check "with Debian's server" asks_for_make ''
check 'with PG_CONFIG' asks_for_make "$(command -v "$(jobq_pg_config)")"
echo "$passed passed, $failed failed"
((failed == 0))
