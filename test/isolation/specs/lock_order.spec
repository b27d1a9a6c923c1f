# Transactions with several calls for one job do not deadlock: see src/jobs/locks.md.

setup
{
	SELECT jobq.create_queue('q', lease => '1 h', backoff => 'fixed', backoff_base => '1 h');
	CREATE TABLE hand (job_id bigint, token bigint);
	CREATE FUNCTION act(call text) RETURNS text LANGUAGE plpgsql AS $$
	BEGIN EXECUTE format('SELECT jobq.%s FROM hand', call); RETURN 'ok';
	EXCEPTION WHEN SQLSTATE 'JQ001' THEN RETURN 'lost'; END $$;
}
teardown
{
	SELECT count(jobq.drop_queue(name, force => true)) FROM jobq_internal.queue WHERE name = 'q';
	DROP TABLE hand;
	DROP FUNCTION act;
}

session worker
setup          { SET client_min_messages = warning; }
step plain     { SELECT jobq.enqueue('q', '1') > 0 AS put; }
step keyed     { SELECT jobq.enqueue('q', '1', unique_key => 'k') > 0 AS put; }
step grouped   { SELECT jobq.enqueue('q', '1', group_key => 'g') > 0 AS put; }
step take      { INSERT INTO hand SELECT min(job_id), min(token) FROM jobq.dequeue('q', 2); }
step both      { SELECT jobq.enqueue('q', '1', group_key => 'g', unique_key => 'k') > 0 AS put; }
step timed     { SELECT jobq.enqueue('q', '1', timeout => '3 h') > 0 AS put; }
step batch     { INSERT INTO hand SELECT min(job_id), min(token) FROM jobq.dequeue('q', 2, group_batch => 2); }
step try1      { SELECT act('step(job_id, token, ''a'')'); }
step finish1   { SELECT jobq.progress(job_id, token, '100'), jobq.complete(job_id, token) FROM hand; }
step long1     { SELECT jobq.extend(job_id, token, '150 min') FROM hand; }
step lost1     { SELECT s.status FROM hand, jobq.extend_many(ARRAY[job_id], ARRAY[token]) s; }
step begin1    { BEGIN; }
step step1     { SELECT jobq.step(job_id, token, 'a') FROM hand; }
step assert1   { SELECT jobq.assert_lease(job_id, token) FROM hand; }
step extend1   { SELECT jobq.extend(job_id, token, '1 s') FROM hand; }
step progress1 { SELECT jobq.progress(job_id, token, '10') FROM hand; }
step timeout1  { SELECT s.status FROM hand, jobq.suspend(job_id, token, 'go', '0') s; }
step replace1  { SELECT jobq.enqueue('q', '2', unique_key => 'k', on_conflict => 'replace') > 0 AS put; }
step complete1 { SELECT jobq.complete(job_id, token) FROM hand; }
step fail1     { SELECT jobq.fail(job_id, token) FROM hand; }
step log1      { SELECT jobq.log(job_id, token, '[2]') FROM hand; }
step block1
{
	DO $$
		BEGIN
			PERFORM jobq.step(job_id, token, 'a') FROM hand;
			PERFORM jobq.complete(job_id, token) FROM hand;
		END $$;
}
step beat1     { SELECT count(*) FROM jobq_internal.lease l, jobq.extend_many(l.job_ids, ARRAY[l.token]); }
step commit1   { COMMIT; }

session other
step begin2    { BEGIN; }
step step2
{
	DO $$
		BEGIN
			PERFORM jobq.step(job_id, token, 'b') FROM hand;
		EXCEPTION WHEN SQLSTATE 'JQ001' THEN
			RAISE NOTICE 'lost';
		END $$;
}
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
step assert2   { SELECT act('assert_lease(job_id, token)'); }
step log2      { SELECT act('log(job_id, token, ''[1]'')') FROM hand; }
step report2   { SELECT jobq.progress(job_id, token, '20'), act('log(job_id, token, ''[1]'')') FROM hand; }
step beat2     { SELECT jobq.extend(job_id, token), act('log(job_id, token, ''[1]'')') FROM hand; }
step extend2   { SELECT jobq.extend(job_id, token, '2 h') FROM hand; }
step next2     { SELECT jobq.cancel(max(id)) FROM jobq_internal.job; }
step commit2   { COMMIT; }

session operator
step drop      { SELECT jobq.drop_queue('q', force => true); }
step extend3
{
	SELECT s.status
	FROM hand, jobq.extend_many(ARRAY[(SELECT max(id) FROM jobq_internal.job)], ARRAY[token]) s;
}
step patient3  { SET deadlock_timeout = '1 min'; }
step cancel3   { SELECT jobq.cancel(job_id) FROM hand; }
step release3  { SELECT s.status FROM hand, jobq.release_many(ARRAY[job_id], ARRAY[token]) s; }
step expire3   { SELECT jobq.end_leases(''); }
step deadline  { SELECT jobq.test_clock('190 min') > now() AS later; }
step ended
{
	DO $$ BEGIN WHILE EXISTS (SELECT FROM jobq_internal.lease) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$;
	SELECT error, is_free FROM jobq_internal.failure;
}
step shared    { SELECT value > 0 AS counted FROM jobq.metric_values() WHERE name = 'jobq_multixacts_total'; }
step lines     { SELECT l.line_no, l.line FROM hand, jobq.job_log(job_id) l; }
step result
{
	SELECT payload, state, progress FROM jobq.jobs WHERE queue = 'q' ORDER BY job_id;
	SELECT * FROM jobq.verify();
}

