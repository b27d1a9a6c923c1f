# Concurrent dequeues from one queue.

setup
{
	DO $$ BEGIN
		PERFORM jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h');
		PERFORM jobq.enqueue_many('q', '[1, 2, 3, 4]');
	END $$;
}
teardown { CALL clean_up(); }

session s1
step begin1    { BEGIN; }
step take1     { SELECT take(1); }
step two1      { SELECT take(2); }
step save1     { SAVEPOINT s; }
step undo1     { ROLLBACK TO s; }
step enqueue1  { SELECT jobq.enqueue('q', '5') > 0 AS job; }
step urgent1   { SELECT jobq.enqueue('q', '0', priority => 1) > 0 AS job; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step take2     { SELECT take(1); }
step all2      { SELECT take(10); }
step enqueue2  { SELECT jobq.enqueue('q', '6') > 0 AS job; }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
step hold3     { SELECT pg_advisory_lock(hashtext('claim-took')) IS NOT NULL AS held; }
step go3       { SELECT pg_advisory_unlock(hashtext('claim-took')); }
step all3      { SELECT take(10); }

session s4
setup          { SET jobq.debug_point = 'claim-took'; }
step all4      { SELECT take(10); }
teardown       { RESET jobq.debug_point; }

session s5
step jobs
{
	SELECT state, attempt, array_agg(payload ORDER BY job_id) AS payloads
	FROM jobq.jobs WHERE queue = 'q' GROUP BY state, attempt ORDER BY state;
}
step leases    { SELECT count(*), count(DISTINCT job) FROM taken; }
step verify    { SELECT * FROM jobq.verify(); }

# Concurrent dequeues return different jobs without blocking.
permutation begin1 take1 begin2 take2 commit2 commit1 jobs verify
permutation begin1 two1 begin2 all2 commit1 commit2 leases verify
# A dequeue that stalls after claiming a ticket blocks no other session, and no job is delivered
# twice.
permutation hold3 all4 take2 two1 go3 leases jobs verify

# An uncommitted job is skipped. It is available as soon as it commits, even if newer jobs were
# dequeued in the meantime.
permutation begin1 enqueue1 enqueue2 all2 commit1 all3 leases verify
permutation begin1 urgent1 all2 enqueue2 all2 commit1 all3 leases verify
permutation begin1 enqueue1 all2 rollback1 all3 leases verify

# An enqueue does not wait for another uncommitted enqueue.
permutation begin1 enqueue1 begin2 enqueue2 commit2 all3 commit1 all3 verify

# Rolling back a dequeue makes its jobs available immediately, without using an attempt.
permutation begin1 two1 take2 rollback1 all3 leases jobs verify
permutation begin1 two1 all2 rollback1 all3 leases jobs verify
permutation begin1 save1 two1 take2 undo1 all3 commit1 leases jobs verify
# Jobs keep their order when several dequeues are rolled back.
permutation begin1 take1 begin2 take2 rollback2 rollback1 all3 verify
permutation begin1 take1 begin2 take2 rollback1 all3 rollback2 take2 verify
