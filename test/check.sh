#!/bin/bash
# Run the tests against temporary servers. When run as root on Debian, this first installs any
# missing packages. The last line of output is "N passed, N failed".
#
#	bash test/check.sh                       the extension's tests ("quick" in test/suites.txt)
#	bash test/check.sh more long             the other sets
#	bash test/check.sh regress docs          the named suites
#	bash test/check.sh faults --seconds 60   pass extra arguments to the preceding suite
#	bash test/check.sh stress --soak         a long run of a randomized or model-checking suite
#	bash test/check.sh sql/signals.sql       a single regression, isolation, pgTAP or TAP test
#	bash test/check.sh pg17 [...]            run in a chroot with PostgreSQL 15, 17, 18 or 19
#	bash test/check.sh pg16 [...]            no Debian release has 16, so use conda-forge's
#
#	PG_CONFIG=.../pg_config   test against this installation; does not require root
#	JOBQ_ACCEPT=1             update the expected output of regression and isolation tests
#	JOBQ_JOBS=1               number of suites to run in parallel (default: CPU cores plus one)
#	JOBQ_KEEP=1               keep the temporary directories
#	JOBQ_TMP_PARENT=/tmp      where to create them (default: /dev/shm, if it has 8 GB free)
#	JOBQ_TIMEOUT_SCALE=4      multiply all timeouts, for slow machines
set -u
# shellcheck source=scripts/lib/platform.sh
. "$(dirname "$0")/../scripts/lib/platform.sh"
jobq_require_linux
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
exec </dev/null
. scripts/lib/environment.sh
jobq_reset_environment
export JOBQ_CHECKOUT=$PWD
# Go compiles twice as fast without inlining and debug information, and with fewer collections. If
# all suites agree on CGO_ENABLED, they can share the compiled packages.
export JOBQ_GOFLAGS="'-gcflags=all=-l -dwarf=false' '-toolexec=env GOGC=400'" CGO_ENABLED=0

PASSED_TEST='^ok |\.\.\.* ok | PASSED '
FAILED_TEST='^ *not ok\b| FAILED\b|# +Failed test|^Dubious'
PYTEST_TRACEBACKS='^=+ (FAILURES|ERRORS) =+$'

table=$(grep '^[a-z]' test/suites.txt)
declare -A limits scripts arguments
chosen=() started=() packages=(test)

# Select the suite or set of suites named $1. Returns false if nothing matches.
choose()
{
	local name set limit needs script found=1
	while read -r name set limit needs script; do
		[ "$1" = "$name" ] || [[ $1 == "$set" && $set != - ]] || continue
		found=0 last=$name
		[ -z "${scripts[$name]:-}" ] || continue
		chosen+=("$name") packages+=("$needs")
		limits[$name]=$((limit * ${JOBQ_TIMEOUT_SCALE:-1})) scripts[$name]=$script
	done <<<"$table"
	return $found
}

