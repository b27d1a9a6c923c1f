# Commits that share a group at the same moment: see src/jobs/groups/group_commits.md. The letter of a job is its group.

setup
{
	SELECT jobq.create_queue('q', lease => '1 h', backoff => 'fixed', backoff_base => '1 h');
	CREATE FUNCTION done() RETURNS bigint LANGUAGE sql AS $$
		WITH h AS (DELETE FROM taken RETURNING *) SELECT count(jobq.complete(job_id, token)) FROM h $$;
}
teardown { CALL clean_up(); SELECT FROM jobq.test_clock('0'); DROP FUNCTION done(); }

# This session stops where a commit waits for the disk, unless a step chooses another point.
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

# Neither producers nor workers wait for a commit that adds jobs. No job behind it starts until it is over.
permutation a1 hold slow_put a4 take done take why verify go rested wait verify
permutation a1 hold slow_put a4 take next go rested wait verify
permutation a1 hold slow_put(abort) a4 take done abort aborted rested wait go verify
permutation parallel a1 hold slow_put a4 take done take verify go rested wait verify
permutation a1 hold slow_put a4 cancel take go rested wait verify
permutation a1 pause hold slow_put a4 cancel go rested groups resume take verify
permutation fragile a1 take hold slow_put a4 fail go verify unblock take verify

# Nor for one that replaces a ready job. If that job was delayed, the group continues.
permutation a1 take a4 hold slow_swap done go wait verify
permutation a1 take fail slow_swap take verify

# Two commits have the same order in all groups.
permutation a1 b1 hold slow_two two go line verify

# A claim does not pass a commit that has begun since it has read the bound.
permutation a1 hold slow_take slow_put a4 go_reader done go rested wait verify

# A group does not become idle beside a commit that adds jobs, but when that fails.
permutation a1 take hold slow_put done go rested wait verify
permutation a1 take hold slow_put(abort) done abort aborted rested groups go verify
permutation a1 take entering hold slow_put done go rested wait verify
permutation parallel a1 hold slow_put take go rested wait verify

# A commit adds no job to a group that is being closed or created.
permutation a1 take hold slow_done a4 go take verify
permutation a1 take settling hold slow_done a4 go take verify
permutation a1 take hold slow_done(abort) a4(slow_done) abort aborted done take go verify
permutation hold slow_put a4 go take verify
permutation entering hold slow_put a4 go take verify
permutation hold slow_put(abort) a4(slow_put) abort aborted take go verify
permutation pause hold slow_open a4 go take verify
permutation parallel a1 hold slow_all a4 go take verify

# A new priority of a parallel group needs the lock.
permutation parallel a1 take rush hold slow_lock a4 go take wait verify

# A commit does not wait for the end of a lease that leaves jobs.
permutation a1 take rush hold slow_done a4 go take verify

# An urgent job that is being committed does not hold up the others. Then the ticket gets its priority.
permutation parallel a1 rush hold slow_rush take groups go rested groups wait take verify
permutation parallel a1 rush hold slow_rush take take go rested wait verify

# Changes of jobs and the scheduler leave a locked group for later.
permutation a1 take fail hold slow_lock wake go rested wait verify
permutation a1 pause hold slow_lock cancel verify go rested groups verify
permutation a1 take hold slow_lock expire expired verify go rested wait verify
permutation fragile a1 take hold slow_lock expire expired go groups unblock take verify

# Nor does it wait to add due jobs. They join in their order afterwards.
permutation delayed hold slow_put expire wait done later wait verify go rested wait verify
permutation delayed hold slow_put(abort) expire wait done later wait abort aborted rested wait go verify
permutation parallel rush delayed hold slow_lock later b_joined line go rested line verify
permutation delayed plain reshape later one_ready undo rested line verify

# With very many priorities, too, an urgent job behind the bound hides no other job.
permutation parallel spread hold slow_last rush single verify go rested single verify

# A commit keeps one entry in the table of locks, however many groups it has.
permutation hold slow_many locks a1 take done go verify

# The ticket of a paused group follows a change, although a transaction that is rolled back had it.
permutation a1 take pause unpause expire parked late keep late_undo wait verify
permutation a1 pause unpause cancel undo rested groups verify

# alter_queue also reaches a group that has met its old limit between the call and the commit.
permutation narrow a1 a4 widen single keep single verify
permutation throttle a1 a4 hurry take done keep wait verify
permutation narrow a1 a4 hold slow_one parallel searched go single verify

# A group gets the priority of its new first job.
permutation lazy rush cancel groups verify
permutation lazy rush swap urgent verify
