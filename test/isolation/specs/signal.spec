# suspend() and signal() racing with each other, and with other calls on the same job.

setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '0');
	CREATE FUNCTION id() RETURNS bigint LANGUAGE sql AS $$ SELECT max(job_id) FROM taken $$;
	CREATE FUNCTION suspended(timeout interval DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
		SELECT concat_ws(' ', s.status, s.payload)
		FROM (SELECT * FROM taken ORDER BY n DESC LIMIT 1) h,
			jobq.suspend(h.job_id, h.token, 'go', $1) s $$;
}
setup { DO $$ BEGIN PERFORM jobq.enqueue('q', '1'); END $$; }
setup { DO $$ BEGIN ASSERT take() = '1'; END $$; }
teardown { SELECT jobq.test_clock('0'); CALL clean_up(); DROP FUNCTION id(), suspended; }

session worker
step begin     { BEGIN; }
step suspend   { SELECT suspended(); }
step timed     { SELECT suspended('1 min'); }
step continue  { SELECT jobq.continue_as_new(job_id, token) FROM taken ORDER BY n DESC LIMIT 1; }
step complete  { SELECT jobq.complete(job_id, token) FROM taken ORDER BY n DESC LIMIT 1; }
step fail      { SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM taken ORDER BY n DESC LIMIT 1; }
step commit    { COMMIT; }
step rollback  { ROLLBACK; }
step take      { SELECT take(); }
step await_job { SELECT take(wait => '1 min'); }
step state
{
	SELECT state, attempt, (SELECT count(*) FROM jobq_internal.step s WHERE s.job_id = id()) AS rows
	FROM jobq.jobs;
}
step verify    { SELECT * FROM jobq.verify(); }

session sender
step sbegin    { BEGIN; }
step signal    { SELECT jobq.signal(id(), 'go', '"first"', 'k'); }
step scancel   { SELECT jobq.cancel(id()); }
step scommit   { COMMIT; }
step srollback { ROLLBACK; }

session other
step obegin    { BEGIN; }
step second    { SELECT jobq.signal(id(), 'go', '"second"'); }
step repeat    { SELECT jobq.signal(id(), 'go', '"repeated"', 'k'); }
step next_wait { SELECT s.* FROM taken h, jobq.suspend(h.job_id, h.token, 'next', '0', any_of => ARRAY['go']) s; }
step run_now   { SELECT run_now(ARRAY[id()]); }
step demote    { SELECT jobq.alter_job(id(), priority => 2000); }
step cancel    { SELECT jobq.cancel(id()); }
step assert    { SELECT jobq.assert_lease(job_id, token) FROM taken; }
step later     { SELECT jobq.test_clock('2 min') > now() AS later; }
step ocommit   { COMMIT; }
step orollback { ROLLBACK; }

# signal() waits for an uncommitted suspend(), and then wakes the job. After a rollback, the next
# suspend() receives the signal.
permutation begin suspend signal commit take suspend state verify
permutation begin suspend signal rollback suspend state verify

# suspend() waits for an uncommitted signal, and receives it unless the sender rolls back.
permutation sbegin signal suspend scommit state verify
permutation sbegin signal suspend srollback state verify

# Signals are received in commit order. A second signal with the same key is kept only if the first
# rolls back.
permutation sbegin signal second scommit suspend next_wait verify
permutation sbegin signal repeat scommit suspend next_wait verify
permutation sbegin signal repeat srollback suspend next_wait verify

# Only one of two concurrent waits receives the signal.
permutation signal begin suspend next_wait commit verify
permutation signal begin suspend next_wait rollback verify

# Replaying a satisfied wait does not block new signals.
permutation signal suspend begin suspend second commit verify

# continue_as_new() and signal() never wait for each other. The next round gets the new signal, and a
# repeat of the consumed one is a duplicate before and after the commit.
permutation signal suspend obegin second continue ocommit repeat take suspend verify
permutation signal suspend begin continue repeat second commit repeat take suspend verify

# A completion does not wait for an uncommitted signal, and a completed job accepts no signals.
permutation sbegin signal complete scommit second verify
permutation begin complete signal commit second verify

# A signal that is uncommitted when the job dies is retained.
permutation sbegin signal fail scommit second verify

# If the suspended job's ticket is locked, signal() waits and then rechecks the job.
permutation suspend obegin run_now signal ocommit take suspend verify
permutation suspend obegin run_now signal orollback take suspend verify
permutation suspend obegin demote signal ocommit take suspend verify
permutation suspend obegin demote signal orollback take suspend verify
permutation suspend obegin cancel signal ocommit state verify
permutation suspend obegin cancel signal orollback take suspend verify
# run_now() and cancel() race with a signal() that has locked the ticket.
permutation suspend sbegin signal run_now scommit take suspend verify
permutation suspend sbegin signal cancel scommit state verify
permutation suspend sbegin signal cancel srollback state verify

# A transaction can signal and cancel a job in either order without deadlocking with suspend().
permutation sbegin scancel suspend signal scommit verify
permutation sbegin signal suspend scancel scommit verify

# A deadline that passes while suspend() is locking the job only counts in the next run. Otherwise,
# the handler would carry on with locks that block signal() and cancel().
permutation obegin assert begin timed later ocommit commit await_job begin timed signal scancel commit verify
