# Manually locked group rows, and administrative calls racing with each other and with workers.

# A job's letter is its group key, so a2 follows a1 in group a.
setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h');
	CREATE VIEW in_line AS SELECT payload #>> ARRAY[]::text[] AS job, state, attempt
		FROM jobq.jobs WHERE group_key IS NOT NULL AND group_seq IS NOT NULL ORDER BY group_key, group_seq;
}
setup { DO $$ BEGIN PERFORM put('a1 a2 b1'); END $$; }
teardown { CALL clean_up(); DROP VIEW in_line; DO $$ BEGIN PERFORM jobq.undrain_worker('w'); END $$; }

session s1
step begin1    { BEGIN; }
step ticket1
{
	SELECT count(*)
	FROM (SELECT FROM jobq_internal.ready r JOIN jobq_internal.job_group g ON g.id = r.group_id
		WHERE group_key = 'a' FOR UPDATE OF r) t;
}
step wait1
{
	SELECT count(*)
	FROM (SELECT FROM jobq_internal.delayed r JOIN jobq_internal.job_group g ON g.id = r.group_id
		WHERE group_key = 'a' FOR UPDATE OF r) t;
}
step held1
{
	SELECT count(*) FROM (
		SELECT FROM jobq_internal.blocked_group r JOIN jobq_internal.job_group g ON g.id = r.group_id
		WHERE group_key = 'a' FOR UPDATE OF r) t;
}
step lease1
{
	SELECT count(*)
	FROM (SELECT FROM jobq_internal.lease r JOIN jobq_internal.job_group g ON g.id = r.group_id
		WHERE group_key = 'a' FOR UPDATE OF r) t;
}
step group1    { SELECT count(*) FROM (SELECT FROM jobq_internal.job_group WHERE group_key = 'a' FOR KEY SHARE) t; }
step first1
{
	SELECT count(*)
	FROM (SELECT FROM jobq_internal.group_backlog n JOIN jobq_internal.job j ON j.id = n.job_id
		WHERE payload = '"a1"' FOR UPDATE OF n) t;
}
step job1      { SELECT count(*) FROM (SELECT FROM jobq_internal.job WHERE payload = '"a1"' FOR UPDATE) t; }
step settings1 { SELECT count(*) FROM (SELECT FROM jobq_internal.group_setting FOR UPDATE) t; }
step skip1     { SELECT jobq.unblock_group('q', 'a', 'skip'); }
step retry1    { SELECT jobq.unblock_group('q', 'a', 'retry'); }
step redrive1  { SELECT jobq.redrive('q'); }
step delete1   { SELECT delete_jobs(ARRAY[id('a1')]); }
step pause1    { SELECT jobq.pause_group('q', 'a'); }
step drop1     { SELECT jobq.drop_queue('q', force => true); }
step patient1  { SET deadlock_timeout = '1 min'; }
step again1    { SELECT jobq.create_queue('q'); }
step drain1    { SELECT jobq.drain_worker('w', 1, '1 h'); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step take2     { SELECT take(); }
step ten2      { SELECT take(10); }
step batch2
{
	WITH d AS MATERIALIZED (SELECT * FROM jobq.dequeue('q', 10, '1 h', 'w', group_batch => 2)),
		h AS (INSERT INTO taken (job, job_id, token)
			SELECT payload #>> ARRAY[]::text[], job_id, token FROM d)
	SELECT payload FROM d ORDER BY 1;
}
step done2     { SELECT done('a1'); }
step donea2    { SELECT done('a2'); }
step doneb2    { SELECT done('b1'); }
step extend2   { SELECT s.status FROM taken h, jobq.extend_many(ARRAY[h.job_id], ARRAY[h.token]) s WHERE job = 'a1'; }
step fail2     { SELECT failed('a1'); }
step kill2     { SELECT jobq.fail(job_id, token, 'x', retry => false) FROM taken WHERE job = 'a1'; }
step a3        { SELECT put('a3'); }
step b2        { SELECT put('b2'); }
step skip2     { SELECT jobq.unblock_group('q', 'a', 'skip'); }
step retry2    { SELECT jobq.unblock_group('q', 'a', 'retry'); }
step pause2    { SELECT jobq.pause_group('q', 'a'); }
step resume2   { SELECT jobq.resume_group('q', 'a'); }
step cancel2   { SELECT jobq.cancel(id('a1')); }
step urgent2   { SELECT jobq.alter_job(id('a1'), priority => 1); }
step now2      { SELECT run_now(ARRAY[id('a1')]); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
setup          { SET jobq.debug_point = 'backlog-locked'; }
step a4        { SELECT put('a4'); }
step kill3     { SELECT jobq.fail(job_id, token, 'x', retry => false) FROM taken WHERE job = 'a1'; }
step skip3     { SELECT jobq.unblock_group('q', 'a', 'skip'); }
step retry3    { SELECT jobq.unblock_group('q', 'a', 'retry'); }
teardown       { RESET jobq.debug_point; }

session s4
step hold      { SELECT pg_advisory_lock(hashtext('backlog-locked')) IS NOT NULL AS held; }
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }
step wait      { SELECT take(wait => '30 s'); }
# Wait until no group's ticket is on a short retry delay.
step rested
{
	CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq.groups
		WHERE queue = 'q' AND (state = 'wait' AND wake_at < now() + interval '1 min'))$$);
}
step lockb4    { BEGIN; SELECT FROM jobq_internal.job WHERE payload = '"b1"' FOR UPDATE; }
step commit4   { COMMIT; }
step dead      { SELECT payload, reason FROM jobq.dead_letters WHERE queue = 'q'; }
step groups    { SELECT group_key, state, jobs FROM jobq.groups WHERE queue = 'q' ORDER BY 1; }
step line      { SELECT * FROM in_line; }
step verify    { SELECT * FROM jobq.verify(); }

