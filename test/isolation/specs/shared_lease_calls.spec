# Transactions on different jobs in one lease never block each other, whichever functions they call.

setup
{
	SELECT jobq.create_queue('q', lease => '1 h', backoff => 'fixed', backoff_base => '1 h'), jobq.create_queue('kids');
	CREATE TABLE hand (n int PRIMARY KEY, job_id bigint, token bigint);
}
setup
{
	DO $$ BEGIN
		PERFORM jobq.enqueue('q', to_jsonb(n), unique_key => CASE n WHEN 12 THEN 'k' END)
		FROM generate_series(1, 12) n;
	END $$;
}
setup { INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('q', 12); }
setup
{
	CREATE FUNCTION act(job int, VARIADIC calls text[]) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE
		call text;
		answer text;
	BEGIN
		FOREACH call IN ARRAY calls LOOP
			EXECUTE (SELECT 'SELECT jobq.'
					|| replace(replace(call, 'J', job_id || ',' || token), 'ID', job_id::text)
					|| '::text'
				FROM hand WHERE n = job) INTO answer;
		END LOOP;
		RETURN answer;
	EXCEPTION WHEN SQLSTATE 'JQ001' THEN
		RETURN 'lost';
	END $$;
	CREATE FUNCTION write(first int) RETURNS text LANGUAGE sql AS $$
		SELECT string_agg(act(n, 'log(J, ''[1]'')', 'step(J, ''s'')', 'progress(J, ''1'')',
				'set_cost(J, 2)', 'assert_lease(J)',
				'spawn(J, ''kid'', jsonb_build_array(jsonb_build_object(''queue'', ''kids'')))',
				'extend(J)'),
			' ')
		FROM generate_series(first, first + 4) n $$;
	CREATE FUNCTION finish(first int) RETURNS text LANGUAGE sql AS $$
		SELECT concat_ws(' ', act(first, 'fail(J)'), act(first + 1, 'release(J)'), act(first + 2, 'suspend(J, ''go'')'),
			act(first + 3, 'await(J, jobq.spawn(J, ''kid'', ''[]''))'), act(first + 4, 'complete(J)')) $$;
}
teardown
{
	SELECT jobq.drop_queue('q', force => true), jobq.drop_queue('kids', force => true);
	DROP FUNCTION act, write, finish;
	DROP TABLE hand;
}

session s1
step begin1    { BEGIN; }
step write1    { SELECT write(1); }
step finish1   { SELECT finish(1); }
step assert1   { SELECT act(1, 'assert_lease(J)'); }
step step1     { SELECT act(1, 'step(J, ''s'')'); }
step fail1     { SELECT act(1, 'fail(J)'); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step write2    { SELECT write(6); }
step finish2   { SELECT finish(6); }
step cancel2   { SELECT act(1, 'cancel(ID)'); }
step release2  { SELECT act(1, 'release(J)'); }
step assert2   { SELECT act(1, 'assert_lease(J)'); }
step commit2   { COMMIT; }

session s3
step others
{
	SELECT act(11, 'extend(J, ''2 h'')'), act(11, 'cancel(ID)'),
		jobq.enqueue('q', '13', unique_key => 'k', on_conflict => 'replace') > 0 AS replaced;
}
step stop      { SELECT act(11, 'extend(J)'), act(11, 'fail(J)'), act(12, 'release(J)'); }
step renew
{
	SELECT act(1, 'fail(J, retry => false)'), jobq.redrive('q'), act(12, 'release(J)'),
		jobq.enqueue('q', '13', unique_key => 'k', on_conflict => 'replace') > 0 AS replaced;
}
step take      { SELECT count(*) FROM jobq.dequeue('q', 12, worker => 'next'); }
step old
{
	SELECT act(1, 'complete(J)'), act(1, 'extend(J)'), act(12, 'step(J, ''s'')'),
		(SELECT count(*) FROM jobq.list_jobs('q', 'active')) AS active;
}
step expire    { SELECT jobq.end_leases(''); }
step jobs
{
	SELECT state, string_agg(payload::text, ' ' ORDER BY job_id) AS jobs
	FROM jobq.jobs WHERE queue = 'q' GROUP BY 1 ORDER BY 1;
}
step verify    { SELECT * FROM jobq.verify(); }

# No call blocks, including extending, cancelling or replacing a third job in the lease.
permutation begin1 begin2 write1 write2 finish1 finish2 others stop commit1 commit2 jobs verify
permutation begin1 begin2 write1 finish1 write2 others finish2 rollback1 commit2 expire jobs verify

# Calls on the same job do block, and then see each other's effects.
permutation begin1 assert1 release2 commit1 jobs verify
permutation begin1 fail1 assert2 commit1 verify
permutation begin1 fail1 cancel2 commit1 jobs verify
permutation begin1 fail1 cancel2 rollback1 fail1 verify
permutation begin1 step1 begin2 cancel2 fail1 commit2 commit1 verify

# A lease still lists a job that has left it, but its token no longer works for that job, even after
# a redrive or replacement.
permutation renew old take old expire jobs verify
