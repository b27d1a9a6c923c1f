# shellcheck shell=bash
# Installs Celery unless the cache has it, and sets celery_python to a Python that has it and the
# library of this checkout. Source this file after scripts/lib/server.sh.
. "$JOBQ_SRC/scripts/lib/packages.sh"

celery_requirements=$JOBQ_SRC/clients/python/integration/celery/requirements.txt
celery_python=$CLIENTS_DIR/celery/bin/python

fill_celery()
{
	"$PYTHON" -m venv "$CLIENTS_DIR/celery" &&
		"$celery_python" -m pip install --no-input --no-deps -r "$celery_requirements"
}

install_once "$CLIENTS_DIR/celery" "$("$PYTHON" -VV && cat "$celery_requirements")" fill_celery ||
	exit 1
export PYTHONPATH=$JOBQ_SRC/clients/python/src PYTHONDONTWRITEBYTECODE=1
# Otherwise Python would take the extension's jobq.so in the working directory for the library.
export PYTHONSAFEPATH=1
