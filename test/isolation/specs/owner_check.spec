# An ownership check that overlaps an ALTER ... OWNER must not be cached for new sessions. Both s2
# and s3 make their first jobq call here.

setup { CREATE ROLE regress_jobq_admin SUPERUSER; }
setup { DO $$ BEGIN PERFORM jobq.create_queue('q'); END $$; }
teardown { DROP ROLE regress_jobq_admin; }

session s1
step give1    { BEGIN; ALTER FUNCTION jobq.fence OWNER TO regress_jobq_admin; }
step demote1  { ALTER ROLE regress_jobq_admin NOSUPERUSER; COMMIT; }
step repair1  { ALTER FUNCTION jobq.fence OWNER TO CURRENT_USER; }

session s2
step enqueue2 { SELECT jobq.enqueue('q') > 0 AS enqueued; }

session s3
step enqueue3 { SELECT jobq.enqueue('q') > 0 AS enqueued; }

permutation give1 enqueue2 demote1 enqueue3 repair1 enqueue3
