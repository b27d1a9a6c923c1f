#!/bin/bash
# Prepare a release in a scratch repository, and build its source archive, libraries and Debian
# packages. Then install only those files in a new Debian root, and run the tutorial in Node.js,
# Python and Go. Nothing is published. Run it as root on Debian.
#
#	bash test/check.sh dist
#
# If a directory is given as an argument, the artifacts are saved there.
set -eu -o pipefail
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/server.sh
. test/lib/release.sh
[ "$(id -u)" = 0 ] || { echo 'must be root to create a chroot'; exit 77; }

work=$(mktemp -d /var/tmp/jobq-dist.XXXXXX)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
keep=${1:-}
download=$work/download # all that the new Debian root gets
out=$download/files
version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" jobq.control)
module=${RELEASE_URL#https://}/clients/go

quiet()
{
	"$@" >"$work/log" 2>&1 || { tail -n 40 "$work/log"; jobq_die "failed: $*"; }
}

echo '== source archive'
jobq_copy_checkout "$work/clone"
prepare_release "$work/clone"
bash "$work/clone/scripts/release/source.sh" "$out" "v$version" "$RELEASE_URL"
unzip -q -d "$work" "$out"/jobq-*.zip
cd "$work/jobq-$version"
[ "$(perl -MJSON::PP -0777 -ne 'print decode_json($_)->{resources}{homepage}' META.json)" = "$RELEASE_URL" ]

echo '== npm and PyPI packages'
quiet bash scripts/release/libraries.sh "$out"
tar -xf "$out"/jobq-client-*.tgz -C "$work"
cmp "$work/package/LICENSE" LICENSE
grep -qF "$RELEASE_URL" "$work/package/package.json"
unzip -p "$out"/jobq_client-*.whl '*/LICENSE' | cmp - LICENSE
unzip -p "$out"/jobq_client-*.whl '*/METADATA' >"$work/METADATA"
grep -qxF 'License-Expression: PostgreSQL' "$work/METADATA"
grep -qxF "Project-URL: Source, $RELEASE_URL" "$work/METADATA"
! grep -P '\]\((?!https:)' "$work/METADATA" "$work/package/README.md" || jobq_die 'these links are dead'

echo '== Debian packages'
quiet bash test/packaging/chroot.sh -w -t -p 17 "cp -a /jobq /var/tmp && cd /var/tmp &&
	PATH=/opt/bin:\$PATH bash jobq/scripts/release/debian.sh out && tar -c -C out . >&3" 3>"$work/debs.tar"
tar -xf "$work/debs.tar" -C "$out"

echo '== publishing'
mkdir -p "$work/github/bin"
install "$work/clone/scripts/test/fake-publishing.sh" "$work/github/bin/gh"
git -C "$work/clone" tag "v$version"
git clone -q --bare "$work/clone" "$work/github/repo.git"
git -C "$work/clone" remote add origin "$work/github/repo.git"
PATH=$work/github/bin:$PATH FAKE_GITHUB=$work/github GH_REPO=owner/jobq \
	bash "$work/clone/scripts/release/publish.sh" "$out"

echo '== Go module'
# Fetch the module by the tag that publish.sh created. Go's download cache can serve as a proxy.
quiet env -C "$work" GOMODCACHE="$work/modules" GOFLAGS=-modcacherw GOPRIVATE="${RELEASE_URL#https://}" \
	GIT_ALLOW_PROTOCOL=file:https GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.$work/github/repo.git.insteadOf" \
	GIT_CONFIG_VALUE_0="$RELEASE_URL" go mod download "$module@v$version"
cp -R "$work/modules/cache/download" "$download/go-proxy"
[ -z "$keep" ] || cp "$out"/* "$keep"

cp --parents doc/get-started/tutorial.md doc/operations/installation.md test/lib/blocks.sh \
	test/docs/{commands,pages,prelude/serves_dashboard}.py test/packaging/{dist-install.sh,tutorial.py} "$download"
bash test/packaging/chroot.sh -e -t -d trixie -f "$download" \
	"cd $download && bash test/packaging/dist-install.sh $module"
