# Deleting a job keeps its result for a dependent that has not committed yet, or that is added
# before the deletion commits. Neither session waits for the other.

setup { DO $$ BEGIN PERFORM jobq.create_queue('q'), jobq.create_queue('other'); END $$; }
setup
{
	DO $$ BEGIN
		PERFORM jobq.enqueue('other', '"early"', after => ARRAY[jobq.enqueue('q', '"a"')]);
	END $$;
}
teardown { CALL clean_up(); }

session s1
step complete1 { SELECT jobq.complete(job_id, token, '42') FROM jobq.dequeue('q'); }
step begin1    { BEGIN; }
step delete1   { SELECT delete_jobs(ARRAY[id('a'), id('early')]); }
step commit1   { COMMIT; }

session s2
step begin2    { BEGIN; }
step depend2   { SELECT jobq.enqueue('other', after => ARRAY[id('a')]) > 0 AS added; }
step commit2   { COMMIT; }
step result2   { SELECT state, result FROM jobq.dependencies; }

permutation begin2 depend2 complete1 delete1 commit2 result2
permutation complete1 begin2 depend2 delete1 commit2 result2
permutation complete1 begin1 delete1 depend2 commit1 result2
