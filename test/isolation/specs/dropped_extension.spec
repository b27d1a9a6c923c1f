# Another session drops the extension while a session calls its functions.

setup
{
	CREATE EXTENSION IF NOT EXISTS jobq;
	SELECT jobq.create_queue('q');
	SELECT jobq.enqueue('q');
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

# The call waits for the drop, and then fails with an error that says why.
permutation known drop enqueue commit
permutation known drop read commit
permutation known drop enqueue rollback verify
# This call needs a sequence before any table.
permutation many drop many commit
# The same in a session that has not used jobq before.
permutation drop enqueue commit
