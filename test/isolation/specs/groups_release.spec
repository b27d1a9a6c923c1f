# One job joins a group just as another leaves. Whichever commits last, the group keeps running in
# order.

# A job's letter is its group key, so a2 follows a1 in group a.
setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h');
	CREATE VIEW in_line AS SELECT payload #>> ARRAY[]::text[] AS job, state, attempt
		FROM jobq.jobs WHERE group_key IS NOT NULL AND group_seq IS NOT NULL ORDER BY group_key, group_seq;
}
setup { DO $$ BEGIN PERFORM put('a1'); END $$; }
setup { DO $$ BEGIN ASSERT take() = 'a1'; END $$; }
teardown { CALL clean_up(); DROP VIEW in_line; }

session s1
step begin1    { BEGIN; }
step repeat1   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step a2        { SELECT put('a2'); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step repeat2   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step done2     { SELECT done('a1'); }
step fail2     { SELECT failed('a1'); }
step retry2    { SELECT failed('a1', '0'); }
step release2  { SELECT released('a1'); }
step cancel2   { SELECT jobq.cancel(id('a1')); }
step put2      { SELECT put('a3'); }
step next2
{
	SELECT count(*)
	FROM (SELECT * FROM taken ORDER BY n DESC LIMIT 1) h,
		jobq.complete_and_dequeue(h.job_id, h.token, 'q');
}
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
setup          { SET jobq.debug_point = 'backlog-locked'; }
step a4        { SELECT put('a4'); }
step done3     { SELECT done('a1'); }
step fail3     { SELECT failed('a1'); }
step release3  { SELECT released('a1'); }
step cancel3   { SELECT jobq.cancel(id('a1')); }
teardown       { RESET jobq.debug_point; }

session s4
setup          { SET jobq.debug_point = 'backlog-precommit'; }
step a5        { SELECT put('a5'); }
step done4     { SELECT done('a1'); }
step release4  { SELECT released('a1'); }
teardown       { RESET jobq.debug_point; }

session s5
step hold      { SELECT pg_advisory_lock(hashtext('backlog-locked')) IS NOT NULL AS held; }
step holdpre   { SELECT pg_advisory_lock(hashtext('backlog-precommit')) IS NOT NULL AS held; }
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }

session s6
step soon      { SELECT jobq.enqueue('q', '"a6"', group_key => 'a', delay => '1 ms') > 0 AS job; }
# Wait for the delayed job to join the backlog.
step joined
{
	CALL becomes_true(
		$$SELECT NOT EXISTS (SELECT FROM jobq.jobs WHERE queue = 'q' AND state = 'delayed')$$);
}
step rested    { CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq_internal.delayed)$$); }
step take      { SELECT take(); }
step wait      { SELECT take(wait => '1 min'); }
step groups    { SELECT group_key, state, jobs FROM jobq.groups WHERE queue = 'q' ORDER BY 1; }
step line      { SELECT * FROM in_line; }
step verify    { SELECT * FROM jobq.verify(); }

# A job that is enqueued while the group's last job is completing is not stranded, in any order of
# calls and commits.
permutation begin1 begin2 done2 a2 commit2 groups commit1 groups take verify
permutation begin1 begin2 done2 a2 commit1 groups commit2 groups take verify
permutation begin1 begin2 a2 done2 commit2 groups commit1 groups take verify
permutation begin1 begin2 a2 done2 commit1 groups commit2 groups take verify
permutation begin1 a2 done2 groups commit1 take verify
permutation begin2 done2 a2 groups take commit2 take verify
permutation begin1 begin2 done2 a2 commit1 rollback2 groups take verify
permutation begin1 begin2 done2 a2 rollback1 commit2 groups take verify
# Repeat the race under REPEATABLE READ, with snapshots that predate the other commit.
permutation repeat1 repeat2 done2 a2 commit2 commit1 groups take verify
permutation repeat1 repeat2 a2 done2 commit1 commit2 groups take verify
permutation repeat1 done2 a2 commit1 groups take verify
permutation repeat2 a2 done2 commit2 groups take verify
# Repeat the race with a commit paused before or after it locks the group.
permutation hold done3 a2 go groups take verify
permutation hold a4 done2 go rested groups wait verify
permutation holdpre done4 a2 go groups take verify
permutation holdpre a5 done2 go groups take verify
permutation hold holdpre done3 a5 go rested groups wait verify
permutation hold holdpre a4 done4 go rested groups wait verify
# Repeat the race with a second concurrent enqueue.
permutation hold done3 a2 put2 go line take verify
permutation hold a4 done2 a2 go rested line wait verify

# A released or failed job stays ahead of a concurrently enqueued one, and the enqueue does not cut
# a backoff short.
permutation begin1 begin2 release2 a2 commit2 commit1 line take verify
permutation begin1 begin2 release2 a2 commit1 commit2 line take verify
permutation hold release3 a2 go line take verify
permutation hold a4 release2 go line take verify
permutation holdpre release4 a2 go line take verify
permutation repeat1 release2 a2 commit1 line take verify
permutation begin1 begin2 fail2 a2 commit2 commit1 groups line take verify
permutation begin1 begin2 fail2 a2 commit1 commit2 groups line take verify
permutation hold fail3 a2 go groups line take verify
permutation hold a4 fail2 go groups line take verify
permutation begin2 retry2 a2 commit2 line take verify

# One transaction completes or releases a job and also enqueues to the same group.
permutation begin2 done2 put2 a2 commit2 line take verify
permutation begin2 put2 done2 a2 commit2 line take verify
permutation begin2 release2 put2 a2 commit2 line take verify
permutation begin2 put2 release2 rollback2 groups take verify

# Cancelling the group's last job races with an enqueue.
permutation release2 begin2 cancel2 a2 groups commit2 groups take verify
permutation release2 begin1 a2 cancel2 groups commit1 groups take verify
permutation release2 hold cancel3 a2 go groups take verify
permutation release2 hold a4 cancel2 go rested groups wait verify
permutation release2 begin2 cancel2 take commit2 groups verify

# A delayed job becomes due while the group's last job is finishing.
permutation begin2 done2 soon joined groups commit2 groups take verify
permutation begin2 soon done2 commit2 joined groups take verify
permutation hold done3 soon joined go groups take verify
permutation hold a4 soon joined done2 go line wait verify
permutation begin2 release2 soon joined commit2 line take verify

# complete_and_dequeue() races with an enqueue to the same group.
permutation begin1 a2 next2 commit1 groups take verify
permutation begin2 next2 a2 take commit2 groups take verify
permutation a2 begin2 next2 groups commit2 groups take verify
permutation a2 begin2 next2 rollback2 groups take verify
permutation a2 begin2 next2 a4 take commit2 line verify
permutation hold a4 begin2 next2 commit2 go rested groups wait verify
permutation begin2 a2 next2 commit2 take verify
