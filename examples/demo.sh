#!/bin/bash
# Demo: start a temporary server, enqueue one hashing job per file, and run four Python workers,
# killing one of them mid-job. Finally, check every result against sha256sum.
#
#	bash examples/demo.sh [FOLDER]
#	bash examples/demo.sh --serve    run the dashboard instead, until Ctrl-C (see demo/serve.sh)
#
# The workers run examples/demo/worker.py. It calls the SQL functions, so that it works with
# Debian's Python, which is too old for the library.
#
# Without FOLDER, the demo generates 2,000 files. The files in FOLDER must not change during the
# run. The demo cleans up after itself, except for any packages it had to install, and exits with
# status 0 if all checks pass.

# shellcheck source=scripts/lib/platform.sh
. "$(dirname "$0")/../scripts/lib/platform.sh"
jobq_require_linux
set -euo pipefail

folder=$(realpath -m -- "${1:-.}")
CDPATH='' cd "$(dirname "$0")/.."
case ${1:-} in
	--serve) exec bash examples/demo/serve.sh ;;
	-*) echo 'usage: bash examples/demo.sh [--serve | FOLDER]' >&2 && exit 2 ;;
esac
workers=4
own_files=2000

bash scripts/install-deps.sh demo
. scripts/lib/server.sh
. examples/demo/lib.sh

# List the files to hash, one path per line. Skip files that are unreadable, too large for the
# demo's short lease, or whose names contain a newline or invalid UTF-8.
list_files()
{
	find "$1" -type f -readable -size -64M ! -path $'*\n*' -print | grep -ax '.*' | sort || true
}

make_files()
{
	local i
	mkdir -p "$JOBQ_TMP/files"
	for ((i = 1; i <= own_files; i++)); do
		printf "file %d of the demo's own\n%*s\n" "$i" "$((i * 7 % 5000))" "$i" >"$JOBQ_TMP/files/it's no. $i"
	done
}

# Print the expected hashes. -z stops sha256sum from escaping unusual file names.
hash_files()
{
	xargs -d '\n' sha256sum -z -- <"$JOBQ_TMP/paths" | tr '\0' '\n' | sort
}

counts()
{
	jobq_sql "SELECT ready, delayed, active, dead, completed_total, retried_total FROM jobq.queues WHERE queue = 'demo'"
}

