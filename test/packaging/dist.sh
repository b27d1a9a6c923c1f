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
grep -qxF "Project-URL: Source, $RELEASE_URL" "$work/METADATA"
! grep -P '\]\((?!https:)' "$work/METADATA" "$work/package/README.md" || jobq_die 'these links are dead'

echo '== Debian packages'
quiet bash test/packaging/chroot.sh -w -g -p 17 "cp -a /jobq /var/tmp && cd /var/tmp &&
	PATH=/opt/go/bin:\$PATH bash jobq/scripts/release/debian.sh out && tar -c -C out . >&3" 3>"$work/debs.tar"
tar -xf "$work/debs.tar" -C "$out"

echo '== publishing'
mkdir "$work/bin"
# Stub out gh with a script that logs its arguments and creates the requested tag in our clone.
cat >"$work/bin/gh" <<END
#!/bin/bash
echo "\$*" >>$work/gh.log
[ "\$1" != api ] || git -C $work/clone update-ref "\${4#ref=}" "\${6#sha=}"
END
# Stub out docker too. Each fake image file contains the output that "docker load" should print.
cat >"$work/bin/docker" <<END
#!/bin/bash
echo "\$*" >>$work/docker.log
[ "\$1" != load ] || cat "\$4"
END
chmod +x "$work"/bin/{gh,docker}
for tag in pg18{,-extension}; do
	echo "Loaded image: jobq:$tag" | tee "$out/jobq-image-$tag"-{amd64,arm64}.tar >/dev/null
done
PATH=$work/bin:$PATH IMAGE_REGISTRY=localhost GITHUB_ACTOR=owner GH_TOKEN=secret GH_REPO=owner/jobq \
	bash "$work/clone/scripts/release/publish.sh" "$out"
for image in jobq:pg18{,-extension}; do
	for call in "push $image"-{amd64,arm64} "manifest create $image $image-amd64 $image-arm64" \
		"manifest push $image"; do
		grep -qxF "$call" "$work/docker.log" || jobq_die "publish.sh did not run: docker $call"
	done
done
(cd "$out" && sha256sum --quiet --check SHA256SUMS && rm jobq-image-* && sed -i /jobq-image-/d SHA256SUMS)
grep -q "^release create v$version .* SHA256SUMS" "$work/gh.log" || jobq_die "unexpected gh calls: $(cat "$work/gh.log")"
[ "$(grep -c -e --prerelease "$work/gh.log")" = "$(grep -c -e - <<<"$version")" ] ||
	jobq_die '--prerelease must be passed for release candidates, and only for those'

echo '== Go module'
# Fetch the module by the tag that publish.sh created. Go's download cache can serve as a proxy.
quiet env -C "$work" GOMODCACHE="$work/modules" GOFLAGS=-modcacherw GOPRIVATE="${RELEASE_URL#https://}" \
	GIT_ALLOW_PROTOCOL=file:https GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.$work/clone.insteadOf" \
	GIT_CONFIG_VALUE_0="$RELEASE_URL" go mod download "$module@v$version"
cp -r "$work/modules/cache/download" "$download/go-proxy"
[ -z "$keep" ] || cp "$out"/* "$keep"

cp --parents doc/get-started/tutorial.md doc/operations/installation.md test/lib/blocks.sh \
	test/docs/{commands,pages,prelude/serves_dashboard}.py test/packaging/{dist-install.sh,tutorial.py} "$download"
bash test/packaging/chroot.sh -e -g -d trixie -f "$download" \
	"cd $download && bash test/packaging/dist-install.sh $module"
