# Adding to, closing and cancelling a batch while its last member is finishing.

# Job m is the only member of the open batch "batch", and n is the only member of the closed batch
# "closed".
setup
{
	DO $$ BEGIN
		PERFORM jobq.create_queue('q', max_attempts => 1), jobq.create_queue('back');
	END $$;
}
setup
{
	DO $$ BEGIN
		PERFORM jobq.open_batch('back', '"batch"'), jobq.open_batch('back', '"closed"');
	END $$;
}
setup
{
	DO $$ BEGIN
		PERFORM jobq.enqueue('q', '"m"', batch => id('batch')),
			jobq.enqueue('q', '"n"', batch => id('closed'));
		ASSERT jobq.close_batch(id('closed'));
	END $$;
}
setup { DO $$ BEGIN PERFORM take(), take(); END $$; }
teardown { CALL clean_up(); }

session s1
step looked1   { SET jobq.debug_point = 'depend-looked'; }
step locked1   { SET jobq.debug_point = 'depend-locked'; }
# Enqueueing to a group lets us pause the commit after it has resolved its dependents.
step stop1     { SET jobq.debug_point = 'backlog-precommit'; }
step group1    { BEGIN; SELECT jobq.enqueue('q', '"grouped"', group_key => 'g') > 0 AS job; }
step addn1     { SELECT jobq.enqueue('q', '"added"', batch => id('closed')) > 0 AS job; }
step close1    { SELECT jobq.close_batch(id('batch')); }
step begin1    { BEGIN; }
step repeat1   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT states(); }
step done1     { SELECT done('m'); }
step donen1    { SELECT done('n'); }
step failn1    { SELECT failed('n'); }
step more1     { SELECT jobq.enqueue('q', '"more"', batch => id('closed')) > 0 AS job; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }
teardown       { RESET jobq.debug_point; }

