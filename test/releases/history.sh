# shellcheck shell=bash
# Sets the array "releases" to VERSION@REVISION for each release, oldest first, or skips the suite
# if the Git history is missing. Source this file after scripts/lib/server.sh.

current_version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" jobq.control)

skip()
{
	echo "$*"
	exit 77
}

# Run Git in the real checkout, because check.sh runs suites in a copy that has no history.
checkout_git()
{
	git -c 'safe.directory=*' -C "${JOBQ_CHECKOUT:-$JOBQ_SRC}" "$@"
}

command -v git >/dev/null || skip 'requires Git'
checkout_git rev-parse --git-dir &>/dev/null || skip 'requires a Git checkout, with its history'
releases=()
while read -r version revision; do
	if checkout_git cat-file -e "$revision^{commit}" 2>/dev/null; then
		releases+=("$version@$revision")
	elif [[ $revision != v* && ${#releases[@]} != 0 ]]; then # we have the history of an earlier one
		jobq_die "src/sql/releases.txt lists $revision, which is not a commit"
	elif [ "$revision" != "v$current_version" ]; then # a release is tagged after it is tested
		skip "requires the Git history, which lacks $revision: run git fetch --unshallow --tags"
	fi
done < <(grep '^[0-9]' src/sql/releases.txt)
[ ${#releases[@]} != 0 ] || jobq_die 'src/sql/releases.txt lists no releases'
