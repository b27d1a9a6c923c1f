# A lease expires while its worker is in the middle of a call or transaction.

setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '0');
	CREATE TABLE hand (n serial, job_id bigint, token bigint);
}
setup { DO $$ BEGIN PERFORM jobq.enqueue('q', '1'); END $$; }
teardown { SELECT jobq.test_clock('0'); SELECT jobq.drop_queue('q', force => true); DROP TABLE hand; }

session s1
step take1
{
	WITH d AS (SELECT * FROM jobq.dequeue('q', lease => '1 min', worker => 'a')),
		t AS (INSERT INTO hand (job_id, token) SELECT job_id, token FROM d)
	SELECT payload, attempt FROM d;
}
step begin1    { BEGIN; }
step assert1   { SELECT jobq.assert_lease(job_id, token) FROM hand WHERE n = 1; }
step late1     { SELECT jobq.complete(job_id, token) FROM hand WHERE n = 1; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }
step lock1     { SELECT count(*) FROM (SELECT FROM jobq_internal.lease FOR UPDATE) l; }

session s2
setup          { SET jobq.debug_point = 'lease-found'; }
step done2     { SELECT s.status FROM hand, jobq.complete_many(ARRAY[job_id], ARRAY[token]) s WHERE n = 1; }
step fail2     { SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token], 'late') s WHERE n = 1; }
step release2  { SELECT s.status FROM hand, jobq.release_many(ARRAY[job_id], ARRAY[token]) s WHERE n = 1; }

session s3
step hold      { SELECT pg_advisory_lock(hashtext('lease-found')) IS NOT NULL AS held; }
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }
# Advance the clock past the lease's expiry.
step ended     { SELECT jobq.test_clock('2 min') > now() AS later; }
# Wait for the expired lease to be reclaimed.
step put_back  { CALL becomes_true($$SELECT EXISTS (SELECT FROM jobq.jobs WHERE queue = 'q' AND state = 'ready')$$); }
step take3
{
	WITH d AS (SELECT * FROM jobq.dequeue('q', lease => '1 h', worker => 'b')),
		t AS (INSERT INTO hand (job_id, token) SELECT job_id, token FROM d)
	SELECT payload, attempt FROM d;
}
step wait3
{
	WITH d AS (SELECT * FROM jobq.dequeue('q', lease => '1 h', worker => 'b', wait => '30 s')),
		t AS (INSERT INTO hand (job_id, token) SELECT job_id, token FROM d)
	SELECT payload, attempt FROM d;
}
step extend3   { SELECT jobq.extend(job_id, token, '1 h') FROM hand WHERE n = 1; }
# Let a second job's lease expire later, to show that reclaiming has passed the first job's old
# expiry time.
step enqueue3  { SELECT jobq.enqueue('q', '2') > 0 AS job; }
step short3    { SELECT payload FROM jobq.dequeue('q', lease => '1 ms'); }
step done3     { SELECT jobq.complete(job_id, token) FROM hand WHERE n = 2; }
step jobs
{
	SELECT payload, state, attempt, worker, last_error, failures -> 1 AS second_failure
	FROM jobq.jobs j, LATERAL (SELECT failures FROM jobq.job(j.job_id)) f WHERE queue = 'q';
}
step counts
{
	SELECT ready, active, completed_total, failed_total, expired_leases_total
	FROM jobq.queues WHERE queue = 'q';
}
step verify    { SELECT * FROM jobq.verify(); }

# If the lease is reclaimed between a call's lookup and its lock, the call does not affect the new
# worker's lease.
permutation take1 hold done2 ended put_back go jobs counts verify
permutation take1 hold done2 ended wait3 go jobs counts done3 verify
permutation take1 hold fail2 ended wait3 go jobs counts done3 verify
permutation take1 hold release2 ended wait3 go jobs counts done3 verify

# After assert_lease(), an expired lease is not reclaimed until the transaction ends.
permutation take1 begin1 assert1 ended take3 late1 commit1 jobs counts verify
permutation take1 begin1 assert1 ended take3 rollback1 wait3 jobs counts verify
# A completion that is uncommitted when the lease expires still counts.
permutation take1 begin1 late1 ended take3 commit1 jobs counts verify
# If the completion rolls back, the expired lease is reclaimed.
permutation take1 begin1 late1 ended take3 rollback1 wait3 jobs counts verify

# A lease that is extended while locked does not expire at its old time, even after the lock is
# released.
permutation take1 begin1 late1 extend3 ended rollback1 enqueue3 short3 put_back jobs counts verify
permutation take1 begin1 lock1 extend3 ended commit1 enqueue3 short3 put_back late1 jobs counts verify
