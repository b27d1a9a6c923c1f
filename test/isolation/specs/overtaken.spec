# A producer locks a job just after its handler saw it unlocked. The handler checks again, and does
# not take the job away from a heartbeat that has since acquired the group's lease.

setup
{
	SELECT jobq.create_queue('q', lease => '1 h');
	SELECT jobq.enqueue('q', group_key => 'g', unique_key => 'k');
	DO $$ BEGIN PERFORM jobq.enqueue('q', group_key => 'g'); END $$;
}
setup
{
	CREATE TABLE hand AS
		SELECT min(job_id) AS job_id, max(job_id) AS behind, token
		FROM jobq.dequeue('q', 2, group_batch => 2) GROUP BY token;
}
teardown { SELECT jobq.drop_queue('q', force => true); DROP TABLE hand; }

session handler
setup         { SET jobq.debug_point = 'owners-found'; BEGIN; }
step first    { SELECT jobq.step(job_id, token, 'a') FROM hand; }
step complete { SELECT jobq.complete(job_id, token) FROM hand; COMMIT; }

session producer
setup         { BEGIN; }
step replace
{
	SELECT jobq.enqueue('q', '2', group_key => 'g', unique_key => 'k', on_conflict => 'replace')
		> 0 AS put;
}
step undo     { ROLLBACK; }

session heartbeat
setup         { BEGIN; }
step extend   { SELECT jobq.extend(behind, token, '2 h') FROM hand; }
step log      { SELECT jobq.log(job_id, token, '[1]') FROM hand; }
step commit   { COMMIT; }

session control
step hold     { SELECT pg_advisory_lock(hashtext('owners-found')); }
step go       { SELECT pg_advisory_unlock_all(); }
step verify   { SELECT * FROM jobq.verify(); }

permutation hold first replace go extend undo log commit complete verify
