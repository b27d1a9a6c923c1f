#!/bin/bash
# Test pg_upgrade from PostgreSQL 15 to 18 with live jobs, by running test/t/023_pg_upgrade.pl in a
# chroot that has both versions (see chroot.sh). Run as root on Debian.
#
#	bash test/check.sh pg-upgrade
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1

old=15
old_release=bookworm
new=18
if [ "${1:-}" != --inside ]; then
	exec bash test/packaging/chroot.sh -w -p $new 'bash test/packaging/pg-upgrade.sh --inside'
fi

# No Debian release ships both versions, so install the old server from the older release.
export DEBIAN_FRONTEND=noninteractive
. scripts/lib/server.sh
jobq_tmp
get()
{
	apt-get -q -y -o Acquire::Retries=3 -o Dpkg::Use-Pty=0 "$@" >"$JOBQ_TMP/apt.log" 2>&1 ||
		{ tail -40 "$JOBQ_TMP/apt.log" >&2; jobq_die "apt-get $1 failed"; }
}
awk -v r=$old_release '$1 == "deb" { $3 = r; print; exit }' /etc/apt/sources.list >/etc/apt/sources.list.d/old.list
mkdir -p /etc/postgresql-common/createcluster.d
echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/jobq.conf
get update
get install --no-install-recommends postgresql-$old
# Unpack this package instead of installing it, as it depends on a compiler the newer release lacks.
cd "$JOBQ_TMP" && get download postgresql-server-dev-$old && dpkg-deb -x postgresql-server-dev-$old*.deb / && cd - >/dev/null || exit 1

PG_CONFIG=/usr/lib/postgresql/$old/bin/pg_config jobq_build || exit 1
JOBQ_OLD_SERVER=$(dirname "$JOBQ_BIN") bash test/check.sh test/t/023_pg_upgrade.pl
