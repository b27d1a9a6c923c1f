# shellcheck shell=bash
# Installs Celery unless it is cached, and sets celery_python to an interpreter that can import both
# Celery and this checkout's library. Source this file after scripts/lib/server.sh.
. "$JOBQ_SRC/scripts/lib/packages.sh"

install_venv "$CLIENTS_DIR/celery" "$JOBQ_SRC/clients/python/integration/celery/requirements.txt" ||
	exit 1
# shellcheck disable=SC2034 # for the caller
celery_python=$CLIENTS_DIR/celery/bin/python
export PYTHONPATH=$JOBQ_SRC/clients/python/src
# Cache bytecode outside the checkout, or each worker would compile the library again.
export PYTHONPYCACHEPREFIX=$CLIENTS_DIR/celery/compiled
unset PYTHONDONTWRITEBYTECODE
# Prevent Python from importing the extension's jobq.so from the working directory.
export PYTHONSAFEPATH=1