# follow SUITE PID: stream the suite's output until the process exits. If several suites were
# selected, print only the first few failure lines.
follow()
{
	local line prefix='' filter=(cat)
	if [ ${#chosen[@]} -gt 1 ]; then
		prefix="FAIL  $1: "
		filter=(grep -aE --line-buffered -m 20 "$FAILED_TEST")
	fi
	tail -n +1 -s 0.2 -f --pid="$2" "$JOBQ_TMP/$1.log" | "${filter[@]}" | while IFS= read -r line; do
		clear_progress
		printf '%s\n' "$prefix$line"
	done
}

# Status callback for with_progress: print the percentage complete and the running suites. A running
# suite gets partial credit if it reports how many test files it has.
progress()
{
	local name log total finished sum=0 running=
	for name in "${chosen[@]}"; do
		log=$JOBQ_TMP/$name.log
		if [ -e "$log.report" ]; then
			sum=$((sum + 100))
		elif [ -e "$log" ]; then
			total=$(sed -n '1s/^test files: //p' "$log")
			finished=$(grep -acE ' [0-9]+ ms( |$)' "$log")
			running+=", $name${total:+ $finished/$total}"
			sum=$((sum + (total ? 100 * finished / total : 0)))
		fi
	done
	echo "$((sum / ${#chosen[@]})) ${running#, }"
}

# unread_blocks SUITE: print a failure for each of the manual's code blocks that is marked with the
# suite's name, and that it has not asked blocks.sh for.
unread_blocks()
{
	local page line
	env -C "$JOBQ_TMP/tree" grep -rnE --include='*.md' "^ *\`{3}.* suite=$1( |\$)" README.md doc clients |
		while IFS=: read -r page line _; do
			grep -qxF "${page##*/}:$line" "$JOBQ_TMP/$1.log.blocks" ||
				echo "not ok - the code block at $page:$line is marked suite=$1, but did not run"
		done
}

# Run a suite in our copy of the checkout, print its result, and record its totals.
run()
{
	local name=$1 log=$JOBQ_TMP/$1.log start=$SECONDS status passed failed cpu verdict=ok
	touch "$log"
	install -m 666 /dev/null "$log.blocks" # some tests run as the server's OS user
	# shellcheck disable=SC2086 # the script and its arguments are several words
	timeout --kill-after=30 "${limits[$name]}m" env -C "$JOBQ_TMP/tree" \
		JOBQ_BLOCKS_LOG="$log.blocks" "$PYTHON" test/lib/cpu_time.py "$log.cpu" \
		bash ${scripts[$name]} ${arguments[$name]:-} >"$log" 2>&1 &
	local pid=$!
	trap 'kill $pid; wait; exit 1' INT TERM HUP
	follow "$name" $pid &
	wait $pid
	status=$?
	wait
	read -r passed failed < <(sed -nE 's/^([0-9]+) passed, ([0-9]+) failed.*/\1 \2/p' "$log" | tail -n 1)
	: "${passed:=$((status == 0))}" "${failed:=0}"
	case $status in
		0) ;;
		77) echo "skipped: $(tail -n 1 "$log")" >>"$log" ;;
		124 | 137) echo "timed out after ${limits[$name]} minutes" >>"$log" ;&
		*) failed=$((failed ? failed : 1)) ;;
	esac
	if ((passed && !failed)) && [ -z "${arguments[$name]:-}" ]; then
		unread_blocks "$name" | tee -a "$log"
		failed=$(unread_blocks "$name" | wc -l)
	fi
	((passed)) || verdict=skip
	((failed == 0)) || verdict=FAIL
	cpu=$(cat "$log.cpu" 2>/dev/null)
	echo "$name $passed $failed $((cpu))" >>"$JOBQ_TMP/counts"
	{
		printf '%-4s  %-15s %5d passed, %d failed  %4d s  %4d s CPU\n' \
			$verdict "$name" "$passed" "$failed" $((SECONDS - start)) $((cpu))
		if [ ${#chosen[@]} -gt 1 ] && [ $verdict = FAIL ]; then
			grep -avE "$PASSED_TEST" "$log" | awk 'NR <= 250 { print; next } { rest[NR] = $0 }
				END { for (n = 251; n <= NR; n++) if (n > NR - 50 || rest[n] ~ /^ *not ok /) print rest[n] }'
		elif [ ${#chosen[@]} -gt 1 ]; then
			grep -ao 'skipped: .*' "$log" | sort -u
		fi | sed 's/^/      /'
	} >"$log.report"
	clear_progress
	cat "$log.report"
}

run_all()
{
	local name slots
	for name in "${chosen[@]}"; do
		slots=${JOBQ_JOBS:-$(($(nproc) + 1))}
		# Run the library suites alone. They saturate the CPU, and extra load makes leases expire.
		[[ $name != @(libraries|scenarios|sweep|chaos)* ]] || slots=1
		while [ "$(jobs -rp | wc -l)" -ge "$slots" ]; do
			wait -n
		done
		run "$name" &
		started+=($!)
		[ "$slots" != 1 ] || wait $!
	done
	wait "${started[@]}"
}

# Print the first failures in a log with their diagnostics, or the log's tail if none are found.
failures()
{
	if grep -qaE "$PYTEST_TRACEBACKS" "$1"; then
		grep -aE -m 1 -A 29 "$PYTEST_TRACEBACKS" "$1"
	elif grep -qaE "$FAILED_TEST" "$1"; then
		grep -avE "$PASSED_TEST" "$1" | grep -aE -A 15 "$FAILED_TEST" | head -n 30
	else
		tail -n 8 "$1"
	fi
}

# EXIT trap: stop any running suites and print the summary.
finish()
{
	local status=$? counts name
	jobs -p | xargs -r kill 2>/dev/null
	[ ${#started[@]} = 0 ] || wait "${started[@]}" 2>/dev/null
	clear_progress
	counts=$(cat "$JOBQ_TMP/counts")
	# A CI service may show only the end of the output, so repeat the gist of each failure.
	[ ${#chosen[@]} = 1 ] || awk '$3 { print $1 }' <<<"$counts" | while read -r name; do
		printf '\nFailures in %s:\n' "$name"
		failures "$JOBQ_TMP/$name.log" | cut -c 1-200 | sed 's/^/      /'
	done
	# A failed stress test leaves its journals under JOBQ_TMP, so keep the directory.
	! grep -qs '^kept: ' "$JOBQ_TMP"/*.log || JOBQ_KEEP=1
	jobq_cleanup
	awk -v status=$status -v seconds=$SECONDS -v suites=${#chosen[@]} '
		NF { ended++; passed += $2; failed += $3; cpu += $4 }
		NF && ($3 || !$2) { notes = notes "; " $1 ($3 ? " failed" : " was skipped") }
		END {
			if (!failed && (status || ended < suites)) failed = 1
			printf "\n%d s total, %d s CPU in suites, %d of %d suites finished%s\n", seconds, cpu, ended, suites, notes
			printf "%d passed, %d failed\n", passed, failed
			exit failed || !passed
		}' <<<"$counts"
	# Inside a trap, a bare "exit" would use the status from before the trap.
	exit $?
}

if [[ ${1:-} == pg1[5789] ]]; then
	set -- "${1#pg}" "${*:2}"
	# The update test runs the Python library, so it needs the host's Python.
	[[ $2 != *@(tap-long|071_extension_update)* ]] ||
		exec bash test/packaging/chroot.sh -w -t -p "$1" "PATH=/opt/bin:\$PATH bash test/check.sh $2"
	exec bash test/packaging/chroot.sh -w -p "$1" "bash test/check.sh $2"
fi

if [ "${1:-}" = pg16 ]; then
	. scripts/lib/postgres.sh
	prefix=$JOBQ_CACHE/postgresql-16
	[ -x "$prefix/bin/pg_config" ] ||
		micromamba create --quiet --yes --channel conda-forge --prefix "$prefix" postgresql=16 || exit 1
	PG_CONFIG=$prefix/bin/pg_config exec bash test/check.sh "${@:2}"
fi

last=
for word in "${@:-quick}"; do
	case $word in
		sql/*.sql) choose regress ;;
		test/isolation/specs/*.spec) choose isolation ;;
		test/pgtap/*.sql) choose pgtap ;;
		test/t/*.pl | tools/test/*.pl) choose tap ;;
		*) ! choose "$word" || continue ;;
	esac
	if [ -z "$last" ] || [[ $word == *.@(sql|spec|pl) && ! -e $word ]]; then
		echo "error: $word is neither a suite nor a test file. The suites are:" >&2
		cut -d ' ' -f 1 <<<"$table" | xargs | fmt >&2
		exit 2
	fi
	arguments[$last]+=" $word"
	[ "$word" != --soak ] || limits[$last]=$((240 * ${JOBQ_TIMEOUT_SCALE:-1}))
done

bash scripts/install-deps.sh "${packages[@]}" || { echo '0 passed, 1 failed'; exit 1; }
. scripts/lib/server.sh
SECONDS=0
# The tests create and delete hundreds of databases and servers, which is much faster in memory.
if [ "$(df -Pm /dev/shm 2>/dev/null | awk 'NR == 2 { print $4 }')" -ge 8000 ] 2>/dev/null; then
	jobq_tmp /dev/shm
else
	jobq_tmp
fi
touch "$JOBQ_TMP/counts"
trap finish EXIT

unset JOBQ_BUILT
jobq_copy_checkout "$JOBQ_TMP/tree" || exit 1
# Nest the suites' temporary directories in ours, so that finish() cleans up after killed suites.
export JOBQ_BUILT JOBQ_TMP_PARENT=$JOBQ_TMP
# The suites share one build with debug points. Only packager needs a different one.
if [ "${chosen[*]}" != packager ]; then
	jobq_build WERROR=1 DEBUG=1 || exit 1
	printf 'ok    %-39s %4d s\n' "build for $(pg_config --version | cut -d ' ' -f 1,2)" $SECONDS
fi

with_progress testing progress run_all
