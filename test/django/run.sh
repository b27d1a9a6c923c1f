#!/bin/bash
# Runs the tests of a small Django project as a developer would: with a role that has CREATEDB and is
# no superuser, on a server as doc/testing.md describes it. The last line is "N passed, N failed".
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. test/lib/server.sh
. test/lib/checks.sh

requirements=test/django/requirements.txt
venv=$JOBQ_CACHE/django
if ! cmp -s $requirements "$venv/installed"; then
	"$PYTHON" -m venv --clear "$venv" || exit 1
	"$venv/bin/pip" install --quiet --disable-pip-version-check -r $requirements || exit 1
	cp $requirements "$venv/installed"
fi

jobq_start fsync=off jobq.test=on
jobq_sql 'CREATE ROLE developer LOGIN CREATEDB' || exit 1

manage()
{
	PGUSER=developer "$venv/bin/python" -B test/django/manage.py "$@"
}

nothing_is_left()
{
	! jobq_sql "SELECT datname FROM pg_database WHERE datname ~ 'shop'" | grep .
}

check 'manage.py test' manage test shop --noinput
check 'it leaves no database behind' nothing_is_left
check 'manage.py test --parallel 4' manage test shop --noinput --parallel 4
check 'it leaves no database behind' nothing_is_left

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
