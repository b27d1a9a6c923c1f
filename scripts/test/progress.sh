#!/bin/bash
# Tests how test/check.sh reports progress and failures, with two made-up suites. The last line is
# "N passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
jobq_tmp
jobq_copy_checkout "$JOBQ_TMP/tree" && cd "$JOBQ_TMP/tree" || exit 1
export OUTPUT=$JOBQ_TMP/output

printf '%s\n' 'good quick 2 test good.sh' 'bad quick 2 test bad.sh' >test/suites.txt
echo 'echo 3 passed, 0 failed' >good.sh
# This suite blocks until check.sh has printed $AWAITED.
cat >bad.sh <<'END'
echo 'not ok - the example'
until grep -qF "$AWAITED" "$OUTPUT"; do sleep 0.1; done
echo '4 passed, 1 failed'
exit 1
END

# shows TEXT COMMAND...: checks that the command prints TEXT while the suite is still running, and
# that it eventually exits with an error.
shows()
{
	local status
	AWAITED=$1 TERM=xterm "${@:2}" >"$OUTPUT" 2>&1 </dev/null
	status=$?
	cat "$OUTPUT"
	[[ $status == 1 && $(tail -n 1 "$OUTPUT") == '7 passed, 1 failed'* ]]
}

check 'a failure is reported immediately, and the exit status is 1' \
	shows 'FAIL  bad: not ok - the example' bash test/check.sh
check 'progress lines are printed when output is redirected' shows '...   testing, 50%' bash test/check.sh
check 'a progress bar is shown on a terminal' \
	shows 'testing [##########          ] 50%' script -qec 'bash test/check.sh' /dev/null

# pytest prints its tracebacks at the end, far from the line that marks a test as failed.
cat >bad.sh <<'END'
echo 'test_example.py::test_0 FAILED [  1%]'
seq -f 'test_example.py::test_%g SKIPPED [ 50%%]' 50
echo '===== FAILURES ====='
echo 'E   assert 1 == 2'
exit 1
END
bash test/check.sh 2>&1 | sed -n '/^Failures in bad:/,$p' >"$OUTPUT"
check "the final summary includes pytest's traceback" grep -F 'assert 1 == 2' "$OUTPUT"

echo "$passed passed, $failed failed"
((failed == 0))
