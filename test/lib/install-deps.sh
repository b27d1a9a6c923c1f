#!/bin/bash
# Installs what is missing to build and run jobq on Debian, and nothing when nothing is missing.
#
#	install-deps.sh demo       a compiler, the server and its headers, and psycopg for the workers
#	install-deps.sh test       and what the tests use
#	install-deps.sh libraries  and the languages of the worker libraries
#	install-deps.sh clients    and those of test/drivers
#	install-deps.sh web        a demo's, and what tools/web and its tests use
#	install-deps.sh sanitize   and what test/lint/sanitize.sh uses
#	install-deps.sh patroni    what the tests use, and Patroni, etcd and HAProxy
#	install-deps.sh chroot     only what test/packaging/chroot.sh needs
#
# Quiet unless it fails. Never starts a database server.
set -u

what=${1:-demo}
case $what in
	demo | test | libraries | clients | web | sanitize | patroni | chroot) ;;
	*) echo "usage: install-deps.sh demo|test|libraries|clients|web|sanitize|patroni|chroot" >&2; exit 2 ;;
esac

# Returns true if apt offers the package.
offered()
{
	apt-cache show "$1" >/dev/null 2>&1
}

# The newest server version that has its headers here, else the newest one that apt offers.
find_version()
{
	local v
	for v in 19 18 17 16 15; do
		[ -e "/usr/include/postgresql/$v/server/postgres.h" ] && [ -x "/usr/lib/postgresql/$v/bin/postgres" ] && { echo $v; return; }
	done
	for v in 19 18 17 16 15; do
		offered "postgresql-server-dev-$v" && { echo $v; return; }
	done
}

# need PACKAGE COMMAND...: the package is missing when the command fails.
missing=()
older_pgtap=
from_pypi=
need()
{
	local package=$1
	shift
	"$@" >/dev/null 2>&1 || missing+=("$package")
}

list_missing()
{
	missing=()
	if [ "$what" = chroot ]; then
		need debootstrap command -v debootstrap
		return
	fi
	need gcc command -v gcc
	need libc6-dev test -e /usr/include/stdio.h
	need make command -v make
	need "postgresql-$v" test -x "/usr/lib/postgresql/$v/bin/postgres"
	need "postgresql-server-dev-$v" test -e "/usr/include/postgresql/$v/server/postgres.h"
	need python3-psycopg /usr/bin/python3 -c 'import psycopg'
	[ "$what" != demo ] || return 0
	if [ "$what" = web ]; then
		need libpq-dev test -e /usr/include/postgresql/libpq-fe.h
		need libmicrohttpd-dev test -e /usr/include/microhttpd.h
		need chromium-driver test -x /usr/bin/chromedriver
		need python3-selenium /usr/bin/python3 -c 'import selenium'
		need npm command -v npm
		return 0
	fi
	need perl command -v prove
	need libipc-run-perl perl -MIPC::Run -e 1
	# A new version of PostgreSQL has no package of pgtap yet, but can use the files of the version before.
	older_pgtap=
	if [ ! -e "/usr/share/postgresql/$v/extension/pgtap.control" ]; then
		if ! offered "postgresql-$v-pgtap" && offered "postgresql-$((v - 1))-pgtap"; then
			older_pgtap=postgresql-$((v - 1))-pgtap
		else
			missing+=("postgresql-$v-pgtap")
		fi
	fi
	need libtap-parser-sourcehandler-pgtap-perl command -v pg_prove
	need pgbouncer test -x /usr/sbin/pgbouncer
	# Nor of PL/Proxy. The tests of routers are skipped then.
	if offered "postgresql-$v-plproxy"; then
		need "postgresql-$v-plproxy" test -e "/usr/share/postgresql/$v/extension/plproxy.control"
	fi
	need prometheus-postgres-exporter test -x /usr/bin/prometheus-postgres-exporter
	need cppcheck command -v cppcheck
	need spin command -v spin
	need python3 test -x /usr/bin/python3
	need python3-psycopg2 /usr/bin/python3 -c 'import psycopg2'
	need python3-croniter /usr/bin/python3 -c 'import croniter'
	# Debian 13 has no clang-format-14, but PyPI has the same program.
	from_pypi=
	if ! command -v clang-format-14 >/dev/null; then
		if offered clang-format-14; then
			missing+=(clang-format-14)
		else
			from_pypi=clang-format==14.0.6
			need python3-venv /usr/bin/python3 -c 'import ensurepip'
		fi
	fi
	if [ "$what" = patroni ]; then
		need patroni command -v patroni
		need python3-etcd /usr/bin/python3 -c 'import etcd'
		need etcd-server command -v etcd
		need procps command -v pgrep
		need haproxy test -x /usr/sbin/haproxy
	fi
	if [ "$what" = sanitize ]; then
		need clang-tools command -v scan-build
		need bison command -v bison
		need flex command -v flex
		need bzip2 command -v bzip2
	fi
	[ "$what" = clients ] || [ "$what" = libraries ] || return 0
	need python3-venv /usr/bin/python3 -c 'import ensurepip'
	need nodejs command -v node
	need npm command -v npm
	need golang-go command -v go
	[ "$what" = clients ] || return 0
	need default-jdk-headless command -v javac
	need maven command -v mvn
	need libpq-dev test -e /usr/include/postgresql/libpq-fe.h
}

export LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive
v=$(find_version)
v=${v:-15}
list_missing
[ -n "${missing[*]}$older_pgtap$from_pypi" ] || exit 0

if ! command -v apt-get >/dev/null; then
	echo "error: missing: ${missing[*]} (Debian's names); this system has no apt-get, please install them" >&2
	exit 1
fi
if [ "$(id -u)" != 0 ]; then
	echo "error: missing packages; as root: bash test/lib/install-deps.sh $what (${missing[*]} $older_pgtap $from_pypi)" >&2
	exit 1
fi

log=$(mktemp)
# Without this a first installation of the server would make and start a cluster of its own.
no_cluster=/etc/postgresql-common/createcluster.d/jobq-no-cluster.conf
made_conf=
if [ ! -e /usr/share/postgresql-common/createcluster.conf ] && [ ! -e "$no_cluster" ]; then
	mkdir -p "$(dirname "$no_cluster")"
	echo 'create_main_cluster = false' >"$no_cluster"
	made_conf=1
fi
# Nor shall a package start what it brings.
policy=/usr/sbin/policy-rc.d
made_policy=
if [ ! -e "$policy" ]; then
	printf '#!/bin/sh\nexit 101\n' >"$policy"
	chmod 755 "$policy"
	made_policy=1
fi
finish()
{
	rm -f "$log"
	[ -z "$made_conf" ] || rm -f "$no_cluster"
	[ -z "$made_policy" ] || rm -f "$policy"
}
trap finish EXIT

get()
{
	apt-get -q -y -o DPkg::Lock::Timeout=300 -o Acquire::Retries=3 -o Dpkg::Use-Pty=0 "$@" >>"$log" 2>&1 </dev/null
}

echo "installing:" ${missing[*]} $older_pgtap $from_pypi >&2
# The package lists may be absent or old: refresh them when the first try fails.
if [ "$(find_version)" = "" ] || ! get install --no-install-recommends "${missing[@]}"; then
	get update || true
	v=$(find_version)
	v=${v:-15}
	list_missing
	if ! get install --no-install-recommends "${missing[@]}"; then
		tail -40 "$log" >&2
		echo "error: apt-get could not install: ${missing[*]}" >&2
		exit 1
	fi
fi

list_missing
if [ ${#missing[@]} -gt 0 ]; then
	echo "error: still missing after the installation: ${missing[*]}" >&2
	exit 1
fi

if [ -n "$older_pgtap" ]; then
	files=$(mktemp -d)
	if ! { (cd "$files" && chmod 755 . && get download "$older_pgtap") && dpkg-deb -x "$files"/*.deb "$files" &&
		cp "$files"/usr/share/postgresql/*/extension/pgtap* "/usr/share/postgresql/$v/extension/"; }; then
		tail -40 "$log" >&2
		echo "error: the files of $older_pgtap could not be copied" >&2
		exit 1
	fi
	rm -rf "$files"
fi
if [ -n "$from_pypi" ]; then
	tools=/usr/local/lib/jobq-tools
	if ! { /usr/bin/python3 -m venv --clear "$tools" && "$tools/bin/pip" install -q "$from_pypi"; } >"$log" 2>&1 </dev/null; then
		tail -40 "$log" >&2
		echo "error: pip could not install $from_pypi" >&2
		exit 1
	fi
	ln -sf "$(find "$tools" -path '*/data/bin/clang-format')" /usr/local/bin/clang-format-14
fi
