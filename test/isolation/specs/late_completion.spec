# A worker finishes a job after its lease has expired, racing with dequeues, cancellations and
# redrives.

setup
{
	SELECT jobq.create_queue('q', max_attempts => 2), jobq.create_queue('d', max_attempts => 1);
	CREATE TABLE hand (queue text, job_id bigint, token bigint);
}
setup { DO $$ BEGIN PERFORM jobq.enqueue(q) FROM unnest(ARRAY['q', 'd']) q; END $$; }
# The first of these jobs blocks its group when it dies.
setup
{
	DO $$ BEGIN
		PERFORM jobq.enqueue_many('d', '["first", "second"]',
			group_keys => ARRAY['g', 'g'], priority => 2000);
	END $$;
}
setup { INSERT INTO hand SELECT 'q', job_id, token FROM jobq.dequeue('q', lease => '1 ms'); }
setup { INSERT INTO hand SELECT coalesce(group_key, 'd'), job_id, token FROM jobq.dequeue('d', 2, lease => '1 ms'); }
setup { CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq_internal.lease)$$); }
teardown
{
	SELECT jobq.test_clock('0');
	SELECT jobq.drop_queue('q', force => true), jobq.drop_queue('d', force => true);
	DROP TABLE hand;
}

# The late worker.
session s1
step begin1    { BEGIN; }
step late1     { SELECT s.status FROM hand, jobq.complete_many(ARRAY[job_id], ARRAY[token]) s WHERE queue = 'q'; }
step fail1     { SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token], 'x', '0') s WHERE queue = 'q'; }
step refuse1   { SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token], 'x') s WHERE queue = 'd'; }
step dead1     { SELECT s.status FROM hand, jobq.complete_many(ARRAY[job_id], ARRAY[token]) s WHERE queue = 'd'; }
step group1    { SELECT s.status FROM hand, jobq.complete_many(ARRAY[job_id], ARRAY[token]) s WHERE queue = 'g'; }
step slow1     { SELECT s.status FROM hand, jobq.complete_many(ARRAY[job_id], ARRAY[token]) s WHERE queue = 'h'; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step take2     { SELECT attempt FROM jobq.dequeue('q'); }
step wait2     { SELECT attempt FROM jobq.dequeue('q', wait => '30 s'); }
step next2     { SELECT payload FROM jobq.dequeue('d', wait => '30 s'); }
step cancel2   { SELECT jobq.cancel(job_id) FROM hand WHERE queue = 'q'; }
step delete2   { SELECT delete_jobs(ARRAY[job_id]) FROM hand WHERE queue = 'd'; }
step redrive2  { SELECT jobq.redrive('d', ARRAY[job_id]) FROM hand WHERE queue = 'd'; }
step unblock2  { SELECT jobq.unblock_group('d', 'g'); }
step skip2     { SELECT jobq.unblock_group('d', 'g', head => 'skip'); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

# This session locks a table to pause the scheduler's commit while it is reclaiming a lease.
session s4
step put4      { SELECT jobq.enqueue('d', '"slow"', group_key => 'h') > 0 AS job; }
step take4     { INSERT INTO hand SELECT group_key, job_id, token FROM jobq.dequeue('d', lease => '1 min'); }
step join4     { SELECT jobq.enqueue('d', '"next"', group_key => 'h') > 0 AS job; }
step hold      { BEGIN; LOCK jobq_internal.job_group IN SHARE MODE; }
step go        { COMMIT; }

session s3
step ended     { SELECT jobq.test_clock('2 min') > now() AS later; }
step ending
{
	CALL becomes_true($$SELECT EXISTS (SELECT FROM pg_locks JOIN pg_stat_activity USING (pid)
		WHERE locktype = 'relation' AND NOT granted AND backend_type <> 'client backend')$$);
}
step jobs      { SELECT queue, payload, state, attempt FROM jobq.jobs ORDER BY job_id; }
step verify    { SELECT * FROM jobq.verify(); }

# When a late completion races with a dequeue, the first wins and the other does not block.
permutation begin2 take2 late1 commit2 late1 jobs verify
permutation begin2 take2 late1 rollback2 late1 jobs verify
permutation begin1 late1 take2 commit1 take2 jobs verify
permutation begin1 late1 take2 rollback1 wait2 jobs verify

# A late fail() races with a dequeue or a redrive, and again the first wins.
permutation begin2 take2 fail1 commit2 fail1 jobs verify
permutation begin1 fail1 take2 commit1 take2 jobs verify
permutation begin2 redrive2 refuse1 commit2 refuse1 jobs verify

# A late completion waits for the scheduler to finish reclaiming the lease, and then succeeds.
permutation put4 take4 join4 hold ended ending slow1(*) go next2(slow1) jobs verify

# A late completion races with cancel().
permutation begin2 cancel2 late1 commit2 late1 jobs verify
permutation begin1 late1 cancel2 commit1 jobs verify
permutation begin1 late1 cancel2 rollback1 jobs verify

# A late completion of a dead job races with redrive() and delete_jobs().
permutation begin2 redrive2 dead1 commit2 dead1 jobs verify
permutation begin1 dead1 redrive2 commit1 redrive2 jobs verify
permutation begin2 delete2 dead1 commit2 jobs verify
permutation begin1 dead1 delete2 commit1 jobs verify
permutation begin1 dead1 delete2 rollback1 jobs verify

# When a late completion races with unblock_group(), the group is unblocked exactly once.
permutation group1 next2 jobs verify
permutation begin1 group1 unblock2 commit1 next2 jobs verify
permutation begin1 group1 unblock2 rollback1 next2 jobs verify
permutation begin2 unblock2 group1 commit2 jobs verify
permutation begin2 skip2 group1 commit2 next2 jobs verify
permutation begin2 skip2 group1 rollback2 next2 jobs verify
