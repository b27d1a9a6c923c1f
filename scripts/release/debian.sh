#!/bin/bash
# Build packages for the running Debian release, and check them with lintian. This installs build
# dependencies and builds in the source tree, so run it as root in a container or chroot. Go must
# already be in PATH, for jobq-run.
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
# Set TMPDIR, because lintian leaves a temporary directory behind.
TMPDIR=$work lintian --fail-on error,warning --tag-display-limit 0 ../jobq_"$debian_version"_*.changes

# Rename the packages: builds for different Debian releases need distinct names, and GitHub doesn't
# allow tildes in asset names.
release=$(. /etc/os-release && echo "$VERSION_CODENAME")
for package in $(dh_listpackages); do
	file=$(echo ../"${package}_$debian_version"_*.deb)
	mv "$file" "$out/${package}_${version}_${release}_${file##*_}"
done
