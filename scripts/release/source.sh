#!/bin/bash
# Build the source archive from HEAD. All other release artifacts are built from this archive.
#
#	source.sh DIRECTORY           archive any commit
#	source.sh DIRECTORY TAG URL   first check that prepare.py has prepared it for this tag and
#	                              repository. TAG is empty in a dry run.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

git diff --quiet HEAD || die 'commit your changes first'
if [ $# -gt 1 ]; then
	[ "${2:-v$version}" = "v$version" ] || die "the tag is $2, but version $version needs the tag v$version"
	if ! grep -qxF "$version v$version" src/sql/releases.txt || ! grep -qxF "Homepage: $3" debian/control.in; then
		die "this commit is not prepared; run: python3 scripts/release/prepare.py $3 CONTACT $version"
	fi
fi
git archive --prefix="jobq-$version/" -o "$out/jobq-$version.zip" HEAD
