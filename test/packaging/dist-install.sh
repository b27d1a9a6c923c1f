#!/bin/bash
# Installs a release's files as the manual describes, and runs the tutorial. dist.sh runs this in a
# new Debian root, from a directory that has the files, the two pages and a few test helpers.
set -eu -o pipefail
. test/lib/blocks.sh
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 PATH=/opt/bin:$PATH

quiet()
{
	"$@" >install.log 2>&1 || { tail -n 40 install.log; exit 1; }
}

echo '== install'
echo 'APT::Install-Recommends "false";' >/etc/apt/apt.conf.d/90user
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/90user
# The chroot shares the host's network, so the server listens only on its socket.
mkdir -p /etc/postgresql-common/createcluster.d
echo "listen_addresses = ''" >/etc/postgresql-common/createcluster.d/jobq.conf
# There is no init system, so let the server start on installation, as on a user's machine.
printf '#!/bin/sh\n' | install /dev/stdin /usr/sbin/policy-rc.d
quiet apt-get update
quiet apt-get install -y ca-certificates curl libatomic1 sudo # Node.js needs libatomic
{
	blocks doc/operations/installation.md heading='Download a release' language=shell |
		sed "s#^release=.*#release=file://$PWD/files#; s/amd64/$(dpkg --print-architecture)/; /^git clone/d"
	blocks doc/operations/installation.md heading='Load the extension' language=shell
} >typed
quiet bash -e typed
trap 'pg_ctlcluster 17 main stop' EXIT

echo '== tutorial'
PGPORT=$(psql -XAtc 'SHOW port')
GOPROXY=file://$PWD/go-proxy,$(go env GOPROXY)
export PGPORT GOPROXY GONOSUMDB=$1
TMPDIR=$(mktemp -d /var/tmp/tutorial.XXXXXX) PYTHONPATH=$PWD/test/docs:$PWD/test/docs/prelude \
	python test/packaging/tutorial.py
