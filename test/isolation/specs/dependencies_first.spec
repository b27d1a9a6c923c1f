# A queue gets its first dependent just as the dependency finishes. Until then, finishing a job
# skips the check for dependents. test/t/064_dependencies.pl covers a wait that the isolation tester
# cannot detect.

setup { CREATE EXTENSION IF NOT EXISTS jobq; }
setup
{
	DO $$ BEGIN
		PERFORM jobq.create_queue('q', max_attempts => 1), jobq.create_queue('other');
	END $$;
}
setup { DO $$ BEGIN PERFORM jobq.enqueue_many('q', '["first", "x"]'); END $$; }
# Complete one job first, so that the server caches that the queue has no dependents.
setup { DO $$ BEGIN ASSERT (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q')); END $$; }
setup { CREATE TABLE hand AS SELECT job_id, token FROM jobq.dequeue('q', 1, '1 h'); }
teardown
{
	DROP TABLE hand;
	DROP EXTENSION jobq;
}

session s1
step begin1    { BEGIN; }
step done1     { SELECT jobq.complete(job_id, token) FROM hand; }
step fail1     { SELECT jobq.fail(job_id, token, 'broken') FROM hand; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step repeat2   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT states(); }
step put2
{
	SELECT jobq.enqueue('other', to_jsonb(p), after => ARRAY[id('x')], after_dead => p) > 0 AS job
	FROM unnest(ARRAY['wait', 'cancel', 'run']) p;
}
step commit2   { COMMIT; }

session s3
step states    { SELECT states(); }
# Wait until no job is still pending that should have been made ready or cancelled.
step settled
{
	CALL becomes_true($$SELECT NOT EXISTS (
		SELECT FROM jobq.jobs j JOIN jobq.jobs x ON x.payload = '"x"'
		WHERE j.state = 'pending'
			AND (x.state = 'completed' OR x.state = 'dead' AND j.payload <> '"wait"'))$$);
}
step brief     { SELECT jobq.alter_queue('q', keep_completed => '1 min'); }
step forget    { SELECT jobq.purge_queue('q', ARRAY['completed']); }
step verify    { SELECT * FROM jobq.verify(); }

permutation put2 states done1 states verify
permutation begin2 put2 begin1 done1 commit2 commit1 states verify
permutation begin2 put2 begin1 done1 commit1 commit2 settled states verify
permutation begin1 done1 begin2 put2 commit2 commit1 states verify
permutation begin1 done1 begin2 put2 commit1 commit2 settled states verify
permutation begin1 fail1 begin2 put2 commit1 commit2 settled states verify
permutation begin1 done1 put2 rollback1 states done1 states verify
permutation repeat2 done1 put2 commit2 settled states verify
permutation repeat2 begin1 done1 put2 commit2 commit1 settled states verify
# The dependents become ready even if the job leaves a short history before they commit.
permutation brief begin2 put2 done1 forget commit2 states verify
