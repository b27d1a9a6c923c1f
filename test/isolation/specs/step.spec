# Steps racing with other transactions on the same job.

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
	SELECT payload, attempt, steps FROM d;
}
step long1
{
	WITH d AS (SELECT * FROM jobq.dequeue('q', lease => '1 h', worker => 'a')),
		t AS (INSERT INTO hand (job_id, token) SELECT job_id, token FROM d)
	SELECT payload, attempt, steps FROM d;
}
step begin1    { BEGIN; }
step step1     { SELECT jobq.step(job_id, token, 'paid', '1') FROM hand WHERE n = 1; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step step2     { SELECT jobq.step(job_id, token, 'paid', '2') FROM hand WHERE n = 1; }
step replace2  { SELECT jobq.step(job_id, token, 'paid', '2', 'replace') FROM hand WHERE n = 1; }
step done2     { SELECT jobq.complete(job_id, token) FROM hand WHERE n = 1; }
step extend2   { SELECT jobq.extend(job_id, token, '1 h') FROM hand WHERE n = 1; }

session s3
step ended     { SELECT jobq.test_clock('2 min') > now() AS later; }
step take3     { SELECT payload, attempt, steps FROM jobq.dequeue('q', lease => '1 h'); }
step wait3     { SELECT payload, attempt, steps FROM jobq.dequeue('q', lease => '1 h', wait => '30 s'); }
step steps     { SELECT name, result FROM jobq.steps; }
step verify    { SELECT * FROM jobq.verify(); }

# An expired lease is not reclaimed while a step is uncommitted, so the next attempt receives every
# committed step.
permutation take1 begin1 step1 ended take3 commit1 wait3 verify
permutation take1 begin1 step1 ended take3 rollback1 wait3 verify

# Of two concurrent calls for the same step, the second waits and then sees the first one's result.
permutation long1 begin1 step1 step2 commit1 steps verify
permutation long1 begin1 step1 step2 rollback1 steps verify
permutation long1 begin1 step1 replace2 commit1 steps verify

# An uncommitted step does not block heartbeats, and a concurrent completion leaves no step rows
# behind.
permutation long1 begin1 step1 extend2 done2 commit1 steps verify
permutation long1 begin1 step1 extend2 done2 rollback1 steps verify
