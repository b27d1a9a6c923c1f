# shellcheck shell=bash disable=SC2034 # lib.sh reads RATE
# Benchmark sections that simulate a cloud disk with 4 ms flushes. At that latency, a lock held
# through commit caps throughput at 250 commits per second.
#
# pairs() passes no arguments, so each case is configured through variables:
#	limit              group_concurrency of queue g; 1 means ordered groups
#	tenants, jobs      number of groups ('0', '1', ...) and total jobs to preload
#	clients, script    client count and script for the measured workload
#	others, load       client count and script for the background load
#	plain              baseline script, if it differs from the measured script

TO_ONE_GROUP="SELECT jobq.enqueue('g', group_key => '0')"
REPLACE="SELECT jobq.enqueue('g', group_key => '0', on_conflict => 'replace',
	unique_key => pg_backend_pid() || '-' || (random() * 3)::int)"

# worker_script DEQUEUE_ARGUMENTS WORK_MS: print a pgbench script that simulates a worker.
worker_script()
{
	echo "SELECT coalesce(array_agg(job_id), '{}') AS ids, coalesce(array_agg(token), '{}') AS tokens
		FROM jobq.dequeue('g', $1, wait => '100 ms') \\gset
		\\sleep $2 ms
		SELECT count(*) FROM jobq.complete_many(:ids, :tokens);"
}

# to_own_groups COUNT [QUEUE]: print a statement that enqueues to groups private to the session.
to_own_groups()
{
	echo "SELECT count(*) FROM jobq.enqueue_many('${2:-g}', to_jsonb(array_fill(0, '{$1}')), group_keys =>
		ARRAY(SELECT concat_ws('-', pg_backend_pid(), i, (random() * 30)::int) FROM generate_series(1, $1) i))"
}

# Set commit_delay on the database, so that it also applies to the scheduler.
slow_setup()
{
	fresh floor
	sql -c "ALTER DATABASE bench SET commit_delay = ${flush_us:-4000}" -c 'ALTER DATABASE bench SET commit_siblings = 0' \
		-c 'CREATE EXTENSION jobq' -c "SELECT jobq.create_queue('other'), jobq.create_queue('g', group_concurrency => nullif(${limit:-1}, 1))" \
		-c "SELECT count(jobq.enqueue('g', name => 'j', group_key => (i % ${tenants:-1})::text)) FROM generate_series(1, ${jobs:-0}) i" \
		-c ANALYZE >/dev/null
}

# Wait until query $1 returns true, failing after 20 seconds.
slow_until()
{
	local end=$((SECONDS + 20))
	until [ "$(sql -c "$1")" = t ]; do
		((SECONDS < end)) || return 1
		sleep 0.05
	done
}

# Run script $1. Sets RATE to jobs per second for a worker script, or else to commits per second.
slow_rate()
{
	local seconds
	pgb "${clients:-32}" <(echo "$1") -T "$SECS"
	read -r RATE seconds < <(awk '/actually processed/ { n = $NF } /^tps/ { print int($3), n / $3 }' "$WORK/pgbench")
	[[ $1 == *dequeue* ]] || return 0
	RATE=$(sql -c "SELECT round(${counter:-completed_total} / $seconds) FROM jobq.queues WHERE queue = 'g' AND ready > 0")
	[ -n "$RATE" ] || jobq_die 'the backlog ran out'
}

slow_alone() { slow_setup; slow_rate "$script"; }
slow_baseline() { slow_setup; slow_rate "$plain"; }

# Measure $script under background load. If $probe is set, also run that query 50 times per second
# and append the results to $WORK/samples.
slow_beside()
{
	local -a pids=()
	slow_setup
	PGAPPNAME=load pgbench -n -M prepared -c "$others" -T 3600 -f <(echo "$load") >/dev/null 2>"$WORK/load.err" &
	pids+=($!)
	slow_until "SELECT count(*) = $others FROM pg_stat_activity WHERE application_name = 'load' AND query <> ''" ||
		jobq_die "the background load did not start: $(head -3 "$WORK/load.err")"
	if [ -n "${probe:-}" ]; then
		psql -XAtq <<<"$probe \\watch 0.02" >>"$WORK/samples" &
		pids+=($!)
	fi
	slow_rate "$script"
	[ ! -s "$WORK/load.err" ] || jobq_die "the background load failed: $(head -3 "$WORK/load.err")"
	kill "${pids[@]}"
	wait "${pids[@]}" || true
}

