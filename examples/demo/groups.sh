#!/bin/bash
# Demo of ordered groups. On a temporary server, eight workers written in bash and psql process
# orders of four steps each (create, pay, ship, close). We repeatedly kill a worker, or freeze it
# until its lease has expired. Finally, we use the rows that the steps wrote to verify that each
# order's steps ran in sequence.
#
#	bash examples/demo/groups.sh [ORDERS]
#
# ORDERS defaults to 1,000. The demo cleans up after itself, except for any packages it had to
# install, and exits with status 0 if all checks pass.
set -euo pipefail

CDPATH='' cd "$(dirname "$0")/../.."
orders=${1:-1000}
[[ $orders =~ ^[1-9][0-9]{0,5}$ ]] || { echo "usage: groups.sh [ORDERS]" >&2; exit 2; }
workers=8
declare -a names=() stopped=()

bash scripts/install-deps.sh demo
. scripts/lib/server.sh
. examples/demo/lib.sh
demo_width=62

# Set "now" to the elapsed time in microseconds.
clock()
{
	now=$EPOCHREALTIME
	now=$((${now/[.,]/} - start))
}

# Enqueue step $1 for every order, in one transaction. A few of the jobs run longer than the lease.
enqueue()
{
	jobq_sql "SELECT count(*) || ' x $1' FROM jobq.enqueue_many('orders', name => '$1',
		payloads => (SELECT jsonb_agg(jsonb_strip_nulls(jsonb_build_object('order', o, 'step', '$1',
			'slow', CASE WHEN o % 200 = 1 AND '$1' IN ('pay', 'close') THEN true END)) ORDER BY o) FROM generate_series(1, $orders) o),
		group_keys => (SELECT array_agg('order-' || o ORDER BY o) FROM generate_series(1, $orders) o))"
}

# Start a worker in slot $1. It gets its own process group, so that Ctrl-C reaches only this script
# and we can signal the worker and its psql together. Half of the workers use session liveness; the
# others rely on lease expiry alone.
start_worker()
{
	local liveness=off
	started=$((started + 1))
	((started % 2 == 0)) || liveness=on
	PGOPTIONS="-c jobq.session_liveness=$liveness" setsid bash examples/demo/order-worker.sh "worker-$started" 2>>"$JOBQ_TMP/workers.log" &
	pids[$1]=$!
	names[$1]=worker-$started
}

# Freeze a worker that has claimed jobs. If $1 is "killed", kill and replace it; otherwise, leave it
# frozen until wake_up() resumes it. Returns false if no such worker was found.
disturb()
{
	local how=$1 place name pid had
	name=$(jobq_sql "SELECT worker FROM jobq_internal.lease ORDER BY random() LIMIT 1")
	for place in "${!names[@]}" ''; do
		[ -n "$place" ] || return 1
		[[ ${names[place]} != "$name" || ${stopped[place]:-} ]] || break
	done
	pid=${pids[place]}
	kill -STOP -- "-$pid"
	had=$(jobq_sql "WITH had AS (
			INSERT INTO lost_job
			SELECT '$how', '$name', l.token, (j.payload->>'order')::int, j.payload->>'step'
			FROM jobq_internal.lease l JOIN jobq.jobs j ON j.job_id = ANY (l.job_ids)
			WHERE l.worker = '$name' AND j.state = 'active' RETURNING 1)
		SELECT count(*) FROM had")
	if [ "$had" = 0 ]; then
		kill -CONT -- "-$pid"
		return 1
	fi
	if [ "$how" = killed ]; then
		{ kill -KILL -- "-$pid" && wait "$pid"; } 2>/dev/null || true
		kills=$((kills + 1))
		start_worker "$place"
	else
		stalls=$((stalls + 1))
		stopped[place]=$pid
		rm -f "$HOLD"
	fi
}

# A worker may have sent a job's result just before we signaled it, in which case it did not lose
# the job. Delete such jobs from the lost_job rows that match condition $1. Their workers must not
# have run since the signal.
forget_sent()
{
	jobq_sql "DELETE FROM lost_job l USING shop_order o
		WHERE $1 AND o.id = l.order_id AND o.tokens[array_position(o.steps, l.step)] = l.token"
}

