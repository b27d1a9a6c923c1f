# Check which commits block each other on dependency locks. s1's commit pauses while holding all its
# locks, simulating a slow WAL flush.

# Jobs a, b, "member" and 600 others are active. "member" belongs to the open batch.
setup
{
	SELECT jobq.create_queue('q', max_attempts => 1), jobq.create_queue('other');
	CREATE TABLE held (name text, job_id bigint, token bigint);
	CREATE FUNCTION ids(pattern text)
		RETURNS bigint[] RETURN ARRAY(SELECT job_id FROM held WHERE name ~ ('^(' || pattern || ')$'));
	CREATE PROCEDURE put_after(pattern text) LANGUAGE sql AS
		$$ SELECT jobq.enqueue('other', name => 'after ' || pattern, after => ids(pattern)) $$;
	CREATE PROCEDURE all_done(pattern text) LANGUAGE sql AS
		$$ SELECT jobq.complete(job_id, token) FROM held WHERE name ~ ('^(' || pattern || ')$') $$;
}
setup
{
	INSERT INTO held VALUES ('batch', jobq.open_batch('other', name => 'batch'));
	DO $$ BEGIN
		PERFORM jobq.enqueue('q', name => n)
			FROM unnest(ARRAY['a', 'b'] || ARRAY(SELECT generate_series(100, 699)::text)) n;
		PERFORM jobq.enqueue('q', name => 'member', batch => (ids('batch'))[1]);
	END $$;
}
setup { INSERT INTO held SELECT name, job_id, token FROM jobq.dequeue('q', 1000, '1 h'); }
# Get the queue's first dependent out of the way, because it waits for every commit that finishes a
# job there.
setup { BEGIN; CALL put_after('a'); ROLLBACK; }
teardown
{
	SELECT jobq.drop_queue('q', force => true), jobq.drop_queue('other', force => true);
	DROP ROUTINE put_after, all_done, ids;
	DROP TABLE held;
}

session s1
setup          { BEGIN; SET LOCAL jobq.debug_point = 'depend-resolved'; }
step put1      { CALL put_after('a'); }
step put30     { CALL put_after('1[0-2].'); }
step put_all1  { CALL put_after('a|\d+'); }
step done1     { CALL all_done('a'); }
step done_all1 { CALL all_done('a|\d+'); }
step member1   { CALL all_done('member'); }
step commit1   { COMMIT; }

session s2
step put2      { CALL put_after('a'); }
step batch2    { CALL put_after('batch'); }
step done2     { CALL all_done('a'); }
step doneb2    { CALL all_done('b'); }
step done_all2 { CALL all_done('a|\d+'); }
step others2   { DO $$ BEGIN FOR i IN 20..39 LOOP CALL all_done(i || '.'); COMMIT; END LOOP; END $$; }
step fail2     { SELECT jobq.fail(job_id, token, 'broken') FROM held WHERE name = 'a'; }
step redrive2  { SELECT jobq.redrive('q'); }
step again2    { SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q'); }

session hold
setup          { DO $$ BEGIN PERFORM pg_advisory_lock(hashtext('depend-resolved')); END $$; }
step bounded
{
	SELECT count(*) <= 256 AS bounded FROM pg_locks JOIN pg_database d ON d.oid = database
	WHERE objsubid = 19026 AND datname = current_database();
}
step go        { DO $$ BEGIN PERFORM pg_advisory_unlock_all(); END $$; }
step states    { SELECT name, state FROM jobq.jobs WHERE name ~ '^after' ORDER BY job_id; SELECT * FROM jobq.verify(); }

# Commits that depend on the same job, even a dead one, do not block each other. Completing the job
# waits for them.
permutation put1 commit1 put2 done2(commit1) go(commit1, done2) states
permutation fail2 put1 commit1 put2 redrive2 again2(commit1) go(commit1, again2) states
# A commit that both depends on a job and completes it blocks other commits that depend on it.
permutation put1 done1 commit1 put2(commit1) go(commit1, put2) states
# Completing a member does not block a commit that depends on its batch.
permutation member1 commit1 batch2 go(commit1) states
# Unrelated jobs do not block each other, even if they share a lock stripe.
permutation put30 commit1 others2 go(commit1) states
# Large commits lock whole stripes. They conflict with small commits, but completions never block
# other completions.
permutation put1 commit1 done_all2(commit1) go(commit1, done_all2) states
permutation put_all1 commit1 bounded done2(commit1) go(commit1, done2) done_all2 states
permutation done_all1 commit1 bounded doneb2 put2(commit1) go(commit1, put2) states
