#!/bin/bash
# Builds the packages for this release of Debian, and checks them with lintian. It installs what it
# needs and builds in this tree, so run it as root in a container or a chroot. Only Go, which
# jobq-run needs, must already be in PATH.
#
#	debian.sh DIRECTORY
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
. scripts/lib/go.sh
jobq_require_go
export DEBIAN_FRONTEND=noninteractive DEB_BUILD_PROFILES=pkg.jobq.run

apt-get update
apt-get install -y --no-install-recommends lintian postgresql-server-dev-all
pg_buildext updatecontrol
apt-get build-dep -P "$DEB_BUILD_PROFILES" -y --no-install-recommends ./
dpkg-buildpackage -us -uc
debian_version=$(dpkg-parsechangelog -S Version)
# It leaves a directory behind.
TMPDIR=$work lintian --fail-on error,warning --tag-display-limit 0 ../jobq_"$debian_version"_*.changes

# The files of several releases of Debian lie side by side, and GitHub allows no tilde in a name.
release=$(. /etc/os-release && echo "$VERSION_CODENAME")
for package in $(dh_listpackages); do
	file=$(echo ../"${package}_$debian_version"_*.deb)
	mv "$file" "$out/${package}_${version}_${release}_${file##*_}"
done
