# Concurrent commits on the same group. See src/jobs/groups/group_commits.md. A job's letter is its
# group key.

setup
{
	SELECT jobq.create_queue('q', lease => '1 h', backoff => 'fixed', backoff_base => '1 h');
	CREATE FUNCTION done() RETURNS bigint LANGUAGE sql AS $$
		WITH h AS (DELETE FROM taken RETURNING *) SELECT count(jobq.complete(job_id, token)) FROM h $$;
}
teardown { CALL clean_up(); SELECT FROM jobq.test_clock('0'); DROP FUNCTION done(); }

# By default, this session pauses just before its commit would flush WAL.
session slow
setup          { SET application_name = slow; SET jobq.debug_point = 'backlog-written'; }
step entering  { SET jobq.debug_point = 'group-entering'; }
step settling  { SET jobq.debug_point = 'group-settling'; }
step slow_put  { SELECT put('a2 a3'); }
step slow_two  { SELECT put('b2 a2'); }
step slow_rush { SELECT put('a2', 1); }
step slow_last { SELECT put('a2', 2000); }
step slow_swap { SELECT jobq.cancel(max(id)), put('a5') FROM jobq_internal.job; }
step slow_all  { SELECT take(10, 10); }
step slow_one  { SELECT payload FROM jobq.dequeue('q'); }
step slow_done { SELECT done(); }
step slow_lock { SELECT jobq.alter_group('q', 'a', weight => 2); }
step slow_open { SELECT jobq.resume_group('q', 'a'); }
step slow_many
{
	SELECT count(jobq.enqueue('q', group_key => 'm' || n, priority => 2000))
	FROM generate_series(1, 500) n;
}
step reshape   { BEGIN; SELECT jobq.alter_queue('q', group_concurrency => 2); }
step unpause   { BEGIN; SELECT jobq.resume_group('q', 'a'); }
step widen     { BEGIN; SELECT jobq.alter_queue('q', group_concurrency => 10); }
step hurry     { BEGIN; SELECT jobq.alter_queue('q', group_rate_limit => 1000000); }
step keep      { RESET jobq.debug_point; COMMIT; }
step undo      { ROLLBACK; }
step aborted   { RESET jobq.debug_point; }

session reader
setup          { SET jobq.debug_point = 'group-bound'; }
step slow_take { SELECT take(10, 10); }
step late      { BEGIN; SELECT jobq.fail(job_id, token) FROM taken; }
step late_undo { ROLLBACK; }

session quick
step parallel  { SELECT jobq.alter_queue('q', group_concurrency => 10); }
step narrow    { SELECT jobq.alter_queue('q', group_concurrency => 1); }
step throttle  { SELECT jobq.alter_queue('q', group_rate_limit => 1, group_rate_interval => '1 h'); }
step lazy      { SELECT put('a1', 2000); }
step swap      { SELECT jobq.cancel(min(id)), put('a5') FROM jobq_internal.job; }
step a1        { SELECT put('a1'); }
step b1        { SELECT put('b1'); }
step rush      { SELECT put('a0', 1); }
step a4        { SELECT put('a4'); }
step delayed
{
	SELECT count(jobq.enqueue('q', to_jsonb(j),
		group_key => left(j, 1), delay => n * interval '50 min'))
	FROM unnest(ARRAY['a5', 'b5', 'a6', 'b6']) WITH ORDINALITY u (j, n);
}
step plain     { SELECT jobq.enqueue('q', '"plain"', delay => '230 min') > 0 AS put; }
step spread    { SELECT count(put('a' || n, n)) FROM generate_series(1001, 1070) n; }
step single    { SELECT payload FROM jobq.dequeue('q', wait => '1 min'); }
step two       { SELECT put('a4 b4'); }
step take      { SELECT take(10, 10); }
step wait      { SELECT take(10, 10, wait => '1 min'); }
step done      { SELECT done(); }
step next      { SELECT done(), take(10, 10); }
step fail      { SELECT jobq.fail(job_id, token) FROM taken; }
step wake      { SELECT run_now(ARRAY[job_id]) FROM taken; }
step cancel    { SELECT jobq.cancel(id) FROM jobq_internal.job WHERE payload = '"a1"'; }
step pause     { SELECT jobq.pause_group('q', 'a'); }
step resume    { SELECT jobq.resume_group('q', 'a'); }
step fragile   { SELECT jobq.alter_queue('q', max_attempts => 1); }
step unblock   { SELECT jobq.unblock_group('q', 'a'); }

