# A migration locks one of jobq's tables and then drops a queue, while a commit that enqueued to the
# queue is waiting for that table. The drop reports a deadlock instead of hanging.

setup { DO $$ BEGIN PERFORM jobq.create_queue('q'); END $$; }
teardown { DO $$ BEGIN PERFORM jobq.drop_queue('q', force => true); END $$; }

session s1
step begin1  { BEGIN; }
step put1    { SELECT jobq.enqueue('q', group_key => 'g') > 0 AS put; }
step commit1 { COMMIT; }

session s2
step begin2  { BEGIN; }
step index2  { CREATE INDEX own ON jobq_internal.group_backlog (attempt); }
step drop2   { SELECT jobq.drop_queue('q', force => true); }
step end2    { ROLLBACK; }
step verify  { SELECT * FROM jobq.verify(); }

permutation begin1 put1 begin2 index2 commit1 drop2 end2 verify
