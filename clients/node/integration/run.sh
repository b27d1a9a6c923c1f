#!/bin/bash
# Builds applications against the packed Node.js library with Next.js and esbuild, and runs them.
# The code comes from the manual's pages on Next.js, NestJS and deploying workers.
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../../.." || exit 1
exec </dev/null

bash scripts/install-deps.sh node || exit 1
. scripts/lib/server.sh
. scripts/lib/packages.sh
cache=$CLIENTS_DIR/bundlers

install_packages()
{
	cp clients/node/integration/{package*.json,.npmrc} "$cache/" && cd "$cache" && npm ci --no-audit --no-fund
}

install_once "$cache" "$(cat clients/node/integration/package*.json)" install_packages || exit 1
jobq_start fsync=off
jobq_sql 'CREATE EXTENSION jobq' || exit 1

# Copy the packages, because Turbopack doesn't follow symlinks out of the application directory.
app=$JOBQ_TMP/app
bash clients/conformance/install.sh node "$JOBQ_TMP/library" &&
	mkdir -p "$app/node_modules/jobq-client" &&
	cp -a "$cache/node_modules" clients/node/integration/*.{js,ts} "$app/" &&
	tar -xf "$app/$(npm pack --silent --pack-destination "$app" "$JOBQ_TMP/library")" \
		--strip-components=1 -C "$app/node_modules/jobq-client" &&
	cd "$app" || exit 1
JOBQ_SRC=$JOBQ_SRC node --test --test-reporter=tap builds.test.js | tee "$JOBQ_TMP/tap"
status=${PIPESTATUS[0]}
echo "$(grep -c '^ok ' "$JOBQ_TMP/tap") passed, $(grep -c '^not ok ' "$JOBQ_TMP/tap") failed"
exit "$status"
