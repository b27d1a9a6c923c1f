#!/bin/bash
# Build a PostgreSQL server that detects memory errors in extensions, and print the path to its
# pg_config. Run as root on Debian.
#
#	PG_CONFIG=$(bash test/lib/sanitized-server.sh)
#
# The server has assertions enabled and is linked with AddressSanitizer. Memory contexts allocate
# large blocks from malloc(), so ASan alone would miss chunk overruns and use after pfree().
# However, PostgreSQL has Valgrind annotations for those cases, and for buffer pins and index page
# locks. We substitute a header that maps the annotations to ASan calls.
#
# We build from Debian's source package, and cache the result in /var/tmp. The first run takes about
# 10 CPU minutes.
set -eu
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/server.sh"
v=$("$(jobq_pg_config)" --version | sed -E 's/^PostgreSQL ([0-9]+).*/\1/')
prefix=/var/tmp/jobq-sanitized-server-$v
script=$(realpath "${BASH_SOURCE[0]}")
if cmp -s "$script" "$prefix/built"; then # reuse the build unless this script has changed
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
# Don't instrument the server itself. That would take twice as long and find only PostgreSQL bugs.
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