# A group whose ready ticket is locked is skipped, without blocking enqueues or other groups. A
# later rescan finds the ticket again.
permutation begin1 ticket1 ten2 a3 rollback1 line verify
permutation begin1 ticket1 pause2 rollback1 ten2 rested groups verify
permutation begin1 ticket1 pause2 resume2 rollback1 wait groups verify
permutation begin1 ticket1 cancel2 rollback1 ten2 rested groups line verify
# Locking a group's delayed ticket or lease does not affect other groups. Finishing the leased job
# waits for the lock.
permutation take2 fail2 begin1 wait1 a3 ten2 rollback1 now2 ten2 line verify
permutation take2 fail2 begin1 wait1 pause2 ten2 rollback1 resume2 groups verify
permutation ten2 doneb2 begin1 lease1 b2 extend2 take2 done2 commit1 line verify
permutation ten2 begin1 lease1 doneb2 fail2 rollback1 groups line verify
# Jobs still run while the job_group row is locked. An empty group is removed once the lock is
# released.
permutation begin1 group1 ten2 done2 take2 donea2 doneb2 groups rollback1 rested groups verify
permutation begin1 group1 a3 ten2 done2 commit1 take2 line verify
# Locking the first job's backlog row or job row affects only its group and calls on that job.
permutation begin1 first1 ten2 doneb2 b2 take2 rollback1 wait line verify
permutation begin1 first1 cancel2 rollback1 groups line verify
permutation begin1 job1 ten2 doneb2 done2 rollback1 take2 line verify
permutation begin1 job1 ten2 fail2 rollback1 groups line verify
# Locking a group's settings blocks only calls that change them.
permutation pause2 resume2 pause2 begin1 settings1 ten2 a3 resume2 rollback1 take2 verify

# Unblocking a group races with an enqueue, a pause, and another unblock.
permutation take2 kill2 begin1 skip1 a3 commit1 groups take2 line verify
permutation take2 kill2 begin1 retry1 a3 commit1 take2 line verify
permutation take2 kill2 begin1 retry1 skip2 commit1 line dead verify
permutation take2 kill2 begin1 skip1 retry2 rollback1 line dead verify
permutation take2 kill2 begin1 retry1 skip2 rollback1 line dead verify
permutation take2 kill2 begin1 redrive1 skip2 rollback1 line dead verify
permutation take2 kill2 begin1 delete1 skip2 commit1 groups line dead verify
permutation take2 kill2 begin1 skip1 pause2 commit1 groups verify
permutation take2 kill2 hold retry3 pause2 go groups line verify
permutation take2 kill2 hold skip3 a3 go groups line verify
permutation take2 kill2 hold a4 retry2 go groups line verify
permutation take2 hold kill3 skip2 go groups line dead verify
permutation take2 hold kill3 a3 go groups line dead verify
permutation take2 begin2 kill2 retry1 commit2 groups dead verify

# If the queue is dropped, an uncommitted grouped enqueue fails at commit. A recreated queue
# inherits no groups.
permutation begin2 a3 drop1 commit2 again1 groups verify
permutation begin2 a3 begin1 drop1 commit2 rollback1 line verify
permutation hold a4 drop1(*) go again1 groups verify
permutation begin2 take2 done2 drop1 commit2 again1 groups verify

# drain_worker() races with the worker's heartbeat and completion.
permutation batch2 begin1 drain1 extend2 commit1 extend2 done2 groups line verify
permutation batch2 begin2 done2 drain1 commit2 groups line verify
permutation batch2 begin1 drain1 done2 commit1 groups line verify
permutation batch2 begin1 drain1 done2 rollback1 groups line verify
# A drop leaves nothing behind when a job's backlog row is replaced while the drop is waiting.
permutation lockb4 patient1 drop1(commit2) begin2 urgent2 commit4 commit2 again1 verify
