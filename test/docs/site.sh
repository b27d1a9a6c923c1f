#!/bin/bash
# Builds the documentation site and tests it in a browser, using file: URLs. The last line of output
# is "N passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
bash scripts/install-deps.sh venv dashboard || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
jobq_tmp
site=$JOBQ_TMP/site

names_no_other_host()
{
	! grep -rEo --include='*.html' --include='*.css' '(href=|src=|url\(|@import )"?(https?:)?//[^" )]*' "$site" |
		grep -v '//127\.0\.0\.1:'
}

llms_links_work()
{
	local pages
	pages=$(grep -oP '(?<=\]\()[^)#]+' "$site/llms.txt") && env -C "$site" xargs ls <<<"$pages"
}

check 'the site builds' bash scripts/docs/site.sh "$site"
[ "$failed" = 0 ] || exit 1
check 'the site does not reference external hosts' names_no_other_host
check 'every link in llms.txt resolves' llms_links_work
check 'the home page, search, tabs and diagrams work in a browser' \
	env PYTHONPATH=tools/web/test /usr/bin/python3 -B test/docs/browse.py "$site"

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
