# shellcheck shell=bash
# What the scripts of a release share. Each makes its files from the tree in which it lies, and
# writes them into the directory that its first argument names. Source this file: it sets "out",
# "version" and a temporary directory "work", and changes to the root of the tree.
# shellcheck disable=SC2034 # the variables are for those scripts
set -eu -o pipefail

die()
{
	echo "error: $*" >&2
	exit 1
}

[ $# -gt 0 ] || die "the directory for the files is missing; see the top of $0"
mkdir -p "$1"
out=$(cd "$1" && pwd)
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" jobq.control)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
