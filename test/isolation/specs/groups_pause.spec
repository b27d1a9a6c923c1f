# A group is paused and resumed while its ticket is locked by another transaction.

setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h');
	SELECT jobq.enqueue('q', '1', group_key => 'g') > 0 AND jobq.enqueue('q', '2', group_key => 'g') > 0 AS jobs;
	CREATE FUNCTION settled() RETURNS text LANGUAGE plpgsql AS
	$$ -- Wait for the scheduler to process any delayed group ticket.
	BEGIN
		FOR i IN 1 .. 500 LOOP
			EXIT WHEN NOT EXISTS (SELECT FROM jobq.groups WHERE state = 'wait');
			PERFORM pg_sleep(0.01);
		END LOOP;
		RETURN (SELECT string_agg(concat_ws(' ', state, jobs, blocked_reason), ', ') FROM jobq.groups);
	END $$;
}
teardown { CALL clean_up(); DROP FUNCTION settled; }

session s1
step begin1    { BEGIN; }
step take1     { SELECT take(); }
step done1     { SELECT jobq.complete(job_id, token) FROM taken ORDER BY n DESC LIMIT 1; }
step release1  { SELECT jobq.release(job_id, token) FROM taken ORDER BY n DESC LIMIT 1; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step pause2    { SELECT jobq.pause_group('q', 'g'); }
step resume2   { SELECT jobq.resume_group('q', 'g'); }

session s3
step take3     { SELECT take(); }
step group3    { SELECT settled(); }
step verify    { SELECT * FROM jobq.verify(); }

# A job that was claimed before the pause keeps running, and the group stops afterward.
permutation begin1 take1 pause2 commit1 take3 done1 group3 take3 resume2 take3 verify
permutation take1 pause2 begin1 release1 take3 commit1 group3 take3 resume2 take3 verify
# If the claim rolls back, the ticket is ready again, but the next dequeue sees the pause.
permutation begin1 take1 pause2 rollback1 take3 group3 resume2 take3 verify
# A resume is not lost if it commits while that next dequeue still has the ticket locked.
permutation begin1 take1 pause2 rollback1 begin1 take1 resume2 commit1 group3 take3 verify
# Pausing and resuming take effect despite an uncommitted completion.
permutation take1 begin1 done1 pause2 resume2 commit1 group3 take3 verify
permutation take1 begin1 done1 pause2 commit1 group3 resume2 group3 take3 verify
