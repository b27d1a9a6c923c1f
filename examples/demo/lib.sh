# shellcheck shell=bash
# Helpers shared by the demos. Source this file after server.sh.
failed=0
pids=() # worker PIDs
patience=$((120 * ${JOBQ_TIMEOUT_SCALE:-1})) # seconds

# Isolate the demo from the user's locale and PostgreSQL connection settings.
export LC_ALL=C.UTF-8
for variable in "${!PG@}"; do
	[[ $variable == PG_* ]] || unset "$variable"
done

# Detect a stall: if the progress text $1 has not changed for too long, mark the demo as failed and
# return false. An overall timeout would have to depend on the machine and the number of jobs.
progresses()
{
	[ "$1" = "${last_progress:-}" ] || last_progress=$1 last_progress_at=$SECONDS
	((SECONDS - last_progress_at > patience)) || return 0
	echo "no progress for $patience seconds: $1"
	failed=1
	return 1
}

# Wait until query $1 returns true. On timeout, mark the demo as failed.
wait_until()
{
	while [ "$(jobq_sql "$1")" != t ] && progresses "$1"; do
		sleep 0.1
	done
}

# Print a heading.
say()
{
	printf '\n== %s\n' "$*"
}

# line LABEL VALUE [EXPECTED]: print a row of the results table, checking VALUE against EXPECTED if
# given. demo_width sets the width of the label column.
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

# Kill each worker's process group, which includes its psql.
kill_workers()
{
	local pid
	for pid in "${pids[@]}"; do
		kill -KILL -- "-$pid" 2>/dev/null || true
	done
}

# EXIT trap: kill the workers and remove the server, preserving the exit status.
leave()
{
	local rc=$?
	trap '' INT TERM HUP
	kill_workers
	wait 2>/dev/null || true
	jobq_cleanup || true
	exit "$rc"
}

# Start a temporary server with jobq installed. The arguments are server settings.
demo_server()
{
	say 'starting a temporary PostgreSQL server with jobq'
	jobq_tmp
	trap leave EXIT
	jobq_start jit=off "$@"
	jobq_sql 'CREATE EXTENSION jobq'
	jobq_sql "SELECT version()" | cut -d, -f1
}

# Exit with status 1 if any check failed.
demo_verdict()
{
	((failed)) || return 0
	echo
	echo 'The demo failed. See the output above for details.'
	exit 1
}
