# shellcheck shell=bash
# Functions for installing Django into the cache. Source this file after scripts/lib/server.sh.
. "$JOBQ_SRC/scripts/lib/packages.sh"

django_requirements=$JOBQ_SRC/clients/python/integration/django/requirements.txt

# fill_django DIRECTORY COMMAND...: creates a Python environment with COMMAND, and installs Django.
fill_django()
{
	"${@:2}" "$1" && "$1/bin/python" -m pip install --no-input -r "$django_requirements"
}

# install_django NAME COMMAND...: creates the environment unless it is cached, and sets
# django_python to its interpreter.
install_django()
{
	# shellcheck disable=SC2034 # for the caller
	django_python=$CLIENTS_DIR/$1/env/bin/python
	install_once "$CLIENTS_DIR/$1" "$("$PYTHON" -VV && cat "$django_requirements")" \
		fill_django "$CLIENTS_DIR/$1/env" "${@:2}" || exit 1
}
