#!/bin/bash
# Prepares a series of releases in a scratch repository, so that we notice when an edit breaks
# scripts/release/prepare.py. The dist suite builds and installs a release.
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
		[ "$(grep -cxF "$3" src/sql/releases.txt)" = 1 ] &&
		! grep -LF "$2" SECURITY.md META.json debian/{changelog,control.in} | grep . &&
		! grep -LF "$1/blob/v$3/" clients/{node,python}/README.md | grep . &&
		grep -qx "module $module" clients/go/go.mod &&
		grep -qx "go get $module" doc/get-started/tutorial.md &&
		! git grep -P '^(\t|import )"jobq["/]|^\tjobq v|-replace="?jobq=' -- '*.go' '*.mod' '*.md' bench test &&
		! git grep -E '\]\(\.\.?/' -- clients/{node,python}/README.md &&
		! git grep -E "published yet|n't published|npm pack|install \"[./]" -- README.md doc 'clients/*/README.md'
}

check 'an invalid URL is refused' refuses 'URL must' prepare git@example.org:jobq a@example.org 1.90.0-rc1
check 'an invalid contact is refused' refuses 'contact must' prepare $RELEASE_URL nobody 1.90.0-rc1
check 'an invalid version is refused' refuses 'version must' prepare $RELEASE_URL a@example.org v1.90
grep -q '^[0-9]' src/sql/releases.txt || check 'the first release must be a candidate' \
	refuses 'must be a candidate' prepare $RELEASE_URL a@example.org 1.0.0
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

# A change to SQL bumps the version ahead of the release, whose number may turn out differently.
prepare $MOVED a@example.org 1.91.0 >/dev/null && sed -i '$d' src/sql/releases.txt
mkdir -p src/sql/updates && echo '-- a change' >src/sql/updates/jobq--1.90.0--1.91.0.sql
git add -A && git commit -qm 'Change the SQL'
check 'a candidate after a version bump' releases $MOVED a@example.org 1.91.0-rc1
check 'its update script is renamed' test -e src/sql/updates/jobq--1.90.0--1.91.0-rc1.sql

echo "$passed passed, $failed failed"
((failed == 0))
