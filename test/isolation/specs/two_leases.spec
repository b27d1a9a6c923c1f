# Two workers complete the same two leases in opposite orders.

setup { SELECT jobq.create_queue('q'); CREATE TABLE hand (n int PRIMARY KEY, job_id bigint, token bigint); }
setup { DO $$ BEGIN PERFORM jobq.enqueue_many('q', '[1, 2, 3, 4]'); END $$; }
setup { INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('q', 2); }
setup { INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('q', 2); }
teardown { SELECT jobq.drop_queue('q', force => true); DROP TABLE hand; }

session s1
step begin1    { BEGIN; }
step all1
{
	SELECT h.n, s.status
	FROM (SELECT array_agg(job_id ORDER BY n) AS ids, array_agg(token ORDER BY n) AS tokens
				FROM hand) a,
			jobq.complete_many(ids, tokens) s
		JOIN hand h USING (job_id)
	ORDER BY 1;
}
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step all2
{
	SELECT h.n, s.status
	FROM (SELECT array_agg(job_id ORDER BY n DESC) AS ids, array_agg(token ORDER BY n DESC) AS tokens
				FROM hand) a,
			jobq.complete_many(ids, tokens) s
		JOIN hand h USING (job_id)
	ORDER BY 1;
}
step one2
{
	SELECT h.n, s.status
	FROM (SELECT array_agg(job_id ORDER BY n DESC) AS ids, array_agg(token ORDER BY n DESC) AS tokens
				FROM hand WHERE n IN (1, 4)) a,
			jobq.fail_many(ids, tokens, 'x', '1 h') s
		JOIN hand h USING (job_id)
	ORDER BY 1;
}

session s3
setup          { SET jobq.debug_point = 'lease-found'; }
step all3
{
	SELECT h.n, s.status
	FROM (SELECT array_agg(job_id ORDER BY n DESC) AS ids, array_agg(token ORDER BY n DESC) AS tokens
				FROM hand) a,
			jobq.complete_many(ids, tokens) s
		JOIN hand h USING (job_id)
	ORDER BY 1;
}

session s4
step hold      { SELECT pg_advisory_lock(hashtext('lease-found')) IS NOT NULL AS held; }
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }
step jobs      { SELECT payload, state FROM jobq.jobs WHERE queue = 'q' ORDER BY job_id; }
step verify    { SELECT * FROM jobq.verify(); }

# There is no deadlock. The second call waits, and then sees the first one's outcome.
permutation begin1 all1 all2 commit1 jobs verify
permutation begin1 all1 all2 rollback1 jobs verify
permutation begin1 all1 one2 commit1 jobs verify
permutation hold all3 all1 go jobs verify
permutation hold all3 begin1 all1 go commit1 jobs verify
