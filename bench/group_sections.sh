# shellcheck shell=bash disable=SC2034 # lib.sh reads RATE
# Benchmark sections for job groups.

# ---- group_enqueue: single-job enqueues to random groups vs. ungrouped enqueues

ours_group_enqueue() { fresh jobq; ENQUEUE_ONLY=1 measure jobq "$BENCH/sql/enqueue_group_1.sql" 4 1 -T "$SECS"; }

section_group_enqueue()
{
	pairs 'enqueue, grouped / ungrouped' '>=0.6' ours_group_enqueue ours_enqueue
}

# ---- groups: drain 10,000 groups, singly and in batches of ten, vs. an ungrouped backlog

# grouped_take SCRIPT GROUPED TRANSACTIONS_PER_CLIENT
grouped_take()
{
	fresh jobq
	if [ -n "$2" ]; then
		sql -v queue=g -v jobs="$GROUP_JOBS" -v groups=$((GROUP_JOBS / 10)) -f "$BENCH/sql/setup_groups.sql" >/dev/null
	else
		sql -c "SELECT jobq.create_queue('g', keep_completed => '0')" \
			-c "SELECT count(*) FROM jobq.enqueue_many('g', (SELECT jsonb_agg(list -> 0) FROM payloads, generate_series(1, $GROUP_JOBS) WHERE n = 100))" >/dev/null
	fi
	settle
	# Together, the four clients drain 80% of the backlog.
	measure jobq "$BENCH/sql/$1.sql" 4 0 -t "$3" -D queue=g
}

grouped_ones() { grouped_take take_1_of grouped $((GROUP_JOBS / 5)); }
plain_ones() { grouped_take take_1_of '' $((GROUP_JOBS / 5)); }
grouped_tens() { grouped_take take_10_of grouped $((GROUP_JOBS / 50)); }
plain_tens() { grouped_take take_10_of '' $((GROUP_JOBS / 50)); }

section_groups()
{
	pairs 'groups, one by one / no groups' '>=0.5' grouped_ones plain_ones
	pairs 'groups, group_batch 10 / no groups' '>=0.8' grouped_tens plain_tens
}

# ---- group_claim: cost of a claim with many idle groups, and with many ready groups

group_claim_setup()
{
	local db=$1 groups=$2
	fresh jobq "$db"
	sql -d "$db" -v queue=groups -v jobs="$groups" -v groups="$groups" -f "$BENCH/sql/setup_groups.sql" >/dev/null
	sql -d "$db" -f "$BENCH/sql/buffers_of.sql"
}

# Create a million idle groups by running one job in each.
group_claim_idle()
{
	local db=$1 n
	for ((n = 0; n < MILLION; n += 100000)); do
		sql -d "$db" -c "SELECT count(*) FROM jobq.enqueue_many('groups', (SELECT jsonb_agg(list -> 0) FROM payloads, generate_series(1, 100000) WHERE n = 100), priority => 1,
				group_keys => ARRAY(SELECT 'idle ' || $n + i FROM generate_series(1, 100000) i))" \
			-c "SELECT count(*) FROM generate_series(1, 10) t, LATERAL (SELECT array_agg(job_id) ids, array_agg(token) tokens
				FROM jobq.dequeue('groups', 10000 + 0 * t)) d, LATERAL jobq.complete_many(ids, tokens)" >/dev/null
	done
}

group_claim_time()
{
	PGDATABASE=$1 pgb 1 "$BENCH/sql/dequeue_1_of_groups.sql" -t 300
	RATE=$(sed -n 's/^latency average = \([0-9.]*\) ms/\1/p' "$WORK/pgbench")
}

group_claim_buffers()
{
	RATE=$(for ((i = 0; i < 99; i++)); do echo "SELECT buffers_of(\$\$SELECT * FROM jobq.dequeue('groups')\$\$);"; done |
		sql -d "$1" | sort -n | sed -n 50p)
}

few_groups_time() { group_claim_time claim_few; }
idle_groups_time() { group_claim_time claim_idle; }
many_groups_time() { group_claim_time claim_many; }
few_groups_buffers() { group_claim_buffers claim_few; }
idle_groups_buffers() { group_claim_buffers claim_idle; }
many_groups_buffers() { group_claim_buffers claim_many; }

section_group_claim()
{
	local db
	# Each pair of runs consumes a few hundred groups.
	group_claim_setup claim_few $((RUNS * 1000))
	group_claim_setup claim_idle $((RUNS * 1000))
	group_claim_idle claim_idle
	group_claim_setup claim_many 200000
	for db in claim_few claim_idle claim_many; do
		settle "$db"
	done
	pairs "claim, $MILLION idle groups / none: ms" '<=1.3' idle_groups_time few_groups_time
	pairs "claim, $MILLION idle groups / none: buffers" '<=1.3' idle_groups_buffers few_groups_buffers
	pairs 'claim, 200,000 ready groups / 1,000: ms' '<=2' many_groups_time few_groups_time
	pairs 'claim, 200,000 ready groups / 1,000: buffers' '<=2' many_groups_buffers few_groups_buffers
	for db in claim_few claim_idle claim_many; do
		sql -d postgres -c "DROP DATABASE $db WITH (FORCE)"
	done
}

# ---- group_cycles: check that repeatedly claiming and releasing one group doesn't get more
# expensive while an old snapshot is held

