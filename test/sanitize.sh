#!/bin/bash
# Finds errors that the other suites can miss: clang's static analyzer reads the source, and then suites run with the address and the
# undefined behaviour sanitizer on a server that has assertions.
#
#	test/sanitize.sh                       the analyzer, regress and isolation
#	test/sanitize.sh sql/groups*.sql       only these suites or files, as for test/check.sh
#
# The last line is "N passed, N failed". An error that a sanitizer finds ends the process with a report in the server's log. The server
# restarts, and the test fails.
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
bash scripts/install-deps.sh sanitize || exit 1

passed=0
failed=0

# scan-build sets CC to a program that compiles and analyzes. Assertions tell it what cannot happen.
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

# Each call of a function has a stack frame of its own, because the server measures how deep its stack is. The server frees much memory only
# by exiting, which is no leak.
export ASAN_OPTIONS=abort_on_error=1:detect_leaks=0:detect_stack_use_after_return=0
export UBSAN_OPTIONS=abort_on_error=1:print_stacktrace=1
PG_CONFIG=$(bash test/lib/sanitized-server.sh) || { echo "$PG_CONFIG"; exit 1; }
# With optimization, the build takes several times as long.
export PG_CONFIG COPT='-O0 -U_FORTIFY_SOURCE -g -fno-omit-frame-pointer -fsanitize=address,undefined -fno-sanitize-recover=all'
export JOBQ_TIMEOUT_SCALE=${JOBQ_TIMEOUT_SCALE:-4}
log=$(mktemp)
trap 'rm -f "$log"' EXIT
bash test/check.sh "$@" | tee "$log"
counts=$(sed -nE '$s/^([0-9]+) passed, ([0-9]+) failed$/\1 \2/p' "$log")
read -r p f <<<"${counts:-0 1}"
echo "$((passed + p)) passed, $((failed + f)) failed"
[ $((failed + f)) = 0 ]
