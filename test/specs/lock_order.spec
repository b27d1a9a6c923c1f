# Transactions with several calls for one job do not deadlock: see src/jobs/locks.md.

setup
{
	SELECT jobq.create_queue('q', lease => '1 h', backoff => 'fixed', backoff_base => '1 h');
	CREATE TABLE hand (job_id bigint, token bigint);
}
teardown { SELECT count(jobq.drop_queue(name, force => true)) FROM jobq.queue WHERE name = 'q'; DROP TABLE hand; }

session worker
step plain     { SELECT jobq.enqueue('q', '1') > 0 AS put; }
step keyed     { SELECT jobq.enqueue('q', '1', unique_key => 'k') > 0 AS put; }
step grouped   { SELECT jobq.enqueue('q', '1', group_key => 'g') > 0 AS put; }
step take      { INSERT INTO hand SELECT min(job_id), min(token) FROM jobq.dequeue('q', 2); }
step begin1    { BEGIN; }
step step1     { SELECT jobq.step(job_id, token, 'a') FROM hand; }
step assert1   { SELECT jobq.assert_lease(job_id, token) FROM hand; }
step extend1   { SELECT jobq.extend(job_id, token, '1 s') FROM hand; }
step progress1 { SELECT jobq.progress(job_id, token, '10') FROM hand; }
step timeout1  { SELECT s.status FROM hand, jobq.suspend(job_id, token, 'go', '0') s; }
step replace1  { SELECT jobq.enqueue('q', '2', unique_key => 'k', on_conflict => 'replace') > 0 AS put; }
step complete1 { SELECT jobq.complete(job_id, token) FROM hand; }
step fail1     { SELECT jobq.fail(job_id, token) FROM hand; }
step commit1   { COMMIT; }

session other
step begin2    { BEGIN; }
step step2     { DO $$ BEGIN PERFORM jobq.step(job_id, token, 'b') FROM hand; EXCEPTION WHEN SQLSTATE 'JQ001' THEN RAISE NOTICE 'lost'; END $$; }
step release2  { SELECT s.status FROM hand, jobq.release_many(ARRAY[job_id], ARRAY[token]) s; }
step progress2 { SELECT jobq.progress(job_id, token, '20') FROM hand; }
step cancel2   { SELECT jobq.cancel(job_id) FROM hand; }
step withdraw2 { SELECT jobq.cancel(jobq.find_job('q', 'k')); }
step signal2   { SELECT jobq.signal(job_id, 'go') FROM hand; }
step enqueue2  { SELECT jobq.enqueue('q', '3') > 0 AS put; }
step put2      { SELECT jobq.enqueue('q', '3', unique_key => 'k') > 0 AS put; }
step expire2   { SELECT jobq.end_leases(''); }
step take2     { SELECT count(*) FROM jobq.dequeue('q'); }
step later2    { SELECT jobq.test_clock('2 h') > now() AS later; }
step wait2     { SELECT attempt FROM jobq.dequeue('q', 2, wait => '1 min'); }
step back2     { SELECT jobq.test_clock('0') IS NOT NULL AS back; }
step commit2   { COMMIT; }

session operator
step drop      { SELECT jobq.drop_queue('q', force => true); }
step shared    { SELECT multixacts_total > 0 AS counted FROM jobq.database_metrics(); }
step result    { SELECT payload, state, progress FROM jobq.jobs WHERE queue = 'q' ORDER BY job_id; SELECT * FROM jobq.verify(); }

# A wait that has timed out keeps no sender waiting, but it waits for one that came in time.
permutation plain take begin1 timeout1 begin2 cancel2 signal2 fail1 commit2 commit1 result
permutation plain take begin2 signal2 timeout1 commit2 result

# A second session with the same token waits for the job, and has nothing that the first one needs.
permutation plain take begin1 step1 step2 fail1 commit1 result
permutation grouped take begin1 step1 step2 fail1 commit1 result
permutation grouped take begin1 step1 release2 fail1 commit1 result
permutation keyed take begin1 replace1 release2 complete1 commit1 result

# Progress does not wait for the transaction of the handler, unless that has stored progress itself.
permutation keyed take begin1 replace1 progress2 result progress2 complete1 commit1 shared result
permutation plain take begin1 progress1 progress2 commit1 result

# The leaving job of a key is locked before its holder.
permutation keyed take cancel2 begin1 step1 begin2 put2 fail1 commit1 cancel2 commit2 result
permutation keyed take replace1 begin1 complete1 begin2 withdraw2 replace1 commit1 put2 commit2 result

# A drop holds up no commit while it waits for a job, and no job starts meanwhile.
permutation plain take begin2 cancel2 enqueue2 drop commit2 result
permutation keyed begin2 withdraw2 enqueue2 drop commit2 result
permutation plain take begin1 step1 drop enqueue2 take2 plain complete1 commit1 result

# It gives way to a commit whose lock it has not seen before.
permutation plain take signal2 begin2 signal2 enqueue2 drop(commit2) commit2(*) result

# The transaction of a worker keeps only its own job in a shared lease.
permutation plain plain take begin1 assert1 expire2 result complete1 commit1 result
permutation plain plain take begin1 step1 extend1 later2 wait2 complete1 commit1 back2 result
