# replace and cancel racing with each way that an attempt can finish. The old content never runs
# again, and the new content is not left pending. Two jobs share the lease.

setup { DO $$ BEGIN PERFORM jobq.create_queue('q', lease => '1 h'); END $$; }
setup
{
	DO $$ BEGIN
		PERFORM jobq.enqueue_many('q', '["old", "other"]', unique_keys => ARRAY['k', NULL]);
	END $$;
}
setup { CREATE TABLE hand AS SELECT job_id, token, payload = '"old"' AS old FROM jobq.dequeue('q', 2, worker => 'w'); }
teardown { SELECT jobq.drop_queue('q', force => true); DROP TABLE hand; }

session worker
step begin1    { BEGIN; }
step log       { SELECT jobq.log(job_id, token, '[1]') FROM hand WHERE old; }
step complete  { SELECT jobq.complete(job_id, token) FROM hand WHERE old; }
step fail      { SELECT jobq.fail(job_id, token, 'broken', '0') FROM hand WHERE old; }
step die       { SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM hand WHERE old; }
step other     { SELECT jobq.fail(job_id, token) FROM hand WHERE NOT old; }
step extend    { SELECT jobq.extend(job_id, token) FROM hand WHERE old; }
step store     { SELECT jobq.step(job_id, token, 'a') FROM hand WHERE old; }
step suspend   { SELECT s.status FROM hand, jobq.suspend(job_id, token, 'go') s WHERE old; }
step again     { SELECT s.status FROM jobq.dequeue('q', wait => '1 min') d, jobq.suspend(d.job_id, d.token, 'go') s; }
step redrive   { SELECT jobq.redrive('q'); }
step checked
{
	SELECT pg_advisory_xact_lock(hashtext('holder-active')), jobq.redrive(queue, ARRAY[j.job_id])
	FROM hand, jobq.job(hand.job_id) j WHERE old AND NOT outdated;
}
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session producer
setup          { SET jobq.debug_point = 'holder-active'; }
step begin2    { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step replace
{
	SELECT jobq.enqueue('q', '"new"', unique_key => 'k', on_conflict => 'replace') = job_id AS same
	FROM hand WHERE old;
}
step put       { SELECT jobq.enqueue('q', '"new"', unique_key => 'k') = job_id AS same FROM hand WHERE old; }
step cancel    { SELECT jobq.cancel(job_id) FROM hand WHERE old; }
step find      { SELECT jobq.find_job('q', 'k') = job_id AS old FROM hand WHERE old; }
step withdraw
{
	SELECT jobq.enqueue('q', '"new"', unique_key => 'k', on_conflict => 'replace') > 0 AS put,
		jobq.cancel(jobq.find_job('q', 'k'));
}
step cancel_other { SELECT jobq.cancel(job_id) FROM hand WHERE NOT old; }
step signal    { SELECT jobq.signal(job_id, 'go') FROM hand WHERE old; }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session third
step replace3  { SELECT jobq.enqueue('q', '"newer"', unique_key => 'k', on_conflict => 'replace') > 0 AS put; }
step expire    { SELECT jobq.end_leases('w'); }
step hold      { SELECT pg_advisory_lock(hashtext('holder-active')); }
step go        { SELECT pg_advisory_unlock_all(); }

session check
step result
{
	SELECT payload, state, outdated, last_error
		FROM jobq.jobs WHERE queue = 'q' AND unique_key = 'k' ORDER BY job_id;
	SELECT * FROM jobq.verify();
}

# The producer locks the job before the worker finishes it.
permutation begin2 replace complete commit2 result
permutation begin2 replace fail commit2 result
permutation begin2 replace fail rollback2 result
permutation begin2 replace die commit2 result
permutation begin2 cancel fail commit2 result
permutation begin2 replace replace3 commit2 result
# The worker finishes the job first, but has not committed.
permutation begin1 complete replace commit1 result
permutation begin1 fail replace commit1 result
permutation begin1 fail replace rollback1 result
permutation begin1 die replace commit1 result
permutation begin1 die put commit1 result
permutation begin1 die put rollback1 result
permutation begin1 die cancel commit1 result
# The worker fails the job just after the producer has seen it as active.
permutation hold replace fail go result
permutation hold replace die go result
# A worker that has locked its job can finish it while the producer is waiting.
permutation begin1 log replace fail commit1 result
permutation begin1 log cancel fail commit1 result
# The producer neither blocks nor is blocked by heartbeats or the other job in the lease.
permutation begin2 replace other extend commit2 extend result
permutation begin2 cancel other commit2 extend result
permutation begin1 other replace cancel commit1 result
# The outgoing job finishes while the key's new owner is being enqueued or replaced.
permutation cancel begin2 put fail commit2 result
permutation cancel begin1 fail put commit1 result
permutation replace3 begin2 replace complete commit2 result
permutation replace3 begin1 complete replace commit1 result
# Redriving the key's dead job races with replacing or cancelling it.
permutation die begin1 redrive replace commit1 result
permutation die begin1 redrive cancel commit1 result
permutation die begin2 replace redrive commit2 redrive result
# redrive() skips a job that became outdated after the calling statement checked it.
permutation die hold checked cancel go result
permutation die hold checked go result
# find_job() sees changes made by its own statement, and commits made after its snapshot.
permutation withdraw result
permutation begin2 find replace3 find commit2 result
# end_leases() skips the job that the producer has locked, and a later call reclaims it.
permutation begin2 replace expire expire result commit2 expire result
permutation begin2 replace expire other rollback2 complete result
permutation begin2 cancel_other expire result complete commit2 expire result
# The producer also sends a signal. To avoid a deadlock, a worker that has saved a step does not
# wait for it, and gets the signal on replay.
permutation begin2 replace suspend signal commit2 result
permutation begin2 signal begin1 store replace suspend commit1 commit2 result
permutation begin2 signal begin1 store suspend commit1 commit2 again result
