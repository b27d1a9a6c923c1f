# A cancellation deferred to the scheduler spares jobs that were redriven in the meantime.

# Batch "outer" contains batch "inner", whose dead member "job" has the child "old".
setup
{
	SELECT jobq.create_queue('q', max_attempts => 1), jobq.create_queue('other');
	CREATE FUNCTION spawn(job bigint, token bigint, child text) RETURNS int LANGUAGE sql AS $$
		SELECT cardinality(jobq.spawn($1, $2, $3,
			jsonb_build_array(jsonb_build_object('queue', 'other', 'payload', $3)))) $$;
}
setup
{
	DO $$ BEGIN
		PERFORM jobq.enqueue('q', '"job"',
			batch => jobq.open_batch('other', '"inner"',
				batch => jobq.open_batch('other', '"outer"')));
	END $$;
}
setup
{
	DO $$ BEGIN
		ASSERT (SELECT (spawn(job_id, token, 'old'), jobq.fail(job_id, token, 'broken')) = (1, 'dead')
			FROM jobq.dequeue('q'));
	END $$;
}
teardown { CALL clean_up(); DROP FUNCTION spawn; }

session s1
step lock    { BEGIN; SELECT jobq.alter_job(id('inner'), priority => 5); }
step unlock  { ROLLBACK; }

session s2
step cancel  { SELECT jobq.cancel(id('outer')); }
step redrive { SELECT jobq.redrive('q'); }
step spawn   { SELECT spawn(job_id, token, 'new') FROM jobq.dequeue('q', 1, '1 h'); }
step settled { CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.unresolved)'); }
step states  { SELECT payload, state, outdated FROM jobq.jobs ORDER BY job_id; }
step verify  { SELECT * FROM jobq.verify(); }

# The result is the same whether the commit or the scheduler performs the cancellation.
permutation cancel redrive spawn states verify
permutation lock cancel redrive spawn unlock settled states verify
# A second cancel() after the redrive does cancel the job.
permutation lock cancel redrive cancel unlock settled states verify
