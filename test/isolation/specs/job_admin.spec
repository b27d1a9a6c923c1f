# Cancelling, altering, deleting and redriving jobs that another session has locked.

setup { DO $$ BEGIN PERFORM jobq.create_queue('q', max_attempts => 1); END $$; }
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

# cancel() waits for a concurrent dequeue, so its result is accurate.
permutation begin1 take1 cancel2 commit1 jobs verify
permutation begin1 take1 cancel2 rollback1 jobs take2 verify
# cancel() waits for a concurrent completion.
permutation take1 begin1 done1 cancel2 commit1 jobs verify
permutation take1 begin1 done1 cancel2 rollback1 extend1 verify
# cancel() waits for a concurrent release.
permutation take1 begin1 release1 cancel2 commit1 jobs verify
# cancel() waits for a concurrent cancel().
permutation begin1 cancel1 cancel2 commit1 jobs verify
permutation begin1 cancel1 cancel2 rollback1 jobs verify
# An uncommitted cancel() does not block heartbeats.
permutation take1 begin2 cancel2 extend1 commit2 extend1 verify
# dequeue() skips a job that is being cancelled.
permutation begin1 cancel1 take2 commit1 jobs verify

# alter_job() waits for a concurrent dequeue or alter_job().
permutation begin1 take1 move2 rollback1 jobs verify
permutation begin1 move1 move2 commit1 jobs verify
permutation begin1 move1 cancel2 commit1 jobs verify
# run_now() finds a job whose ticket alter_job() has replaced.
permutation move2 begin1 move1 take2 commit1 now2 take2 verify

# alter_job() rejects a job that was dequeued while it waited.
permutation begin1 take1 alter2 commit1 jobs verify
permutation begin1 take1 alter2 rollback1 take2 verify
permutation begin1 alter1 alter2 commit1 jobs verify
# dequeue() skips a job that is being altered. Afterward, the job is back in its old position.
permutation begin1 alter1 take2 commit1 take2 verify
permutation begin1 alter1 rollback1 take2 verify
# alter_job() follows a job that is being redriven, whereas redrive() skips a job that is being
# altered.
permutation takeall1 fail1 begin1 redrive1 alter2 commit1 jobs verify
permutation takeall1 fail1 begin1 alter1 redrive2 commit1 jobs verify

# delete_jobs() waits for a concurrent dequeue, and skips the job if it has become active.
permutation begin1 take1 delete2 commit1 jobs verify
permutation begin1 take1 delete2 rollback1 jobs verify

# Concurrent redrive() calls split the dead jobs between them.
permutation takeall1 fail1 begin1 redrive1 redrive2 commit1 jobs verify
permutation takeall1 fail1 begin1 redrive1 redrive2 rollback1 jobs redrive2 verify
# A job is deleted or cancelled regardless of a concurrent redrive.
permutation takeall1 fail1 begin1 redrive1 delete2 commit1 jobs verify
permutation takeall1 fail1 begin1 redrive1 delete2 rollback1 jobs verify
permutation takeall1 fail1 begin1 redrive1 cancel2 commit1 jobs verify
