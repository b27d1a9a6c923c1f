# Creating, altering, purging and dropping queues while other sessions are using them.

setup { DO $$ BEGIN PERFORM jobq.create_queue(n) FROM unnest(ARRAY['a', 'b', 'c']) n; END $$; }
setup { CREATE TABLE ids AS SELECT ord AS n, job_id AS id FROM jobq.enqueue_many('a', '[1, 2, 3]'); }
teardown { CALL clean_up(); DROP TABLE ids; }

session s1
step begin1    { BEGIN; }
step create1   { SELECT jobq.create_queue('new', max_attempts => 1); }
step route1    { SELECT jobq.alter_queue('b', dead_letter_queue => 'c'); }
step enqueue1  { SELECT jobq.enqueue('b') > 0 AS job; }
step take1
{
	WITH d AS (SELECT * FROM jobq.dequeue('a')), t AS (INSERT INTO taken SELECT job_id, token FROM d)
	SELECT payload FROM d;
}
step done1
{
	SELECT status
	FROM jobq.complete_many(ARRAY(SELECT job_id FROM taken), ARRAY(SELECT token FROM taken));
}
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step repeat2   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step create2   { SELECT jobq.create_queue('new', max_attempts => 2); }
step alter2    { SELECT jobq.alter_queue('b', max_attempts => 7); }
step route2    { SELECT jobq.alter_queue('c', dead_letter_queue => 'b'); }
step drop2     { SELECT jobq.drop_queue('b'); }
step dropc2    { SELECT jobq.drop_queue('c'); }
step force2    { SELECT jobq.drop_queue('a', force => true); }
step purge2    { SELECT jobq.purge_queue('a'); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
step queues
{
	SELECT name, max_attempts, dead_letter_queue IS NOT NULL AS routed
	FROM jobq_internal.queue ORDER BY name;
}
step jobs      { SELECT queue, state, payload FROM jobq.jobs ORDER BY 1, 2, 3; }
step verify    { SELECT * FROM jobq.verify(); }

# Of two concurrent create_queue() calls, one creates the queue and the other updates it, even with
# an old snapshot.
permutation begin1 repeat2 create1 create2 commit1 commit2 queues
permutation begin1 repeat2 create1 create2 rollback1 commit2 queues
# alter_queue() preserves changes that were committed after its snapshot.
permutation repeat2 route1 alter2 commit2 queues
# Concurrent calls cannot create a cycle of dead-letter queues.
permutation begin1 route1 route2 commit1 queues
permutation begin1 route1 route2 rollback1 queues
# A queue cannot be dropped while it is being made another queue's dead-letter queue.
permutation begin1 route1 dropc2 commit1 queues
# An uncommitted enqueue does not block a drop, and then fails at commit.
permutation begin1 enqueue1 drop2 commit1 jobs verify
# An uncommitted drop blocks an enqueue's commit, which succeeds if the drop rolls back.
permutation begin1 enqueue1 begin2 drop2 commit1 commit2 jobs verify
permutation begin1 enqueue1 begin2 drop2 commit1 rollback2 jobs verify
permutation begin2 drop2 enqueue1 commit2 jobs verify
# A forced drop waits for locked jobs, and then deletes them.
permutation begin1 take1 force2 commit1 done1 jobs verify
permutation begin1 take1 force2 rollback1 jobs verify
permutation take1 begin1 done1 force2 commit1 jobs verify
permutation take1 begin1 done1 force2 rollback1 jobs verify
# purge_queue() skips jobs that are being dequeued instead of waiting.
permutation begin1 take1 purge2 commit1 jobs verify
permutation begin1 take1 purge2 rollback1 jobs purge2 verify