# Kill the worker that is running the hung job, and set "victim" to its name.
kill_victim()
{
	victim=$(<"$JOBQ_TMP/victim")
	local n=$((${victim#worker-} - 1))
	{ kill -KILL -- "-${pids[n]}" && wait "${pids[n]}"; } 2>/dev/null || true
	unset "pids[$n]"
	echo "          killed $victim with SIGKILL in the middle of a job"
}

demo_server max_connections=20
jobq_sql "SELECT FROM jobq.create_queue('demo', max_attempts => 3, lease => '3 s', backoff => 'exponential_jitter', backoff_base => '300 ms')"

if [ -n "${1:-}" ]; then
	list_files "$folder"
else
	make_files
	folder='generated files'
	list_files "$JOBQ_TMP/files"
fi >"$JOBQ_TMP/paths"
total=$(wc -l <"$JOBQ_TMP/paths")
((total > 1)) || jobq_die "$folder must contain at least two readable files smaller than 64 MB"
hash_files >"$JOBQ_TMP/wanted"

say "enqueueing $total jobs, each to hash one file ($folder)"
# Every 50th job fails its first attempt, and every 500th fails all of its attempts. One more job
# hangs until its worker is killed and then fails every retry, which shows that the crash does not
# count against its three attempts.
hangs=$((total / 5 + 1))
psql -X -q -A -t -v ON_ERROR_STOP=1 <<SQL
\set paths \`cat $JOBQ_TMP/paths\`
CREATE TABLE demo_jobs AS
	WITH file AS (
		SELECT path, n, CASE WHEN n = $hangs THEN '$JOBQ_TMP/victim' END AS hang,
			CASE WHEN n % 500 = 499 OR n = $hangs THEN 99 WHEN n % 50 = 0 THEN 1 END AS fail_first
		FROM string_to_table(:'paths', E'\n') WITH ORDINALITY AS f (path, n)
	), made AS (
		SELECT * FROM jobq.enqueue_many('demo', (SELECT jsonb_agg(jsonb_strip_nulls(
			jsonb_build_object('path', path, 'fail_first', fail_first, 'hang', hang)) ORDER BY n)
			FROM file), name => 'hash')
	)
	SELECT made.job_id, file.path, coalesce(file.fail_first, 0) AS fail_first FROM made JOIN file ON file.n = made.ord;
SQL
once=$(jobq_sql 'SELECT count(*) FROM demo_jobs WHERE fail_first = 1')
always=$(jobq_sql 'SELECT count(*) FROM demo_jobs WHERE fail_first > 1')

say "starting $workers workers; $once jobs are set up to fail once, and $always to fail every time"
printf '%8s %8s %8s %8s %8s %10s %8s\n' second ready delayed active dead completed retried
start=$EPOCHREALTIME
for ((n = 0; n < workers; n++)); do
	# Give each worker its own process group, so that Ctrl-C reaches only this script and we can
	# kill a worker together with its children.
	PGAPPNAME="worker-$((n + 1))" \
		setsid "$PYTHON" examples/demo/worker.py "worker-$((n + 1))" 2>>"$JOBQ_TMP/workers.log" &
	pids[n]=$!
done

victim='' shown=-1
while :; do
	counted=$(counts)
	IFS='|' read -r ready delayed active dead completed retried <<<"$counted"
	now=$EPOCHREALTIME
	second=$(((${now/[.,]/} - ${start/[.,]/}) / 1000000))
	open=$((total - completed - dead))
	if ((second > shown || open == 0)); then
		printf '%8d %8d %8d %8d %8d %10d %8d\n' "$second" "$ready" "$delayed" "$active" "$dead" "$completed" "$retried"
		shown=$second
	fi
	((open > 0)) || break
	require_workers
	progresses "$completed jobs completed" || break
	if [ -z "$victim" ] && [ -s "$JOBQ_TMP/victim" ]; then
		kill_victim
	fi
	sleep 0.1
done

# Check that the surviving workers shut down cleanly on SIGTERM. Wait for them to connect first,
# since their signal handlers may not be installed until then.
wait_until "SELECT count(DISTINCT application_name) >= ${#pids[@]} FROM pg_stat_activity
	WHERE application_name LIKE 'worker-%'"
stopped_cleanly=0
for pid in "${pids[@]}"; do
	kill -TERM "$pid" 2>/dev/null || true
done
for pid in "${pids[@]}"; do
	if wait "$pid"; then
		stopped_cleanly=$((stopped_cleanly + 1))
	fi
done
pids=()

hash_files | cmp -s - "$JOBQ_TMP/wanted" ||
	jobq_die "files in $folder changed while they were being hashed; try another folder"
jobq_sql "SELECT (result #>> '{}') || '  ' || (payload->>'path') FROM jobq.jobs
	WHERE queue = 'demo' AND state = 'completed'" | sort >"$JOBQ_TMP/found"
completed=$(jobq_sql "SELECT count(*) FROM jobq.jobs WHERE queue = 'demo' AND state = 'completed'")
dead=$(jobq_sql "SELECT count(*) FROM jobq.jobs WHERE queue = 'demo' AND state = 'dead'")
right=$(comm -12 "$JOBQ_TMP/wanted" "$JOBQ_TMP/found" | wc -l)
lost=$(jobq_sql "SELECT count(*) FROM demo_jobs d WHERE NOT EXISTS (SELECT FROM jobq.jobs j
	WHERE j.job_id = d.job_id AND j.state IN ('completed', 'dead'))")
seconds=$(jobq_sql "SELECT round(extract(epoch FROM max(j.finished_at) - to_timestamp('${start/,/.}'))::numeric, 2)
	FROM jobq.jobs j WHERE j.queue = 'demo' AND j.state = 'completed'")
# The server records a failure for each job that the killed worker held.
jobq_sql "CREATE TABLE failures AS SELECT d.job_id, f.* FROM demo_jobs d, jobq.job(d.job_id) j,
	jsonb_to_recordset(j.failures) AS f (worker text, error text)"
held="SELECT count(*) FROM jobq.jobs WHERE job_id IN (
	SELECT job_id FROM failures WHERE worker = '$victim' AND error = 'lease expired')"

say 'results'
line 'jobs' "$total"
line 'completed' "$completed" "$((total - always))"
line '  with the correct hash' "$right" "$((total - always))"
line 'retried after a failure or a lost lease' "$retried"
line '  failed once, then completed' "$(jobq_sql "SELECT count(*) FROM demo_jobs d JOIN jobq.jobs j USING (job_id)
	WHERE d.fail_first = 1 AND j.state = 'completed' AND j.attempt > 1")" "$once"
line 'dead' "$dead" "$always"
line '  as intended, after three failures' "$(jobq_sql "SELECT count(*) FROM jobq.jobs j
	WHERE state = 'dead' AND 3 = (
		SELECT count(*) FROM failures f WHERE f.job_id = j.job_id AND error ~ 'on purpose')")" "$always"
line 'claimed by the killed worker' "$(jobq_sql "$held")"
line '  recovered and finished' "$(jobq_sql "$held AND state IN ('completed', 'dead')")" "$(jobq_sql "$held")"
line '  hung job that got an extra attempt' \
	"$(jobq_sql "$held AND payload ? 'hang' AND attempt > 3 AND worker <> '$victim'")" 1
line 'lost' "$lost" 0
line 'workers that stopped cleanly' "$stopped_cleanly" "$((workers - 1))"
line 'problems found by jobq.verify()' "$(jobq_sql 'SELECT count(*) FROM jobq.verify()')" 0
line 'elapsed seconds' "$seconds"
line 'jobs per second (one process per job)' "$(awk -v n="$completed" -v s="$seconds" 'BEGIN { printf "%d", n / s }')"
demo_verdict
