#!/bin/bash
# Builds a PostgreSQL server that finds errors of extensions, and prints the path of its pg_config. Run it as root on Debian.
#
#	PG_CONFIG=$(bash test/lib/sanitized-server.sh)
#
# The server has assertions, and is linked with the address sanitizer. PostgreSQL's memory contexts take large blocks from malloc(), so the
# sanitizer alone would see no overflow and no use after pfree(). But the source has marks for valgrind at each of these places, and around
# pinned pages and locked index pages. A header in place of valgrind's own makes them marks for the sanitizer.
#
# The source is Debian's package. The result stays in /var/tmp; the first call takes some 10 minutes of one processor.
set -eu
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/server.sh"
v=$("$(jobq_pg_config)" --version | sed -E 's/^PostgreSQL ([0-9]+).*/\1/')
prefix=/var/tmp/jobq-sanitized-server-$v
script=$(realpath "${BASH_SOURCE[0]}")
if cmp -s "$script" "$prefix/built"; then # else another version of this script has built it
	echo "$prefix/bin/pg_config"
	exit
fi

work=$(mktemp -d /var/tmp/jobq-server.XXXXXX)
trap 'rm -rf "$work"' EXIT
log=$prefix.log
exec 3>&1 >"$log" 2>&1
trap '[ $? = 0 ] || tail -20 "$log" >&3; rm -rf "$work"' EXIT

cd "$work"
bash "$(dirname "$script")/server-source.sh" "$v"
cd postgresql-*/

rm -rf "$prefix"
mkdir -p "$prefix/include/valgrind"
cat >"$prefix/include/valgrind/memcheck.h" <<'EOF'
#include <stddef.h>
extern void __asan_poison_memory_region(void const volatile *start, size_t size);
extern void __asan_unpoison_memory_region(void const volatile *start, size_t size);
#define VALGRIND_CHECK_MEM_IS_DEFINED(start, size) do {} while (0)
#define VALGRIND_CREATE_MEMPOOL(context, redzones, zeroed) do {} while (0)
#define VALGRIND_DESTROY_MEMPOOL(context) do {} while (0)
#define VALGRIND_MEMPOOL_FREE(context, start) do {} while (0)
#define VALGRIND_MAKE_MEM_DEFINED(start, size) __asan_unpoison_memory_region(start, size)
#define VALGRIND_MAKE_MEM_UNDEFINED(start, size) __asan_unpoison_memory_region(start, size)
#define VALGRIND_MAKE_MEM_NOACCESS(start, size) __asan_poison_memory_region(start, size)
#define VALGRIND_MEMPOOL_ALLOC(context, start, size) __asan_unpoison_memory_region(start, size)
#define VALGRIND_MEMPOOL_CHANGE(context, old, start, size) __asan_unpoison_memory_region(start, size)
EOF
# The server's own code is not instrumented: that would take twice as long, and only finds errors of PostgreSQL.
./configure --prefix="$prefix" --enable-cassert --without-readline --without-zlib --without-icu \
	CFLAGS='-O1 -w -fno-omit-frame-pointer' CPPFLAGS="-DUSE_VALGRIND -I$prefix/include"
export ASAN_OPTIONS=detect_leaks=0
build()
{
	make -s -j"$(nproc)" "$@"
}
build -C src/backend generated-headers
for d in port common backend interfaces/libpq backend/replication/libpqwalreceiver backend/snowball backend/utils/mb/conversion_procs pl/plpgsql timezone include \
	bin/initdb bin/pg_ctl bin/psql bin/pg_config makefiles test/regress test/isolation; do
	flags=
	[ $d != backend ] || flags=-fsanitize=address
	build -C "src/$d" LDFLAGS_EX=$flags
	build -C "src/$d" LDFLAGS_EX=$flags install
done
make -s -C src install-local
chmod -R a+rX "$prefix"
cp "$script" "$prefix/built"
echo "$prefix/bin/pg_config" >&3