# Count the leases for which a frozen worker got response $1 after it was resumed.
told()
{
	jobq_sql "SELECT count(DISTINCT token) FROM lost_job JOIN step_refused USING (token) WHERE how = 'stalled' AND said = '$1'"
}

# Resume the frozen workers whose jobs have been completed. If we resumed a worker sooner, the
# server might still accept its late completion.
wake_up()
{
	local place own
	for place in "${!stopped[@]}"; do
		own="l.worker = '${names[place]}'"
		[ "$(jobq_sql "SELECT count(*) FROM lost_job l JOIN shop_order o ON o.id = l.order_id
			WHERE $own AND l.step <> ALL (o.steps)")" = 0 ] || ((failed)) || continue
		forget_sent "$own"
		kill -CONT -- "-${stopped[place]}"
		unset "stopped[$place]"
	done
}

demo_server max_connections=30
# Use on_crash => 'fail', because by default a job becomes dead if five of its workers happen to
# crash in a row.
jobq_sql "SELECT FROM jobq.create_queue('orders', group_lease => '1 s', max_attempts => 100,
	on_crash => 'fail', backoff_base => '0')"
jobq_sql "
	-- written by each step, in the transaction that completes its job
	CREATE TABLE shop_order (id int PRIMARY KEY, steps text[] NOT NULL DEFAULT '{}', tokens bigint[] NOT NULL DEFAULT '{}');
	-- written when a step starts, in a separate transaction, so duplicates are possible
	CREATE TABLE step_begun (n bigserial, order_id int, step text, token bigint, worker text);
	-- steps that a worker did not complete, with the reason
	CREATE TABLE step_refused (order_id int, step text, token bigint, worker text, said text);
	-- jobs that a worker held when it was killed or frozen
	CREATE TABLE lost_job (how text, worker text, token bigint, order_id int, step text);
	INSERT INTO shop_order SELECT generate_series(1, $orders)"

say "$orders orders, one FIFO group each; enqueueing the first two of four steps"
enqueue create
enqueue pay

say "$workers workers, claiming up to 4 jobs per group with a 1 s lease; enqueueing the rest"
# Slow steps keep running while this file exists. That gives us time to kill one worker and freeze
# another, even on a fast machine.
export HOLD=$JOBQ_TMP/hold
touch "$HOLD"
started=0 kills=0 stalls=0 now=0
start=${EPOCHREALTIME/[.,]/}
for ((n = 0; n < workers; n++)); do
	start_worker "$n"
done
enqueue ship
enqueue close

