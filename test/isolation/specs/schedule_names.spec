# Concurrent changes to the same schedule name are serialized and result in one schedule. Other
# names are not blocked.

setup    { DO $$ BEGIN PERFORM jobq.create_queue('q'); END $$; }
teardown { DO $$ BEGIN PERFORM jobq.drop_queue('q', force => true); END $$; }

session s1
setup         { BEGIN; SAVEPOINT start; }
step create1  { SELECT jobq.schedule('a', '@yearly', 'q', '1') IS NOT NULL AS written; }
step change1  { SELECT jobq.schedule('a', '@yearly', 'q', '11') IS NOT NULL AS written; }
step undo1    { ROLLBACK TO start; }
step commit1  { COMMIT; }

session s2
setup         { SET default_transaction_isolation = 'repeatable read'; }
step other2   { SELECT jobq.schedule('b', '@yearly', 'q') IS NOT NULL AS written; }
step replace2 { SELECT jobq.schedule('a', '@yearly', 'q', '2') IS NOT NULL AS written; }
step keep2    { SELECT jobq.schedule('a', '@yearly', 'q', on_conflict => 'keep') IS NULL AS kept; }
step list2    { SELECT name, payload FROM jobq.schedules; }

permutation create1 other2 replace2 change1 commit1 list2
permutation create1 keep2 commit1 list2
permutation create1 keep2 undo1 list2 commit1
