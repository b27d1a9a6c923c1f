#!/bin/bash
# Makes all that a release publishes from the last commit, and uses it as a user would: the archive
# for PGXN, the package for npm and those for PyPI. It publishes nothing.
#
#	bash test/check.sh dist
#
# The files stay in the directory that the argument names, if there is one.
set -eu
. "$(dirname "${BASH_SOURCE[0]}")/../lib/server.sh"
FLIT=flit==4.2.0

keep=${1:-}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
git -c safe.directory='*' clone -q "${JOBQ_CHECKOUT:-$JOBQ_SRC}" "$work/clone"
cd "$work/clone"

echo '== the archive'
echo >>README.md
! make -s dist 2>/dev/null || jobq_die 'make dist accepts changes that are not committed'
git checkout -q README.md
make -s dist
mv jobq-*.zip "$work"
cd "$work"
unzip -q jobq-*.zip
cd jobq-*/
perl -MCPAN::Meta -e 'CPAN::Meta->load_json_string(join "", <>)' META.json
env -u JOBQ_BUILT -u JOBQ_SRC bash examples/demo.sh >"$work/demo.log" 2>&1 ||
	{ cat "$work/demo.log"; jobq_die 'the demo fails in the archive'; }

echo '== npm'
(cd clients/node && npm pack --silent --pack-destination "$work")
mkdir "$work/app"
(
	cd "$work/app"
	npm install --silent --prefix . "$work"/jobq-client-*.tgz
	node -e "require('jobq-client').defineJob('mail', { queue: 'mail' })"
	npx --no-install jobq --help >/dev/null
	cmp node_modules/jobq-client/LICENSE "$work/clone/LICENSE"
)

echo '== PyPI'
"$PYTHON" -m venv "$work/venv"
PATH=$work/venv/bin:$PATH
pip install --quiet --disable-pip-version-check $FLIT
(cd clients/python && flit build --no-use-vcs 2>"$work/flit.log") || { cat "$work/flit.log"; exit 1; }
mv clients/python/dist/* "$work"
pip install --quiet --disable-pip-version-check "$(echo "$work"/jobq_client-*.tar.gz)[binary]"
python -m jobq --help >/dev/null
unzip -p "$work"/jobq_client-*.whl '*/LICENSE' | cmp - "$work/clone/LICENSE"

echo '== Go'
(cd clients/go && go mod verify && go vet .)

[ -z "$keep" ] || cp "$work"/*.{zip,tgz,whl,tar.gz} "$keep"
