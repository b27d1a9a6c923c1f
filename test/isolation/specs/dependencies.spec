# Dependent jobs racing with sessions that finish their dependencies, reference them, or lock the
# dependent. No session waits for another's open transaction, and the last to commit releases the
# job.

# Jobs a and b are active under separate leases. Jobs "wait", "cancel" and "run" depend on both, and
# are named after their after_dead policies. Job "below" depends on "cancel".
setup
{
	DO $$ BEGIN
		PERFORM jobq.create_queue('q', max_attempts => 1), jobq.create_queue('other');
	END $$;
}
setup { DO $$ BEGIN PERFORM jobq.enqueue_many('q', '["a", "b"]'); END $$; }
setup
{
	SELECT count(*) FROM (
		SELECT jobq.enqueue('other', to_jsonb(p), after => ARRAY[id('a'), id('b')], after_dead => p)
		FROM unnest(ARRAY['wait', 'cancel', 'run']) p) e;
	SELECT jobq.enqueue('other', '"below"', after => ARRAY[id('cancel')], after_dead => 'cancel') > 0;
	DO $$ BEGIN PERFORM take(), take(); END $$;
}
teardown { CALL clean_up(); }

session s1
step begin1    { BEGIN; }
step repeat1   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT states(); }
step serial1   { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT states(); }
step done1     { SELECT done('a'); }
step fail1     { SELECT failed('a'); }
step redrive1  { SELECT jobq.redrive('q'); }
step again1    { SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q'); }
step delete1   { SELECT delete_jobs(ARRAY[id('a')]); }
step forgetful1 { SELECT jobq.alter_queue('q', keep_completed => '0'); }
step save1     { SAVEPOINT s; }
step back1     { ROLLBACK TO s; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step repeat2   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT states(); }
step done2     { SELECT done('b'); }
step fail2     { SELECT failed('b'); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

# A producer that adds more dependents.
session s3
step begin3    { BEGIN; }
step repeat3   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT states(); }
step put3
{
	SELECT jobq.enqueue('other', to_jsonb('new ' || p), after => ARRAY[id('a')], after_dead => p)
		> 0 AS job
	FROM unnest(ARRAY['wait', 'cancel', 'run']) p;
}
step both3     { SELECT jobq.enqueue('other', '"new"', after => ARRAY[id('b'), id('a')]) > 0 AS job; }
step grouped3  { SELECT jobq.enqueue('other', '"new"', after => ARRAY[id('a')], group_key => 'g') > 0 AS job; }
step below3    { SELECT jobq.enqueue('other', '"new"', after => ARRAY[id('wait')], after_dead => 'cancel') > 0 AS job; }
step many3
{
	SELECT count(*) FROM jobq.enqueue_many('other', to_jsonb(array_fill(0, ARRAY[1100])),
		after => ARRAY[id('a')], after_dead => 'run');
}
step redrive3  { SELECT jobq.redrive('q'); }
step commit3   { COMMIT; }
step rollback3 { ROLLBACK; }

# An administrator.
session s4
step begin4    { BEGIN; }
step move4     { SELECT jobq.alter_job(id('wait'), priority => 5); }
step later4    { SELECT jobq.alter_job(id('wait'), run_at => now() + interval '1 h'); }
step now4      { SELECT run_now(ARRAY[id('wait')]); }
step cancel4   { SELECT jobq.cancel(id('wait')); }
step delete4   { SELECT delete_jobs(ARRAY[id('wait')]); }
step purge4    { SELECT jobq.purge_queue('other', ARRAY['pending']); }
step drop4     { SELECT jobq.drop_queue('other', force => true); }
step create4   { SELECT jobq.create_queue('other'); }
step movec4    { SELECT jobq.alter_job(id('cancel'), priority => 5); }
step moveb4    { SELECT jobq.alter_job(id('below'), priority => 5); }
step redrive4  { SELECT jobq.redrive('q'); }
step forget4   { SELECT jobq.purge_queue('q', ARRAY['completed']); }
step erase4    { SELECT delete_jobs(array_agg(job_id)) FROM jobq.jobs WHERE queue = 'q' AND state = 'completed'; }
step remake4   { SELECT jobq.drop_queue('q', force => true); SELECT jobq.create_queue('q'); }
step commit4   { COMMIT; }
step rollback4 { ROLLBACK; }

session s5
step states    { SELECT states(), waits(); }
step take      { SELECT payload, priority FROM jobq.dequeue('other', 20) ORDER BY job_id; }
step resolved
{
	CALL becomes_true(
		$$SELECT count(*) = 1100 FROM jobq.jobs WHERE queue = 'other' AND state = 'ready'$$);
}
# Wait until no job is still pending that should have been made ready or cancelled.
step settled
{
	CALL becomes_true($$SELECT NOT EXISTS (
		SELECT FROM jobq.jobs j
		WHERE j.state = 'pending' AND (
			NOT EXISTS (SELECT FROM jobq.dependencies d JOIN jobq.jobs o ON o.job_id = d.on_job
					WHERE d.job_id = j.job_id AND o.state <> 'completed')
				OR j.payload IN ('"cancel"', '"below"')
					AND NOT EXISTS (
						SELECT FROM jobq.dependencies d JOIN jobq.jobs o ON o.job_id = d.on_job
						WHERE d.job_id = j.job_id
							AND o.state NOT IN ('completed', 'dead', 'cancelled'))))$$);
}
step verify    { SELECT * FROM jobq.verify(); }

# When the last two dependencies complete concurrently, whichever commits last makes the dependents
# ready.
permutation begin1 done1 begin2 done2 commit1 states commit2 states take verify
permutation begin1 done1 begin2 done2 commit2 states commit1 states take verify
permutation begin1 done1 begin2 done2 commit1 rollback2 states done2 states verify
permutation begin1 done1 begin2 done2 rollback1 commit2 states done1 states verify
permutation begin1 save1 done1 back1 begin2 done2 commit1 commit2 states done1 states verify
permutation begin1 save1 done1 begin2 done2 commit2 back1 commit1 states done1 states verify
# The dependents also become ready if the last transaction's snapshot predates the other completion.
permutation repeat1 begin2 done2 commit2 done1 commit1 states take verify
permutation serial1 done2 done1 commit1 states take verify
permutation repeat1 repeat2 done1 done2 commit1 commit2 states take verify
permutation repeat1 repeat2 done1 done2 commit2 commit1 states take verify

# after_dead is applied correctly when one or both of the concurrent dependencies die.
permutation begin1 fail1 begin2 fail2 commit1 states commit2 states verify
permutation begin1 fail1 begin2 fail2 commit2 commit1 states take verify
permutation begin1 fail1 begin2 done2 commit1 commit2 states take verify
permutation begin1 fail1 begin2 done2 commit2 commit1 states take verify
permutation begin1 fail1 begin2 done2 rollback1 commit2 states done1 states verify
permutation begin1 fail1 save1 begin2 fail2 rollback2 back1 commit1 states done2 states verify
permutation repeat1 fail2 fail1 commit1 states verify

# A dependent that is enqueued while its dependency is completing becomes ready, in any commit
# order.
permutation begin3 put3 done1 commit3 states verify
permutation begin3 put3 begin1 done1 commit3 states commit1 states verify
permutation begin3 put3 begin1 done1 commit1 states commit3 states verify
permutation begin1 done1 begin3 put3 commit3 states commit1 states verify
permutation begin1 done1 begin3 put3 commit1 commit3 states verify
permutation begin1 done1 begin3 put3 commit3 rollback1 states done1 states verify
permutation begin3 put3 begin1 done1 commit1 rollback3 states verify
permutation repeat3 done1 put3 commit3 states verify
permutation begin3 grouped3 begin1 done1 commit1 commit3 states take verify
permutation begin3 grouped3 begin1 done1 commit3 commit1 states take verify
permutation begin3 both3 done1 begin2 done2 commit2 commit3 states verify
permutation begin3 both3 done1 begin2 done2 commit3 commit2 states verify
# An uncommitted dependent sees the completion even if the dependency is then deleted from the
# history.
permutation purge4 begin3 put3 done1 forget4 commit3 states verify
permutation purge4 begin3 put3 done1 remake4 commit3 states verify
permutation purge4 begin3 put3 done1 erase4 commit3 states verify
# A dependent that is enqueued while its dependency is dying follows its after_dead policy.
permutation begin3 put3 fail1 commit3 states verify
permutation begin3 put3 begin1 fail1 commit3 states commit1 states verify
permutation begin3 put3 begin1 fail1 commit1 commit3 states verify
permutation begin1 fail1 begin3 put3 commit1 commit3 states verify
permutation repeat3 fail1 put3 commit3 states verify
# A dependent is enqueued while its dead dependency is being redriven.
permutation fail1 begin4 redrive4 put3 commit4 states verify
permutation fail1 begin3 put3 redrive4 commit3 states verify
permutation fail1 begin4 redrive4 begin3 put3 commit3 rollback4 states verify
# If the dependency dies and is redriven before the enqueue commits, only the older dependents see
# the failure.
permutation begin3 put3 begin1 fail1 redrive1 commit1 commit3 states again1 states verify
permutation begin3 put3 fail1 redrive3 commit3 states verify
permutation purge4 forgetful1 begin3 put3 fail1 redrive4 delete1 commit3 states verify
# If the redrive commits last, all dependents see the failure, including those deferred to the
# scheduler.
permutation purge4 begin3 many3 fail1 begin4 redrive4 commit3 commit4 resolved verify
permutation purge4 begin1 fail1 redrive1 many3 commit1 resolved verify
# A dependent is enqueued while its pending dependency is made ready, cancelled or deleted.
permutation done1 begin3 below3 done2 commit3 states verify
permutation begin3 below3 begin4 cancel4 commit4 commit3 states verify
permutation begin3 below3 begin4 cancel4 commit3 commit4 states verify
permutation begin3 below3 delete4 commit3 states verify
permutation begin3 below3 begin4 delete4 commit3 rollback4 states verify

# If a dependent is locked when its last dependency completes, the lock holder or the scheduler
# resolves it later.
permutation done1 begin4 move4 done2 states commit4 states take verify
permutation done1 begin4 move4 done2 rollback4 settled states take verify
permutation done1 begin4 later4 done2 commit4 settled states verify
permutation done1 begin4 later4 done2 rollback4 settled states verify
permutation done1 begin4 now4 done2 commit4 states take verify
permutation done1 begin4 now4 done2 rollback4 settled states take verify
permutation done1 begin4 cancel4 done2 commit4 states take verify
permutation done1 begin4 cancel4 done2 rollback4 settled states take verify
permutation done1 begin4 delete4 done2 commit4 states take verify
permutation done1 begin4 delete4 done2 rollback4 settled states take verify
permutation done1 begin4 purge4 done2 commit4 states verify
permutation done1 begin4 purge4 done2 rollback4 settled states take verify
permutation done1 begin4 drop4 done2 commit4 create4 states verify
permutation done1 begin4 drop4 done2 rollback4 settled states take verify
# The dependent is modified while its last dependency's completion is still uncommitted.
permutation done1 begin2 done2 begin4 move4 commit2 commit4 states verify
permutation done1 begin2 done2 begin4 move4 commit4 commit2 states take verify
permutation done1 begin2 done2 begin4 cancel4 commit2 commit4 states verify
permutation done1 begin2 done2 begin4 cancel4 commit4 commit2 states verify
permutation done1 begin2 done2 now4 commit2 states verify
permutation done1 begin2 done2 now4 rollback2 states verify
# A dependent that is locked during an earlier completion still becomes ready after the last one.
permutation begin4 move4 done1 commit4 done2 states verify
permutation begin4 move4 done1 rollback4 done2 states verify
# A dependent that is locked when its dependency dies still follows its after_dead policy.
permutation done1 begin4 movec4 fail2 commit4 settled states verify
permutation done1 begin4 movec4 fail2 rollback4 settled states verify
permutation begin4 moveb4 fail1 commit4 settled states verify
permutation begin4 moveb4 fail1 rollback4 settled states verify
