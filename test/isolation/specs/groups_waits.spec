# A waiting group resumes correctly even if another transaction has locked its ticket or its first
# job.

setup
{
	DO $$ BEGIN
		PERFORM jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h');
		PERFORM jobq.enqueue_many('q', '["a1", "a2"]', group_keys => ARRAY['a', 'a']);
	END $$;
}
teardown { CALL clean_up(); }

session s1
step begin1    { BEGIN; }
step now1      { SELECT run_now(ARRAY[id('a1')]); }
step resume1   { SELECT jobq.resume_group('q', 'a'); }
step pause1    { SELECT jobq.pause_group('q', 'a'); }
step wait1     { SELECT count(*) FROM (SELECT FROM jobq_internal.delayed FOR UPDATE) t; }
step held1     { SELECT count(*) FROM (SELECT FROM jobq_internal.blocked_group FOR UPDATE) t; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step fail2     { SELECT jobq.fail(job_id, token, 'x') FROM jobq.dequeue('q'); }
step cancel2   { SELECT jobq.cancel(id('a1')); }
step delete2   { SELECT delete_jobs(ARRAY[id('a1')]); }
step later2    { SELECT jobq.alter_job(id('a1'), run_at => now() + interval '1 h'); }
step tail2     { SELECT jobq.cancel(id('a2')); }
step resume2   { SELECT jobq.resume_group('q', 'a'); }
step short2    { SET lock_timeout = '100 ms'; }
step long2     { RESET lock_timeout; }

session s3
step group     { SELECT state, jobs, blocked_reason FROM jobq.groups; }
step moved     { CALL becomes_true($$SELECT state = 'ready' FROM jobq.groups$$); }
step take3     { SELECT take(); }
step verify    { SELECT * FROM jobq.verify(); }

# Removing a first job that is in backoff lets the group continue, whether a concurrent run_now()
# commits or rolls back.
permutation fail2 begin1 now1 cancel2 commit1 group take3 verify
permutation fail2 begin1 now1 cancel2 rollback1 group take3 verify
permutation fail2 begin1 now1 delete2 rollback1 group take3 verify
permutation fail2 begin1 now1 later2 rollback1 group take3 verify
# If the ticket is locked manually, the scheduler rechecks the group later.
permutation fail2 begin1 wait1 cancel2 commit1 moved group take3 verify
permutation fail2 begin1 wait1 delete2 rollback1 moved group take3 verify
# Cancelling a later job neither blocks nor cuts the group's backoff short.
permutation fail2 begin1 now1 tail2 rollback1 group take3 verify

# resume_group() takes effect whether a concurrent resume commits or rolls back.
permutation pause1 begin1 resume1 resume2 commit1 group take3 verify
permutation pause1 begin1 resume1 resume2 rollback1 group take3 verify
permutation pause1 begin1 held1 resume2 commit1 group take3 verify

# A call that hits lock_timeout changes nothing. long2 makes the test wait for that failure.
permutation fail2 short2 begin1 now1 cancel2(*) long2 rollback1 group verify cancel2 group take3 verify
permutation pause1 short2 begin1 held1 resume2(*) long2 rollback1 group take3 verify resume2 group take3 verify
