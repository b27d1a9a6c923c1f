#!/bin/bash
# Builds the manual as a site, and fails if a link or an anchor is broken. `make docs` runs this.
# It installs MkDocs in the user's cache. The site needs no web server and no network.
#
#	bash doc/site/build.sh [OPTION of mkdocs build]...    by default into doc/site/_site
set -eu
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=test/drivers/paths.sh
. "$here/../../test/drivers/paths.sh"

python3 -c 'import ensurepip' 2>/dev/null || bash "$here/../../test/lib/install-deps.sh" venv
install_venv "$CLIENTS_DIR/mkdocs" "$here/requirements.txt"
# Python keeps its compiled files with the packages, and none in the checkout.
PYTHONPYCACHEPREFIX=$CLIENTS_DIR/mkdocs/compiled NO_MKDOCS_2_WARNING=1 \
	"$CLIENTS_DIR/mkdocs/bin/mkdocs" build --config-file "$here/mkdocs.yml" "$@"
