# Commits that resolve dependents, paused after their first read but before locking ("looked"), or
# while holding the locks ("locked").

# Jobs a and b are active under separate leases. Jobs "wait", "cancel" and "run" depend on both, and
# "below" depends on "cancel".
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
step looked1   { SET jobq.debug_point = 'depend-looked'; }
step locked1   { SET jobq.debug_point = 'depend-locked'; }
# Enqueueing to a group lets us pause the commit after it has resolved its dependents.
step stop1     { SET jobq.debug_point = 'backlog-precommit'; }
step group1    { BEGIN; SELECT jobq.enqueue('q', '"grouped"', group_key => 'g') > 0 AS job; }
step done1     { SELECT done('a'); }
step again1    { SELECT done('a'); }
step both1     { SELECT done('a'), done('b'); }
step fail1     { SELECT failed('a'); }
step cancel1   { SELECT jobq.cancel(id('cancel')); }
step put1
{
	SELECT jobq.enqueue('other', to_jsonb('new ' || p), after => ARRAY[id('a')], after_dead => p)
		> 0 AS job
	FROM unnest(ARRAY['wait', 'cancel', 'run']) p;
}
step only_b1   { SELECT jobq.enqueue('other', '"only b"', after => ARRAY[id('b')], after_dead => 'cancel') > 0 AS job; }
step now1      { SELECT run_now(ARRAY[id('wait')]); }
step commit1   { COMMIT; }
teardown       { RESET jobq.debug_point; RESET lock_timeout; }

session s2
step looked2   { SET jobq.debug_point = 'depend-looked'; }
step locked2   { SET jobq.debug_point = 'depend-locked'; }
step begin2    { BEGIN; }
step done2     { SELECT done('b'); }
step donea2    { SELECT done('a'); }
step fail2     { SELECT failed('b'); }
step faila2    { SELECT failed('a'); }
step put2
{
	SELECT jobq.enqueue('other', to_jsonb('new ' || p), after => ARRAY[id('a')], after_dead => p)
		> 0 AS job
	FROM unnest(ARRAY['wait', 'cancel', 'run']) p;
}
step putw2
{
	SELECT jobq.enqueue('other', '"new"',
		after => ARRAY[id('wait'), id('cancel')], after_dead => 'cancel') > 0 AS job;
}
step move2     { SELECT jobq.alter_job(id('wait'), priority => 5); }
step cancel2   { SELECT jobq.cancel(id('wait')); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }
teardown       { RESET jobq.debug_point; }

session hold
step hold
{
	SELECT pg_advisory_lock(hashtext('depend-looked')), pg_advisory_lock(hashtext('depend-locked')),
		pg_advisory_lock(hashtext('backlog-precommit'));
}
step go        { SELECT pg_advisory_unlock_all(); }
step states    { SELECT states(), waits(); }
step verify    { SELECT * FROM jobq.verify(); }
# Cancel s1's blocked commit, and wait for s2's statement to finish.
step given_up
{
	DO $$
	DECLARE
		until timestamptz := clock_timestamp() + interval '30 s';
	BEGIN
		PERFORM pg_cancel_backend(pid)
			FROM pg_stat_activity WHERE datname = current_database() AND application_name ~ '/s1$';
		WHILE EXISTS (SELECT FROM pg_stat_activity
			WHERE datname = current_database() AND state = 'active' AND query ~ '^SELECT done') LOOP
			ASSERT clock_timestamp() < until, 'still waiting';
			COMMIT;
			PERFORM pg_sleep(0.01);
		END LOOP;
	END
	$$;
}

# This session pauses while creating the group, which blocks s1's commit.
session s4
step group4
{
	SET jobq.debug_point = 'backlog-locked';
	BEGIN;
	SELECT jobq.enqueue('q', '"first"', group_key => 'g') > 0 AS job;
}
step commit4   { COMMIT; }
teardown       { RESET jobq.debug_point; }
session hold4
step hold4     { SELECT pg_advisory_lock(hashtext('backlog-locked')); }
step first4    { SELECT pg_advisory_lock(hashtext('depend-looked')); }
step go4       { SELECT pg_advisory_unlock_all(); }

# A commit can release and reacquire its lock stripes, and so block a second time. To keep the
# output stable, each go() lists the steps that must finish first.

