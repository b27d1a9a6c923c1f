# shellcheck shell=bash disable=SC2034 # lib.sh reads RATE
# Benchmark section for locks that are held through commit. See src/transaction/README.md for
# results.

# ---- commit_locks: 32 sessions contending for a lock vs. 32 uncontended, with 4 ms flushes

# Each case is: name | target | contended calls | baseline calls | background calls. The optional
# background calls run in 32 more sessions during both runs. Semicolons separate transactions. The
# functions are defined in sql/setup_locks.sql.
lock_cases="\
after one job|>=0.7|put(ids('live', 0))|put()
after a completed job|>=0.7|put(ids('completed', 0))|put()
after a dead job|>=0.7|put(ids('dead', 0))|put(ids('dead', :client_id))
after ten shared jobs|>=0.7|put(ids('live', 0, 10))|put(ids('live', :client_id, 10))
after ten unrelated jobs|>=0.7|put(ids('live', :client_id, 10))|put(ids('completed', :client_id, 10))
after 50 shared jobs|-|put(ids('live', 0, 50))|put(ids('completed', 0, 50))
add to one batch|>=0.7|put(batch => id('batch', 0))|put(batch => id('batch', :client_id))
finish members of one batch|>=0.7|put(batch => id('batch', 0)); finish(1)|put(batch => id('batch', :client_id)); finish(1)
after a busy batch|>=0.7|put(ids('batch', 0))|put(ids('batch', 1))|put(batch => id('batch', 0)); finish(1)
resolve ten dependents|-|chains(10); finish(10)|put_many(10); finish(10)
after one job, while others finish 10 jobs per commit|>=0.7|put(ids('live', 0))|put(ids('completed', 0))|put_many(10); finish(10)
after one job, while others finish 100 jobs per commit|-|put(ids('live', 0))|put(ids('completed', 0))|put_many(100); finish(100)
spawn and await|-|jobq.enqueue('parents', priority => -1); parent(); finish(1)|put(); put(); finish(1)
one key, kept|-|keyed(0, 'keep')|keyed(:client_id, 'keep')
one key, replaced|-|keyed(0, 'replace')|keyed(:client_id, 'replace')
signals to one job|-|jobq.signal(fresh_job(0), 's')|jobq.signal(fresh_job(:client_id), 's')
once, one key|-|jobq.once('0'), put()|jobq.once(:client_id::text), put()
fence, one resource|-|jobq.fence('0', 1), put()|jobq.fence(:client_id::text, 1), put()
concurrency and rate|>=0.7|jobq.enqueue('limited'); finish(1, 'limited')|put(); finish(1)
cool-down of one queue|-|jobq.cool_down('idle', '1 s'), put()|put()
queue with notify|>=0.7|jobq.enqueue('notifies')|put()
one shared lease|>=0.7|finish_held(true)|finish_held(false)"

# lock_run CALLS: run one case and set RATE. Also log how many sessions were waiting on locks, to
# distinguish lock contention from CPU saturation.
lock_run()
{
	local other='' sampler secs=${LOCK_SECS:-2}
	fresh jobq_history
	sql -f "$BENCH/sql/setup_locks.sql" >/dev/null
	[[ $1 != finish_held* ]] || sql -c 'SELECT put_many(20000)' -c "SELECT hold${1#finish_held}" >/dev/null
	echo "SELECT ${1//;/$';\nSELECT'};" >"$WORK/lock.sql"
	if [ -n "$beside" ]; then
		pgbench -n -M prepared -c 32 -T "$secs" -f - <<<"SELECT ${beside//;/$';\nSELECT'};" >"$WORK/beside" &
		other=$!
	fi
	sql -c "SELECT lock_waits($secs)" >"$WORK/waits" &
	sampler=$!
	pgb 32 "$WORK/lock.sql" -T "$secs"
	wait "$sampler" ${other:+"$other"}
	RATE=$(sed -n 's/^tps = \([0-9]*\).*/\1/p' "$WORK/pgbench")
	note "  $RATE/s${other:+, background load $(sed -n 's/^tps = \([0-9]*\).*/\1/p' "$WORK/beside")/s}; $(cat "$WORK/waits")"
}

lock_contended() { lock_run "$contended"; }
lock_uncontended() { lock_run "$uncontended"; }

section_commit_locks()
{
	local name wanted contended uncontended beside
	while IFS='|' read -r -u 3 name wanted contended uncontended beside; do
		[[ ! $name =~ ${LOCK_CASES:-.} ]] || pairs "$name" "$wanted" lock_contended lock_uncontended
	done 3<<<"$lock_cases"
}
