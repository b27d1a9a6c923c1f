#!/bin/bash
# Runs a small Django project's tests as a developer would: as a non-superuser with CREATEDB, on a
# server configured as in doc/guides/testing.md. The last line of output is "N passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../../../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. clients/python/integration/django/install.sh

project=clients/python/integration/django
export PYTHONPATH=$PWD/clients/python/src

manage()
{
	PGUSER=developer "$django_python" $project/manage.py "$@"
}

# -P prevents Python from importing the extension's jobq.so from the working directory.
run_pytest()
{
	PGUSER=developer PYTHONPATH=$PYTHONPATH:$PWD/$project "$django_python" -P -m pytest \
		-q -W error -p no:cacheprovider --ds shop.settings "$@"
}

example()
{
	PGUSER=developer PGDATABASE=reports "$django_python" examples/django/manage.py "$@"
}

example_has_schedule()
{
	jobq_sql 'CREATE DATABASE reports OWNER developer' && example migrate &&
		example makemigrations --check && PGDATABASE=reports \
		jobq_sql "SELECT name, timezone, payload -> 'kwargs' FROM jobq.schedules" |
		grep -Fx 'delete-old-reports|Europe/Berlin|{"days": 90}'
}

nothing_is_left()
{
	! jobq_sql "SELECT datname FROM pg_database WHERE datname ~ 'shop'" | grep .
}

jobq_start fsync=off jobq.test=on
jobq_sql 'CREATE ROLE developer LOGIN CREATEDB; CREATE ROLE support ROLE developer' || exit 1

check 'manage.py test' manage test shop.tests --noinput
check 'manage.py test drops its database' nothing_is_left
check 'pytest-django, without migrations' run_pytest --no-migrations $project/with_pytest.py
check 'pytest-django drops its database' nothing_is_left
check 'the example passes its tests' example test reports --noinput
check 'the example applies its schedule' example_has_schedule
check 'manage.py test --parallel 4' manage test shop --noinput --parallel 4
check 'manage.py test --parallel drops its databases' nothing_is_left

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