# When the last two completions race inside their commits, one of them makes the dependents ready.
permutation hold looked1 looked2 done1 done2(done1) go(done1, done2) states verify
permutation hold looked1 done1 done2 go(done1) states verify
permutation hold locked1 done1 done2 go(done1) states verify
permutation hold locked1 locked2 done1 done2(done1) go(done1, done2) states verify
permutation hold locked1 done1 begin2 done2 rollback2 go(done1) states verify
# Repeat the race with one or both dependencies dying.
permutation hold looked1 looked2 fail1 done2(fail1) go(fail1, done2) states verify
permutation hold looked1 fail1 done2 go(fail1) states verify
permutation hold locked1 fail1 done2 go(fail1) states verify
permutation hold looked1 done1 fail2 go(done1) states verify
permutation hold locked1 done1 fail2(done1) go(done1, fail2) states verify
permutation hold looked1 fail1 fail2 go(fail1) states verify
permutation hold locked1 fail1 fail2(fail1) go(fail1, fail2) states verify
permutation hold locked1 locked2 fail1 fail2(fail1) go(fail1, fail2) states verify
# A commit marks b as dead in the dependency rows, and releases its stripes in order to lock more.
# Meanwhile another commit resolves a dependent, but cannot delete the updated row, so the first
# commit must delete it.
permutation only_b1 first4 looked2 fail2 hold go4 fail1 go(fail2) states verify
permutation only_b1 first4 looked2 fail2 hold go4 now1 go(fail2) states verify

# Adding a dependent races with its dependency completing or dying, with either commit paused.
permutation hold looked1 put1 donea2 go states verify
permutation hold locked1 put1 donea2(put1) go(put1, donea2) states verify
permutation hold looked1 put1 faila2 go states verify
permutation hold locked1 put1 faila2(put1) go(put1, faila2) states verify
permutation hold looked1 done1 put2 go(done1) states verify
permutation hold locked1 done1 put2(done1) go(done1, put2) states verify
permutation hold looked1 fail1 put2 go(fail1) states verify
permutation hold locked1 fail1 put2(fail1) go(fail1, put2) states verify
# Adding a dependent races with a commit that resolves its pending dependencies.
permutation hold looked1 both1 putw2 go(both1) states verify
permutation hold locked1 both1 putw2(both1) go(both1, putw2) states verify
permutation hold looked1 fail1 putw2 go(fail1) states verify
permutation hold locked1 fail1 putw2(fail1) go(fail1, putw2) states verify

# Another call removes the dependent's ticket while a commit is paused.
permutation hold done2 looked1 done1 move2 go(done1) states verify
permutation hold donea2 looked1 now1 done2 go states verify
permutation hold looked1 both1 begin2 move2 go(both1) commit2 states verify
permutation hold looked1 both1 begin2 cancel2 go(both1) commit2 states verify
permutation hold looked1 both1 cancel2 go(both1) states verify
permutation hold locked1 cancel1 faila2(cancel1) go(cancel1, faila2) states verify

# Repeat the races with the commit paused after resolving its dependents, but before it becomes
# visible.
permutation hold stop1 group1 done1 commit1 done2(commit1) go(commit1, done2) states verify
permutation hold stop1 group1 done1 commit1 fail2(commit1) go(commit1, fail2) states verify
permutation hold stop1 group1 fail1 commit1 done2(commit1) go(commit1, done2) states verify
permutation hold stop1 group1 fail1 commit1 fail2(commit1) go(commit1, fail2) states verify
permutation hold stop1 group1 done1 commit1 put2(commit1) go(commit1, put2) states verify
permutation hold stop1 group1 fail1 commit1 put2(commit1) go(commit1, put2) states verify
permutation hold stop1 group1 both1 commit1 putw2(commit1) go(commit1, putw2) states verify
permutation hold stop1 group1 both1 commit1 move2(commit1) go(commit1, move2) states verify
permutation hold stop1 group1 both1 commit1 cancel2(commit1) go(commit1, cancel2) states verify
permutation hold stop1 group1 fail1 commit1 putw2(commit1) go(commit1, putw2) states verify
permutation hold stop1 group1 put1 commit1 donea2(commit1) go(commit1, donea2) states verify
permutation hold stop1 group1 put1 commit1 faila2(commit1) go(commit1, faila2) states verify
# If that commit then fails, the session that waited for it leaves the dependents pending.
permutation hold4 group4 commit4 group1 done1 commit1 done2(commit1) given_up go4 states again1 states verify
permutation hold4 group4 commit4 group1 fail1 commit1 done2(commit1) given_up go4 states again1 states verify
