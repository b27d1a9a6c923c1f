#!/bin/bash
# Measures a scheduled one-row INSERT with schedule_sql(), with a function handler, and with pg_cron
# in its default mode, which opens a connection for each run. Needs pg_cron 1.5 or later.
#
#	bash bench/commands.sh
#	ROUNDS=5 DURATION=20 MINUTES=3 bash bench/commands.sh    the defaults
#
# For CPU time, each takes turns running once a second for DURATION seconds. We count all server
# processes, and subtract what the idle server uses. For the start delay, both schedulers run a
# command once a minute, because pg_cron's shorter intervals have no due time to compare with.
set -euo pipefail

ROUNDS=${ROUNDS:-5} DURATION=${DURATION:-20} MINUTES=${MINUTES:-3}

CDPATH='' cd "$(dirname "$0")/.."
bash scripts/install-deps.sh pg-cron
. scripts/lib/server.sh
. bench/lib.sh

# Prints the CPU time in microseconds of the postmaster and its children, including past ones.
server_cpu()
{
	local postmaster pid
	postmaster=$(head -1 "$JOBQ_DATA/postmaster.pid")
	{
		awk -v hz="$(getconf CLK_TCK)" '{ print ($16 + $17) * 1e9 / hz }' "/proc/$postmaster/stat"
		for pid in $postmaster $(<"/proc/$postmaster/task/$postmaster/children"); do
			cat "/proc/$pid/schedstat" 2>/dev/null || true
		done
	} | awk '{ sum += $1 } END { printf "%.0f\n", sum / 1000 }'
}

# Prints the server's CPU time over the next DURATION seconds.
cpu_used()
{
	local before
	sleep 2.5 # let the processes start
	before=$(server_cpu)
	sleep "$DURATION"
	echo $(($(server_cpu) - before))
}

# start WHO CRON
start()
{
	local insert="\$\$INSERT INTO runs VALUES ('$1')\$\$"
	case $1 in
		pg_cron) sql -c "SELECT FROM cron.schedule('run', '$2', $insert)" ;;
		command) sql -c "SELECT FROM jobq.schedule_sql('run', '$2', $insert)" ;;
		handler) sql -c "SELECT FROM jobq.schedule('run', '$2', 'q')" ;;
	esac
}

# Prints the median, smallest and largest argument.
summary()
{
	printf '%.2f (%.2f to %.2f)' "$(median "$@")" "$(printf '%s\n' "$@" | sort -g | head -1)" \
		"$(printf '%s\n' "$@" | sort -g | tail -1)"
}

jobq_tmp
JOBQ_PRELOAD=jobq,pg_cron jobq_start listen_addresses=localhost
sql >/dev/null <<'SQL'
CREATE EXTENSION jobq;
CREATE EXTENSION pg_cron;
CREATE TABLE runs (who text, at timestamptz DEFAULT clock_timestamp());
CREATE FUNCTION handler(jsonb) RETURNS void LANGUAGE sql AS $$INSERT INTO runs VALUES ('handler')$$;
SELECT jobq.create_queue('q', keep_completed => '30 days'), jobq.set_handler('q', 'handler');
SQL

declare -A cpu delay
ratios=()
for round in $(seq "$ROUNDS"); do
	idle=$(cpu_used)
	order=(pg_cron command)
	((round % 2)) || order=(command pg_cron)
	for who in "${order[@]}" handler; do
		start "$who" '1 second'
		cpu[$who]+=" $(divide $(($(cpu_used) - idle)) $((DURATION * 1000)))"
		sql -c "SELECT FROM jobq.unschedule('run')" -c 'SELECT FROM cron.job, cron.unschedule(jobid)'
		[ "$(sql -c "SELECT count(*) FROM runs WHERE who = '$who'")" -gt $((round * DURATION)) ] ||
			jobq_die "$who has missed runs"
		note "$who: ${cpu[$who]##* } ms per run"
	done
	ratios+=("$(divide "${cpu[command]##* }" "${cpu[pg_cron]##* }")")
done

sql -c 'TRUNCATE runs'
start pg_cron '* * * * *'
start command '* * * * *'
sleep $((MINUTES * 60 + 2 - 10#$(date +%S)))
for who in pg_cron command; do
	delay[$who]=$(sql -c "SELECT extract(milliseconds FROM at) FROM runs WHERE who = '$who'")
done

# shellcheck disable=SC2086 # each variable is a list of numbers
table <<EOF
ms per run|server CPU|start delay
pg_cron|$(summary ${cpu[pg_cron]})|$(summary ${delay[pg_cron]})
schedule_sql|$(summary ${cpu[command]})|$(summary ${delay[command]})
function handler|$(summary ${cpu[handler]})|
schedule_sql / pg_cron, by round|$(summary "${ratios[@]}")|
EOF