session control
step hold
{
	SELECT count(pg_advisory_lock(hashtext(p)))
	FROM unnest(ARRAY['backlog-written', 'group-entering', 'group-settling', 'group-bound']) p;
}
step go        { SELECT pg_advisory_unlock_all(); }
step go_reader { SELECT pg_advisory_unlock(hashtext('group-bound')); }
step abort     { SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE application_name = 'slow'; }
step expire    { SELECT jobq.test_clock('2 h') > now() AS later; }
step later     { SELECT jobq.test_clock('4 h') > now() AS later; }
step one_ready { CALL becomes_true($$SELECT EXISTS (SELECT FROM jobq_internal.ready)$$); }
step b_joined
{
	CALL becomes_true(
		$$SELECT count(*) = 2 FROM jobq.jobs WHERE group_key = 'b' AND group_seq IS NOT NULL$$);
}
step expired   { CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq_internal.lease)$$); }
step rested    { CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq_internal.delayed)$$); }
step urgent    { CALL becomes_true($$SELECT priority = 1 FROM jobq.groups$$); }
step searched  { CALL becomes_true($$SELECT EXISTS (SELECT FROM jobq_internal.delayed WHERE recheck_ms > 200)$$); }
step parked    { CALL becomes_true($$SELECT EXISTS (SELECT FROM jobq_internal.blocked_group)$$); }
step locks     { SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 19025; }
step why
{
	SELECT r.message FROM jobq_internal.job j, jobq.explain_job(j.id) r
	WHERE payload = '"a4"' AND r.kind LIKE 'group%';
}
step groups    { SELECT group_key, state, jobs, priority FROM jobq.groups ORDER BY 1; }
step line
{
	SELECT string_agg(payload #>> ARRAY[]::text[], ' ' ORDER BY group_key, group_seq)
	FROM jobq.jobs WHERE state = 'ready';
}
step verify    { SELECT * FROM jobq.verify(); }

# A commit that is adding jobs blocks neither producers nor workers, but later jobs cannot start
# until it finishes.
permutation a1 hold slow_put a4 take done take why verify go rested wait verify
permutation a1 hold slow_put a4 take next go rested wait verify
permutation a1 hold slow_put(abort) a4 take done abort aborted rested wait go verify
permutation parallel a1 hold slow_put a4 take done take verify go rested wait verify
permutation a1 hold slow_put a4 cancel take go rested wait verify
permutation a1 pause hold slow_put a4 cancel go rested groups resume take verify
permutation fragile a1 take hold slow_put a4 fail go verify unblock take verify

# A commit that cancels one job and adds another does not block workers. If the cancelled job was in
# backoff, the group continues.
permutation a1 take a4 hold slow_swap done go wait verify
permutation a1 take fail slow_swap take verify

# Two commits are ordered the same way in every group that they share.
permutation a1 b1 hold slow_two two go line verify

# A claim does not overtake a commit that began after the claim read the group's bound.
permutation a1 hold slow_take slow_put a4 go_reader done go rested wait verify

# A group does not become idle while a commit is adding jobs to it, but does if that commit fails.
permutation a1 take hold slow_put done go rested wait verify
permutation a1 take hold slow_put(abort) done abort aborted rested groups go verify
permutation a1 take entering hold slow_put done go rested wait verify
permutation parallel a1 hold slow_put take go rested wait verify

# A commit never adds a job to a group that is in the middle of being removed or created.
permutation a1 take hold slow_done a4 go take verify
permutation a1 take settling hold slow_done a4 go take verify
permutation a1 take hold slow_done(abort) a4(slow_done) abort aborted done take go verify
permutation hold slow_put a4 go take verify
permutation entering hold slow_put a4 go take verify
permutation hold slow_put(abort) a4(slow_put) abort aborted take go verify
permutation pause hold slow_open a4 go take verify
permutation parallel a1 hold slow_all a4 go take verify

# Adding a new priority to a parallel group waits for the group lock.
permutation parallel a1 take rush hold slow_lock a4 go take wait verify

# An enqueue does not wait for a completion that leaves the group nonempty.
permutation a1 take rush hold slow_done a4 go take verify

# An urgent job that is still committing does not hold up other jobs. Afterward, the group's ticket
# gets its priority.
permutation parallel a1 rush hold slow_rush take groups go rested groups wait take verify
permutation parallel a1 rush hold slow_rush take take go rested wait verify

# Job changes and the scheduler defer their work on a locked group instead of waiting.
permutation a1 take fail hold slow_lock wake go rested wait verify
permutation a1 pause hold slow_lock cancel verify go rested groups verify
permutation a1 take hold slow_lock expire expired verify go rested wait verify
permutation fragile a1 take hold slow_lock expire expired go groups unblock take verify

# The scheduler does not wait for a locked group to promote due jobs. They join later, in order.
permutation delayed hold slow_put expire wait done later wait verify go rested wait verify
permutation delayed hold slow_put(abort) expire wait done later wait abort aborted rested wait go verify
permutation parallel rush delayed hold slow_lock later b_joined line go rested line verify
permutation delayed plain reshape later one_ready undo rested line verify

# Even with many distinct priorities, an urgent job beyond the bound does not hide other jobs.
permutation parallel spread hold slow_last rush single verify go rested single verify

# A commit holds a single lock table entry, regardless of how many groups it touches.
permutation hold slow_many locks a1 take done go verify

# A change to a paused group is not lost when a transaction that had locked its ticket rolls back.
permutation a1 take pause unpause expire parked late keep late_undo wait verify
permutation a1 pause unpause cancel undo rested groups verify

# alter_queue() also wakes a group that reached the old limit between the call and its commit.
permutation narrow a1 a4 widen single keep single verify
permutation throttle a1 a4 hurry take done keep wait verify
permutation narrow a1 a4 hold slow_one parallel searched go single verify

# Cancelling a group's first job gives the group the next job's priority.
permutation lazy rush cancel groups verify
permutation lazy rush swap urgent verify
