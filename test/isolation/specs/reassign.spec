# REASSIGN OWNED, while the old owner of a queue sets its backoff function.

setup
{
	CREATE EXTENSION IF NOT EXISTS jobq;
	CREATE FUNCTION week(int, text) RETURNS interval RETURN interval '7 days';
	CREATE ROLE regress_jobq_leaver;
	GRANT USAGE ON SCHEMA jobq TO regress_jobq_leaver;
	GRANT EXECUTE ON FUNCTION jobq.create_queue TO regress_jobq_leaver;
}
teardown
{
	DROP EXTENSION jobq;
	DROP FUNCTION week;
	DROP ROLE regress_jobq_leaver;
}

session leaver
setup         { SET ROLE regress_jobq_leaver; SELECT jobq.create_queue('q'); }
step begin1   { BEGIN; }
step alter1   { SELECT jobq.alter_queue('q', backoff => 'function', backoff_function => 'week'); }
step commit1  { COMMIT; }
teardown      { RESET ROLE; }

session admin
setup         { SET client_min_messages = warning; }
step begin2   { BEGIN; }
step reassign { REASSIGN OWNED BY regress_jobq_leaver TO CURRENT_USER; }
step commit2  { COMMIT; }
step problems { SELECT kind FROM jobq.problems(); }
step verify   { SELECT * FROM jobq.verify(); }

# In neither order is the function confirmed for the new owner.
permutation begin2 reassign alter1 commit2 problems verify
permutation begin1 alter1 reassign commit1 problems verify
