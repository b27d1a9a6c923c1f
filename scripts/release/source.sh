#!/bin/bash
# Build the source archive from HEAD. All other release artifacts are built from this archive.
#
#	source.sh DIRECTORY               archive the commit unchanged
#	source.sh DIRECTORY TAG ADDRESS   archive a release, stamped with its date and repository URL
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

git diff --quiet HEAD || die 'commit your changes first'
git clone -q . "$work/jobq"
cd "$work/jobq"
if [ $# -gt 1 ]; then
	[ "$2" = "v$version" ] || die "the tag is $2, but version $version needs the tag v$version"
	date=$(sed -nE "s/^## $version - ([0-9]{4}-[0-9]{2}-[0-9]{2})$/\1/p" CHANGELOG.md)
	[ -n "$date" ] || die "CHANGELOG.md has no heading \"$version - YYYY-MM-DD\""
	bash scripts/release/stamp.sh "${3:-}" "$date"
	git add -u
fi
git archive --prefix="jobq-$version/" -o "$out/jobq-$version.zip" "$(git write-tree)"
