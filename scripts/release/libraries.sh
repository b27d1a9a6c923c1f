#!/bin/bash
# Build the npm and PyPI packages. Go needs no package, as it fetches modules from the repository.
#
#	libraries.sh DIRECTORY
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

mkdir "$work/node"
tar -ch -C clients/node --exclude=node_modules --exclude=./dist . | tar -x -C "$work/node"
(cd "$work/node" && npm ci --no-workspaces && npm run build && npm pack --pack-destination "$out")

python3 -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet --disable-pip-version-check flit==4.2.0
cp -RL clients/python "$work/python"
(cd "$work/python" && "$work/venv/bin/flit" build --no-use-vcs)
cp "$work"/python/dist/* "$out"
