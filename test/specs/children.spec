# spawn() and await() beside the ends of children, cancel() and locks.

setup
{
	SELECT jobq.create_queue('q'), jobq.create_queue('kids');
	CREATE TABLE hand (queue text, job_id bigint, token bigint);
	CREATE FUNCTION take(queue text) RETURNS bigint LANGUAGE sql AS $$
		WITH h AS (INSERT INTO hand SELECT $1, job_id, token FROM jobq.dequeue($1, 1, '1 h') RETURNING 1) SELECT count(*) FROM h $$;
	CREATE FUNCTION spawned(step text) RETURNS bigint[] LANGUAGE sql AS $$
		SELECT jobq.spawn(job_id, token, $1, jsonb_build_array(jsonb_build_object('queue', 'kids'))) FROM hand WHERE queue = 'q' $$;
	CREATE FUNCTION states() RETURNS text LANGUAGE sql AS $$ SELECT string_agg(state, ' ' ORDER BY job_id) FROM jobq.jobs WHERE queue IS NOT NULL $$;
}
setup { SELECT jobq.enqueue('q') > 0 AS job; }
setup { SELECT take('q'); }
setup { SELECT cardinality(spawned('first')); }
teardown { SELECT jobq.drop_queue('q', force => true), jobq.drop_queue('kids', force => true); DROP TABLE hand; DROP FUNCTION take, spawned, states; }

session parent
step begin    { BEGIN; }
step spawn    { SELECT cardinality(spawned('second')); }
step await    { SELECT a.status, a.state FROM hand h, jobq.await(h.job_id, h.token, spawned('first')) a WHERE h.queue = 'q'; }
step twins    { SELECT count(jobq.enqueue('q')) FROM generate_series(1, 2); }
step take2    { INSERT INTO hand SELECT 'twin' || ordinality, job_id, token FROM jobq.dequeue('q', 2, '1 h') WITH ORDINALITY; }
step spawn1   { SELECT cardinality(jobq.spawn(job_id, token, 's', jsonb_build_array(jsonb_build_object()))) FROM hand WHERE queue = 'twin1'; }
step await1   { SELECT status FROM hand h, jobq.await(h.job_id, h.token, jobq.spawn(h.job_id, h.token, 's', '[]')) WHERE queue = 'twin1'; }
step commit   { COMMIT; }
step rollback { ROLLBACK; }
step state    { SELECT states(); }
step verify   { SELECT * FROM jobq.verify(); }

session child
step take     { SELECT take('kids'); }
step cbegin   { BEGIN; }
step complete { SELECT jobq.complete(job_id, token) FROM hand WHERE queue = 'kids'; }
step lock     { SELECT jobq.alter_job(min(job_id), priority => 1) FROM jobq.jobs WHERE queue = 'kids'; }
step lock_row { SELECT FROM jobq_internal.job WHERE id = (SELECT min(job_id) FROM jobq.jobs WHERE queue = 'kids') FOR KEY SHARE; }
step ring2    { SELECT status FROM hand h, jobq.await(h.job_id, h.token, ARRAY(SELECT job_id FROM hand WHERE queue = 'q')) WHERE queue = 'kids'; }
step fix      { SELECT kind, run_now(ARRAY[(fix_arguments -> 'job_ids' -> 0)::bigint]) FROM jobq.problems('1 h') WHERE fix_function = 'run_now'; }
step ccommit  { COMMIT; }

session other
step again    { SELECT cardinality(spawned('second')); }
step await2   { SELECT status FROM hand h, jobq.await(h.job_id, h.token, jobq.spawn(h.job_id, h.token, 's', jsonb_build_array(jsonb_build_object()))) WHERE queue = 'twin2'; }
step cancel   { SELECT jobq.cancel(job_id) FROM hand WHERE queue = 'q'; }
step release  { SELECT jobq.release(job_id, token) FROM hand WHERE queue = 'q'; }
step settled  { CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.unresolved)'); }

# The child ends beside await(). Whichever commits last makes the parent ready.
permutation take begin await complete commit state verify
permutation take cbegin complete await ccommit state verify
permutation take begin await cbegin complete commit ccommit state verify

# Of two calls with one step, one enqueues the child.
permutation begin spawn again commit state verify
permutation begin spawn again rollback state verify

# The end of a cancelled parent waits for children that are being spawned.
permutation cancel settled begin spawn release commit settled state verify

# A child that is locked does not hold up the others, and is cancelled later.
permutation spawn await cbegin lock cancel state ccommit settled state verify
permutation spawn await cbegin lock_row cancel state ccommit settled state verify

# The jobs of one dequeue share a lease. They spawn and wait at the same time without a deadlock.
permutation twins take2 begin spawn1 await2 await1 commit state verify

# Two jobs await each other, and neither call sees the other. problems() names the cycle.
permutation take begin await ring2 commit state fix state verify
