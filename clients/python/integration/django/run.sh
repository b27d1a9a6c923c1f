#!/bin/bash
# Runs the tests of a small Django project as a developer would: with a role that has CREATEDB and is
# no superuser, on a server as doc/guides/testing.md describes it. The last line is "N passed, N failed".
#
# Python 3.11 gets Django 5.2 with the package django-tasks, and a later one gets Django 6. If this
# machine has Python 3.11 and micromamba, the tests run once more, with Python 3.12 of conda-forge.
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/../../../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. scripts/lib/packages.sh

project=clients/python/integration/django
requirements=$project/requirements.txt

# fill DIRECTORY COMMAND...: the command puts a Python into the directory, which then gets Django.
fill()
{
	"${@:2}" "$1" && "$1/bin/python" -m pip install --no-input -r $requirements
}

# install NAME COMMAND...: sets "python", and installs it unless the cache has it.
install()
{
	python=$CLIENTS_DIR/$1/env/bin/python
	install_once "$CLIENTS_DIR/$1" "$("$PYTHON" -VV && cat $requirements)" \
		fill "$CLIENTS_DIR/$1/env" "${@:2}" || exit 1
}

manage()
{
	PGUSER=developer PYTHONPATH=$PWD/clients/python/src "$python" -B $project/manage.py "$@"
}

# Without -P, Python would take the extension's jobq.so in the working directory for the library.
run_pytest()
{
	PGUSER=developer PYTHONPATH=$PWD/clients/python/src:$PWD/$project "$python" -BP -m pytest \
		-q -W error -p no:cacheprovider --ds shop.settings "$@"
}

nothing_is_left()
{
	! jobq_sql "SELECT datname FROM pg_database WHERE datname ~ 'shop'" | grep .
}

test_in_parallel()
{
	check "Django $(manage --version): manage.py test --parallel 4" \
		manage test shop --noinput --parallel 4
	check 'it leaves no database behind' nothing_is_left
}

jobq_start fsync=off jobq.test=on
jobq_sql 'CREATE ROLE developer LOGIN CREATEDB; CREATE ROLE support ROLE developer' || exit 1

install django "$PYTHON" -m venv
check 'manage.py test' manage test shop --noinput --exclude-tag slow
check 'it leaves no database behind' nothing_is_left
check 'pytest-django, without migrations' run_pytest --no-migrations $project/with_pytest.py
check 'it leaves no database behind' nothing_is_left
test_in_parallel

if [[ $(manage --version) = 5.* ]] && command -v micromamba >/dev/null; then
	install django-6 micromamba create --yes --channel conda-forge python=3.12 pip --prefix
	test_in_parallel
elif [[ $(manage --version) = 5.* ]]; then
	echo '# Django 6 is skipped: it needs Python 3.12, or micromamba to install that'
fi

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
