# A claim racing with a session that has locked the same group, its first job or its settings.

# A job's letter is its group key, so a2 follows a1 in group a.
setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h');
	CREATE VIEW in_line AS SELECT payload #>> ARRAY[]::text[] AS job, state, attempt
		FROM jobq.jobs WHERE group_key IS NOT NULL AND state IN ('ready', 'active') ORDER BY group_key, group_seq;
}
setup { DO $$ BEGIN PERFORM put('a1 a2 b1'); END $$; }
teardown { CALL clean_up(); DROP VIEW in_line; }

session s1
step begin1    { BEGIN; }
step take1     { SELECT take(); }
step cancel1   { SELECT jobq.cancel(id('a1')); }
step cancel21  { SELECT jobq.cancel(id('a2')); }
step delete1   { SELECT delete_jobs(ARRAY[id('a1')]); }
step later1    { SELECT jobq.alter_job(id('a1'), run_at => now() + interval '1 h'); }
step first1    { SELECT jobq.alter_job(id('a1'), priority => 5); }
step pause1    { SELECT jobq.pause_group('q', 'a'); }
step resume1   { SELECT jobq.resume_group('q', 'a'); }
step purge1    { SELECT jobq.purge_queue('q'); }
step done1     { SELECT done('a1'); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step take2     { SELECT take(); }
step both2     { SELECT take(2); }
step ten2      { SELECT take(10, 10); }
step done2     { SELECT done('a1'); }
step release2  { SELECT released('a1'); }
step cancel2   { SELECT jobq.cancel(id('a1')); }
step pause2    { SELECT jobq.pause_group('q', 'a'); }
step resume2   { SELECT jobq.resume_group('q', 'a'); }
step a3        { SELECT put('a3'); }
step b2        { SELECT put('b2'); }
step doneb2    { SELECT done('b1'); }
step giveb2    { SELECT released('b1'); }
step failb2    { SELECT failed('b1', '0'); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
setup          { SET jobq.debug_point = 'group-took'; }
step take3     { SELECT take(); }
step begin3    { BEGIN; }
step commit3   { COMMIT; }
step rollback3 { ROLLBACK; }
teardown       { RESET jobq.debug_point; }

session s4
setup          { SET jobq.debug_point = 'claim-took'; }
step both4     { SELECT take(2); }
step free4     { SELECT take(3); }
teardown       { RESET jobq.debug_point; }

session s5
setup          { SET jobq.debug_point = 'backlog-locked'; }
step cancel5   { SELECT jobq.cancel(id('a1')); }
step pause5    { SELECT jobq.pause_group('q', 'a'); }
step resume5   { SELECT jobq.resume_group('q', 'a'); }
step done5     { SELECT done('a1'); }
step release5  { SELECT released('a1'); }
teardown       { RESET jobq.debug_point; }

session s6
step twenty    { SELECT put('c1 d1 e1 f1 g1 h1 i1 j1 k1 l1 m1 n1 o1 p1 q1 r1 s1 t1'); }
step every     { SELECT take(100); }
step elsewhere
{
	SELECT jobq.create_queue('r');
	SELECT count(*) FROM jobq.enqueue_many('r', '[1, 2]', group_keys => ARRAY['a', 'a']);
}
step there     { SELECT payload, group_key FROM jobq.dequeue('r', 10); }
step hold      { SELECT pg_advisory_lock(hashtext('group-took')) IS NOT NULL AS held; }
step holdclaim { SELECT pg_advisory_lock(hashtext('claim-took')) IS NOT NULL AS held; }
step holdline  { SELECT pg_advisory_lock(hashtext('backlog-locked')) IS NOT NULL AS held; }
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }
step free      { SELECT jobq.enqueue('q', '"f1"', priority => 1) > 0 AS job; }
step tokens
{
	SELECT count(DISTINCT token), bool_and(grows) AS grow
	FROM (SELECT token,
			token >= lag(token, 1, 0::bigint) OVER (PARTITION BY left(job, 1) ORDER BY n) AS grows
		FROM taken) t;
}
# Wait until no group's ticket is on a short retry delay.
step rested
{
	CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq.groups
		WHERE queue = 'q' AND state = 'wait' AND wake_at < now() + interval '1 min')$$);
}
step groups    { SELECT group_key, state, jobs FROM jobq.groups WHERE queue = 'q' ORDER BY 1; }
step line      { SELECT * FROM in_line; }
step verify    { SELECT * FROM jobq.verify(); }

