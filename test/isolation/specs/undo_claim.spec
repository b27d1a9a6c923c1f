# _undo_claim() returns false until the claim has finished, because it might still get jobs.

setup { DO $$ BEGIN PERFORM jobq.create_queue('q', max_attempts => 1); END $$; }
setup { DO $$ BEGIN PERFORM put('a1 a2 b1'); END $$; }
teardown { CALL clean_up(); }

session lost
step begin    { BEGIN; }
step claim
{
	SELECT jobq._dequeue_any(ARRAY['q'], 9, NULL, 'w', NULL, 2, NULL, NULL, NULL, NULL, 7, protocol => 1)
		IS NOT NULL AS got_jobs;
}
step commit   { COMMIT; }
step rollback { ROLLBACK; }

session admin
step lock     { BEGIN; LOCK jobq_internal.ready; }
step unlock   { COMMIT; }

session worker
step undo     { SELECT jobq._undo_claim(7); }
step take     { SELECT take(9, 2); }

# The claim has not committed yet.
permutation begin claim undo commit take undo take
permutation begin claim undo rollback undo take

# The claim is blocked, as by REINDEX or VACUUM FULL.
permutation lock claim undo unlock take undo take
