# Batches that are added to, closed and withdrawn while their last members end.

# m is the only member of batch, which is open, and of closed, which is not; both of two queues.
setup { SELECT jobq.create_queue('q', max_attempts => 1), jobq.create_queue('back'); }
setup { SELECT jobq.open_batch('back', '"batch"') > 0, jobq.open_batch('back', '"closed"') > 0; }
setup
{
	SELECT jobq.enqueue('q', '"m"', batch => id('batch')) > 0,
		jobq.enqueue('q', '"n"', batch => id('closed')) > 0, jobq.close_batch(id('closed'));
}
setup { DO $$ BEGIN PERFORM take(), take(); END $$; }
teardown { CALL clean_up(); }

session s1
step looked1   { SET jobq.debug_point = 'depend-looked'; }
step locked1   { SET jobq.debug_point = 'depend-locked'; }
# a commit that then locks a group after resolving dependents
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

# Closed while the last member completes: the last one to commit lets go.
permutation begin1 done1 begin2 close2 commit1 states commit2 states take verify
permutation begin1 done1 begin2 close2 commit2 states commit1 states take verify
permutation begin1 done1 begin2 close2 commit1 rollback2 states close2 states verify
permutation begin1 done1 begin2 close2 rollback1 commit2 states done1 states verify
permutation repeat1 close2 done1 commit1 states verify
permutation repeat2 done1 close2 commit2 states verify
# Closed twice at a time: one of them has closed it.
permutation begin2 close2 close3 commit2 states verify
permutation begin2 close2 close3 rollback2 states verify

# Added to while the last member completes. A batch that has been resolved takes no more members: a
# transaction that adds one fails, at its commit at the latest.
permutation begin2 addn2 begin1 donen1 commit2 states commit1 states all states verify
permutation begin2 addn2 begin1 donen1 commit1 states commit2 states verify
permutation begin2 many2 donen1 commit2 states verify
permutation begin2 save2 addn2 back2 donen1 commit2 states verify
permutation begin1 donen1 begin2 addn2 commit2 commit1 states all states verify
permutation begin1 donen1 begin2 addn2 commit1 commit2 states verify
permutation repeat2 donen1 addn2 commit2 states verify
# ... by members themselves, whose own place in it lasts until they commit
permutation begin1 more1 donen1 commit1 states all states verify
permutation begin1 donen1 more1 commit1 states all states verify
permutation begin1 more1 donen1 addn2 commit1 states all states verify
# Added to while it is closed: the new member counts.
permutation begin2 add2 done1 close3 states commit2 states verify
permutation begin2 add2 close3 commit2 states done1 all states verify
permutation begin3 close3 add2 commit3 done1 states all states verify
permutation begin3 close3 begin1 done1 add2 commit3 commit1 states all states verify

# Withdrawn or started beside the last member, beside a new one, beside the closing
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

# Two who close a circle from both sides
permutation begin3 circle3 begin4 circle4 commit3 commit4 states verify

# Commits stopped between their first look and their locks, with their locks, and when all is done but not visible yet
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
