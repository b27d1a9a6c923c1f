# wait() does not report a job as ready while two transactions have it locked.

setup { DO $$ BEGIN PERFORM jobq.create_queue('q'); END $$; }
setup { DO $$ BEGIN PERFORM jobq.enqueue('q'); END $$; }
teardown { DO $$ BEGIN PERFORM jobq.drop_queue('q', force => true); END $$; }

session s1
step lock1   { BEGIN; SELECT attempt FROM jobq_internal.ready FOR KEY SHARE; }
step commit1 { COMMIT; }

session s2
step lock2   { BEGIN; SELECT attempt FROM jobq_internal.ready FOR KEY SHARE; }
step commit2 { COMMIT; }

session s3
step wait    { CALL jobq.wait(ARRAY['q'], '0.1 s'); }
step take    { SELECT count(*) FROM jobq.dequeue('q'); }
step verify  { SELECT * FROM jobq.verify(); }

permutation lock1 lock2 wait commit1 commit2 wait take verify
