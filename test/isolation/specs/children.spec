# spawn() and await() racing with finishing children, cancel() and locks.

setup
{
	SELECT jobq.create_queue('q'), jobq.create_queue('kids');
	CREATE FUNCTION spawned(step text) RETURNS bigint[] LANGUAGE sql AS $$
		SELECT jobq.spawn(job_id, token, $1,
			jsonb_build_array(jsonb_build_object('queue', 'kids', 'payload', 'child')))
		FROM taken WHERE job = 'parent' $$;
}
setup { DO $$ BEGIN PERFORM jobq.enqueue('q', '"parent"'); END $$; }
setup { DO $$ BEGIN ASSERT take() = 'parent'; END $$; }
setup { DO $$ BEGIN ASSERT cardinality(spawned('first')) = 1; END $$; }
teardown { CALL clean_up(); DROP FUNCTION spawned; }

session parent
step begin    { BEGIN; }
step spawn    { SELECT cardinality(spawned('second')); }
step await
{
	SELECT a.status, a.state FROM taken h, jobq.await(h.job_id, h.token, spawned('first')) a
	WHERE h.job = 'parent';
}
step twins    { SELECT count(jobq.enqueue('q')) FROM generate_series(1, 2); }
step take2
{
	INSERT INTO taken
		SELECT job_id, token, 'twin' || ordinality FROM jobq.dequeue('q', 2, '1 h') WITH ORDINALITY;
}
step spawn1
{
	SELECT cardinality(jobq.spawn(job_id, token, 's', jsonb_build_array(jsonb_build_object())))
	FROM taken WHERE job = 'twin1';
}
step await1
{
	SELECT status
	FROM taken h, jobq.await(h.job_id, h.token, jobq.spawn(h.job_id, h.token, 's', '[]'))
	WHERE job = 'twin1';
}
step commit   { COMMIT; }
step rollback { ROLLBACK; }
step state    { SELECT states(); }
step verify   { SELECT * FROM jobq.verify(); }

session child
step take     { SELECT take(queue => 'kids'); }
step cbegin   { BEGIN; }
step complete { SELECT jobq.complete(job_id, token) FROM taken WHERE job = 'child'; }
step lock     { SELECT jobq.alter_job(min(job_id), priority => 1) FROM jobq.jobs WHERE queue = 'kids'; }
step lock_row
{
	SELECT FROM jobq_internal.job
	WHERE id = (SELECT min(job_id) FROM jobq.jobs WHERE queue = 'kids') FOR KEY SHARE;
}
step ring2
{
	SELECT status
	FROM taken h, jobq.await(h.job_id, h.token, ARRAY(SELECT job_id FROM taken WHERE job = 'parent'))
	WHERE job = 'child';
}
step fix
{
	SELECT kind, masked(outcome(ltrim(fix, '- '))) AS answer
	FROM jobq.problems('1 h') WHERE fix_function = 'run_now';
}
step ccommit  { COMMIT; }

session other
step again    { SELECT cardinality(spawned('second')); }
step await2
{
	SELECT status
	FROM taken h,
		jobq.await(h.job_id, h.token,
			jobq.spawn(h.job_id, h.token, 's', jsonb_build_array(jsonb_build_object())))
	WHERE job = 'twin2';
}
step cancel   { SELECT jobq.cancel(job_id) FROM taken WHERE job = 'parent'; }
step release  { SELECT jobq.release(job_id, token) FROM taken WHERE job = 'parent'; }
step settled  { CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.unresolved)'); }

# When a child completes concurrently with await(), whichever commits last makes the parent ready.
permutation take begin await complete commit state verify
permutation take cbegin complete await ccommit state verify
permutation take begin await cbegin complete commit ccommit state verify

# Concurrent spawn() calls for the same step create only one child.
permutation begin spawn again commit state verify
permutation begin spawn again rollback state verify

# Releasing a cancelled parent waits for an uncommitted spawn(), so the new child is cancelled too.
permutation cancel settled begin spawn release commit settled state verify

# A locked child is cancelled later, and does not delay cancelling the others.
permutation spawn await cbegin lock cancel state ccommit settled state verify
permutation spawn await cbegin lock_row cancel state ccommit settled state verify

# Jobs that share a lease can spawn and await concurrently without deadlocking.
permutation twins take2 begin spawn1 await2 await1 commit state verify

# Concurrent await() calls can create a cycle, which problems() then reports.
permutation take begin await ring2 commit state fix state verify
