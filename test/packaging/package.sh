#!/bin/bash
# Builds the Debian packages of this checkout, installs them, runs a job with them, and removes them again. Changes the machine it runs
# on, so run it as root in a new Debian root:
#
#	bash test/packaging/chroot.sh -w 'bash test/packaging/package.sh'
#
# The packages stay in the directory that the argument names, if there is one.
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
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

# A Debian root shares the ports of its machine, and the README's commands use the usual one.
! (: </dev/tcp/127.0.0.1/5432) 2>/dev/null || die 'another server listens on port 5432'

step 'build'
quiet apt-get update
quiet apt-get install -y --no-install-recommends build-essential curl debhelper devscripts libmicrohttpd-dev lintian postgresql-server-dev-all sudo
work=$(mktemp -d /var/tmp/package.XXXXXX)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
mkdir "$work/jobq"
tar -c --exclude=./.git --exclude='*.o' --exclude='*.so' --exclude='*.bc' . | tar -x --no-same-owner -C "$work/jobq"
cd "$work/jobq"
quiet pg_buildext updatecontrol
quiet dpkg-buildpackage -us -uc
cd ..
ls -- *.deb

step 'lintian'
# It leaves a directory behind.
TMPDIR=$work lintian --fail-on error,warning --tag-display-limit 0 -- *.changes

step "the README's first job"
package=$(basename "$(ls postgresql-*-jobq_*.deb)")
version=${package#postgresql-}
version=${version%%-*}
as_postgres()
{
	setpriv --reuid=postgres --regid=postgres --init-groups env HOME=/var/lib/postgresql "$@"
}
# The section "A first job" of the README, as a new user follows it: each block without a language goes to the shell, those in SQL go to
# psql, and the program is saved. Only the version of PostgreSQL is that of this Debian release.
awk '/^## / { here = $0 == "## A first job" }
	!here { next }
	/^```/ {
		if (open = !open)
			file = $0 == "```" ? sprintf("block%02d.sh", ++n) : $1 == "```sql" ? sprintf("block%02d.sql", ++n) : $1 == "```python" ? "first_job.py" : "/dev/null"
		next
	}
	open { print >file }' jobq/README.md
sed -i "s/postgresql-17/postgresql-$version/" block01.sh
[ "$(grep -c ^sudo block01.sh)" = 4 ] || die "the README needs more than four commands: $(cat block01.sh)"
# A user's machine has systemd, and most of what packages recommend.
echo 'APT::Get::Assume-Yes "true"; APT::Install-Recommends "false";' >/etc/apt/apt.conf.d/90user
if [ ! -d /run/systemd/system ]; then
	printf '#!/bin/sh\n[ "$1" = postgresql ] || exit 101\n' >/usr/sbin/policy-rc.d
	chmod 755 /usr/sbin/policy-rc.d
	printf '#!/bin/sh\nexec service "$2" "$1"\n' >/usr/local/sbin/systemctl
	chmod 755 /usr/local/sbin/systemctl
fi
start=$SECONDS
took=
for block in block*; do
	if [[ $block == *.sh ]]; then
		quiet bash -e "$block" </dev/null
	else
		quiet sudo -u postgres psql -v ON_ERROR_STOP=1 <"$block"
	fi
	[ -n "$took" ] || [ "$(as_postgres psql -XAtc 'SELECT state FROM jobq.jobs' 2>/dev/null)" != completed ] || took=$((SECONDS - start))
done
echo "from the installation to the first completed job: ${took:-no} s"
[ "${took:-9999}" -lt $((60 * ${JOBQ_TIMEOUT_SCALE:-1})) ] || die 'a new user needs more than a minute'
state=$(as_postgres psql -XAtc "SELECT string_agg(state, ' ') FROM jobq.jobs WHERE queue = 'mail'")
[ "$state" = 'completed completed' ] || die "the jobs are $state"
bad=$(as_postgres psql -XAtc 'SELECT * FROM jobq.verify()')
[ -z "$bad" ] || die "verify: $bad"

step 'other libraries'
as_postgres psql -qc 'ALTER SYSTEM SET shared_preload_libraries = auto_explain, pg_stat_statements'
quiet pg_ctlcluster "$version" main restart
quiet bash -e <(sed -n '/ALTER SYSTEM/,/)"$/p' block01.sh)
quiet pg_ctlcluster "$version" main restart
libraries=$(as_postgres psql -XAtc 'SHOW shared_preload_libraries')
[ "$libraries" = 'jobq, auto_explain, pg_stat_statements' ] || die "the server loads $libraries"

step 'the tools'
quiet apt-get install -y ./jobq-tools_*.deb ./jobq-web_*.deb
# It shows a round, and goes on until it is stopped.
shown=$(as_postgres timeout 3 jobq-top -v clear=0 || true)
[[ $shown == *"mail "* ]] || die "jobq-top shows: $shown"

step 'the page'
# The service as its unit starts it. With IFS empty, CONNECT stays one word, as for systemd.
as_postgres psql -qc "CREATE ROLE ops LOGIN PASSWORD 'secret'" -c "SELECT jobq.grant_queue('mail', 'ops', '{manage}')" >/dev/null
unit=$(dpkg -L jobq-web | grep '/jobq-web\.service$')
! command -v systemd-analyze >/dev/null || systemd-analyze verify "$unit"
sed -n 's/^Environment=/export /p; s/^ExecStart=/exec /p' "$unit" >jobq-web.sh
grep -q '^exec /usr/bin/jobq-web ' jobq-web.sh || die "the unit starts: $(cat jobq-web.sh)"
setpriv --reuid=nobody --regid=nogroup --clear-groups bash -c 'IFS=; . ./jobq-web.sh' 2>jobq-web.log &
web=$!
ask()
{
	curl -s --retry 20 --retry-connrefused --retry-delay 1 -H 'X-Forwarded-For: 192.0.2.1' "$@" || die "$(cat jobq-web.log)"
}
[[ $(ask http://127.0.0.1:8642/) == *'id="sign-in"'* ]] || die 'no page to sign in'
answer=$(ask -H 'Jobq-Token: none' --data-binary $'ops\nsecret' http://127.0.0.1:8642/api/sign-in)
[[ $answer == *'"role":"ops"'* ]] || die "signing in: $answer"
kill "$web"
wait "$web" || die "jobq-web ended with $?"

step 'remove'
as_postgres psql -qc 'DROP OWNED BY ops' -c 'DROP ROLE ops'
as_postgres psql -qc 'DROP EXTENSION jobq' -c 'ALTER SYSTEM RESET shared_preload_libraries'
pg_ctlcluster "$version" main restart
quiet apt-get purge -y "postgresql-$version-jobq" jobq-tools jobq-web
left=$(find /etc /usr /var/lib -path /usr/local -prune -o -name '*jobq*' -print)
[ -z "$left" ] || die "left behind: $left"
as_postgres psql -qXAtc 'SELECT 1' >/dev/null
pg_ctlcluster "$version" main stop
[ $# = 0 ] || cp -- *.deb "$1"
echo 'ok: the packages can be built, installed, used and removed'
