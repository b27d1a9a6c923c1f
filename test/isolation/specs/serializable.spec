# Two SERIALIZABLE transactions that work on different jobs in one lease both commit, because jobq's
# reads take no predicate locks on the job tables.

setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h');
	CREATE TABLE hand (n int PRIMARY KEY, job_id bigint, token bigint);
}
setup { DO $$ BEGIN PERFORM jobq.enqueue_many('q', '[1, 2, 3]'); END $$; }
setup { INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('q', 3, '1 h'); }
teardown
{
	SELECT jobq.drop_queue('q', force => true);
	DELETE FROM jobq_internal.once_record;
	DELETE FROM jobq_internal.resource_fence;
	DROP TABLE hand;
}

session s1
setup           { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step complete1  { SELECT jobq.complete(job_id, token) FROM hand WHERE n = 1; }
step store1     { SELECT jobq.step(job_id, token, 's', '1'), jobq.progress(job_id, token, '1') FROM hand WHERE n = 1; }
step enqueue1
{
	SELECT jobq.enqueue('q',
		unique_key => '1', group_key => '1', delay => '1 h', after => ARRAY[job_id]) > 0 AS ok
	FROM hand WHERE n = 1;
}
step cancel1    { SELECT jobq.cancel(jobq.enqueue('q', delay => '1 h')); }
step signal1    { SELECT jobq.signal(job_id, 'go') FROM hand WHERE n = 1; }
step once1      { SELECT first, jobq.once_done('1', '1'), jobq.fence('1', 1), jobq.fence('1', 1) FROM jobq.once('1'); }
step commit1    { COMMIT; }

session s2
setup           { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step complete2  { SELECT jobq.complete(job_id, token) FROM hand WHERE n = 2; }
step store2     { SELECT jobq.step(job_id, token, 's', '1'), jobq.progress(job_id, token, '1') FROM hand WHERE n = 2; }
step enqueue2
{
	SELECT jobq.enqueue('q',
		unique_key => '2', group_key => '2', delay => '1 h', after => ARRAY[job_id]) > 0 AS ok
	FROM hand WHERE n = 2;
}
step cancel2    { SELECT jobq.cancel(jobq.enqueue('q', delay => '1 h')); }
step signal2    { SELECT jobq.signal(job_id, 'go') FROM hand WHERE n = 2; }
step once2      { SELECT first, jobq.once_done('2', '1'), jobq.fence('2', 1), jobq.fence('2', 1) FROM jobq.once('2'); }
step commit2    { COMMIT; }

session s3
step locks
{
	SELECT DISTINCT c.relname FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
	WHERE l.mode = 'SIReadLock'
		AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
		AND c.relnamespace = ANY (ARRAY['jobq', 'jobq_internal']::regnamespace[])
		AND c.relname !~ '^(queue|identity|origin|group_setting|cool_down)';
}
step verify     { SELECT * FROM jobq.verify(); }

permutation complete1 complete2 locks commit1 commit2 verify
permutation store1 store2 complete1 complete2 locks commit1 commit2 verify
permutation enqueue1 enqueue2 cancel1 cancel2 locks commit1 commit2 verify
permutation signal1 signal2 once1 once2 locks commit1 commit2 verify
