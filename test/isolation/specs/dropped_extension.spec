# DROP EXTENSION racing with jobq calls in another session.

setup
{
	CREATE EXTENSION IF NOT EXISTS jobq;
	DO $$ BEGIN
		PERFORM jobq.create_queue('q');
		ASSERT jobq.enqueue('q') = 256;
	END $$;
}

teardown
{
	DROP EXTENSION IF EXISTS jobq CASCADE;
}

session dba
step drop { BEGIN; DROP EXTENSION jobq; }
step commit { COMMIT; }
step rollback { ROLLBACK; }

session app
step known { SELECT count(*) FROM jobq.dequeue('q', 0 + 1); }
step enqueue { SELECT jobq.enqueue('q') > 0 AS enqueued; }
step many { SELECT count(*) FROM jobq.enqueue_many('q', (SELECT jsonb_agg(n) FROM generate_series(1, 600) n)); }
step read { SELECT state FROM jobq.job(256); }
step verify { SELECT * FROM jobq.verify(); }

# A call waits for the drop, and fails with a clear error if the drop commits.
permutation known drop enqueue commit
permutation known drop read commit
permutation known drop enqueue rollback verify
# This call blocks on a sequence before it accesses any table.
permutation many drop many commit
# A session's first use of a newly created extension also waits and then fails.
permutation drop enqueue commit
