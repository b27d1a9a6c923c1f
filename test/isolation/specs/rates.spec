# Claims on a rate-limited queue, racing with each other and with cool-downs.
setup
{
	DO $$ BEGIN
		PERFORM jobq.create_queue('q', rate_limit => 1, rate_interval => '1 day', rate_burst => 10);
		PERFORM jobq.create_queue('g');
	END $$;
}
setup
{
	DO $$ BEGIN
		PERFORM jobq.enqueue_many('q', '[1, 2]', costs => ARRAY[50, 50]);
		PERFORM jobq.enqueue_many('g', '[1, 2]', group_keys => ARRAY['a', 'a']);
	END $$;
}
teardown
{
	DO $$ BEGIN PERFORM jobq.drop_queue(name, force => true) FROM jobq_internal.queue; END $$;
}

session s1
step begin1  { BEGIN; }
step stop1   { SET jobq.debug_point = 'rate-looked-at'; }
step take1   { SELECT payload FROM jobq.dequeue('q'); }
step group1  { SELECT payload FROM jobq.dequeue('g'); }
step cool1   { SELECT jobq.cool_down('g', '1 h', 'a'); }
step commit1 { COMMIT; }
step undo1   { ROLLBACK; }
teardown { RESET jobq.debug_point; }

session s2
step take2   { SELECT payload FROM jobq.dequeue('q'); }
step cool2   { SELECT jobq.cool_down('g', '2 h', 'a'); }
step resume2 { SELECT jobq.resume_group('g', 'a'); }
step group2  { SELECT payload FROM jobq.dequeue('g'); }
step wait2   { SELECT payload FROM jobq.dequeue('g', wait => '1 min'); }

session s3
step lock    { SELECT pg_advisory_lock(hashtext('rate-looked-at')); }
step unlock  { SELECT pg_advisory_unlock_all(); }
step verify  { SELECT * FROM jobq.verify(); }

# Of two concurrent claims, only one can overdraw the rate limit.
permutation lock stop1 take1 take2(take1) unlock verify
# A claim does not wait for another claim to commit.
permutation begin1 take1 take2 commit1 verify
# Concurrent cool_down() calls do not block each other.
permutation begin1 cool1 cool2 commit1 group2 resume2 group2 verify
# A cool-down applies even if a claim held the group's ticket at the time and then rolled back.
permutation begin1 group1 cool2 undo1 group2 resume2 wait2 verify
