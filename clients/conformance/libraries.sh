#!/bin/bash
# Runs each worker library's linters and test suite against a temporary server, along with the
# conformance scenarios. The last line of output is `N passed, N failed`.
#
#	libraries.sh                  everything, with each scenario once per language
#	libraries.sh go scenarios     selected parts: node, python, go, scenarios, values, alerts
#	libraries.sh --chaos          only the scenarios, including slow and mixed-language runs,
#	                              followed by repeats.py; --chaos-sample runs one fault per library
#	libraries.sh --sweep          only sweep.py; --sample runs an eighth of it
#	libraries.sh --programs       only programs.py and rounds.py; --soak runs far more programs,
#	                              and --programs-sample a few of them
#	libraries.sh --stalls         only the checks for stalls; --stalls-sample runs a few of them
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
exec </dev/null

bash scripts/install-deps.sh libraries || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. scripts/lib/packages.sh

# tests PASSED COMMAND...: runs a test command. PASSED is a regex for a passing test's output line.
tests()
{
	local output limit=$((30 * ${JOBQ_TIMEOUT_SCALE:-1}))m
	if output=$(timeout --kill-after=5 "$limit" "${@:2}" 2>&1) && grep -qE "$1" <<<"$output"; then
		grep -E "$1" <<<"$output" | sed -E "s/$1/ok - /"
	else
		echo "not ok - ${*:2}"
		grep -E '^ *(✖|FAILED|ERROR|--- FAIL:) ' <<<"$output" | sort -u | sed 's/^/# /'
		grep -vE "$1|^=== " <<<"$output" | tail -150 | sed 's/^/# /'
	fi
}

start_server()
{
	jobq_start fsync=off max_connections=150 max_worker_processes=40
}

check_server()
{
	local crashes
	crashes=$(grep -aE 'was terminated by signal|TRAP:|PANIC:' "$JOBQ_TMP/server.log")
	check 'the server did not crash' [ -z "$crashes" ]
}

part_node()
{
	bash clients/conformance/install.sh node "$JOBQ_TMP/node" && cd "$JOBQ_TMP/node" || return 1
	NODE_OPTIONS=--test-reporter=spec tests '^ *✔ ' npm test
	check 'npm run types' npm run types
}

part_python()
{
	local python=$JOBQ_TMP/python/python
	bash clients/conformance/install.sh python "$JOBQ_TMP/python" && cd clients/python || return 1
	tests '^PASSED ' "$python" -m pytest --basetemp="$JOBQ_TMP/pytest" -p no:cacheprovider \
		-q -rpfE --tb=short --show-capture=no
	check 'ruff format' "$python" -m ruff format --no-cache --check src tests
	check 'ruff check' "$python" -m ruff check --no-cache src tests
	check 'mypy --strict' "$python" -m mypy src tests/typed.py
	check 'import-linter' "$python" "$CLIENTS_DIR/python-library/bin/lint-imports" --no-cache
}

# The tests that need other dependencies, such as ORMs, are in a second module. The lint suite runs
# go vet.
part_go()
{
	# Use a separate server, because one test overflows the server-wide event buffer.
	JOBQ_TMP='' JOBQ_DATA=''
	start_server
	cd clients/go || return 1
	export CGO_ENABLED=1 # for the race detector
	tests '^--- PASS: ' go test -race -vet=off -count=1 -v ./...
	cd test || return 1
	tests '^--- PASS: ' go test -race -vet=off -count=1 -v ./...
	check_server
}

# runner SCRIPT ARGS...: runs SCRIPT, dropping its summary line but preserving its exit status.
runner()
{
	"$PYTHON" -B "clients/conformance/$1" "${@:2}" | sed -uE '/^[0-9]+ passed, /d'
	return "${PIPESTATUS[0]}"
}

part_scenarios()
{
	runner run.py node python go threads
}

part_scenarios-sample()
{
	runner run.py --sample node python go threads
}

part_values()
{
	runner values.py node python go
}

part_chaos()
{
	local status=0
	runner run.py --chaos node python go node+python python+go go+node || status=1
	runner repeats.py node python go threads && return $status
}

part_chaos-sample()
{
	runner repeats.py node deploy && runner repeats.py python disconnect &&
		runner repeats.py threads restart && runner repeats.py go kill
}

part_sweep()
{
	runner sweep.py node python threads go
}

part_sample()
{
	runner sweep.py --sample node python threads go
}

part_alerts()
{
	runner alert_rules.py
}

part_stalls()
{
	runner stalls.py node python threads go || return 1
	. clients/python/integration/celery/install.sh
	PYTHONSAFEPATH='' runner celery_stalls.py "$celery_python"
}

part_stalls-sample()
{
	runner stalls.py --sample node python threads go
}

part_programs()
{
	local status=0
	runner programs.py node python threads go || status=1
	runner rounds.py node python threads go && return $status
}

part_programs-sample()
{
	runner programs.py --sample --count 20 node python threads go
}

part_soak()
{
	runner programs.py --soak node python threads go
}

parts=("${@#--}")
[ "$*" != '--programs --soak' ] || parts=(soak)
[ $# -gt 0 ] || parts=(scenarios-sample values node python go)
start_server
export JOBQ_BUILT # let the scenarios' servers reuse this build
for part in "${parts[@]}"; do
	{
		("part_$part") || echo "not ok - $part"
		echo "# $part finished after $SECONDS s"
	} >"$JOBQ_TMP/$part.out" 2>&1 &
	# Report failures as they happen. Each part's full output is printed at the end.
	tail -n +1 -F --pid=$! "$JOBQ_TMP/$part.out" 2>/dev/null | grep --line-buffered '^not ok ' &
done
wait
for part in "${parts[@]}"; do
	cat "$JOBQ_TMP/$part.out"
	passed=$((passed + $(grep -c '^ok ' "$JOBQ_TMP/$part.out")))
	failed=$((failed + $(grep -c '^not ok ' "$JOBQ_TMP/$part.out")))
done
check_server
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
