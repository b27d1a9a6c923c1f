# shellcheck shell=bash
# Shared code for the release scripts. Each script builds from the source tree that contains it and
# writes to the directory given as its first argument. Source this file to set "out", "version" and
# "work" (a temporary directory) and change to the root of the tree.
# shellcheck disable=SC2034 # used by the scripts that source this file
set -eu -o pipefail

die()
{
	echo "error: $*" >&2
	exit 1
}

[ $# -gt 0 ] || die "missing output directory; see the usage comment at the top of $0"
mkdir -p "$1"
out=$(CDPATH='' cd "$1" && pwd)
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" jobq.control)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
