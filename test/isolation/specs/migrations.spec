# Two migrations grant privileges and set dead-letter queues in opposite orders. They run one after
# the other instead of deadlocking.

setup { DO $$ BEGIN PERFORM jobq.create_queue(name) FROM unnest(ARRAY['b', 'dead']) name; END $$; }
teardown
{
	DO $$ BEGIN PERFORM jobq.drop_queue(name) FROM unnest(ARRAY['a', 'b', 'dead']) name; END $$;
}

session s1
setup        { BEGIN; }
step route1  { SELECT jobq.create_queue('a', dead_letter_queue => 'dead'); }
step alter1  { SELECT jobq.alter_queue('b', max_attempts => 5); }
step grant1  { SELECT jobq.grant_queue('a', 'pg_monitor', ARRAY['enqueue']); }
step commit1 { COMMIT; }

session s2
setup        { BEGIN; }
step grant2  { SELECT jobq.grant_queue('b', 'pg_monitor', ARRAY['enqueue']); }
step route2  { SELECT jobq.alter_queue('b', dead_letter_queue => 'dead'); }
step commit2 { COMMIT; }
step verify  { SELECT * FROM jobq.verify(); }

permutation route1 grant2 grant1 commit1 route2 commit2 verify
permutation grant2 route1 route2 commit2 grant1 commit1 verify
# While the second migration is waiting for a queue, it holds no lock that the first one needs.
permutation alter1 grant2 route1 commit1 commit2 verify
