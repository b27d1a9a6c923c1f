#!/bin/bash
# Build the Debian packages, install and use them as the manual describes, run debian/tests, and
# uninstall them. This modifies the system, so run it in a fresh Debian chroot:
#
#	bash test/check.sh package
#
# If a directory is given as an argument, the packages are saved there. Set INSTALLCHECK to pass
# arguments to "make installcheck", such as 'REGRESS=signals ISOLATION= TAP_TESTS='.
# shellcheck disable=SC2016 # the generated scripts expand their own variables
set -eu
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/checks.sh
. test/lib/blocks.sh
. test/lib/release.sh
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 PGOPTIONS='-c client_min_messages=warning'

step()
{
	printf '== %s\n' "$*"
}

die()
{
	echo "not ok: $*" >&2
	exit 1
}

quiet()
{
	"$@" >/var/tmp/package.log 2>&1 || { tail -40 /var/tmp/package.log >&2; die "$*"; }
}

# The chroot shares the host's network, and PostgreSQL and jobq-web use their default ports.
for port in 5432 8642; do
	! (: </dev/tcp/127.0.0.1/$port) 2>/dev/null || die "port $port is already in use"
done

step 'build'
quiet apt-get update
quiet apt-get install -y --no-install-recommends autopkgtest curl git sudo
work=$(mktemp -d /var/tmp/package.XXXXXX)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
mkdir "$work/jobq"
tar -c --exclude=./.git --exclude='*.o' --exclude='*.so' --exclude='*.bc' . | tar -x --no-same-owner -C "$work/jobq"
guide=$PWD/doc/operations/installation.md
cd "$work"
quiet prepare_release jobq
rm -rf jobq/.git
# Put Go (from "chroot.sh -t") in PATH only for the release build, since the documented installation
# must work without it.
PATH=/opt/bin:$PATH quiet bash jobq/scripts/release/debian.sh .
ls -- *.deb
[ "$(dpkg-deb --field jobq-tools_*.deb Homepage)" = "$RELEASE_URL" ] || die 'the Homepage field is missing or wrong'