section_group_cycles()
{
	local i first last
	local -a a=() b=() r=()
	for ((i = 0; i < RUNS; i++)); do
		fresh jobq
		sql -f "$BENCH/sql/buffers_of.sql"
		sql -c "SELECT jobq.enqueue('q', '{}', group_key => 'g')" >/dev/null
		session_begin snapshot 'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class;'
		pgb 1 "$BENCH/sql/cycle_group.sql" -t 100
		first=$(cycle_buffers)
		pgb 1 "$BENCH/sql/cycle_group.sql" -t 4000
		last=$(cycle_buffers)
		session_end snapshot
		a+=("$first") b+=("$last") r+=("$(divide "$last" "$first")")
	done
	result 'buffers per claim, old snapshot: after / before 4,000 claims' "$(median "${b[@]}")" "$(median "${a[@]}")" "$(median "${r[@]}")" '<=2'
}

# Print the number of buffers used to claim and release a job.
cycle_buffers()
{
	sql -c "SELECT buffers_of(\$\$SELECT jobq.release(job_id, token) FROM jobq.dequeue('q')\$\$)"
}

# ---- group_fair: time to drain many small groups while they compete with one huge group

# Time how long four workers take to drain the small groups, with $1 jobs in a competing group.
small_groups()
{
	local left began now
	fresh jobq
	sql -v queue=g -v jobs=10000 -v groups=1000 -f "$BENCH/sql/setup_groups.sql" >/dev/null
	[ "$1" = 0 ] || sql -c "SELECT count(*) FROM jobq.enqueue_many('g', (SELECT jsonb_agg(list -> 0) FROM payloads, generate_series(1, $1) WHERE n = 100),
		group_keys => array_fill('giant'::text, ARRAY[$1]))" >/dev/null
	settle
	began=$(date +%s.%N)
	pgbench -n -M prepared -c 4 -j 2 -f "$BENCH/sql/take_1_or_none_of.sql" -T 60 -D queue=g >"$WORK/pgbench" 2>&1 &
	local worker=$!
	for ((;;)); do
		left=$(sql -c "SELECT count(*) FROM jobq_internal.job WHERE group_key <> 'giant'")
		[ "$left" != 0 ] || break
		kill -0 "$worker" 2>/dev/null || jobq_die 'timed out waiting for the small groups to drain'
		sleep 0.02
	done
	now=$(date +%s.%N)
	kill "$worker"
	wait "$worker" 2>/dev/null || true
	RATE=$(awk -v a="$began" -v b="$now" 'BEGIN { printf "%.2f\n", b - a }')
}

small_beside_giant() { small_groups 100000; }
small_alone() { small_groups 0; }

section_group_fair()
{
	pairs '1,000 groups of 10, with / without a group of 100,000: s' '<=1.2' small_beside_giant small_alone
}

# ---- parallel: one tenant with 100,000 jobs and a concurrency limit of 200, with 4 ms flushes

# tenant_setup KEY: enqueue a backlog with this group key (an SQL literal, or NULL for no group).
tenant_setup()
{
	fresh jobq
	sql -c "SELECT jobq.create_queue('g', keep_completed => '0', lease => '1 h', group_concurrency => 200)" \
		-c "SELECT count(*) FROM jobq.enqueue_many('g', (SELECT jsonb_agg(list -> 0) FROM payloads, generate_series(1, $GROUP_JOBS) WHERE n = 100),
			group_keys => array_fill($1::text, ARRAY[$GROUP_JOBS]))" >/dev/null
	settle
}

# Run 20 workers, each processing 10 concurrent jobs that take 20 ms.
tenant_work() { measure jobq "$BENCH/sql/work_10_for_20ms.sql" 20 0 -T "$SECS"; }
one_tenant() { tenant_setup "'a'"; tenant_work; }
no_tenant() { tenant_setup NULL; tenant_work; }

# Enqueue a job with arguments $1, and print how many other jobs are claimed ahead of it.
jobs_before()
{
	local n job
	job=$(sql -c "SELECT jobq.enqueue('g', '{}', $1)")
	for ((n = 0; n < 100; n++)); do
		[ "$(sql -c "SELECT job_id FROM jobq.dequeue('g')")" != "$job" ] || break
	done
	echo "$n"
}

tenant_buffers()
{
	sql -c "SELECT buffers_of(\$\$SELECT jobq.complete(job_id, token) FROM jobq.dequeue('g')\$\$)"
}

section_parallel()
{
	local first last
	PGOPTIONS='-c commit_delay=4000 -c commit_siblings=0' \
		pairs 'one tenant, limit 200 / no groups' '>=0.5' one_tenant no_tenant

	tenant_setup "'a'"
	result "jobs claimed ahead of another tenant's job" "$(jobs_before "group_key => 'b'")" '' '' '<=1'
	result 'jobs claimed ahead of an urgent job' "$(jobs_before "group_key => 'a', priority => 1")" '' '' '<=0'

	sql -f "$BENCH/sql/buffers_of.sql"
	session_begin snapshot 'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class;'
	pgb 1 "$BENCH/sql/take_1_or_none_of.sql" -t 100 -D queue=g
	first=$(tenant_buffers)
	pgb 1 "$BENCH/sql/take_1_or_none_of.sql" -t 10000 -D queue=g
	last=$(tenant_buffers)
	session_end snapshot
	result 'buffers per job, old snapshot: after / before 10,000 jobs' "$last" "$first" "$(divide "$last" "$first")" '<=2'
}
