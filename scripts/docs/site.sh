#!/bin/bash
# Builds the manual as a site, and fails if a link or an anchor is broken. `make docs` runs this.
# It needs Python, Node.js and Go, and installs Zensical and TypeDoc in the user's cache. The site
# works without a web server or a network.
#
#	bash scripts/docs/site.sh [NEW_DIRECTORY]    the default replaces doc/_site
set -eu
site=${1:+$(realpath -m "$1")}
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/server.sh
. scripts/lib/packages.sh

bash scripts/install-deps.sh site
install_venv "$CLIENTS_DIR/zensical" scripts/docs/requirements.txt
install_npm "$CLIENTS_DIR/typedoc" scripts/docs
modules=$CLIENTS_DIR/typedoc/node_modules
export PATH=$CLIENTS_DIR/zensical/bin:$modules/.bin:$PATH
export PYTHONPYCACHEPREFIX=$CLIENTS_DIR/zensical/compiled

jobq_tmp
stage=$JOBQ_TMP/stage
mkdir -p "$stage/pages/assets"
cp scripts/docs/site.css tools/web/page/icon.svg "$stage/pages/assets/"
cp "$modules/@mermaid-js/tiny/dist/mermaid.tiny.js" "$stage/pages/assets/mermaid.js"
cp "$modules/iframe-worker/shim/index.js" "$stage/pages/assets/iframe-worker.js"

# Generate the API references for the three client libraries.
ln -s "$modules" "$stage/"
cp -R clients/node/{src,tsconfig.json} scripts/docs/typedoc.json "$stage/"
env -C "$stage" typedoc
cp -R clients/python/src "$stage/python"
printf '::: jobq%s\n\n' '' .testing .tracing .django .django.testing .celery \
	._job.enqueue_options.{,Child,Many,Default,Schedule}Options >"$stage/python.md"
go run scripts/docs/godoc.go clients/go >"$stage/go.md"

python scripts/docs/stage.py "$stage"
env -C "$stage" zensical build
cp -R "$stage/markdown/." "$stage/site/" # llms.txt and the pages that it links to

[ -n "$site" ] || rm -rf "${site:=doc/_site}"
mv -T "$stage/site" "$site"
