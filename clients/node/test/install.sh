#!/bin/bash
# Installs what the tests need, in the versions of package-lock.json, into the user's cache. Source
# it: it sets NODE_PATH.
. "$(dirname "${BASH_SOURCE[0]}")/../../../test/drivers/paths.sh"
_install()
{
	local here dir=$CLIENTS_DIR/node-library stamp
	here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
	stamp=$(cat "$here"/{package.json,package-lock.json,schema.prisma} | sha256sum)
	stamp=${stamp%% *}-$(node --version)
	export NODE_PATH=$dir/node_modules
	mkdir -p "$dir"
	(
		flock 9
		[ "$(cat "$dir/stamp" 2>/dev/null)" != "$stamp" ] || exit 0
		rm -rf "$dir/node_modules"
		cp "$here"/{package.json,package-lock.json,schema.prisma} "$dir/"
		cd "$dir" || exit 1
		if ! {
			npm ci --ignore-scripts --no-audit --no-fund --fetch-retries 2 &&
				CHECKPOINT_DISABLE=1 node node_modules/prisma/build/index.js generate \
					--schema schema.prisma
		} >"$dir/install.log" 2>&1 </dev/null; then
			tail -15 "$dir/install.log" >&2
			echo "error: npm could not install what clients/node/test/package-lock.json names" >&2
			exit 1
		fi
		echo "$stamp" >"$dir/stamp"
	) 9>"$dir/lock"
}
_install
