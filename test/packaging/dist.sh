#!/bin/bash
# Build the source archive and the client library packages from HEAD with the release scripts, then
# install and use them as a user would. Nothing is published.
#
#	bash test/check.sh dist
#
# If a directory is given as an argument, the artifacts are saved there.
set -eu
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/server.sh"
ADDRESS=https://example.org/jobq

keep=${1:-}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
git -c safe.directory='*' clone -q "${JOBQ_CHECKOUT:-$JOBQ_SRC}" "$work/clone"
cd "$work/clone"

version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" jobq.control)
out=$work/out

# refuses MESSAGE TAG: check that source.sh fails with this message.
refuses()
{
	local said
	! said=$(bash scripts/release/source.sh "$out" "$2" $ADDRESS 2>&1) && [[ $said == *"$1"* ]] ||
		jobq_die "expected source.sh to fail with \"$1\", got: $said"
}

# Set the release date in the changelog heading, and commit.
date_changelog()
{
	sed -i "s/^## $version - .*/## $version - $1/" CHANGELOG.md
	git -c user.name=test -c user.email=test@example.org commit -qam "$1"
}

echo '== source archive'
date_changelog 'no date'
make -s dist
unzip -tq "jobq-$version.zip"
refuses 'has no heading' "v$version"
date_changelog 2001-02-03
refuses "needs the tag v$version" v0.0.1
echo >>README.md
refuses 'commit your changes' "v$version"
git checkout -q README.md
bash scripts/release/source.sh "$out" "v$version" $ADDRESS
unzip -q -d "$work" "$out"/jobq-*.zip
cd "$work/jobq-$version"
[ "$(perl -MJSON::PP -0777 -ne 'print decode_json($_)->{resources}{homepage}' META.json)" = $ADDRESS ]
grep -q ' 03 Feb 2001 ' debian/changelog
env -u JOBQ_BUILT -u JOBQ_SRC bash examples/demo.sh >"$work/demo.log" 2>&1 ||
	{ cat "$work/demo.log"; jobq_die 'the demo failed when run from the source archive'; }

bash scripts/release/libraries.sh "$out" >"$work/libraries.log" 2>&1 || { cat "$work/libraries.log"; exit 1; }

echo '== npm'
mkdir "$work/app"
(
	cd "$work/app"
	npm install --silent --prefix . "$out"/jobq-client-*.tgz
	node -e "require('jobq-client').defineJob('mail', { queue: 'mail' })"
	npx --no-install jobq --help >/dev/null
	grep -qF $ADDRESS node_modules/jobq-client/package.json
	cmp node_modules/jobq-client/LICENSE "$work/clone/LICENSE"
)

echo '== PyPI'
"$PYTHON" -m venv "$work/venv"
PATH=$work/venv/bin:$PATH
pip install --quiet --disable-pip-version-check "$(echo "$out"/jobq_client-*.tar.gz)[binary]"
python -m jobq --help >/dev/null
unzip -p "$out"/jobq_client-*.whl '*/LICENSE' | cmp - "$work/clone/LICENSE"
unzip -p "$out"/jobq_client-*.whl '*/METADATA' | grep -F $ADDRESS >/dev/null

echo '== publishing'
# Stub out gh with a script that logs its arguments and creates the requested tag in our clone.
cat >"$work/venv/bin/gh" <<END
#!/bin/bash
echo "\$*" >>$work/gh.log
[ "\$1" != api ] || git -C $work/clone update-ref "\${4#ref=}" "\${6#sha=}"
END
# Stub out docker too. Each fake image file contains the output that "docker load" should print.
cat >"$work/venv/bin/docker" <<END
#!/bin/bash
echo "\$*" >>$work/docker.log
[ "\$1" != load ] || cat "\$4"
END
chmod +x "$work"/venv/bin/{gh,docker}
for tag in pg18{,-extension}; do
	echo "Loaded image: jobq:$tag" | tee "$out/jobq-image-$tag"-{amd64,arm64}.tar >/dev/null
done
IMAGE_REGISTRY=localhost GITHUB_ACTOR=owner GH_TOKEN=secret GH_REPO=owner/jobq \
	bash "$work/clone/scripts/release/publish.sh" "$out"
for image in jobq:pg18{,-extension}; do
	for call in "push $image"-{amd64,arm64} "manifest create $image $image-amd64 $image-arm64" \
		"manifest push $image"; do
		grep -qxF "$call" "$work/docker.log" || jobq_die "publish.sh did not run: docker $call"
	done
done
(cd "$out" && sha256sum --check SHA256SUMS && rm jobq-image-* && sed -i /jobq-image-/d SHA256SUMS)
grep -q "^release create v$version .* SHA256SUMS" "$work/gh.log" || jobq_die "unexpected gh calls: $(cat "$work/gh.log")"
[ "$(grep -c -e --prerelease "$work/gh.log")" = "$(grep -c -e - <<<"$version")" ] ||
	jobq_die '--prerelease must be passed for release candidates, and only for those'

echo '== Go'
# Fetch the Go module by its tag, as an application would, with Git redirected to our clone.
mkdir "$work/go"
cd "$work/go"
printf 'package main\n\nimport _ "jobq"\n\nfunc main() {}\n' >main.go
export GOPATH=$work/gopath GOFLAGS=-modcacherw GOPRIVATE=example.org GIT_ALLOW_PROTOCOL=file:https
export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=url.$work/clone.insteadOf GIT_CONFIG_VALUE_0=$ADDRESS
go mod init app 2>/dev/null
go mod edit -require=jobq@v0.0.0 -replace="jobq=${ADDRESS#https://}.git/clients/go@v$version"
go mod tidy
go vet . jobq

[ -z "$keep" ] || cp "$out"/* "$keep"
