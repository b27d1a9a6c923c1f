#!/bin/bash
# Stands in for gh and docker in the tests of publish.sh. Install it under those names.
#
# The directory FAKE_GITHUB holds a bare repository (repo.git), the release's state and assets, and
# a log of the calls. A call that starts with FAKE_FAILURE fails. A fake image file contains the
# output of "docker load".
set -eu -o pipefail
call="${0##*/} $*"
state=$FAKE_GITHUB/state assets=$FAKE_GITHUB/assets
echo "$call" >>"$FAKE_GITHUB/log"

fail_if_requested()
{
	[[ -z ${FAKE_FAILURE:-} || $call != "$FAKE_FAILURE"* ]] || { echo 'connection reset' >&2; exit 1; }
}

# Uploads the files that follow "--". A failure leaves the first one behind.
upload()
{
	local file
	while [ "$1" != -- ]; do shift; done
	for file in "${@:2}"; do
		[[ ! -e $assets/$file || $call == *' --clobber '* ]] || exit 1
		cp "$file" "$assets/"
		fail_if_requested
	done
}

[[ $call == *' -- '* ]] || fail_if_requested
case $call in
	'gh release list '*) [ ! -e "$state" ] || cat "$state" ;;
	'gh release view '*) ls "$assets" ;;
	'gh release create '*)
		mkdir "$assets"
		echo draft >"$state"
		upload "$@"
		echo published >"$state"
		;;
	'gh release upload '*) upload "$@" ;;
	'gh release edit '*' --draft=false') echo published >"$state" ;;
	'gh api '*) git -C "$FAKE_GITHUB/repo.git" update-ref "${4#ref=}" "${6#sha=}" '' ;;
	'docker load '*) gzip -dcf "$4" ;;
	docker*) ;;
	*) exit 2 ;;
esac
