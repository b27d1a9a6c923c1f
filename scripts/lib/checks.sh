# shellcheck shell=bash
# Test helpers for scripts that finish by printing "N passed, N failed". Source this file.
#
#	result STATUS NAME       record the exit status of a check that has already run
#	check NAME COMMAND...    run a check, and show its output if it fails
#
# Output lines that start with "note: " are shown even if the check passes.
passed=0
failed=0

result()
{
	if [ "$1" = 0 ]; then
		passed=$((passed + 1))
		echo "ok - $2"
	else
		failed=$((failed + 1))
		echo "not ok - $2"
	fi
}

check()
{
	local name=$1 out rc
	shift
	out=$("$@" 2>&1)
	rc=$?
	result $rc "$name"
	if [ $rc = 0 ]; then
		grep '^note: ' <<<"$out"
	else
		head -60 <<<"$out"
	fi
	return 0
}

# becomes COMMAND...: retry the command until it succeeds, for up to two minutes.
becomes()
{
	local deadline=$((SECONDS + 120 * ${JOBQ_TIMEOUT_SCALE:-1}))
	until "$@"; do
		((SECONDS < deadline)) || return 1
		sleep 0.05
	done
}

# run_pytest PYTHON ARGUMENT...: run pytest, print the totals, and return its exit status.
run_pytest()
{
	local status log=$JOBQ_TMP/pytest.log
	"$1" -m pytest -v -rfE --tb=short -p no:cacheprovider --basetemp="$JOBQ_TMP/pytest" "${@:2}" |
		tee "$log"
	status=${PIPESTATUS[0]}
	passed=$(tail -n 1 "$log" | grep -oP '\d+(?= passed)')
	echo "${passed:-0} passed, $(grep -cE '^(FAILED|ERROR) ' "$log") failed"
	return "$status"
}
