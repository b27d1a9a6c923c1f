# Manually locked or deleted rows: unaffected work continues, and nothing hangs.

setup { SELECT jobq.create_queue('q'); CREATE TABLE hand (n int, job_id bigint, token bigint); }
setup { DO $$ BEGIN PERFORM jobq.enqueue_many('q', '[1, 2, 3]'); END $$; }
teardown { SELECT jobq.drop_queue('q', force => true); DROP TABLE hand; }

session s1
step begin1    { BEGIN; }
step ticket1   { SELECT count(*) FROM (SELECT 1 FROM jobq_internal.ready ORDER BY seq LIMIT 2 FOR UPDATE) r; }
step share1    { SELECT count(*) FROM (SELECT 1 FROM jobq_internal.ready ORDER BY seq LIMIT 2 FOR KEY SHARE) r; }
step job1      { SELECT count(*) FROM (SELECT 1 FROM jobq_internal.job ORDER BY id LIMIT 1 FOR UPDATE) j; }
step lease1    { SELECT count(*) FROM (SELECT 1 FROM jobq_internal.lease FOR UPDATE) l; }
step delete1   { DELETE FROM jobq_internal.job WHERE payload = '1'; }
step erase1
{
	WITH j AS (DELETE FROM jobq_internal.job WHERE payload = '1' RETURNING id)
	DELETE FROM jobq_internal.ready WHERE seq IN (SELECT id FROM j);
}
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step take2
{
	WITH d AS (SELECT * FROM jobq.dequeue('q', 2)),
		t AS (INSERT INTO hand SELECT payload::int, job_id, token FROM d)
	SELECT payload FROM d;
}
step take1
{
	WITH d AS (SELECT * FROM jobq.dequeue('q', 1)),
		t AS (INSERT INTO hand SELECT payload::int, job_id, token FROM d)
	SELECT payload FROM d;
}
step extend2   { SELECT h.n, s.status FROM hand h, jobq.extend_many(ARRAY[job_id], ARRAY[token]) s ORDER BY 1; }
step done2
{
	SELECT h.n, s.status
	FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens FROM hand) a,
			jobq.complete_many(ids, tokens) s
		JOIN hand h USING (job_id)
	ORDER BY 1;
}
step fail2
{
	SELECT h.n, s.status
	FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens FROM hand) a,
			jobq.fail_many(ids, tokens, 'x', '1 h') s
		JOIN hand h USING (job_id)
	ORDER BY 1;
}
step enqueue2  { SELECT jobq.enqueue('q', '4') > 0 AS job; }

session s3
step purge3    { SELECT jobq.purge_queue('q'); }
step jobs      { SELECT payload, state FROM jobq.jobs WHERE queue = 'q' ORDER BY job_id; }
step verify    { SELECT * FROM jobq.verify(); }
# Skip the counter check, because counters only reflect a manual DELETE after a recount.
step tables    { SELECT * FROM jobq.verify() WHERE rule <> 'counters'; }

# dequeue() and purge_queue() skip locked tickets without blocking. A later rescan finds those
# tickets again.
permutation begin1 ticket1 take2 enqueue2 take2 rollback1 jobs verify
permutation begin1 share1 take2 enqueue2 rollback1 jobs verify
permutation begin1 ticket1 purge3 commit1 take2 verify

# A locked lease blocks completions, but not heartbeats or dequeues.
permutation take2 begin1 lease1 extend2 take1 commit1 done2 verify
permutation take2 begin1 lease1 done2 commit1 jobs verify

# A job whose row is locked can be dequeued and extended, but completing it waits for the lock.
permutation begin1 job1 take2 rollback1 done2 verify
permutation take2 begin1 job1 done2 rollback1 jobs verify
permutation take2 begin1 job1 extend2 commit1 fail2 jobs verify

# If an active job's row is deleted, its worker gets "lost", and the other jobs in the lease are
# unaffected.
permutation take2 delete1 extend2 done2 jobs tables
permutation take2 begin1 delete1 extend2 done2 commit1 jobs tables
permutation take2 begin1 delete1 fail2 rollback1 jobs tables
# Deleting a waiting job together with its ticket removes it cleanly.
permutation begin1 erase1 take1 commit1 take2 tables
