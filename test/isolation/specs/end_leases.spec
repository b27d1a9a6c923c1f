# end_leases() racing with a completion by a worker that is actually still alive.

setup { SELECT jobq.create_queue('q', lease => '2 h'); CREATE TABLE hand (job int, job_id bigint, token bigint); }
setup { DO $$ BEGIN PERFORM jobq.enqueue_many('q', '[1, 2]'); END $$; }
teardown { SELECT jobq.drop_queue('q', force => true); DROP TABLE hand; }

session s1
step take1
{
	WITH d AS (SELECT * FROM jobq.dequeue('q', 2, worker => 'a')),
		t AS (INSERT INTO hand SELECT payload::int, job_id, token FROM d)
	SELECT payload FROM d;
}
step begin1    { BEGIN; }
step done1     { SELECT s.status FROM hand, jobq.complete_many(ARRAY[job_id], ARRAY[token]) s WHERE job = 1; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step end2      { SELECT jobq.end_leases('a'); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }
step result    { SELECT payload, state, attempt, last_error FROM jobq.jobs ORDER BY job_id; }
step verify    { SELECT * FROM jobq.verify(); }

# end_leases() skips the job that the worker is completing, and reclaims the other one.
permutation take1 begin1 done1 end2 commit1 end2 result verify
permutation take1 begin1 done1 end2 rollback1 end2 result verify
# The completion waits for end_leases(), and succeeds even if the job was requeued.
permutation take1 begin2 end2 done1 commit2 result verify
permutation take1 begin2 end2 done1 rollback2 result verify
