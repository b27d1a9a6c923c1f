# Enqueuing and completing jobs at higher isolation levels, and during changes to the queue.

setup
{
	SELECT jobq.create_queue('q'), jobq.create_queue('r');
	CREATE TABLE hand (job_id bigint, token bigint);
	CREATE SEQUENCE the_job MINVALUE 0;
	CREATE SEQUENCE the_token MINVALUE 0;
}
setup { DO $$ BEGIN PERFORM jobq.enqueue('q', '1'); END $$; }
teardown
{
	SELECT jobq.drop_queue(name, force => true) FROM jobq_internal.queue ORDER BY name;
	DROP TABLE hand;
	DROP SEQUENCE the_job, the_token;
}

session s1
step begin1    { BEGIN; }
step repeat1   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step serial1   { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1 AS snapshot; }
step enqueue1  { SELECT jobq.enqueue('r', '2') > 0 AS job; }
step many1     { SELECT ord, status FROM jobq.enqueue_many('r', '[3, 4]'); }
step done1     { SELECT jobq.complete(job_id, token) FROM hand; }
step told1
{
	SELECT s.status
	FROM the_job j, the_token t, jobq.complete_many(ARRAY[j.last_value], ARRAY[t.last_value]) s;
}
step take1
{
	WITH d AS (SELECT * FROM jobq.dequeue('q')), t AS (INSERT INTO hand SELECT job_id, token FROM d)
	SELECT payload FROM d;
}
step commit1   { COMMIT; }

session s2
step begin2    { BEGIN; }
step take2
{
	WITH d AS (SELECT * FROM jobq.dequeue('q')), t AS (INSERT INTO hand SELECT job_id, token FROM d)
	SELECT payload FROM d;
}
step taker2    { SELECT payload FROM jobq.dequeue('r', 10); }
step tell2     { SELECT setval('the_job', job_id) > 0 AND setval('the_token', token) > 0 AS told FROM hand; }
step enqueue2  { SELECT jobq.enqueue('r', '5') > 0 AS job; }
step done2     { SELECT jobq.complete(job_id, token) FROM hand; }
step drop2     { SELECT jobq.drop_queue('r'); }
step force2    { SELECT jobq.drop_queue('r', force => true); }
step again2    { SELECT jobq.create_queue('r'); }
step pause2    { SELECT jobq.pause_queue('q'); }
step resume2   { SELECT jobq.resume_queue('q'); }
step alter2    { SELECT jobq.alter_queue('r', max_attempts => 7, max_payload_bytes => 10); }
step rename2   { SELECT jobq.rename_queue('r', 'renamed'); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
step jobs      { SELECT queue, payload, state, max_attempts FROM jobq.jobs ORDER BY job_id; }
step verify    { SELECT * FROM jobq.verify(); }

# Enqueues and completions cause no serialization failures under REPEATABLE READ or SERIALIZABLE.
permutation repeat1 enqueue2 enqueue1 many1 taker2 commit1 taker2 verify
permutation serial1 enqueue2 enqueue1 taker2 commit1 taker2 verify
permutation take1 repeat1 enqueue2 done1 commit1 jobs verify
permutation take1 serial1 enqueue2 taker2 done1 commit1 jobs verify
# A job that was dequeued after the snapshot can still be completed. The token is passed in a
# sequence, which ignores snapshots.
permutation repeat1 take2 tell2 told1 commit1 jobs verify
permutation repeat1 take2 tell2 done2 told1 commit1 jobs verify

# A pause applies to all sessions as soon as it commits, and not before.
permutation begin2 pause2 take1 commit2 jobs verify
permutation pause2 take1 resume2 take1 verify
permutation begin2 pause2 rollback2 take1 verify
# An active job can be completed while its queue is paused.
permutation take1 pause2 done1 jobs verify
permutation begin1 take1 pause2 commit1 done1 jobs verify

# New settings and queue names apply to all sessions as soon as they commit.
permutation enqueue1 alter2 enqueue1 many1 jobs verify
permutation begin2 alter2 enqueue1 commit2 many1 jobs verify
permutation begin1 enqueue1 alter2 enqueue1 commit1 jobs verify
permutation enqueue1 rename2 enqueue1 jobs verify

# If its queue is dropped, an enqueue fails at commit, even if the name has been reused.
permutation begin1 enqueue1 drop2 commit1 jobs verify
permutation begin1 enqueue1 force2 again2 commit1 taker2 verify
permutation begin1 enqueue1 begin2 force2 commit1 commit2 jobs verify
permutation begin1 enqueue1 begin2 force2 commit1 rollback2 taker2 verify
