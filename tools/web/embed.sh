#!/bin/sh
# Prints each dashboard file's name and bytes as a C initializer, for jobq-web and the extension.
set -eu
CDPATH='' cd "$(dirname "$0")"
export LC_ALL=C

for file in read.sql change.sql page/* vendor/*.js vendor/*.css; do
	[ -r "$file" ] || { echo "error: cannot read $file" >&2; exit 1; }
	echo "{.name = \"${file##*/}\", .text = \"\""
	od -An -v -tx1 "$file" | sed 's/[[:space:]]//g; s/../\\x&/g; s/.*/"&"/'
	echo '},'
done
