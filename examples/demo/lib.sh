# shellcheck shell=bash
# Helpers shared by the demos. Source this file after server.sh.
failed=0
pids=() # worker PIDs
patience=$((120 * ${JOBQ_TIMEOUT_SCALE:-1})) # seconds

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

# Exit if a worker is no longer running. Demos remove the workers that they kill from "pids".
require_workers()
{
	local pid
	for pid in "${pids[@]}"; do
		kill -0 "$pid" 2>/dev/null && continue
		echo 'A worker exited unexpectedly.'
		failed=1
		demo_verdict
	done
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

# Print the verdict. If any check failed, show the workers' log and exit with status 1.
demo_verdict()
{
	if ((!failed)); then
		printf '\nThe demo passed: all of its checks are ok.\n'
		return
	fi
	if [ -s "$JOBQ_TMP/workers.log" ]; then
		say "the end of the workers' log"
		tail -n 20 "$JOBQ_TMP/workers.log"
	fi
	printf '\nThe demo failed. See the output above for details.\n'
	exit 1
}
