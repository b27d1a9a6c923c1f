#!/bin/bash
# Runs clang's static analyzer, and then runs test suites with AddressSanitizer and
# UndefinedBehaviorSanitizer on an assertion-enabled server.
#
#	test/sanitize.sh                   the analyzer, then regress, isolation and sql-long
#	test/sanitize.sh sql/groups*.sql   only these suites or files, as for test/check.sh
#
# The last line of output is "N passed, N failed". A sanitizer error aborts the backend and writes a
# report to the server log. The server then restarts, and the test fails.
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
bash scripts/install-deps.sh sanitize || exit 1

passed=0
failed=0

# scan-build points CC at its analyzing wrapper. Enable assertions to rule out impossible paths.
analyze()
{
	local dir rc
	dir=$(mktemp -d)
	cp -a Makefile jobq.control src tools "$dir"
	find "$dir" -name '*.o' -delete
	# shellcheck disable=SC2016
	env -u MAKEFLAGS PG_CONFIG="$(. scripts/lib/server.sh && jobq_pg_config)" COPT=-DUSE_ASSERT_CHECKING scan-build --status-bugs -o "$dir/reports" \
		sh -c 'make -s -C "$0" -j"$(nproc)" CC="$CC" all' "$dir" >"$dir/log" 2>&1
	rc=$?
	if [ $rc = 0 ]; then
		passed=$((passed + 1))
		echo 'ok    scan-build'
	else
		failed=$((failed + 1))
		echo 'FAIL  scan-build'
		grep -A3 -E 'warning: |error: ' "$dir/log" || tail -20 "$dir/log"
	fi
	rm -rf "$dir"
}

if [ $# = 0 ]; then
	analyze
	set -- regress isolation sql-long
fi

# Disable use-after-return detection, because its fake stack frames break the server's stack depth
# check. Disable leak detection, because the server leaves much of its memory allocated at exit.
export ASAN_OPTIONS=abort_on_error=1:detect_leaks=0:detect_stack_use_after_return=0
export UBSAN_OPTIONS=abort_on_error=1:print_stacktrace=1
PG_CONFIG=$(bash test/lib/sanitized-server.sh) || { echo "$PG_CONFIG"; exit 1; }
# Use -O0, because an optimized build takes several times as long.
export PG_CONFIG COPT='-O0 -U_FORTIFY_SOURCE -g -fno-omit-frame-pointer -fsanitize=address,undefined -fno-sanitize-recover=all'
export JOBQ_TIMEOUT_SCALE=${JOBQ_TIMEOUT_SCALE:-4}
log=$(mktemp)
trap 'rm -f "$log"' EXIT
bash test/check.sh "$@" | tee "$log"
counts=$(sed -nE '$s/^([0-9]+) passed, ([0-9]+) failed$/\1 \2/p' "$log")
read -r p f <<<"${counts:-0 1}"
echo "$((passed + p)) passed, $((failed + f)) failed"
[ $((failed + f)) = 0 ]
