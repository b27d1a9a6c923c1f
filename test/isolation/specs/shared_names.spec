# When two roles race for the same queue name or limit_name, only the first gets it.

setup {
	CREATE ROLE regress_jobq_one;
	CREATE ROLE regress_jobq_two;
	GRANT USAGE ON SCHEMA jobq TO regress_jobq_one, regress_jobq_two;
	GRANT EXECUTE ON FUNCTION jobq.create_queue TO regress_jobq_one, regress_jobq_two;
	SET LOCAL ROLE regress_jobq_one;
	SELECT jobq.create_queue('a', rate_limit => 1);
	SET LOCAL ROLE regress_jobq_two;
	DO $$ BEGIN PERFORM jobq.create_queue('b', rate_limit => 1); END $$;
}
teardown {
	SELECT count(jobq.drop_queue(queue, true)) FROM jobq.queues;
	DROP OWNED BY regress_jobq_one, regress_jobq_two;
	DROP ROLE regress_jobq_one, regress_jobq_two;
}

session s1
setup          { BEGIN; SET LOCAL ROLE regress_jobq_one; }
step create1   { SELECT jobq.create_queue('new'); }
step x1        { SELECT jobq.alter_queue('a', limit_name => 'x'); }
step y1        { SELECT jobq.alter_queue('a', limit_name => 'y'); }
step grant1    { SELECT jobq.grant_queue('a', 'regress_jobq_two', ARRAY['manage']); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
setup          { BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL ROLE regress_jobq_two; }
step create2   { SELECT jobq.create_queue('new'); }
step keep2     { SELECT jobq.create_queue('new', on_conflict => 'keep'); }
step x2        { SELECT jobq.alter_queue('b', limit_name => 'x'); }
step y2        { SELECT jobq.create_queue('c', rate_limit => 1, limit_name => 'y'); }
step commit2   { COMMIT; }
step verify    { SELECT * FROM jobq.verify(); }

permutation create1 create2 commit1 commit2 verify
permutation create1 keep2 commit1 commit2 verify
permutation x1 x2 commit1 commit2 verify
permutation y1 y2 commit1 commit2 verify
permutation x1 x2 rollback1 commit2 verify
# Claiming limit names in opposite orders does not deadlock, even when mixed with grants.
permutation x1 y2 y1 grant1 commit1 x2 commit2 verify
