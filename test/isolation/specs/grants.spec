# grant_queue() racing with drop_queue().

setup
{
	CREATE EXTENSION IF NOT EXISTS jobq;
	SELECT count(*) FROM (SELECT jobq.create_queue(n) FROM unnest(ARRAY['a', 'b', 'c']) n) s;
	CREATE ROLE regress_jobq_worker;
	CREATE ROLE regress_jobq_other;
	DO $$ BEGIN
		PERFORM jobq.grant_queue('a', 'regress_jobq_worker', ARRAY['consume']),
			jobq.grant_queue('b', 'regress_jobq_other', ARRAY['consume']);
	END $$;
}
teardown
{
	DROP EXTENSION jobq;
	DROP OWNED BY regress_jobq_worker, regress_jobq_other;
	DROP ROLE regress_jobq_worker, regress_jobq_other;
}

session s1
step begin1  { BEGIN; }
step granta1 { SELECT jobq.grant_queue('a', 'regress_jobq_worker', ARRAY['enqueue']); }
step grantb1 { SELECT jobq.grant_queue('b', 'regress_jobq_worker', ARRAY['consume']); }
step commit1 { COMMIT; }

session s2
step dropa2  { SELECT jobq.drop_queue('a'); }
step dropb2  { SELECT jobq.drop_queue('b'); }
step usage   { SELECT has_schema_privilege('regress_jobq_worker', 'jobq', 'USAGE'); }
step verify  { SELECT * FROM jobq.verify(); }

# A drop does not deadlock with a transaction that goes on to grant privileges on the same queue.
permutation begin1 granta1 dropb2 grantb1 commit1 verify
# Dropping a role's only queue does not revoke its schema USAGE if it is concurrently granted
# another queue.
permutation begin1 grantb1 dropa2 commit1 usage verify