step 'install and run a first job'
package=$(basename "$(ls postgresql-*-jobq_*.deb)")
version=${package#postgresql-}
version=${version%%-*}
as_postgres()
{
	setpriv --reuid=postgres --regid=postgres --init-groups env HOME=/var/lib/postgresql "$@"
}
# Act as a new user: follow the installation guide, substituting this Debian release's PostgreSQL
# version, then run the examples at the top of the README.
for heading in 'Debian and Ubuntu' 'Load the extension'; do
	blocks "$guide" heading="$heading" language=shell
done | sed "s/\b17\b/$version/g" >install.sh
blocks jobq/README.md heading=jobq language=sql >first_job.sql
blocks jobq/README.md heading=jobq language=python >first_job.py
# Let the server start on installation, as it would on a user's machine.
echo 'APT::Install-Recommends "false";' >/etc/apt/apt.conf.d/90user
if [ ! -d /run/systemd/system ]; then
	printf '#!/bin/sh\n[ "$1" = postgresql ] || exit 101\n' >/usr/sbin/policy-rc.d
	chmod 755 /usr/sbin/policy-rc.d
fi
start=$SECONDS
quiet env -C jobq bash -e ../install.sh </dev/null
quiet psql -Xv ON_ERROR_STOP=1 -f first_job.sql
completed()
{
	[ "$(psql -XAtc "SELECT count(*) FROM jobq.jobs WHERE state = 'completed'")" = "$1" ]
}
completed 1 || die 'the SQL example job did not complete'
echo "time from build to first completed job: $((SECONDS - start)) s"

quiet apt-get install -y ./jobq-run_*.deb
quiet psql -Xc "SELECT jobq.enqueue('email')"
quiet jobq-run email --until-empty -- cat </dev/null
completed 2 || die 'jobq-run did not complete a job'

quiet /opt/bin/python3 -m venv venv
(cd jobq && quiet ../venv/bin/pip install --no-cache-dir './clients/python[binary]')
venv/bin/python first_job.py >first_job.log 2>&1 &
worker=$!
becomes completed 3 || die "the Python example job did not complete: $(cat first_job.log)"
kill "$worker"
wait "$worker" || die "the worker exited with status $?: $(cat first_job.log)"
bad=$(as_postgres psql -d root -XAtc 'SELECT * FROM jobq.verify()')
[ -z "$bad" ] || die "verify: $bad"
# The remaining steps use the postgres database.
as_postgres psql -qc 'DROP DATABASE root WITH (FORCE)' -c 'DROP ROLE root' -c 'CREATE EXTENSION jobq' \
	-c "SELECT jobq.create_queue('mail')" >/dev/null

step 'preserve other preloaded libraries'
as_postgres psql -qc 'ALTER SYSTEM SET shared_preload_libraries = auto_explain, pg_stat_statements'
quiet pg_ctlcluster "$version" main restart
quiet bash -e <(sed -n '/ALTER SYSTEM/,/)jobq"$/p' install.sh)
quiet pg_ctlcluster "$version" main restart
libraries=$(as_postgres psql -XAtc 'SHOW shared_preload_libraries')
[ "$libraries" = 'auto_explain, pg_stat_statements, jobq' ] || die "unexpected shared_preload_libraries: $libraries"

step 'command-line tools'
quiet apt-get install -y ./jobq-tools_*.deb ./jobq-web_*.deb
! ldd /usr/bin/jobq-run &>/dev/null || die 'jobq-run is not statically linked'
quiet jobq-run --version
unit=$(dpkg -L jobq-run | grep '/jobq-run@\.service$') || die 'jobq-run has no systemd unit'
grep -q '^ExecStart=/usr/bin/jobq-run ' "$unit" || die "wrong command in the unit file: $(grep ExecStart "$unit")"
! command -v systemd-analyze >/dev/null || systemd-analyze verify "$unit"
# jobq-top runs until it is killed, so start it in the background and wait for the first screen.
setpriv --reuid=postgres --regid=postgres --init-groups jobq-top -v clear=0 >jobq-top.log 2>&1 &
top=$!
becomes grep -q '^mail ' jobq-top.log || die "unexpected jobq-top output: $(cat jobq-top.log)"
kill "$top"

step 'dashboard'
# Run the command from the systemd unit. An empty IFS keeps CONNECT as one word, as systemd does.
as_postgres psql -qc "CREATE ROLE ops LOGIN PASSWORD 'secret'" -c "SELECT jobq.grant_queue('mail', 'ops', '{manage}')" >/dev/null
unit=$(dpkg -L jobq-web | grep '/jobq-web\.service$')
! command -v systemd-analyze >/dev/null || systemd-analyze verify "$unit"
sed -n 's/^Environment=/export /p; s/^ExecStart=/exec /p' "$unit" >jobq-web.sh
grep -q '^exec /usr/bin/jobq-web ' jobq-web.sh || die "wrong command in the unit file: $(cat jobq-web.sh)"
setpriv --reuid=nobody --regid=nogroup --clear-groups bash -c 'IFS=; . ./jobq-web.sh' 2>jobq-web.log &
web=$!
ask()
{
	curl -s --retry 20 --retry-connrefused --retry-delay 1 -H 'X-Forwarded-For: 192.0.2.1' "$@" || die "$(cat jobq-web.log)"
}
[[ $(ask http://127.0.0.1:8642/) == *'id="sign-in"'* ]] || die 'the sign-in form is missing'
answer=$(ask -H 'Jobq-Token: none' --data-binary $'ops\nsecret' http://127.0.0.1:8642/api/sign-in)
[[ $answer == *'"role":"ops"'* ]] || die "could not sign in: $answer"
kill "$web"
wait "$web" || die "jobq-web exited with status $?"

step 'autopkgtest'
# Unset PGOPTIONS, because the regression tests' expected output includes notices.
env -u PGOPTIONS autopkgtest --no-built-binaries --user=postgres --env=INSTALLCHECK="${INSTALLCHECK:-}" ./jobq -- null \
	>autopkgtest.log 2>&1 || die "debian/tests: $(grep -vE '^[0-9-]{10} |\.\. ok |skipped: ' autopkgtest.log | tail -300)"
grep -E 'tests passed|^Result: |^installcheck ' autopkgtest.log

step 'remove'
as_postgres psql -qc 'DROP OWNED BY ops' -c 'DROP ROLE ops'
as_postgres psql -qc 'DROP EXTENSION jobq' -c 'ALTER SYSTEM RESET shared_preload_libraries'
pg_ctlcluster "$version" main restart
quiet apt-get purge -y "postgresql-$version-jobq" jobq-run jobq-tools jobq-web
left=$(find /etc /usr /var/lib -path /usr/local -prune -o -name '*jobq*' -print)
[ -z "$left" ] || die "left behind: $left"
as_postgres psql -qXAtc 'SELECT 1' >/dev/null
pg_ctlcluster "$version" main stop
[ $# = 0 ] || cp -- *.deb "$1"
echo 'ok: the packages can be built, installed, used and removed'