# sampled NAME TARGET: report the mean of the samples collected since the last call.
sampled()
{
	grep -q . "$WORK/samples" || jobq_die "no samples for: $1"
	result "$1" "$(awk 'NF { sum += $1; n++ } END { printf "%.2f", sum / n }' "$WORK/samples")" '' '' "$2"
	rm "$WORK/samples"
}

# ---- slow_workers, slow_variants: worker throughput while producers enqueue to the same group

ordered_worker()
{
	jobs=$((SECS * 1000)) clients=1 script=$(worker_script 1 0) \
		pairs "ordered group worker, with $others $1 / alone" "$2" slow_beside slow_alone
}

parallel_workers()
{
	limit=100 jobs=$((SECS * 6000)) clients=10 script=$(worker_script 10 20) \
		pairs "parallel group workers, with $others $1 / alone" "$2" slow_beside slow_alone
}

section_slow_workers()
{
	local load=$TO_ONE_GROUP
	others=32 ordered_worker producers '>=0.8'
	others=128 ordered_worker producers '>=0.5'
	others=32 parallel_workers producers '>=0.8'
	others=128 parallel_workers producers '>=0.5'
}

section_slow_variants()
{
	local others=32
	load=$REPLACE ordered_worker 'producers replacing jobs' '>=0.8'
	load="SELECT jobq.enqueue('g', group_key => '0', priority => 1 + (random() * 9)::int)" \
		parallel_workers 'producers using 10 priorities' -
}

# ---- slow_tenants: worker throughput across 100 tenants while producers flood one of them

section_slow_tenants()
{
	local limit tenants=100 jobs=$((SECS * 10000)) others=32 load=$TO_ONE_GROUP
	local probe="SELECT 100 * count(*) FILTER (WHERE wait_event_type = 'Lock') FROM pg_stat_activity
		WHERE backend_type = 'jobq scheduler' AND datname = 'bench' HAVING count(*) > 0"
	for limit in 1 2; do
		clients=$((limit * 9)) script=$(worker_script 10 20) \
			pairs "100 tenants, limit $limit, one flooded / none" '>=0.9' slow_beside slow_alone
		sampled '  scheduler waiting on a lock: % of samples' '<=0'
	done
}

# ---- slow_control: control runs, with producers on another queue so they compete only for CPU

