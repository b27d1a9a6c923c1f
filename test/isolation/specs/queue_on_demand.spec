# Transactions that create queues on first use do not block each other.

setup {
	CREATE ROLE regress_jobq_app;
	GRANT USAGE ON SCHEMA jobq TO regress_jobq_app;
	GRANT EXECUTE ON FUNCTION jobq.create_queue TO regress_jobq_app;
	SET LOCAL ROLE regress_jobq_app;
	DO $$ BEGIN PERFORM jobq.create_queue('old'); END $$;
}
teardown {
	SELECT count(jobq.drop_queue(queue, true)) FROM jobq.queues;
	DROP OWNED BY regress_jobq_app;
	DROP ROLE regress_jobq_app;
}

session s1
setup        { BEGIN; SET LOCAL ROLE regress_jobq_app; }
step old1    { SELECT jobq.create_queue('old'), jobq.enqueue('old') > 0 AS enqueued; }
step new1    { SELECT jobq.create_queue('a'), jobq.enqueue('a') > 0 AS enqueued; }
step commit1 { COMMIT; }

session s2
setup        { BEGIN; SET LOCAL ROLE regress_jobq_app; }
step old2    { SELECT jobq.create_queue('old'), jobq.enqueue('old') > 0 AS enqueued; }
step new2    { SELECT jobq.create_queue('b'), jobq.enqueue('b') > 0 AS enqueued; }
step same2   { SELECT jobq.create_queue('a'), jobq.enqueue('a') > 0 AS enqueued; }
step commit2 { COMMIT; }
step verify  { SELECT * FROM jobq.verify(); }

permutation old1 old2 commit1 commit2 verify
permutation new1 new2 commit1 commit2 verify
# A transaction only waits if another is creating the same queue.
permutation new1 same2 commit1 commit2 verify
