# An administrator manually updates a job's row, and commits while a call is waiting for it. The
# call must act on the updated row and leave no stray rows behind.

setup { SELECT jobq.create_queue('q', max_attempts => 1); CREATE TABLE hand (job_id bigint, token bigint); }
setup { DO $$ BEGIN PERFORM jobq.enqueue('q', '"old"', unique_key => 'k'); END $$; }
teardown { SELECT jobq.drop_queue('q', force => true); DROP TABLE hand; }

session s1
step begin1    { BEGIN; }
step update1   { UPDATE jobq_internal.job SET payload = '"new"'; }
step again1    { UPDATE jobq_internal.job SET payload = '"newer"'; }
step commit1   { COMMIT; }

session s2
step take2
{
	WITH d AS (SELECT * FROM jobq.dequeue('q')), t AS (INSERT INTO hand SELECT job_id, token FROM d)
	SELECT payload FROM d;
}
step complete2 { SELECT jobq.complete(job_id, token) FROM hand; }
step fail2     { SELECT jobq.fail(job_id, token, 'x') FROM hand; }
step cancel2   { SELECT jobq.cancel(id) FROM jobq_internal.job; }
step delete2   { SELECT delete_jobs(array_agg(id)) FROM jobq_internal.job; }
step purge2    { SELECT jobq.purge_queue('q'); }
step urgent2   { SELECT jobq.alter_job(id, priority => 5) FROM jobq_internal.job; }
step replace2  { SELECT jobq.enqueue('q', '"replaced"', unique_key => 'k', on_conflict => 'replace') > 0 AS job; }

session s3
step look
{
	SELECT coalesce(l.payload, f.payload, d.payload) AS payload, j.state, j.priority
	FROM jobq.jobs j LEFT JOIN jobq_internal.job l ON l.id = j.job_id
		LEFT JOIN jobq_internal.history f ON f.id = j.job_id
		LEFT JOIN jobq_internal.dead_letter d ON d.id = j.job_id
	WHERE j.queue = 'q';
}
step rows
{
	SELECT (SELECT count(*) FROM jobq_internal.job) AS jobs,
		(SELECT count(*) FROM jobq_internal.ready) AS tickets;
}
step verify    { SELECT * FROM jobq.verify(); }

permutation take2 begin1 update1 complete2 commit1 look rows verify
permutation take2 begin1 update1 again1 complete2 commit1 look rows verify
permutation take2 begin1 update1 fail2 commit1 look rows verify
permutation begin1 update1 cancel2 commit1 look rows verify
permutation begin1 update1 delete2 commit1 look rows verify
permutation begin1 update1 purge2 commit1 look rows verify
permutation begin1 update1 urgent2 commit1 look rows verify
permutation begin1 update1 replace2 commit1 look rows verify