section_slow_control()
{
	local load="SELECT jobq.enqueue('other', group_key => '0')"
	others=128 ordered_worker 'producers on another queue' -
	limit=2 tenants=100 jobs=$((SECS * 10000)) others=32 clients=18 script=$(worker_script 10 20) \
		pairs '100 tenants, limit 2, another queue flooded / none' - slow_beside slow_alone
	others=32 load=${REPLACE/\'g\'/\'other\'} ordered_worker 'producers replacing in another queue' -
}

# ---- slow_enqueue: 32 producers on one group

section_slow_enqueue()
{
	local limit script=$TO_ONE_GROUP plain="INSERT INTO floor1 (payload) VALUES ('{}')"
	local others=1 probe="SELECT ready FROM jobq.queues WHERE queue = 'g'"
	for limit in 1 1000; do
		pairs "enqueue to one group, limit $limit / INSERT" '>=0.8' slow_alone slow_baseline
		load=$(worker_script '1000, group_batch => 64' 0) pairs '  while a worker keeps it nearly empty' '>=0.8' slow_beside slow_baseline
		sampled '  average backlog' '<=100'
	done
}

# ---- slow_wide: transactions that touch many groups, and their effect on other tenants

section_slow_wide()
{
	local n load others=2
	script="SELECT jobq.enqueue('g', group_key => pg_backend_pid() || '-' || (random() * 300)::int) FROM generate_series(1, 10)" \
		plain="SELECT jobq.enqueue('g') FROM generate_series(1, 10)" \
		pairs 'commits with 10 groups / with none' '>=0.7' slow_alone slow_baseline
	for n in 50 200; do
		load=$(to_own_groups "$n")
		script="SELECT jobq.enqueue('g', group_key => pg_backend_pid()::text)" \
			pairs "producers, with concurrent $n-group commits / alone" - slow_beside slow_alone
		load=$(to_own_groups "$n" other) tenants=100 jobs=$((SECS * 6000)) clients=8 script=$(worker_script 1 0) \
			pairs "workers, with concurrent $n-group commits / alone" - slow_beside slow_alone
	done
}

# ---- slow_lock_table: lock table usage when 100 sessions each commit to 200 groups

slow_restart()
{
	sql -c "ALTER SYSTEM $1"
	as_pg "$JOBQ_BIN/pg_ctl" -D "$JOBQ_DATA" -s stop
	jobq_up
}

# Block the commits on a nonexistent synchronous standby, so that all sessions hold their locks at
# once.
section_slow_lock_table()
{
	local committers
	slow_setup
	sql -c "ALTER SYSTEM SET synchronous_standby_names = 'absent'"
	slow_restart 'SET max_connections = 101' # the default, plus one for monitoring
	pgbench -n -c 100 -t 3 -f <(to_own_groups 200) >/dev/null &
	committers=$!
	slow_until "SELECT count(*) = 100 FROM pg_stat_activity WHERE application_name = 'pgbench'
		AND (wait_event = 'SyncRep' OR wait_event_type = 'Lock')" || note 'some sessions did not reach their commit'
	result '100 sessions commit 200 groups each: locks' "$(sql -c 'SELECT count(*) FROM pg_locks WHERE NOT fastpath')" '' '' -
	sql -c 'ALTER SYSTEM RESET synchronous_standby_names' -c 'SELECT pg_reload_conf()' >/dev/null
	wait "$committers" || true
	result '  failed commits, out of 300' "$((300 - $(backlog jobq) / 200))" '' '' '<=0'
	slow_restart 'RESET max_connections'
}

# ---- slow_after: 32 producers enqueue jobs that all depend on the same job

section_slow_after()
{
	plain="SELECT jobq.enqueue('g')" pairs 'enqueue with a shared dependency / plain' '>=0.7' after_one_job slow_baseline
}

after_one_job()
{
	slow_setup
	slow_rate "SELECT jobq.enqueue('g', after => '{$(sql -c "SELECT jobq.enqueue('g')")}')"
}

# ---- slow_burst: a rate limit with its default burst, and a worker whose round trip takes 2 ms

limited_starts()
{
	slow_setup
	sql -c "SELECT jobq.alter_queue('g', rate_limit => 1000, lease => '1 h')" \
		-c "SELECT count(jobq.enqueue('g')) FROM generate_series(1, $SECS * 2000)" >/dev/null
	clients=1 counter=active slow_rate "SELECT count(*) FROM jobq.dequeue('g', 50, wait => '1 s');
		\\sleep 2 ms"
}

allowed_starts() { RATE=1000; }

section_slow_burst()
{
	pairs 'job start rate with default burst / rate_limit' '>=0.9' limited_starts allowed_starts
}

# ---- slow_node: a Node.js worker running 1 ms jobs from one ordered group, with 12 ms flushes

node_in_one_group()
{
	slow_setup
	RATE=$(node "$BENCH/one_group.js" "$WORK/node" "$SECS")
}

section_slow_node()
{
	. scripts/lib/runtimes.sh
	jobq_has_node || { note "skipping slow_node, which requires Node.js $JOBQ_NODE"; return; }
	bash clients/conformance/install.sh node "$WORK/node" >&2
	flush_us=12000 jobs=$((SECS * 1000 + 2000)) clients=1 plain=$(worker_script '10, group_batch => 10' 10) \
		pairs 'Node.js in one ordered group / SQL, group_batch 10' '>=0.9' node_in_one_group slow_baseline
}
