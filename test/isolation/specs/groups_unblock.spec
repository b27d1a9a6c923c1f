# The row that a group is waiting on is locked, manually or by another administrator. A call that
# would unblock the group either waits, or takes effect once the lock is released.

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
step skip1     { SELECT jobq.unblock_group('q', 'a', 'skip'); }
step retry1    { SELECT jobq.unblock_group('q', 'a', 'retry'); }
step redrive1  { SELECT jobq.redrive('q'); }
step delete1   { SELECT delete_jobs(ARRAY[id('a1')]); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step take2     { SELECT take(); }
step ten2      { SELECT take(10); }
step fail2     { SELECT failed('a1'); }
step kill2     { SELECT jobq.fail(job_id, token, 'x', retry => false) FROM taken WHERE job = 'a1'; }
step a3        { SELECT put('a3'); }
step retry2    { SELECT jobq.unblock_group('q', 'a', 'retry'); }
step pause2    { SELECT jobq.pause_group('q', 'a'); }
step resume2   { SELECT jobq.resume_group('q', 'a'); }
step cancel2   { SELECT jobq.cancel(id('a1')); }


session s4
# Wait until the group is neither waiting nor blocked.
step moved
{
	CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq.groups
		WHERE queue = 'q' AND group_key = 'a' AND state IN ('wait', 'blocked'))$$);
}
step dead      { SELECT payload, reason FROM jobq.dead_letters WHERE queue = 'q'; }
step groups    { SELECT group_key, state, jobs FROM jobq.groups WHERE queue = 'q' ORDER BY 1; }
step line      { SELECT * FROM in_line; }
step verify    { SELECT * FROM jobq.verify(); }

# If the first job is cancelled or the group is resumed while its ticket is locked, the group
# continues once the lock is released.
permutation take2 fail2 begin1 wait1 cancel2 rollback1 moved groups line verify
permutation pause2 begin1 held1 a3 ten2 resume2 rollback1 moved groups verify

# Of two calls that unblock a group, the second waits for the first and then sees its effect.
permutation take2 kill2 begin1 retry1 retry2 commit1 line verify
permutation take2 kill2 begin1 skip1 retry2 commit1 line dead verify
permutation take2 kill2 begin1 redrive1 retry2 commit1 line dead verify
permutation take2 kill2 begin1 delete1 retry2 commit1 line dead verify
permutation take2 kill2 begin1 retry1 retry2 rollback1 line dead verify
permutation take2 kill2 begin1 redrive1 retry2 rollback1 line dead verify
permutation take2 kill2 begin1 delete1 retry2 rollback1 line dead verify
