# Single jobs cancelled, moved, deleted and redriven by one session while another has locked them.

setup { SELECT jobq.create_queue('q', max_attempts => 1); }
setup { CREATE TABLE ids AS SELECT ord AS n, job_id AS id FROM jobq.enqueue_many('q', '[1, 2, 3]'); }
teardown { CALL clean_up(); DROP TABLE ids; }

session s1
step begin1      { BEGIN; }
step take1
{
	WITH d AS (SELECT * FROM jobq.dequeue('q')), t AS (INSERT INTO taken SELECT job_id, token FROM d)
	SELECT payload FROM d;
}
step takeall1
{
	WITH d AS (SELECT * FROM jobq.dequeue('q', 3)),
		t AS (INSERT INTO taken SELECT job_id, token FROM d)
	SELECT payload FROM d;
}
step done1       { SELECT jobq.complete(job_id, token) FROM taken; }
step fail1       { SELECT jobq.fail(job_id, token) FROM taken ORDER BY job_id; }
step release1    { SELECT jobq.release(job_id, token) FROM taken; }
step extend1     { SELECT jobq.extend(job_id, token) FROM taken; }
step cancel1     { SELECT jobq.cancel(id) FROM ids WHERE n = 1; }
step move1       { SELECT jobq.alter_job(id, priority => 5) FROM ids WHERE n = 1; }
step alter1      { SELECT jobq.alter_job(id, '"by s1"') FROM ids WHERE n = 1; }
step redrive1    { SELECT jobq.redrive('q', max_jobs => 2); }
step commit1     { COMMIT; }
step rollback1   { ROLLBACK; }

session s2
step begin2      { BEGIN; }
step cancel2     { SELECT jobq.cancel(id) FROM ids WHERE n = 1; }
step move2       { SELECT jobq.alter_job(id, run_at => now() + interval '1 h', priority => 7) FROM ids WHERE n = 1; }
step alter2      { SELECT jobq.alter_job(id, '"by s2"') FROM ids WHERE n = 1; }
step delete2     { SELECT string_agg(status, ' ') FROM jobq.delete_jobs(ARRAY(SELECT id FROM ids ORDER BY id)); }
step now2        { SELECT string_agg(status, ' ') FROM jobq.run_now(ARRAY(SELECT id FROM ids ORDER BY id)); }
step redrive2    { SELECT jobq.redrive('q'); }
step take2       { SELECT payload FROM jobq.dequeue('q', 10); }
step commit2     { COMMIT; }

session s3
step jobs        { SELECT payload, state, priority FROM jobq.jobs ORDER BY job_id; }
step verify      { SELECT * FROM jobq.verify(); }

# cancel waits for who is taking the job, and its answer holds.
permutation begin1 take1 cancel2 commit1 jobs verify
permutation begin1 take1 cancel2 rollback1 jobs take2 verify
# ... for who is finishing it
permutation take1 begin1 done1 cancel2 commit1 jobs verify
permutation take1 begin1 done1 cancel2 rollback1 extend1 verify
# ... for who is releasing it
permutation take1 begin1 release1 cancel2 commit1 jobs verify
# ... and for another cancel
permutation begin1 cancel1 cancel2 commit1 jobs verify
permutation begin1 cancel1 cancel2 rollback1 jobs verify
# It holds up no heartbeat.
permutation take1 begin2 cancel2 extend1 commit2 extend1 verify
# A job that another cancel took is passed over by a taker.
permutation begin1 cancel1 take2 commit1 jobs verify

# alter_job waits, too.
permutation begin1 take1 move2 rollback1 jobs verify
permutation begin1 move1 move2 commit1 jobs verify
permutation begin1 move1 cancel2 commit1 jobs verify
# A waiting job that was moved is found where it is now.
permutation move2 begin1 move1 take2 commit1 now2 take2 verify

# It refuses a job that was taken.
permutation begin1 take1 alter2 commit1 jobs verify
permutation begin1 take1 alter2 rollback1 take2 verify
permutation begin1 alter1 alter2 commit1 jobs verify
# A taker passes over the job until the commit. Then the job has its old place again.
permutation begin1 alter1 take2 commit1 take2 verify
permutation begin1 alter1 rollback1 take2 verify
# A dead letter that is redriven meanwhile is corrected as a job. One that is corrected is not redriven.
permutation takeall1 fail1 begin1 redrive1 alter2 commit1 jobs verify
permutation takeall1 fail1 begin1 alter1 redrive2 commit1 jobs verify

# delete_jobs waits and leaves what was taken.
permutation begin1 take1 delete2 commit1 jobs verify
permutation begin1 take1 delete2 rollback1 jobs verify

# Two that redrive the same dead letters share them.
permutation takeall1 fail1 begin1 redrive1 redrive2 commit1 jobs verify
permutation takeall1 fail1 begin1 redrive1 redrive2 rollback1 jobs redrive2 verify
# A dead letter deleted while it is redriven: whichever it is then, it goes.
permutation takeall1 fail1 begin1 redrive1 delete2 commit1 jobs verify
permutation takeall1 fail1 begin1 redrive1 delete2 rollback1 jobs verify
permutation takeall1 fail1 begin1 redrive1 cancel2 commit1 jobs verify
