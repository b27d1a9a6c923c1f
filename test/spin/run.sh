#!/bin/bash
# Runs the model checker on the variants in variants.txt. The full design must pass an exhaustive
# search, and each variant that disables a rule must violate the invariant listed for it. An
# incomplete search or a different violation counts as a failure.
#
#	bash test/spin/run.sh           small bounds: 1-2 minutes, two searches of up to 1.5 GB each
#	bash test/spin/run.sh --soak    adds larger bounds: half an hour, up to 8 GB
#	bash test/spin/run.sh NAME...   only the variants that match these shell patterns
#
# Set JOBQ_KEEP=1 to keep the temporary directory, which holds the checker's output and the
# counterexample traces (trail.txt). The last line of output is "N passed, N failed", and the exit
# status is 1 if anything failed. Requires spin and gcc.
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")" || exit 1
export LC_ALL=C.UTF-8

soak=
if [ "${1:-}" = --soak ]; then
	soak=1
	shift
fi
patterns=("$@")
here=$PWD
work=$(mktemp -d "${TMPDIR:-/tmp}/jobq-model.XXXXXX")

on_exit()
{
	if [ -n "${JOBQ_KEEP:-}" ]; then
		echo "kept: $work" >&2
	else
		rm -rf "$work"
	fi
}
trap on_exit EXIT
trap 'exit 1' INT TERM

# search DIR MODEL OPTIONS LIVE: build and run the checker in DIR, writing its output to pan.out.
search()
{
	local dir=$1 model=$2 live=$4 o
	local -a flags=() cc=("${safety[@]}") run=()
	for o in $3; do
		flags+=("-D$o")
	done
	if [ -n "$live" ]; then
		flags+=(-DLIVE)
		cc=(-DNFAIR=3)
		run=(-a -f)
	fi
	cd "$dir" || return 1
	cp "$here/$model.pml" .
	spin "${flags[@]}" -a "$model.pml" >spin.out 2>&1 || return 1
	"${compile[@]}" -w "${cc[@]}" -o pan pan.c >>spin.out 2>&1 || return 1
	./pan "${run[@]}" "${limits[@]}" >pan.out 2>&1 || return 1
	[ ! -e "$model.pml.trail" ] || [ -z "${JOBQ_KEEP:-}" ] || spin "${flags[@]}" -t -p -g -l "$model.pml" >trail.txt 2>&1
	return 0
}

# found DIR: print the result of the search in DIR.
found()
{
	local out=$1/pan.out
	if [ ! -s "$out" ]; then
		echo "no result"
	elif grep -qE 'max search depth too small|out of memory|memory limit' "$out"; then
		echo "not finished: $(grep -oE 'max search depth too small|out of memory|memory limit' "$out" | head -1)"
	elif grep -q '^pan:1: invalid end state' "$out"; then
		echo deadlock
	elif grep -q '^pan:1: acceptance cycle' "$out"; then
		echo cycle
	elif grep -q '^pan:1: assertion violated' "$out"; then
		sed -nE 's/.*assertion violated \(([A-Z]+[0-9]*)\|\|.*/\1/p; t; s/.*(assertion violated.*)/\1/p' "$out" | head -1
	elif grep -q 'errors: 0' "$out" && ! grep -q 'Search not completed' "$out"; then
		echo holds
	else
		echo "not finished"
	fi
}

# one LINE: check the variant on this line of variants.txt and print the result.
one()
{
	local name model expected options live='' got dir start
	IFS='|' read -r name model expected options <<<"$1"
	read -r name <<<"$name"
	read -r model <<<"$model"
	read -r expected <<<"$expected"
	[ "${name#live-}" = "$name" ] || live=1
	dir=$work/$name
	mkdir "$dir"
	start=$(date +%s.%N)
	if (search "$dir" "$model" "$options" "$live"); then
		got=$(found "$dir")
	elif [ -e "$dir/pan.out" ]; then
		got="the search has failed: $(tail -1 "$dir/pan.out")"
	else
		got="no checker: $(head -c 300 "$dir/spin.out")"
	fi
	printf '%s - %s: %s (%s states, %.1f s)\n' "$([ "$got" = "$expected" ] && echo ok || echo 'not ok')" "$name" \
		"$([ "$got" = "$expected" ] && echo "$got" || echo "$got, not $expected")" \
		"$(sed -nE 's/^ *([0-9.e+]+) states, stored.*/\1/p' "$dir/pan.out" 2>/dev/null | head -1)" \
		"$(awk -v a="$start" -v b="$(date +%s.%N)" 'BEGIN { print b - a }')"
	[ -n "${JOBQ_KEEP:-}" ] || rm -rf "$dir"
}

# wanted NAME: succeed if the command line selects this variant.
wanted()
{
	local p
	[ ${#patterns[@]} -gt 0 ] || return 0
	for p in "${patterns[@]}"; do
		# shellcheck disable=SC2254
		case $1 in
			$p) return 0 ;;
		esac
	done
	return 1
}

for tool in spin gcc; do
	command -v $tool >/dev/null || { echo "not ok - $tool is missing"; echo "0 passed, 1 failed"; exit 1; }
done

safety=(-DSAFETY)
# Soak searches use so much memory that we run them one at a time.
if [ -n "$soak" ]; then
	compile=(gcc -O2 -DCOLLAPSE -DMEMLIM=8000) limits=(-w26 -m2000000) at_once=1
else
	compile=(gcc -Og -DMEMLIM=1500) limits=(-w22 -m500000) at_once=2
	# With small bounds, compiling with gcc takes longer than the search, so prefer tcc.
	! command -v tcc >/dev/null || compile[0]=tcc
	safety+=(-DNOCOMP) # trade a little memory for speed
fi

results=$work/results
: >"$results"
in_soak=
while read -r line; do
	case $line in
		'' | '#'*) continue ;;
		soak)
			in_soak=1
			continue
			;;
	esac
	read -r name _ <<<"$line"
	if ! wanted "$name" || { [ -n "$in_soak" ] && [ -z "$soak" ]; }; then
		continue
	fi
	while [ "$(jobs -rp | wc -l)" -ge $at_once ]; do
		wait -n
	done
	one "$line" | tee -a "$results" &
done <variants.txt
wait

passed=$(grep -c '^ok - ' "$results")
failed=$(grep -c '^not ok - ' "$results")
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ] && [ "$passed" -gt 0 ]
