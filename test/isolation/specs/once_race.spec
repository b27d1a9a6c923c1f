# Concurrent once() calls with the same key. The second caller waits for the first one's
# transaction.

setup { CREATE TABLE tries (first boolean); }
setup { DO $$ BEGIN PERFORM 1 FROM jobq.once('old', '1 ms'), pg_sleep(0.01); END $$; }
teardown { DELETE FROM jobq_internal.once_record; DROP TABLE tries; }

session s1
step begin1    { BEGIN; }
step begin1r   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM jobq_internal.queue; }
step once1     { SELECT * FROM jobq.once('k'); }
step old1      { SELECT * FROM jobq.once('old'); }
step done1     { SELECT jobq.once_done('k', '"one"'); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step begin2r   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM jobq_internal.queue; }
step once2     { SELECT * FROM jobq.once('k'); }
step old2      { SELECT * FROM jobq.once('old'); }
step try2      { INSERT INTO tries SELECT first FROM jobq.once('k'); }
step done2     { SELECT jobq.once_done('k', '"two"'); }
step commit2   { COMMIT; }

session s3
step try3      { INSERT INTO tries SELECT first FROM jobq.once('k'); }
step tries     { SELECT count(*) FILTER (WHERE first) AS first, count(*) FILTER (WHERE NOT first) AS later FROM tries; }
step verify    { SELECT * FROM jobq.verify(); }

# If the first caller commits, the second gets its result, or NULL if none has been stored yet.
permutation begin1 once1 done1 once2 commit1 verify
permutation begin1 once1 once2 commit1 done1 once2
# If the first caller rolls back, the second becomes the first.
permutation begin1 once1 done1 begin2 once2 rollback1 done2 commit2 once1
# With two waiters, only one becomes the first after a rollback.
permutation begin1 once1 try2 try3(try2) rollback1 tries
# Only one caller takes over an expired record.
permutation begin1 old1 old2 commit1
permutation begin1 old1 old2 rollback1
# Under REPEATABLE READ, waiting for a commit causes a serialization failure, but an already
# committed record is returned.
permutation begin1 once1 begin2r once2 commit1 commit2
permutation begin1 once1 begin2r once2 rollback1 commit2
permutation begin1 begin2r once1 done1 commit1 once2 commit2
permutation begin1 old1 begin2r old2 commit1 commit2
# Under REPEATABLE READ, once_done() does not overwrite a concurrently stored result.
permutation begin1r once1 done1 commit1 begin1 begin2r done1 done2 commit1 commit2