session s2
step begin2    { BEGIN; }
step repeat2   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT states(); }
step close2    { SELECT jobq.close_batch(id('batch')); }
step add2      { SELECT jobq.enqueue('q', '"added"', batch => id('batch')) > 0 AS job; }
step addn2     { SELECT jobq.enqueue('q', '"added"', batch => id('closed')) > 0 AS job; }
step many2     { SELECT ord, status FROM jobq.enqueue_many('q', '["added", "too"]', batch => id('closed')); }
step save2     { SAVEPOINT s; }
step back2     { ROLLBACK TO s; }
step donen2    { SELECT done('n'); }
step donem2    { SELECT done('m'); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
step begin3    { BEGIN; }
step close3    { SELECT jobq.close_batch(id('batch')); }
step cancel3   { SELECT jobq.cancel(id('batch')); }
step cancelc3  { SELECT jobq.cancel(id('closed')); }
step now3      { SELECT run_now(ARRAY[id('batch')]); }
step nowc3     { SELECT run_now(ARRAY[id('closed')]); }
step circle3   { SELECT jobq.enqueue('q', '"3"', batch => id('batch'), after => ARRAY[id('closed')]) > 0 AS job; }
step commit3   { COMMIT; }

session s4
step begin4    { BEGIN; }
step circle4   { SELECT jobq.enqueue('q', '"4"', batch => id('closed'), after => ARRAY[id('batch')]) > 0 AS job; }
step commit4   { COMMIT; }

session s5
step states    { SELECT states(), waits(); }
step settled   { CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.unresolved)'); }
step take      { SELECT payload FROM jobq.dequeue('back', 20) ORDER BY job_id; }
step all
{
	WITH d AS MATERIALIZED (SELECT * FROM jobq.dequeue('q', 20))
	SELECT payload, jobq.complete(job_id, token) FROM d ORDER BY job_id;
}
step verify    { SELECT * FROM jobq.verify(); }

session hold
step hold
{
	SELECT pg_advisory_lock(hashtext('depend-looked')), pg_advisory_lock(hashtext('depend-locked')),
		pg_advisory_lock(hashtext('backlog-precommit'));
}
step go        { SELECT pg_advisory_unlock_all(); }

# When close_batch() races with the last completion, whichever commits last makes the callback
# ready.
permutation begin1 done1 begin2 close2 commit1 states commit2 states take verify
permutation begin1 done1 begin2 close2 commit2 states commit1 states take verify
permutation begin1 done1 begin2 close2 commit1 rollback2 states close2 states verify
permutation begin1 done1 begin2 close2 rollback1 commit2 states done1 states verify
permutation repeat1 close2 done1 commit1 states verify
permutation repeat2 done1 close2 commit2 states verify
# Of two concurrent close_batch() calls, only one closes the batch.
permutation begin2 close2 close3 commit2 states verify
permutation begin2 close2 close3 rollback2 states verify

# Adding a member races with the last completion. If the completion commits first, the adding
# transaction fails, at the latest when it commits.
permutation begin2 addn2 begin1 donen1 commit2 states commit1 states all states verify
permutation begin2 addn2 begin1 donen1 commit1 states commit2 states verify
permutation begin2 many2 donen1 commit2 states verify
permutation begin2 save2 addn2 back2 donen1 commit2 states verify
permutation begin1 donen1 begin2 addn2 commit2 commit1 states all states verify
permutation begin1 donen1 begin2 addn2 commit1 commit2 states verify
permutation repeat2 donen1 addn2 commit2 states verify
# A member can always add another member, because it holds the callback back until its own commit.
permutation begin1 more1 donen1 commit1 states all states verify
permutation begin1 donen1 more1 commit1 states all states verify
permutation begin1 more1 donen1 addn2 commit1 states all states verify
# A member that is added during close_batch() is waited for, unless the callback becomes ready first
# and the enqueue fails.
permutation begin2 add2 done1 close3 states commit2 states verify
permutation begin2 add2 close3 commit2 states done1 all states verify
permutation begin3 close3 add2 commit3 done1 states all states verify
permutation begin3 close3 begin1 done1 add2 commit3 commit1 states all states verify

# cancel() and run_now() on the callback race with the last completion, a new member, and
# close_batch().
permutation begin3 cancelc3 donen1 commit3 states verify
permutation begin3 nowc3 begin1 donen1 commit1 commit3 states verify
permutation begin3 nowc3 begin1 donen1 commit3 commit1 states verify
permutation begin3 cancelc3 begin2 addn2 commit3 commit2 states verify
permutation begin3 cancelc3 begin2 addn2 commit2 commit3 settled states verify
permutation begin3 nowc3 begin2 addn2 commit3 commit2 states verify
permutation begin2 addn2 nowc3 commit2 states verify
permutation begin3 cancel3 begin2 close2 commit3 commit2 states verify
permutation begin3 cancel3 begin2 close2 commit2 commit3 states verify
permutation begin3 now3 begin2 close2 commit3 commit2 states verify
permutation begin2 close2 now3 commit2 states verify
permutation begin1 failn1 begin2 addn2 commit1 commit2 states verify

# Two transactions that each create half of a dependency cycle can both commit.
permutation begin3 circle3 begin4 circle4 commit3 commit4 states verify

# Repeat the races with one commit paused before locking, while holding its locks, and just before
# it becomes visible.
permutation hold looked1 donen1 addn2 go states verify
permutation hold locked1 donen1 addn2(donen1) go states verify
permutation hold stop1 group1 donen1 commit1 addn2(commit1) go states verify
permutation hold looked1 addn1 donen2 go states verify
permutation hold locked1 addn1 donen2(addn1) go states verify
permutation hold stop1 group1 addn1 commit1 donen2(commit1) go states verify
permutation hold looked1 done1 close2 go states verify
permutation hold locked1 done1 close2(done1) go states verify
permutation hold stop1 group1 done1 commit1 close2(commit1) go states verify
permutation hold looked1 close1 donem2 go states verify
permutation hold locked1 close1 donem2(close1) go states verify
permutation hold stop1 group1 close1 commit1 donem2(commit1) go states verify
permutation hold looked1 close1 add2 go states verify
permutation hold stop1 group1 donen1 commit1 nowc3 go states verify
permutation hold stop1 group1 donen1 commit1 cancelc3(commit1) go states verify
