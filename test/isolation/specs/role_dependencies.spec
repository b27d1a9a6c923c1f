# Roles that create their first queues concurrently do not wait for each other, and both end up
# protected from DROP ROLE.

setup {
	CREATE ROLE regress_jobq_one SUPERUSER;
	CREATE ROLE regress_jobq_two SUPERUSER;
	CREATE ROLE regress_jobq_old SUPERUSER;
	SET LOCAL ROLE regress_jobq_old;
	DO $$ BEGIN PERFORM jobq.create_queue('old'); END $$;
}
teardown {
	SELECT count(jobq.drop_queue(queue, true)) FROM jobq.queues;
	DROP OWNED BY regress_jobq_one, regress_jobq_two, regress_jobq_old;
	DROP ROLE regress_jobq_one, regress_jobq_two, regress_jobq_old;
}

session s1
step create1 { BEGIN; SET LOCAL ROLE regress_jobq_one; SELECT jobq.create_queue('a'); }
step commit1 { COMMIT; }

session s2
setup        { SET client_min_messages = error; }
step create2 { SET LOCAL ROLE regress_jobq_two; SELECT jobq.create_queue('b'); }
step disown2 { DROP OWNED BY regress_jobq_old; }
step protected {
	CALL becomes_true($$SELECT count(*) = 2 FROM pg_shdepend
		WHERE refobjid IN ('regress_jobq_one'::regrole, 'regress_jobq_two'::regrole)$$);
}

# DROP OWNED waits, instead of failing with "tuple concurrently updated".
permutation create1 disown2 commit1
permutation create1 create2 commit1 protected