printf '%8s %8s %8s %10s %8s %8s %8s %8s\n' second ready active completed killed stalled retried rejected
shown=-1 next_event=300000
while :; do
	wake_up
	counted=$(jobq_sql "SELECT ready, active, completed_total, retried_total, dead, (SELECT count(DISTINCT token) FROM step_refused WHERE said IN ('lost', 'JQ001'))
		FROM jobq.queues WHERE queue = 'orders'")
	IFS='|' read -r ready active completed retried dead refused <<<"$counted"
	clock
	second=$((now / 1000000))
	open=$((orders * 4 - completed - dead))
	if ((second > shown || open == 0)); then
		printf '%8d %8d %8d %10d %8d %8d %8d %8d\n' "$second" "$ready" "$active" "$completed" "$kills" "$stalls" "$retried" "$refused"
		shown=$second
	fi
	((open > 0)) || break
	require_workers
	progresses "$completed steps completed" || break
	# Stop injecting faults near the end, or we would keep interrupting the last few jobs.
	if ((now > next_event && (stalls == 0 || open > workers + orders / 12))); then
		how=killed
		if ((stalls < kills && ${#stopped[@]} < workers / 2 && (stalls == 0 || RANDOM % 2 == 0))); then
			how=stalled
		fi
		if disturb $how; then
			next_event=$((now + 200000 + RANDOM % 500 * 1000))
		fi
	fi
	sleep 0.1
done
clock
took=$now

# Resume any workers that are still frozen, so that they discover their lost leases. Then shut all
# workers down gracefully.
rm -f "$HOLD"
wake_up
forget_sent "l.how = 'killed'"
unanswered="SELECT count(DISTINCT token) FROM lost_job WHERE how = 'stalled' AND token NOT IN (SELECT token FROM step_refused WHERE said IN ('lost', 'JQ001'))"
wait_until "SELECT ($unanswered) = 0"
# Wait until each worker has sent a query, which shows that its signal handlers are installed.
wait_until "SELECT count(*) = $workers FROM pg_stat_activity
	WHERE application_name = ANY (string_to_array('${names[*]}', ' ')) AND query <> ''"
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

say 'results'
line 'orders' "$orders"
line '  with all four steps, exactly once and in order' "$(jobq_sql "SELECT count(*) FROM shop_order
	WHERE steps = '{create,pay,ship,close}'")" "$orders"
line 'steps' "$((orders * 4))"
line '  lost' "$(jobq_sql "SELECT count(*) FROM shop_order, unnest('{create,pay,ship,close}'::text[]) s
	WHERE s <> ALL (steps)")" 0
line '  done twice' "$(jobq_sql "SELECT count(*) FROM (SELECT FROM shop_order, unnest(steps) s GROUP BY id, s HAVING count(*) > 1) t")" 0
line '  started before the previous step completed' "$(jobq_sql "SELECT count(*) FROM (
	SELECT place < max(place) OVER (PARTITION BY order_id ORDER BY n) OR
		place > 1 + max(place) OVER (PARTITION BY order_id ORDER BY n ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS wrong
	FROM (SELECT *, array_position('{create,pay,ship,close}', step) AS place FROM step_begun) b) t WHERE wrong")" 0
line '  started more than once (at-least-once delivery)' "$(jobq_sql "SELECT count(*) FROM (
	SELECT FROM step_begun GROUP BY order_id, step HAVING count(*) > 1) t")"
line 'orders whose fencing token ever decreased' "$(jobq_sql "SELECT count(DISTINCT id) FROM (
	SELECT id, t < lag(t) OVER (PARTITION BY id ORDER BY i) AS fell FROM shop_order, unnest(tokens) WITH ORDINALITY u (t, i)) w WHERE fell")" 0
line 'workers killed (kill -9) while holding jobs' "$kills"
line 'workers frozen until their leases expired' "$stalls"
line '  at least one of each' "$((kills > 0 && stalls > 0))" 1
line 'jobs held by those workers' "$(jobq_sql 'SELECT count(*) FROM lost_job')"
line '  completed with a newer fencing token' "$(jobq_sql 'SELECT count(*) FROM lost_job l JOIN shop_order o ON o.id = l.order_id
	WHERE o.tokens[array_position(o.steps, l.step)] > l.token')" "$(jobq_sql 'SELECT count(*) FROM lost_job')"
line 'leases lost by frozen workers' "$(jobq_sql "SELECT count(DISTINCT token) FROM lost_job WHERE how = 'stalled'")"
line '  detected when a write was rejected (JQ001)' "$(told JQ001)"
line '  detected by a heartbeat' "$(told lost)"
line '  undetected' "$(jobq_sql "$unanswered")" 0
line 'dead jobs and blocked groups' "$(jobq_sql "SELECT (SELECT count(*) FROM jobq.dead_letters) +
	(SELECT count(*) FROM jobq.groups WHERE state = 'blocked')")" 0
line 'leftover group rows' "$(jobq_sql 'SELECT count(*) FROM jobq.groups')" 0
line 'workers that stopped cleanly' "$stopped_cleanly" "$workers"
line 'problems found by jobq.verify()' "$(jobq_sql 'SELECT count(*) FROM jobq.verify()')" 0
line 'elapsed seconds' "$(awk -v t="$took" 'BEGIN { printf "%.1f", t / 1e6 }')"
line 'jobs per second (10 to 20 ms of work each)' "$((orders * 4 * 1000000 / took))"
demo_verdict
