#!/bin/bash
# Tests the worker libraries: the tests of each one, and the scenarios with all of them. The last
# line is `N passed, N failed`.
#
#	libraries.sh              what is part of every run of the tests
#	libraries.sh --chaos      only the scenarios, with the long ones, and two languages at a time;
#	                          and whether each scenario can fail
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
exec </dev/null

bash test/lib/install-deps.sh libraries || exit 1
log=$(mktemp -d) || exit 1
trap 'rm -rf "$log"' EXIT
passed=0
failed=0

# count NAME LOG: adds the last line of a log to the sums, and shows the log.
count()
{
	local p q
	read -r p q <<<"$(sed -nE '$s/^([0-9]+) passed, ([0-9]+) failed.*/\1 \2/p' "$2")"
	echo "## $1: ${p:-0} passed, ${q:-1} failed"
	# Without a result, its last lines say why. They look like a failed test, for summaries.
	[ -n "${q:-}" ] || { echo "not ok - the tests of $1 have ended early:"; tail -8 "$2"; }
	sed '$d' "$2"
	passed=$((passed + ${p:-0}))
	failed=$((failed + ${q:-1}))
}

own_tests()
{
	bash clients/node/test/run.sh >"$log/node" 2>&1
	bash clients/python/tests/run.sh >"$log/python" 2>&1
}

parts=(node python go scenarios threads)
if [ "${1:-}" = --chaos ]; then
	/usr/bin/python3 test/conformance/run.py --chaos node python go \
		node+python python+go go+node >"$log/scenarios" 2>&1
	/usr/bin/python3 test/conformance/run.py --self-test >"$log/self-test" 2>&1
	parts=(scenarios self-test)
else
	own_tests &
	/usr/bin/python3 test/conformance/run.py node python go >"$log/scenarios" 2>&1
	/usr/bin/python3 test/conformance/run.py --direct clients/python/tests/threads.sh \
		>"$log/threads" 2>&1
	wait
	# Its compiler takes all processors, so the scenarios do not run beside it.
	bash clients/go/test/run.sh >"$log/go" 2>&1
fi
for name in "${parts[@]}"; do
	count "$name" "$log/$name"
done
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
