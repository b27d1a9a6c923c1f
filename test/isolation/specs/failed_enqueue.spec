# A failed enqueue must not leave its dependencies in the session. Otherwise the session's next
# commit would recheck them, and fail if one has been deleted in the meantime.

setup { DO $$ BEGIN PERFORM jobq.create_queue('first'), jobq.create_queue('q'); END $$; }
setup { CREATE TABLE dependency AS SELECT jobq.enqueue('first') AS id; }

session s1
step invalid { SELECT jobq.enqueue('q', after => ARRAY[id], payload => NULL) FROM dependency; }
step valid   { SELECT jobq.enqueue('q') > 0 AS enqueued; }

session s2
step drop    { SELECT jobq.drop_queue('first', force => true); }
step later   { SELECT jobq.test_clock('40 min') IS NOT NULL AS advanced; }
step verify  { SELECT * FROM jobq.verify(); }

permutation invalid drop later valid verify
