# shellcheck shell=bash
# Installs Django unless it is cached, and sets django_python to its interpreter. Source this file
# after scripts/lib/server.sh.
. "$JOBQ_SRC/scripts/lib/packages.sh"

install_venv "$CLIENTS_DIR/django" "$JOBQ_SRC/clients/python/integration/django/requirements.txt" ||
	exit 1
# shellcheck disable=SC2034 # for the caller
django_python=$CLIENTS_DIR/django/bin/python
# Cache bytecode outside the checkout, or each process would compile Django again.
export PYTHONPYCACHEPREFIX=$CLIENTS_DIR/django/compiled
unset PYTHONDONTWRITEBYTECODE
