#!/bin/bash
# Run a test/check.sh suite that uses "make installcheck" or prove, against a temporary server. The
# last line of output is "N passed, N failed".
#
#	installcheck.sh regress|isolation|sql-long|pgtap|tap|tap-more|tap-long [FILE...]
#	installcheck.sh packager [MAKE ARGUMENT...]    test a build without debug points, on a server
#	                                               with default settings
#	installcheck.sh packager --quick               the same, unoptimized and with a single test
set -u
CDPATH='' cd "$(dirname "$0")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/packages.sh
suite=$1
shift

# Run "make installcheck". Callers select the tests by overriding make variables. PGXS would replace
# the environment's PYTHON.
installcheck()
{
	as_pg make -s -C "$work" installcheck PG_CONFIG="$JOBQ_BIN/pg_config" \
		PYTHON="$PYTHON" PROVE_FLAGS=--timer "$@"
}

# Filter the given files down to those in the quick set.
quick()
{
	printf '%s\n' "$@" | grep -vxFf test/long.txt
}

default_files()
{
	case $suite in
		regress) quick sql/*.sql ;;
		isolation) quick test/isolation/specs/*.spec ;;
		pgtap) printf '%s\n' test/pgtap/*.sql ;;
		tap) quick tools/test/{outbox,top}.pl test/t/0[0-7]*.pl ;;
		sql-long) grep -E '\.(sql|spec)$' test/long.txt ;;
		tap-more) sed '/^# The long set only/q' test/long.txt | grep '\.pl$' ;;
		tap-long) grep '\.pl$' test/long.txt ;;
	esac
}

# Print the names of the selected tests with file extension $1.
names()
{
	printf '%s\n' "${files[@]}" | sed -n "s|.*/\(.*\)\.$1$|\1|p" | xargs
}

# accept RESULTS EXPECTED: copy the changed output files to the checkout, and to our copy of it.
accept()
{
	local result expected
	for result in "$work/$1"/*.out; do
		expected=$2/${result##*/}
		[ ! -e "$result" ] || cmp -s "$result" "$work/$expected" && continue
		cp "$result" "$work/$expected" && cp "$result" "$JOBQ_CHECKOUT/$expected" || exit 1
		echo "accepted $expected"
	done
}

# Run each pgTAP file in its own database.
pgtap()
{
	local file db result=0
	for file in "$@"; do
		db=$(basename "$file" .sql)
		createdb "$db" && PGDATABASE=$db jobq_sql 'CREATE EXTENSION pgtap; CREATE EXTENSION jobq' &&
			prove --timer --failures --exec "psql -XAtq -v ON_ERROR_STOP=1 -d $db -f" "$file" || result=1
	done
	return "$result"
}

if [ "$suite" = packager ]; then
	# Build without the precompiled header, which could hide a missing #include.
	unset JOBQ_BUILT
	if [ "${1:-}" = --quick ]; then
		export COPT='-O0 -g0 -U_FORTIFY_SOURCE'
		set -- REGRESS=dequeue ISOLATION=
	fi
	jobq_build WERROR=1 PRECOMPILE= || exit 1
else
	jobq_build WERROR=1 DEBUG=1 || exit 1
fi
# Work in a private copy, because the tests write into the source tree and suites run concurrently.
work=$JOBQ_TMP/work
jobq_copy_checkout "$work" || exit 1
chown -R "$JOBQ_OS_USER" "$work"
export PG_TEST_TIMEOUT_DEFAULT=$((120 * ${JOBQ_TIMEOUT_SCALE:-1})) TMPDIR=$JOBQ_TMP

files=("$@")
[ $# -gt 0 ] || mapfile -t files < <(default_files)
[ "$suite" = packager ] || echo "test files: ${#files[@]}" # parsed by check.sh to show progress

case $suite in
	regress | isolation | sql-long)
		run=(installcheck DEBUG=1 TAP_TESTS= "REGRESS=$(names sql)" "ISOLATION=$(names spec)")
		;;
	packager)
		run=(installcheck PROVE_TESTS=test/t/000_smoke.pl "$@")
		;;
	pgtap)
		[ -e "$(pg_config --sharedir)/extension/pgtap.control" ] || { echo 'requires pgTAP'; exit 77; }
		run=(pgtap "${files[@]}")
		;;
	tap | tap-more | tap-long)
		# This test runs the Python library, and is skipped without a Python that supports it.
		if [[ ${files[*]} == *071_extension_update* ]] && jobq_has_python; then
			install_venv "$JOBQ_CACHE/update-test" scripts/requirements.txt || exit 1
			PYTHON=$JOBQ_CACHE/update-test/bin/python
		fi
		run=(installcheck DEBUG=1 REGRESS= ISOLATION= "PROVE_TESTS=${files[*]}")
		;;
esac
case $suite in
	packager) jobq_start ;;
	# JIT takes up to half a second for each query on the views. The packager suite leaves it on.
	regress | isolation | sql-long | pgtap)
		jobq_start fsync=off jit=off max_prepared_transactions=10
		;;
esac

# Accept the output of an extra run. The real run then fails only if the output is not reproducible.
if [[ -n ${JOBQ_ACCEPT:-} && $suite == @(regress|isolation|sql-long) ]]; then
	"${run[@]}" --ignore-errors >/dev/null 2>&1
	accept results expected
	accept output_iso/results test/isolation/expected
fi

log=$JOBQ_TMP/log
"${run[@]}" 2>&1 | tee "$log"
status=${PIPESTATUS[0]}

# PostgreSQL 15's pg_regress passes a test whose process failed, as long as the output matches.
! grep -q 'test process exited' "$log" || status=1

if [ "$status" != 0 ]; then
	for diffs in "$work"/{,output_iso/}regression.diffs; do
		[ ! -s "$diffs" ] || head -200 "$diffs"
	done
	# Show the logs of failed TAP tests, which explain why they died.
	sed -nE 's|^\S+/(\w+)\.pl +\(Wstat.*|\1|p' "$log" | while read -r name; do
		tail -n 15 "$work"/tmp_check/log/*"$name"*
	done
fi
if grep -ashE -A25 'was terminated by signal|TRAP:|PANIC:|ERROR: AddressSanitizer|runtime error:' \
	"$JOBQ_TMP/server.log" | head -100 | grep .; then
	status=1
fi

# pg_regress changed its output format in PostgreSQL 16, so accept both. Each isolation permutation
# counts as a test.
permutations=$(cat "$work"/output_iso/results/*.out 2>/dev/null | grep -c '^starting permutation')
awk -v status="$status" -v passed="$permutations" '
	/\.\.\. ok|^ok [0-9]+ +- /            { passed++ }
	/\.\.\. FAILED|^not ok [0-9]+ +- /    { failed++ }
	/^Files=[0-9]+, Tests=/               { passed += substr($2, 7) }
	/Wstat: .* Failed: [0-9]+\)$/         { passed -= $NF; failed += $NF }
	END { printf "%d passed, %d failed\n", passed, (status && !failed ? 1 : failed) }' "$log"
exit "$status"
