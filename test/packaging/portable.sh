#!/bin/bash
# Build the portable archive for PostgreSQL 18, and check that both conda-forge's and Debian's
# servers can load it without installation, as the manual describes. Requires root and micromamba.
#
#	bash test/check.sh portable
#	bash test/packaging/portable.sh ARCHIVE BINDIR   test an existing archive with one server
set -eu -o pipefail
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/server.sh
. test/lib/blocks.sh

if [ $# = 0 ]; then
	command -v micromamba >/dev/null || { echo 'requires micromamba'; exit 77; }
	work=$(mktemp -d /var/tmp/jobq-portable.XXXXXX)
	trap 'rm -rf "$work"' EXIT
	chmod 755 "$work"
	bash scripts/release/portable.sh "$work"
	archive=$(echo "$work"/*.tar.gz)
	echo "${archive##*/}: $(($(stat -c %s "$archive") / 1000)) kB"

	tar -xOf "$archive" --wildcards '*/lib/jobq.so' >"$work/jobq.so"
	needs=$(objdump -p "$work/jobq.so" | awk '/NEEDED|RPATH|RUNPATH/ && $2 !~ /^(lib[cm]|ld-linux-.*)\.so\./')
	[ -z "$needs" ] || jobq_die "jobq.so has dependencies other than glibc: $needs"
	glibc=$(objdump -p "$work/jobq.so" | grep -o 'GLIBC_[0-9.]*' | sort -V | tail -n 1)
	printf '%s\n' "$glibc" GLIBC_2.17 | sort -VC || jobq_die "jobq.so requires $glibc (limit: 2.17)"

	micromamba create --quiet --yes --channel conda-forge --prefix "$work/conda" postgresql=18.6
	bash test/packaging/portable.sh "$archive" "$work/conda/bin"
	bash test/packaging/chroot.sh -w -p 18 -f "$archive" \
		"bash test/packaging/portable.sh $archive /usr/lib/postgresql/18/bin"
	exit
fi

jobq_tmp
JOBQ_BIN=$2 # stops jobq_start from building jobq
mkdir "$JOBQ_TMP/jobq"
tar -xf "$1" -C "$JOBQ_TMP/jobq" --strip-components=1
mapfile -t settings < <(blocks doc/operations/installation.md suite=portable |
	sed -nE "s|^(\w+_path) = '(.*)/opt/jobq(.*)'$|\1=\2$JOBQ_TMP/jobq\3|p")
jobq_start fsync=off "${settings[@]}"
[ -z "$(find "$("$2/pg_config" --pkglibdir)" "$("$2/pg_config" --sharedir)" -name 'jobq*')" ] ||
	jobq_die 'jobq is already installed in this server'

# expect QUERY RESULT: wait until the query returns RESULT.
expect()
{
	local deadline=$((SECONDS + 120 * ${JOBQ_TIMEOUT_SCALE:-1})) result
	until result=$(jobq_sql "$1") && [ "$result" = "$2" ]; do
		[ $SECONDS -lt $deadline ] || jobq_die "timed out; $1 returned \"$result\": $(tail "$JOBQ_TMP/server.log")"
		sleep 0.2
	done
}

jobq_sql 'CREATE ROLE app LOGIN'
jobq_sql 'CREATE DATABASE app OWNER app'
(
	export PGUSER=app PGDATABASE=app
	jobq_sql 'CREATE EXTENSION jobq'
	jobq_sql "SELECT jobq.create_queue('mail'), jobq.create_queue('ticks')" >/dev/null
	# Use a payload large enough to be compressed.
	jobq_sql "SELECT jobq.enqueue('mail', to_jsonb(repeat('x', 100000)))" >/dev/null
	jobq_sql "SELECT jobq.complete(job_id, token) FROM jobq.dequeue('mail') WHERE length(payload #>> '{}') = 100000" >/dev/null
	expect "SELECT state FROM jobq.jobs WHERE queue = 'mail'" completed
	# The background workers must find the library, too.
	jobq_sql "SELECT jobq.schedule('tick', 'every 1 second', 'ticks')" >/dev/null
	expect "SELECT count(*) > 0 FROM jobq.jobs WHERE queue = 'ticks'" t
)
PGDATABASE=app expect 'SELECT * FROM jobq.verify()' ''
echo "ok: $(jobq_sql 'SELECT version()')"
