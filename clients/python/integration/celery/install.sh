# shellcheck shell=bash
# Installs Celery unless it is cached, and sets celery_python to an interpreter that can import both
# Celery and this checkout's library. Source this file after scripts/lib/server.sh.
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
# Prevent Python from importing the extension's jobq.so from the working directory.
export PYTHONSAFEPATH=1
