#!/bin/bash
# Builds the manual as a site, and uses it in a browser without a web server. Also checks that a
# broken link or anchor fails the build. The last line is "N passed, N failed".
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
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

# The checkout is a small one, whose README has this link.
refuses()
{
	local small=$JOBQ_TMP/small
	mkdir -p "$small"
	cp -r --parents scripts/docs/{site.sh,hooks.py,mkdocs.yml,requirements.txt,static} \
		scripts/lib "$small"
	mkdir -p "$small/doc" "$small/tools/web"
	echo '# The manual' >"$small/doc/README.md"
	echo '# Dashboard' >"$small/tools/web/README.md"
	printf '# jobq\n\n[a link](%s)\n' "$1" >"$small/README.md"
	! bash "$small/scripts/docs/site.sh" >"$small/log" 2>&1 && grep "WARNING.*$1" "$small/log"
}

search_works()
{
	PYTHONPATH=tools/web/test /usr/bin/python3 -B - "$site" <<'PYTHON'
import sys
from browser import Browser

page = Browser()
try:
    page.open(f"file://{sys.argv[1]}/doc/groups.html")
    page.get("textbox", "Search").click()
    page.keys("drain_worker")
    page.sees("matching documents")
    page.get("link", "drain_worker")
    assert not (complaints := page.log()), complaints
finally:
    page.close()
PYTHON
}

check 'the site is built' bash scripts/docs/site.sh --site-dir "$site"
[ "$failed" = 0 ] || exit 1
check 'it names no other host' names_no_other_host
check 'its search works' search_works
check 'a broken link fails the build' refuses doc/missing.md
check 'a broken anchor fails the build' refuses tools/web/README.md#missing

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
