# Jobs claimed under one lease are finished separately by concurrent sessions.

setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h', keep_completed => '1 h');
	CREATE TABLE hand (n int PRIMARY KEY, job_id bigint, token bigint);
}
setup { DO $$ BEGIN PERFORM jobq.enqueue_many('q', '[1, 2, 3, 4]'); END $$; }
setup { INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('q', 4) WHERE true; }
setup
{
	CREATE FUNCTION done(lo int, hi int) RETURNS TABLE (n int, status text) LANGUAGE sql AS $$
		SELECT h.n, s.status
		FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens
					FROM hand WHERE n BETWEEN lo AND hi) a,
				jobq.complete_many(ids, tokens) s
			JOIN hand h USING (job_id)
		ORDER BY 1 $$;
	CREATE FUNCTION failed(lo int, hi int) RETURNS TABLE (n int, status text) LANGUAGE sql AS $$
		SELECT h.n, s.status
		FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens
					FROM hand WHERE n BETWEEN lo AND hi) a,
				jobq.fail_many(ids, tokens, 'x') s
			JOIN hand h USING (job_id)
		ORDER BY 1 $$;
	CREATE FUNCTION released(lo int, hi int) RETURNS TABLE (n int, status text) LANGUAGE sql AS $$
		SELECT h.n, s.status
		FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens
					FROM hand WHERE n BETWEEN lo AND hi) a,
				jobq.release_many(ids, tokens, '1 h') s
			JOIN hand h USING (job_id)
		ORDER BY 1 $$;
}
teardown
{
	SELECT jobq.drop_queue('q', force => true);
	DROP FUNCTION done(int, int), failed(int, int), released(int, int);
	DROP TABLE hand;
}

session s1
step begin1    { BEGIN; }
step repeat1   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step one1      { SELECT * FROM done(1, 1); }
step two1      { SELECT * FROM done(1, 2); }
step three1    { SELECT * FROM done(1, 3); }
step all1      { SELECT * FROM done(1, 4); }
step fail1     { SELECT * FROM failed(1, 1); }
step release1  { SELECT * FROM released(1, 1); }
step failall1  { SELECT * FROM failed(1, 4); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step one2      { SELECT * FROM done(1, 1); }
step two2      { SELECT * FROM done(2, 2); }
step last2     { SELECT * FROM done(3, 4); }
step all2      { SELECT * FROM done(1, 4); }
step fail2     { SELECT * FROM failed(1, 1); }
step faillast2 { SELECT * FROM failed(4, 4); }
step release2  { SELECT * FROM released(4, 4); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
setup          { SET jobq.debug_point = 'lease-found'; }
step last3     { SELECT * FROM done(3, 4); }
step faillast3 { SELECT * FROM failed(4, 4); }
step all3      { SELECT * FROM done(1, 4); }

session s4
setup          { SET jobq.debug_point = 'finish-leased'; }
step last4     { SELECT * FROM done(3, 4); }
step faillast4 { SELECT * FROM failed(4, 4); }

session s5
step hold
{
	SELECT pg_advisory_lock(hashtext('lease-found')) IS NOT NULL AS held,
		pg_advisory_lock(hashtext('finish-leased')) IS NOT NULL AS held;
}
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }
step jobs      { SELECT payload, state, attempt FROM jobq.jobs WHERE queue = 'q' ORDER BY job_id; }
step leases    { SELECT count(*) FROM jobq_internal.lease; }
step counts
{
	SELECT ready, delayed, active, dead, completed_total, failed_total
	FROM jobq.queues WHERE queue = 'q';
}
step verify    { SELECT * FROM jobq.verify(); }

# Different jobs in a lease can be completed concurrently, without blocking or lost updates.
permutation begin1 two1 begin2 last2 commit2 commit1 jobs counts verify
permutation begin1 two1 begin2 last2 rollback2 commit1 last2 jobs leases counts verify
permutation begin1 one1 begin2 two2 commit1 commit2 jobs leases verify
# Finishing the last job deletes the lease, unless another transaction is using it.
permutation two1 last2 jobs leases verify
permutation begin1 two1 last2 commit1 jobs counts verify
permutation begin1 three1 begin2 faillast2 commit1 commit2 jobs leases counts verify

# Completing one job while another is failed or released only blocks if both calls include the same
# job.
permutation begin1 two1 faillast2 commit1 jobs counts verify
permutation begin1 two1 faillast2 rollback1 all1 jobs counts verify
permutation begin1 two1 release2 commit1 jobs counts verify
permutation begin2 faillast2 two1 commit2 jobs counts verify
permutation begin2 release2 all1 commit2 jobs counts verify
permutation begin1 release1 all2 commit1 jobs counts verify
permutation begin2 faillast2 all1 rollback2 jobs leases counts verify
# Repeat the race with one call paused partway through.
permutation hold faillast4 two1 go jobs counts verify
permutation hold last4 fail1 go jobs counts verify
permutation hold faillast3 two1 go jobs counts verify
permutation hold last3 fail1 go jobs counts verify
permutation hold all3 fail1 go jobs counts verify
permutation hold all3 two1 go jobs leases counts verify

# When two sessions use the same token, each job finishes only once.
permutation begin1 all1 all2 commit1 jobs counts verify
permutation begin1 all1 all2 rollback1 jobs counts verify
permutation begin1 one1 one2 commit1 jobs counts verify
permutation begin1 fail1 fail2 commit1 jobs counts verify
permutation begin1 fail1 fail2 rollback1 jobs counts verify
permutation begin1 fail1 one2 commit1 jobs counts verify
permutation begin1 one1 fail2 commit1 jobs counts verify
permutation begin1 failall1 all2 commit1 jobs leases counts verify
permutation hold all3 all1 go jobs counts verify

# A job that finished after a REPEATABLE READ snapshot is not finished again.
permutation repeat1 last2 all1 commit1 jobs leases counts verify
permutation repeat1 faillast2 all1 commit1 jobs counts verify
permutation repeat1 all2 fail1 commit1 jobs counts verify
permutation repeat1 two1 fail2 commit1 jobs counts verify