# Other dequeues skip only the group that is being claimed, and a rollback makes it available again.
permutation begin1 take1 ten2 commit1 groups verify
permutation begin1 take1 ten2 rollback1 ten2 groups verify
permutation begin1 take1 begin2 both2 rollback1 take1 rollback2 ten2 verify
permutation hold take3 ten2 go groups verify
permutation twenty begin1 take1 every commit1 verify
permutation twenty begin1 take1 every rollback1 every verify
# A group with the same key in another queue is unaffected.
permutation elsewhere begin1 take1 there commit1 groups verify
permutation elsewhere hold take3 there go groups verify
permutation elsewhere begin1 take1 pause2 there rollback1 groups verify

# If a group advances while a dequeue is in progress, the dequeue gets either its current first job,
# with a newer token, or nothing from it.
permutation b2 holdclaim both4 take2 doneb2 go groups tokens line take2 verify
permutation b2 holdclaim both4 take2 giveb2 go groups tokens line take2 verify
permutation b2 holdclaim both4 take2 failb2 go groups tokens line take2 verify
permutation b2 holdclaim both4 take2 doneb2 take2 go groups tokens line verify
permutation b2 holdclaim both4 begin2 take2 doneb2 go commit2 groups tokens line take2 verify
permutation holdclaim both4 take2 doneb2 go groups tokens line take2 verify
permutation free holdclaim free4 ten2 release2 go groups tokens line verify
permutation free holdclaim free4 cancel2 go groups line verify
permutation free holdclaim free4 begin1 cancel1 go commit1 rested groups take2 line verify
permutation take2 release2 holdclaim both4 a3 go groups tokens line verify

# A claim races with cancelling, deleting or altering the group's first job. Whichever locks the
# backlog row first wins.
permutation hold take3 cancel2 go groups line verify
permutation hold take3 begin1 cancel1 go commit1 rested groups take2 line verify
permutation hold take3 begin1 cancel1 go rollback1 rested groups take2 line verify
permutation hold begin3 take3 cancel2 go rollback3 groups take2 line verify
permutation hold take3 cancel2 cancel21 go rested groups line verify
permutation hold take3 purge1 a3 go rested groups take2 line verify
permutation hold take3 a3 go groups line verify
permutation begin1 take1 cancel2 commit1 groups line verify
permutation begin1 take1 cancel2 rollback1 groups take2 line verify
permutation begin1 cancel1 take2 take2 commit1 rested take2 line verify
permutation begin1 cancel1 take2 rollback1 rested groups line verify
permutation begin1 delete1 ten2 commit1 rested ten2 line verify
permutation begin1 delete1 ten2 rollback1 rested ten2 line verify
permutation begin1 later1 ten2 commit1 rested ten2 line verify
permutation begin1 first1 ten2 commit1 rested groups ten2 line verify
permutation begin1 cancel21 take2 groups commit1 groups line verify
permutation holdline cancel5 take2 go rested groups line verify
permutation holdline cancel5 ten2 go rested groups line verify
permutation begin1 purge1 ten2 commit1 rested groups verify
permutation begin1 purge1 ten2 rollback1 rested groups verify

# Once a pause commits, no claim reads the group's backlog. Active jobs keep running.
permutation begin1 take1 pause2 commit1 groups done1 groups line verify
permutation begin1 take1 pause2 rollback1 take2 take2 rested groups line verify
permutation begin1 pause1 take2 commit1 groups done2 groups take2 line verify
permutation begin1 pause1 take2 rollback1 groups done2 take2 take2 groups verify
permutation hold take3 pause2 go rested groups line verify
permutation hold begin3 take3 pause2 go rollback3 take2 take2 rested groups verify
permutation holdline pause5 ten2 go groups line verify
permutation take2 begin2 done2 pause1 commit2 groups take2 take2 verify
permutation take2 begin1 pause1 done2 commit1 groups take2 take2 verify
permutation take2 holdline done5 pause1 go groups take2 take2 verify
permutation take2 holdline pause5 done2 go groups take2 take2 verify
permutation take2 begin1 pause1 release2 groups commit1 groups take2 take2 verify
# resume_group() races with claims, completions and pauses.
permutation pause1 begin1 resume1 ten2 commit1 ten2 groups verify
permutation pause1 begin1 resume1 ten2 rollback1 ten2 groups verify
permutation pause1 hold take3 resume2 go rested groups take2 verify
permutation begin1 take1 pause2 resume2 commit1 done1 groups take2 verify
permutation take2 pause1 begin1 resume1 done2 commit1 groups take2 verify
permutation take2 pause1 begin2 done2 resume1 commit2 groups take2 verify
permutation take2 pause1 holdline done5 resume1 go groups take2 verify
permutation take2 pause1 holdline resume5 done2 go groups take2 verify
permutation begin1 pause1 pause2 commit1 groups verify
permutation pause1 begin1 resume1 pause2 commit1 groups take1 take1 verify
