# shellcheck shell=bash
# What the demos share; source it after server.sh.
failed=0
pids=() # of the workers
patience=$((120 * ${JOBQ_TIMEOUT_SCALE:-1})) # seconds

# The user's locale and settings for other servers must not reach the programs of a demo.
export LC_ALL=C.UTF-8
for variable in "${!PG@}"; do
	[[ $variable == PG_* ]] || unset "$variable"
done

# Returns false, and lets the demo fail, if $1 has been the same for too long. A limit on the whole
# time would depend on the machine and on the number of jobs.
progresses()
{
	[ "$1" = "${last_progress:-}" ] || last_progress=$1 last_progress_at=$SECONDS
	((SECONDS - last_progress_at > patience)) || return 0
	echo "no progress for $patience seconds: $1"
	failed=1
	return 1
}

# Waits until the query returns true, or else lets the demo fail.
wait_until()
{
	while [ "$(jobq_sql "$1")" != t ] && progresses "$1"; do
		sleep 0.1
	done
}

# A heading.
say()
{
	printf '\n== %s\n' "$*"
}

# One line of the table at the end; with a third argument, what it must be. demo_width: of the first column.
line()
{
	local verdict=
	if [ $# -ge 3 ]; then
		if [ "$2" = "$3" ]; then
			verdict=ok
		else
			verdict="FAILED, expected $3"
			failed=1
		fi
	fi
	printf "  %-${demo_width:-46}s %9s  %s\n" "$1" "$2" "$verdict"
}

# Ends the workers at once; each leads a process group, with its psql in it.
kill_workers()
{
	local pid
	for pid in "${pids[@]}"; do
		kill -KILL -- "-$pid" 2>/dev/null || true
	done
}

# For trap leave EXIT.
leave()
{
	local rc=$?
	trap '' INT TERM HUP
	kill_workers
	wait 2>/dev/null || true
	jobq_cleanup || true
	exit "$rc"
}

# A server with jobq in it. Arguments: its settings.
demo_server()
{
	say 'starting a temporary PostgreSQL server with jobq'
	jobq_tmp
	trap leave EXIT
	jobq_start jit=off "$@"
	jobq_sql 'CREATE EXTENSION jobq'
	jobq_sql "SELECT version()" | cut -d, -f1
}

# The end of the script.
demo_verdict()
{
	((failed)) || return 0
	echo
	echo 'The demo failed. See the output above for details.'
	exit 1
}
