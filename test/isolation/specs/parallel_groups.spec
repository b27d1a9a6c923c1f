# Claiming and finishing jobs never waits for a parallel group's lock, and no job or slot is lost.

setup
{
	DO $$ BEGIN
		PERFORM jobq.create_queue('q', lease => '1 h', group_concurrency => 3);
		PERFORM put('a' || i) FROM generate_series(1, 5) i;
	END $$;
}
teardown { CALL clean_up(); }

session s1
step begin1    { BEGIN; }
step one1      { SELECT take(); }
step all1      { SELECT take(10); }
step cancel1   { SELECT jobq.cancel(id('a2')); }
step ordered1  { SELECT jobq.alter_queue('q', reset => ARRAY['group_concurrency']); }
step purge1    { SELECT jobq.purge_queue('q'); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step all2      { SELECT take(10); }
step wait2     { SELECT take(10, wait => '1 h'); }
step done2     { SELECT done('a1'), done('a2'); }
step other2    { SELECT put('b1'); }
step urgent2   { SELECT put('a0', 1); }
step lower2    { SELECT jobq.alter_group('q', 'a', concurrency => 1); }
step pause2    { SELECT jobq.pause_group('q', 'a'); }
step resume2   { SELECT jobq.resume_group('q', 'a'); }

# This session pauses during pre-commit, after locking the group but before taking its snapshot.
session s3
setup          { SET jobq.debug_point = 'backlog-locked'; }
step join3     { SELECT put('a6', 2000); }
teardown       { RESET jobq.debug_point; }

session s4
step hold      { SELECT pg_advisory_lock(hashtext('backlog-locked')) IS NOT NULL AS held; }
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }
step settled   { CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq_internal.delayed)$$); }
step urgent    { CALL becomes_true($$SELECT priority = 1 FROM jobq.groups WHERE group_key = 'a'$$); }
step deferred  { SELECT job_id <> group_id AS receipt, leases FROM jobq_internal.delayed ORDER BY 1; }
step groups    { SELECT group_key, state, jobs, active FROM jobq.groups ORDER BY 1; }
step verify    { SELECT * FROM jobq.verify(); }

# An uncommitted claim holds up only its own group. A rollback frees all its slots.
permutation begin1 one1 all2 other2 all2 commit1 all2 groups verify
permutation begin1 all1 all2 rollback1 all2 groups verify
# Slots that are freed during an uncommitted claim are available once the claim commits.
permutation all2 begin1 one1 done2 commit1 all2 groups verify
permutation one1 one1 begin1 all1 done2 commit1 all2 groups verify
# While a producer holds the group lock to add a priority, workers defer the ticket and recheck
# requests to the scheduler, which later wakes a worker.
permutation hold join3 all1 done2 deferred verify go settled wait2 groups verify
# A group gets an urgent job's priority even if a claim holds its ticket during the enqueue.
permutation begin1 one1 urgent2 commit1 urgent all2 verify
permutation begin1 one1 urgent2 rollback1 urgent all2 verify
# A claim does not overtake a job that is being cancelled, because the cancellation could roll back.
permutation begin1 cancel1 all2 rollback1 wait2 groups verify
permutation begin1 cancel1 all2 commit1 wait2 groups verify
# Settings changes apply even while a claim holds the ticket. A dequeue that gets no job does not
# sleep while holding it.
permutation begin1 one1 lower2 commit1 wait2 groups verify
permutation begin1 one1 pause2 commit1 wait2 groups resume2 all2 groups verify
# A group's first job is enqueued while the queue is being switched to FIFO groups.
permutation purge1 begin1 ordered1 other2 commit1 all2 groups verify
