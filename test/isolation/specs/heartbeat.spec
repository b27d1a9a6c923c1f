# Heartbeats racing with other calls, and leases that are kept locked.

setup
{
	SELECT jobq.create_queue('q', lease => '10 min', backoff => 'fixed', backoff_base => '1 h');
	CREATE TABLE hand (n int PRIMARY KEY, job_id bigint, token bigint);
}
setup { DO $$ BEGIN PERFORM jobq.enqueue_many('q', '[1, 2]'); END $$; }
setup { INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('q', 2); }
teardown { SELECT jobq.drop_queue('q', force => true); DROP TABLE hand; DELETE FROM jobq_internal.resource_fence; }

session s1
step begin1    { BEGIN; }
step one1      { SELECT s.status FROM hand, jobq.complete_many(ARRAY[job_id], ARRAY[token]) s WHERE n = 1; }
step all1
{
	SELECT s.status
	FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens FROM hand) a,
		jobq.complete_many(ids, tokens) s;
}
step fail1     { SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token], 'x') s WHERE n = 1; }
step assert1   { SELECT jobq.assert_lease(job_id, token) FROM hand WHERE n = 1; }
step progress1 { SELECT jobq.progress(job_id, token, '50') FROM hand WHERE n = 1; }
step extend1   { SELECT jobq.extend(job_id, token, '1 h') FROM hand WHERE n = 1; }
step lock1     { SELECT count(*) FROM (SELECT FROM jobq_internal.lease FOR UPDATE) l; }
step fence1    { SELECT jobq.fence('r', 10); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step extend2
{
	SELECT h.n, s.status
	FROM (SELECT array_agg(job_id ORDER BY n) AS ids, array_agg(token ORDER BY n) AS tokens
				FROM hand) a,
			jobq.extend_many(ids, tokens, '2 h') s
		JOIN hand h USING (job_id)
	ORDER BY 1;
}
step progress2 { SELECT jobq.progress(job_id, token, '20') FROM hand WHERE n = 2; }
step save2     { SAVEPOINT s; }
step lock2     { SELECT count(*) FROM (SELECT FROM jobq_internal.lease FOR UPDATE) l; }
step fail2     { SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token], 'x') s WHERE n = 1; }
step undo2     { ROLLBACK TO s; }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
setup          { SET jobq.debug_point = 'lease-found'; }
step all3
{
	SELECT s.status
	FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens FROM hand) a,
		jobq.complete_many(ids, tokens) s;
}
step one3      { SELECT s.status FROM hand, jobq.complete_many(ARRAY[job_id], ARRAY[token]) s WHERE n = 1; }
step fail3     { SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token], 'x') s WHERE n = 1; }

session s5
step fail5     { SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token], 'x') s WHERE n = 1; }
step jobs5     { SELECT payload, state, attempt FROM jobq.jobs WHERE queue = 'q' ORDER BY job_id; }

session s4
step hold      { SELECT pg_advisory_lock(hashtext('lease-found')) IS NOT NULL AS held; }
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }
step fence4    { SELECT jobq.fence('r', 11); }
step stale4    { SELECT jobq.fence('r', 9); }
step jobs
{
	SELECT payload, state, attempt, progress,
		lease_expires_at > now() + interval '110 min' AS extended
	FROM jobq.jobs WHERE queue = 'q' ORDER BY job_id;
}
step leases    { SELECT count(*) FROM jobq_internal.lease; }
step verify    { SELECT * FROM jobq.verify(); }

# extend() never blocks. It extends the lease even while another transaction has it locked.
permutation begin1 one1 extend2 commit1 jobs verify
permutation begin1 all1 extend2 commit1 extend2 jobs verify
permutation begin1 fail1 extend2 commit1 extend2 jobs verify
permutation begin1 fail1 extend2 rollback1 extend2 jobs verify
permutation begin1 extend1 extend2 commit1 jobs verify
permutation begin1 assert1 extend2 commit1 jobs verify
permutation begin1 progress1 extend2 commit1 jobs verify
permutation begin1 lock1 extend2 jobs commit1 jobs verify
permutation begin1 all1 extend2 jobs rollback1 jobs verify

# A completion that overlaps an uncommitted heartbeat also locks the new tuple, so no other session
# can finish the job.
permutation begin2 extend2 begin1 one1 commit2 fail5 commit1 jobs5 verify
permutation begin2 extend2 begin1 one1 commit2 fail5 rollback1 jobs5 verify

# One transaction extends the lease and then fails a job. Older lease tuples still list the job, but
# do not let another session complete it.
permutation begin2 extend2 save2 fail2 one1 commit2 jobs5 verify
permutation begin2 extend2 save2 fail2 one1 extend2 rollback2 jobs5 verify

# After a lock is rolled back to a savepoint, a third session queues behind the second, and its wait
# is visible to the lock manager.
permutation begin2 progress2 save2 lock2 undo2 all1 one3(all1) commit2 jobs5 verify

# A call that waited for a heartbeat to commit continues with the updated lease tuple.
permutation begin2 extend2 all1 commit2 jobs leases verify
permutation begin2 extend2 one1 commit2 jobs verify
permutation begin2 extend2 fail1 commit2 jobs verify
permutation begin2 extend2 fail1 rollback2 jobs verify
permutation begin2 extend2 assert1 commit2 jobs verify
permutation begin2 progress2 progress1 commit2 jobs verify
permutation begin2 progress2 progress1 rollback2 jobs verify
permutation begin2 progress2 all1 commit2 jobs leases verify
permutation begin2 extend2 progress1 commit2 jobs verify
# A call also follows a lease that was updated between its lookup and its lock.
permutation hold all3 extend2 go jobs leases verify
permutation hold one3 extend2 go jobs verify
permutation hold fail3 extend2 progress2 go jobs verify
permutation hold fail3 all1 go jobs verify

# fence() locks the resource until the end of the transaction.
permutation begin1 fence1 fence4 commit1 verify
permutation begin1 fence1 fence4 rollback1 verify
permutation begin1 fence1 stale4 rollback1 verify
