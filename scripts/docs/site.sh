#!/bin/bash
# Builds the manual as a site, and fails if a link or an anchor is broken. `make docs` runs this.
# It installs MkDocs in the user's cache. The site needs no web server and no network.
#
#	bash scripts/docs/site.sh [OPTION of mkdocs build]...    by default into doc/_site
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/server.sh
. scripts/lib/packages.sh

"$PYTHON" -c 'import ensurepip' 2>/dev/null || bash scripts/install-deps.sh venv
install_venv "$CLIENTS_DIR/mkdocs" scripts/docs/requirements.txt
# Python keeps its compiled files with the packages, and none in the checkout.
PYTHONPYCACHEPREFIX=$CLIENTS_DIR/mkdocs/compiled NO_MKDOCS_2_WARNING=1 \
	"$CLIENTS_DIR/mkdocs/bin/mkdocs" build --config-file scripts/docs/mkdocs.yml "$@"
