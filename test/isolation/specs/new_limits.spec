# A new concurrency limit counts claims already in progress, and only committed settings determine
# which queues share it.

setup
{
	DO $$ BEGIN
		PERFORM jobq.create_queue('a', lease => '1 h');
		PERFORM jobq.create_queue('b', lease => '1 h', concurrency => 1, limit_name => 'api');
		PERFORM jobq.enqueue(q, to_jsonb(q || n)) FROM unnest(ARRAY['a', 'b']) q, generate_series(1, 2) n;
	END $$;
}
teardown { CALL clean_up(); }

session early
setup           { SET jobq.debug_point = 'claim-took'; }
step begin      { BEGIN; }
step take       { SELECT take(queue => 'a'); }
step complete   { SELECT jobq.complete(job_ids[1], token) FROM jobq_internal.lease; }
step commit     { COMMIT; }
step rollback   { ROLLBACK; }

session admin
step limit      { SELECT jobq.alter_queue('a', concurrency => 1); }
step join       { SELECT jobq.alter_queue('a', limit_name => 'api', rate_limit => 1000000); }
step leave
{
	BEGIN; SELECT jobq.alter_queue('a', reset => ARRAY['limit_name']); SELECT jobq.enqueue('a') > 0 AS put;
}
step drop       { SELECT jobq.drop_queue('a', force => true); }
step stay       { ROLLBACK; }

session late
step take_a     { SELECT take(queue => 'a'); }
step take_b     { SELECT take(queue => 'b'); }
step wait_b     { SELECT take(queue => 'b', wait => '1 h'); }

session control
step hold       { SELECT pg_advisory_lock(hashtext('claim-took')); }
step go         { SELECT pg_advisory_unlock_all(); }
step verify     { SELECT * FROM jobq.verify(); }

# A newly added limit counts a dequeue that is uncommitted or still executing.
permutation begin take limit take_a commit take_a verify
permutation begin take limit take_a rollback take_a verify
permutation hold take limit take_a go take_a verify

# Jobs count against a shared concurrency limit even if their own queue only has a rate limit.
permutation join begin take take_b commit take_b verify
permutation begin take join take_b commit take_b verify
permutation join take wait_b(*) complete verify(wait_b)
permutation join take wait_b(*) drop verify(wait_b)

# An uncommitted settings change neither lifts the limit nor causes a missed wakeup.
permutation join take leave take_b stay take_b verify
permutation join take take_b leave stay wait_b(*) complete verify(wait_b)
