# The suspect quota holds when one worker dequeues on two connections concurrently.

# Both jobs crash three times, so a worker can only hold one of them at a time.
setup
{
	DO $$ BEGIN
		PERFORM jobq.create_queue('q', lease => '1 h');
		PERFORM jobq.enqueue_many('q', '[1, 2]');
	END $$;
}
setup
{
	DO $$
	BEGIN
		FOR n IN 1 .. 3 LOOP
			PERFORM jobq.dequeue('q', 2, worker => 'dies');
			COMMIT;
			PERFORM jobq.end_leases('dies');
			COMMIT;
		END LOOP;
	END
	$$;
}
teardown { DO $$ BEGIN PERFORM jobq.drop_queue('q', force => true); END $$; }

session s1
setup          { SET jobq.debug_point = 'suspects-counted'; }
step begin1    { BEGIN; }
step take1     { SELECT payload FROM jobq.dequeue('q', 2, worker => 'a'); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step take2     { SELECT payload FROM jobq.dequeue('q', 2, worker => 'a'); }
step other2    { SELECT payload FROM jobq.dequeue('q', 2, worker => 'b'); }

session s3
step hold      { SELECT pg_advisory_lock(hashtext('suspects-counted')) IS NOT NULL AS held; }
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }
step done_a    { SELECT jobq.complete(job_ids[1], token) FROM jobq_internal.lease WHERE worker = 'a'; }
step put       { SELECT jobq.enqueue('q', '3') > 0 AS job; }
step verify    { SELECT * FROM jobq.verify(); }

# While the first connection is between checking the quota and claiming a suspect, the second gets
# only ordinary jobs.
permutation put hold take1 take2 go take2 other2 verify
# An uncommitted claim counts against the quota, although its lease is not visible yet.
permutation begin1 take1 take2 commit1 take2 other2 verify
permutation begin1 take1 take2 rollback1 take2 verify
# An open transaction that claimed no suspect does not use the quota.
permutation take2 begin1 take1 done_a take2 commit1 verify