# A suspend() that has timed out does not block signal(), but it first waits for an uncommitted
# signal that was sent in time.
permutation plain take begin1 timeout1 begin2 cancel2 signal2 fail1 commit2 commit1 result
permutation plain take begin2 signal2 timeout1 commit2 result

# A second session with the same token waits for the job without holding locks that the first needs.
permutation plain take begin1 step1 step2 fail1 commit1 result
permutation grouped take begin1 step1 step2 fail1 commit1 result
permutation grouped take begin1 step1 release2 fail1 commit1 result
permutation keyed take begin1 replace1 release2 complete1 commit1 result

# progress() does not wait for the handler's transaction, unless the handler has also set the
# progress.
permutation keyed take begin1 replace1 progress2 result progress2 complete1 commit1 shared result
permutation plain take begin1 progress1 progress2 commit1 result

# A unique key's outgoing job is locked before its new owner.
permutation keyed take cancel2 begin1 step1 begin2 put2 fail1 commit1 cancel2 commit2 result
permutation keyed take replace1 begin1 complete1 begin2 withdraw2 replace1 commit1 put2 commit2 result

# While drop_queue() waits for a job lock, it blocks no commits, but keeps new jobs from starting.
permutation plain take begin2 cancel2 enqueue2 drop commit2 result
permutation keyed begin2 withdraw2 enqueue2 drop commit2 result
permutation plain take begin1 step1 drop enqueue2 take2 plain complete1 commit1 result

# If drop_queue() hits a lock that its initial wait missed, it backs off to let that transaction
# commit.
permutation plain take signal2 begin2 signal2 enqueue2 drop(commit2) commit2(*) result

# A worker's open transaction protects only its own job, so the rest of a shared lease can be
# reclaimed.
permutation plain plain take begin1 assert1 expire2 result complete1 commit1 result
permutation plain plain take begin1 step1 extend1 later2 wait2 complete1 commit1 back2 result
permutation plain plain take begin1 complete1 cancel2 expire3 commit1 result
permutation plain plain take begin1 complete1 lost1 expire3 commit1 result

# Jobs that are being reclaimed cannot be extended, even if the reclaim could not lock the lease
# row.
permutation plain plain take begin1 extend1 begin2 expire2 commit1 later2 extend3 commit2 back2 result

# An uncommitted extend() keeps the lease alive for a later heartbeat, so reaching the deadline
# counts as a timeout.
permutation timed take begin1 long1 later2 extend2 commit1 deadline ended back2 result

# A worker's second connection holds no locks that the handler needs while it waits for the job.
permutation plain take begin1 step1 report2 complete1 commit1 result
permutation plain take begin1 step1 begin2 assert2 complete1 commit1 log2 commit2 result
permutation grouped take begin1 step1 beat2 complete1 commit1 result
permutation grouped take begin2 extend2 begin1 step1 log2 commit2 complete1 commit1 result

# Cancelling a group's leased jobs one by one does not deadlock with the worker.
permutation both grouped batch begin2 cancel2 complete1 next2 commit2 result
permutation both grouped batch begin2 cancel2 fail1 next2 commit2 result
permutation both grouped batch begin1 step1 begin2 next2 cancel2 complete1 commit1 commit2 result
permutation both grouped batch begin1 extend1 begin2 cancel2 next2 complete1 commit2 commit1 result

# A handler does not lock the job ahead of a session that holds its group's lease.
permutation both take begin2 cancel2 release3 begin1 try1(release3) commit2 commit1 result

# Progress that bypassed another session's lock is still saved when the same statement completes the
# job.
permutation keyed take begin2 cancel2 finish1 commit2 result

# An open assert_lease() on one connection does not block step() on another.
permutation plain take begin2 assert2 begin1 step1 commit1 log2 commit2 result
permutation grouped take begin2 assert2 begin1 step1 commit1 log2 commit2 result

# A heartbeat does not lock the group lease while the handler has the job locked, even just by
# enqueueing its own key, or after the lease has expired.
permutation both take begin1 replace1 beat2 complete1 commit1 result
permutation grouped take begin1 step1 later2 beat2 complete1 commit1 back2 result

# A heartbeat that locked the group lease first can write log lines without waiting for the handler.
permutation both take begin2 extend2 begin1 replace1 complete1 log2 commit2 commit1 lines result
permutation both take begin2 extend2 begin1 replace1 log1 log2 commit2 complete1 commit1 lines result
permutation grouped take begin2 extend2 block1 log2 commit2 lines result
permutation grouped take begin2 extend2 finish1 log2 progress2 commit2 lines result

# A producer that cancels two jobs does not deadlock with a heartbeat that holds both leases and is
# waiting for the first job.
permutation keyed timed take begin2 cancel2 begin1 beat1 log1 next2 commit2 commit1 result

# cancel() waits for a concurrent heartbeat, but not for the handler's transaction.
permutation plain take begin1 step1 begin2 extend2 patient3 cancel3(*) commit2 extend3 commit1 result
