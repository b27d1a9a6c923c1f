#!/bin/bash
# Builds PostgreSQL with assertions and TAP support, and prints the path to its pg_config. The major
# version matches the installed server's. The build is kept in /var/tmp until this script changes.
set -eu
script=$(realpath "${BASH_SOURCE[0]}")
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/server.sh"
major=$("$(jobq_pg_config)" --version | sed -E 's/^PostgreSQL ([0-9]+).*/\1/')
prefix=/var/tmp/jobq-cassert-server-$major

build()
{
	bash "$(dirname "$script")/server-source.sh" "$major"
	cd postgresql-*/
	# -Og builds quickly, but makes GCC report clobbered variables around PG_FINALLY blocks.
	./configure --prefix="$prefix" --enable-cassert --enable-tap-tests --with-icu --with-lz4 \
		--without-readline CFLAGS='-Og -Wno-clobbered'
	make -s -j"$(nproc)"
	rm -rf "$prefix"
	for dir in . contrib/{amcheck,auto_explain,hstore,pg_stat_statements,tcn,test_decoding}; do
		make -s -C "$dir" install
	done
	chmod -R a+rX "$prefix"
	cp "$script" "$prefix/built"
}

if ! cmp -s "$script" "$prefix/built"; then
	work=$(mktemp -d /var/tmp/jobq-server.XXXXXX)
	trap '[ $? = 0 ] || tail -20 "$prefix.log" >&2; rm -rf "$work"' EXIT
	cd "$work"
	(build) >"$prefix.log" 2>&1
fi
echo "$prefix/bin/pg_config"
