#!/bin/bash
# Checks that this checkout opens the latest release's databases, as README.md in this directory
# describes. With --all as the first argument, it tests every release in src/sql/releases.txt. Other
# arguments are passed to pytest. The last line of output is "N passed, N failed".
set -u -o pipefail
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
exec </dev/null
. scripts/lib/server.sh
. scripts/lib/checks.sh
. test/releases/history.sh
. clients/python/integration/django/install.sh

programs=$PWD/test/releases/programs
node_modules=$CLIENTS_DIR/node-library/node_modules

# compile_node SOURCE DIRECTORY: compile an old Node.js library with the current dependencies. Its
# own install.sh would replace the cached packages while other suites are using them.
compile_node()
{
	cp -R "$1"/{src,package.json,tsconfig.json} "$2/" && ln -s "$node_modules" "$2/" &&
		"$node_modules/.bin/tsc" --noCheck --project "$2"
}

# build_programs DIRECTORY: build the Node.js and Go programs with that directory's libraries.
build_programs()
{
	cp "$programs/workflow.mjs" "$1/" && ln -s "$node_modules/pg" "$1/node_modules/" &&
		go build -C "$1/source/clients/go" -o "$1/workflow" "$programs/workflow.go"
}

# build_release DIRECTORY REVISION: build a release's extension, libraries and programs.
build_release()
{
	local source=$1/source commit node_library
	commit=$(checkout_git rev-parse "$2^{commit}") || return 1
	node_library=$CLIENTS_DIR/node-library/release-$commit
	mkdir -p "$source" "$1/node_modules" &&
		checkout_git archive "$commit" | tar -x --no-same-owner -C "$source" &&
		(JOBQ_SRC=$source jobq_install "$1/install" COPT='-O0 -g0 -U_FORTIFY_SOURCE' &&
			ln -s "$JOBQ_BIN" "$1/bin") &&
		install_once "$node_library" "$commit" \
			compile_node "$source/clients/node" "$node_library" &&
		ln -s "$node_library" "$1/node_modules/jobq-client" &&
		cp clients/go/go.{mod,sum} "$source/clients/go/" &&
		build_programs "$1"
}

# build_current DIRECTORY: like build_release, but for this checkout.
build_current()
{
	bash clients/conformance/install.sh node "$1/node_modules/jobq-client" &&
		ln -s "$JOBQ_SRC" "$1/source" && ln -s "$JOBQ_BIN" "$1/bin" && build_programs "$1"
}

# copy_installation DIRECTORY: copy this checkout's installation, so that a test can edit it.
copy_installation()
{
	local conf root=$1/install built=$JOBQ_BIN/pg_config
	conf=$(jobq_pg_config) && jobq_make_prefix "$root" "$conf" &&
		cp "$("$built" --pkglibdir)"/jobq.* "$root$("$conf" --pkglibdir)/" &&
		cp "$("$built" --sharedir)"/extension/jobq* "$root$("$conf" --sharedir)/extension/" &&
		ln -s "$root$("$conf" --bindir)" "$1/bin"
}

if [ "${1:-}" = --all ]; then
	shift
else
	releases=("${releases[-1]}")
fi

jobq_build || exit 1
. clients/python/integration/celery/install.sh
build_current "$JOBQ_TMP/current" && copy_installation "$JOBQ_TMP/planted" || exit 1
for release in "${releases[@]}"; do
	build_release "$JOBQ_TMP/$release" "${release#*@}" || jobq_die "could not build $release"
done

export -f as_pg jobq_initdb jobq_configure jobq_launch jobq_die
export JOBQ_TMP JOBQ_OS_USER
export RELEASES=${releases[*]} CURRENT_VERSION=$current_version CELERY_PYTHON=$celery_python
run_pytest "$django_python" -p no:django test/releases "$@"
