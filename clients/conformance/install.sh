#!/bin/bash
# Prepares a library for testing without writing to the checkout. Installs the pinned dependencies
# into the user's cache if necessary, and then creates the following in DIRECTORY:
#
#	install.sh node DIRECTORY      a built copy of the library and node_modules
#	install.sh python DIRECTORY    a `python` wrapper that can import the library
#	install.sh go DIRECTORY        nothing but the following
#
# Each also gets the conformance programs `adapter` and `values`.
set -eu
root=$(CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# shellcheck source=scripts/lib/packages.sh
. "$root/scripts/lib/packages.sh"
library=$1 directory=$2 cache=$CLIENTS_DIR/$1-library
mkdir -p "$directory"
cd "$root/clients/$library"

# program NAME COMMAND...: writes a wrapper script called NAME that execs COMMAND.
program()
{
	printf '#!/bin/bash\nexec %s"$@"\n' "$(printf '%q ' "${@:2}")" >"$directory/$1"
	chmod +x "$directory/$1"
}

install_node()
{
	cp --parents package*.json .npmrc test/{package.json,schema.prisma} "$cache/" &&
		cd "$cache" && npm ci --no-audit --no-fund && npm run prisma
}

# build_node DIRECTORY: compiles the library in a subdirectory of the cache.
build_node()
{
	cp -R src package.json tsconfig.json "$1/" && npm run --prefix "$1" build
}

case $library in
	node)
		jobq_require_node
		install_once "$cache" "$(node --version && cat package*.json test/schema.prisma)" \
			install_node
		tar -c --exclude=node_modules --exclude=./dist . | tar -x -C "$directory"
		ln -s "$cache/node_modules" "$directory/"
		# Many suites need the same build, so keep one for each version of the sources.
		cd "$directory"
		sources=$(find src tsconfig.json -type f | sort | xargs sha256sum | sha256sum | cut -c 1-16)
		install_once "$cache/build-$sources" "$sources" build_node "$cache/build-$sources"
		cp -R "$cache/build-$sources/dist" .
		program adapter node "$directory/test/adapter.js"
		program values node "$directory/test/values.js"
		;;
	python)
		install_venv "$cache" tests/requirements.txt
		# Install the package, so that we test the files that a release would ship.
		"$cache/bin/pip" install --quiet --no-index --no-deps --no-build-isolation --no-compile \
			--disable-pip-version-check --root-user-action ignore --target "$directory/site" .
		# Cache bytecode, or each of several hundred adapters would take seconds to start.
		program python env -u PYTHONDONTWRITEBYTECODE PYTHONPYCACHEPREFIX="$cache/compiled" \
			PYTHONPATH="$directory/site" MYPY_CACHE_DIR="$cache/mypy" "$cache/bin/python"
		program adapter "$directory/python" "$PWD/tests/adapter.py"
		program values "$directory/python" "$PWD/tests/values.py"
		;;
	go)
		cd test
		# Take turns, because concurrent builds would each compile every dependency.
		mkdir -p "$CLIENTS_DIR"
		flock "$cache.lock" go build -o "$directory/adapter" ./adapter
		program values go run -C "$PWD" ./values
		;;
esac
