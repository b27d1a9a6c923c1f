#!/bin/bash
# Prepares a series of releases in a scratch repository, and publishes some to a fake GitHub, so
# that we notice when an edit breaks prepare.py or publish.sh in scripts/release. The dist suite
# builds and installs a release.
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. test/lib/release.sh
jobq_tmp
jobq_copy_checkout "$JOBQ_TMP/jobq" && cd "$JOBQ_TMP/jobq" && scratch_repository . || exit 1
MOVED=https://example.org/Moved/job_queue

prepare()
{
	python3 scripts/release/prepare.py "$@"
}

# refuses MESSAGE COMMAND...: checks that the command fails with this message, and changes nothing.
refuses()
{
	local output before
	before=$(git rev-parse HEAD && git status --porcelain)
	! output=$("${@:2}" 2>&1) && echo "$output" && [[ $output == *"$1"* ]] &&
		[ "$(git rev-parse HEAD && git status --porcelain)" = "$before" ]
}

# releases URL CONTACT VERSION: prepares a release, and checks the commit.
releases()
{
	local module=${1#https://}/clients/go
	prepare "$@" && bash scripts/release/source.sh "$JOBQ_TMP/out" "v$3" "$1" &&
		perl scripts/lint/conventions.pl versions &&
		[ "$(grep -cE "^## $3 - [0-9-]{10}$" CHANGELOG.md)" = 1 ] &&
		[ "$(grep -cxF "$3 v$3" src/sql/releases.txt)" = 1 ] &&
		! grep -LF "$2" SECURITY.md META.json debian/{changelog,control.in} | grep . &&
		! grep -LF "$1/blob/v$3/" clients/{node,python}/README.md | grep . &&
		grep -qx "module $module" clients/go/go.mod &&
		grep -qx "go get $module" doc/get-started/tutorial.md &&
		! git grep -P '^(\t|import )"jobq["/]|^\tjobq v|-replace="?jobq=' -- '*.go' '*.mod' '*.md' bench test &&
		! git grep -E '\]\(\.\.?/' -- clients/{node,python}/README.md &&
		! git grep -E "published yet|n't published|npm pack|install \"[./]" -- README.md doc 'clients/*/README.md'
}

export FAKE_GITHUB=$JOBQ_TMP/github
files=$FAKE_GITHUB/files

remote()
{
	git -C "$FAKE_GITHUB/repo.git" -c user.name=test -c user.email=test@example.org "$@"
}

# new_github VERSION: starts over with files to publish, and a GitHub that has only the pushed tag.
new_github()
{
	local image
	tag=v$1
	rm -rf "$FAKE_GITHUB" && mkdir -p "$FAKE_GITHUB/bin" "$files"
	install scripts/test/fake-publishing.sh "$FAKE_GITHUB/bin/gh"
	ln -s gh "$FAKE_GITHUB/bin/docker"
	git clone -q --bare --no-tags . "$FAKE_GITHUB/repo.git" && remote tag -m "$tag" "$tag"
	git config remote.origin.url "$FAKE_GITHUB/repo.git"
	echo source >"$files/jobq.zip"
	for image in pg18{,-extension}; do
		echo "Loaded image: jobq:$image" | tee "$files/jobq-image-$image"-{amd64,arm64}.tar >/dev/null
	done
}

publish()
{
	PATH=$FAKE_GITHUB/bin:$PATH IMAGE_REGISTRY=localhost GITHUB_ACTOR=owner GH_TOKEN=secret \
		GH_REPO=owner/jobq bash scripts/release/publish.sh "$files"
}

# Publishes the release, and checks its files, its images and the Go module's tag.
publishes()
{
	local image call
	publish && grep -qx published "$FAKE_GITHUB/state" && diff -r "$files" "$FAKE_GITHUB/assets" &&
		[ "$(env -C "$files" sha256sum --check SHA256SUMS 2>&1 | wc -l)" = 5 ] &&
		[ "$(remote rev-parse "clients/go/$tag")" = "$(git rev-parse HEAD)" ] || return 1
	for image in jobq:pg18{,-extension}; do
		for call in "push $image"-{amd64,arm64} "manifest create --amend $image $image-amd64 $image-arm64" \
			"manifest push $image"; do
			grep -xF "docker $call" "$FAKE_GITHUB/log" || return 1
		done
	done
}

# resumes CALL...: makes each call fail in a run of its own, and then publishes the release.
resumes()
{
	local call
	for call; do
		FAKE_FAILURE=$call refuses 'connection reset' publish || return 1
	done
	publishes
}

# only_reads COMMAND...: checks that the command succeeds without changing anything on GitHub.
only_reads()
{
	: >"$FAKE_GITHUB/log"
	"$@" && ! grep -vE '^gh release (list|view) ' "$FAKE_GITHUB/log"
}

check 'an invalid URL is refused' refuses 'URL must' prepare git@example.org:jobq a@example.org 1.90.0-rc1
check 'an invalid contact is refused' refuses 'contact must' prepare $RELEASE_URL nobody 1.90.0-rc1
check 'an invalid version is refused' refuses 'version must' prepare $RELEASE_URL a@example.org v1.90
check 'an unprepared commit is not released' \
	refuses 'not prepared' bash scripts/release/source.sh "$JOBQ_TMP/out" '' $MOVED
echo >>README.md
check 'uncommitted changes are refused, and kept' \
	refuses 'commit your changes' prepare $RELEASE_URL a@example.org 1.90.0-rc1
git checkout -q README.md
GIT_AUTHOR_NAME='' check 'a late error undoes the edits' \
	refuses 'git commit failed' prepare $RELEASE_URL a@example.org 1.90.0-rc1

check 'a candidate' releases $RELEASE_URL typo@example.org 1.90.0-rc1
check 'the same candidate with another contact' releases $RELEASE_URL 'A. Name <a@example.org>' 1.90.0-rc1
new_github 1.90.0-rc1
check 'the candidate is published' publishes
check 'it is marked as a prerelease' grep -q -e --prerelease "$FAKE_GITHUB/log"
git tag v1.90.0-rc1
check 'a tagged version is refused' refuses 'already tagged' prepare $RELEASE_URL a@example.org 1.90.0-rc1
check 'the wrong tag is not released' \
	refuses 'needs the tag' bash scripts/release/source.sh "$JOBQ_TMP/out" v0.0.1 $RELEASE_URL

sed -i '0,/^## /s//## Unreleased\n\n- A fix.\n\n&/' CHANGELOG.md && git commit -qam 'Fix something'
check 'the changelog can have an Unreleased section' perl scripts/lint/conventions.pl versions
check 'a second candidate, in another repository' releases $MOVED a@example.org 1.90.0-rc2
check 'nothing refers to the old repository' test -z "$(git grep -lF "${RELEASE_URL#https://}" ':!test/lib/release.sh')"
check 'a final release' releases $MOVED a@example.org 1.90.0
check 'an older version is refused' refuses 'older than' prepare $MOVED a@example.org 1.90.0-rc3

new_github 1.90.0
check 'the final release is published' publishes
check 'it is not marked as a prerelease' test "$(grep -c -e --prerelease "$FAKE_GITHUB/log")" = 0
check 'publishing it again changes nothing' only_reads publish
rm "$FAKE_GITHUB"/assets/*
check 'a release that was published without files is refused' only_reads refuses 'without its files' publish
new_github 1.90.0
check 'publishing resumes after a failure at each step' \
	resumes 'docker manifest push' 'gh release '{create,list,upload,edit} 'gh api'
for name in clients/go/v1.90.0 v1.90.0; do
	new_github 1.90.0 && remote update-ref "refs/tags/$name" HEAD~
	check "nothing is published if $name points to another commit" only_reads refuses "tag $name points to" publish
done

# A change to SQL bumps the version ahead of the release, whose number may turn out differently.
prepare $MOVED a@example.org 1.91.0 >/dev/null && sed -i '$d' src/sql/releases.txt
echo '-- a change' >src/sql/updates/jobq--1.90.0--1.91.0.sql
git add -A && git commit -qm 'Change the SQL'
check 'the released version is refused' refuses 'other SQL objects' prepare $MOVED a@example.org 1.90.0
check 'a candidate after a version bump' releases $MOVED a@example.org 1.91.0-rc1
check 'its update script is renamed' test -e src/sql/updates/jobq--1.90.0--1.91.0-rc1.sql

echo "$passed passed, $failed failed"
((failed == 0))
