# A group's jobs are ordered by commit. Producers neither wait for open transactions nor deadlock.

# A job's letter is its group key, so a2 follows a1 in group a.
setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h'), jobq.create_queue('other');
	CREATE VIEW in_line AS SELECT payload #>> ARRAY[]::text[] AS job, state, attempt
		FROM jobq.jobs WHERE group_key IS NOT NULL AND state IN ('ready', 'active') ORDER BY group_key, group_seq;
}
teardown { CALL clean_up(); DROP VIEW in_line; }

session s1
step begin1    { BEGIN; }
step repeat1   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step serial1   { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM jobq.jobs WHERE queue = 'q'; }
step a1        { SELECT put('a1'); }
step a3        { SELECT put('a3'); }
step ab1       { SELECT put('a1 b1 a2'); }
step many1
{
	SELECT count(*)
	FROM jobq.enqueue_many('q', (SELECT jsonb_agg('m' || n) FROM generate_series(1, 2000) n),
		group_keys => (SELECT array_agg('m' || n) FROM generate_series(1, 2000) n));
}
step save1     { SAVEPOINT s; }
step undo1     { ROLLBACK TO s; }
step keep1     { RELEASE s; }
step impatient1 { SET jobq.commit_timeout = '500 ms'; }
step patient1  { RESET jobq.commit_timeout; }
step prepare1  { PREPARE TRANSACTION 'isolation_jobq_groups'; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step repeat2   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step a2        { SELECT put('a2'); }
step a4        { SELECT put('a4'); }
step ba2       { SELECT put('b3 a3 b4'); }
step many2
{
	SELECT count(*) FROM jobq.enqueue_many('q',
		(SELECT jsonb_agg('m' || n + 2000 ORDER BY n DESC) FROM generate_series(1, 2000) n),
		group_keys => (SELECT array_agg('m' || n ORDER BY n DESC) FROM generate_series(1, 2000) n));
}
step other2    { SELECT jobq.enqueue('other', group_key => 'a') > 0 AS job; }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
setup          { SET jobq.debug_point = 'backlog-locked'; }
step begin3    { BEGIN; }
step repeat3   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step ab3       { SELECT put('a5 b5'); }
step many3
{
	SELECT count(*)
	FROM jobq.enqueue_many('q', (SELECT jsonb_agg(n) FROM generate_series(1, 5000) n),
		group_keys => (SELECT array_agg('m' || n) FROM generate_series(1, 5000) n));
}
step commit3   { COMMIT; }
teardown       { RESET jobq.debug_point; }

session s4
setup          { SET jobq.debug_point = 'backlog-precommit'; }
step ab4       { SELECT put('b6 a6'); }
teardown       { RESET jobq.debug_point; }

session s5
step hold      { SELECT pg_advisory_lock(hashtext('backlog-locked')) IS NOT NULL AS held; }
step holdpre   { SELECT pg_advisory_lock(hashtext('backlog-precommit')) IS NOT NULL AS held; }
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }
step take      { SELECT take(); }
step all       { SELECT take(10, 10); }
step donea2    { SELECT done('a2'); }
step count     { SELECT count(*), count(DISTINCT group_key) FROM jobq.jobs WHERE queue = 'q'; }
step orders
{
	SELECT count(*) FILTER (WHERE jobs IN ('early late', 'late early')) AS groups,
		count(DISTINCT jobs) AS orders
	FROM (SELECT group_id, string_agg(
			CASE WHEN (payload #>> ARRAY[]::text[]) = group_key THEN 'early' ELSE 'late' END, ' '
			ORDER BY group_seq) AS jobs
		FROM jobq_internal.group_backlog n JOIN jobq_internal.job j ON j.id = n.job_id
		GROUP BY 1) g;
}
step groups    { SELECT group_key, state, jobs FROM jobq.groups WHERE queue = 'q' ORDER BY 1; }
step line      { SELECT * FROM in_line; }
step verify    { SELECT * FROM jobq.verify(); }

# Jobs are ordered by commit, not by call. An open transaction neither blocks others nor reserves a
# position.
permutation begin1 a1 a2 take groups commit1 line take donea2 take verify
permutation begin1 begin2 a1 a2 commit2 commit1 line verify
permutation begin1 begin2 a2 a1 commit1 commit2 line verify
permutation begin1 a1 a2 rollback1 line verify
permutation begin1 a1 begin2 a2 commit1 rollback2 line verify
permutation begin1 a1 begin2 a2 a3 a4 commit2 commit1 line verify

# Enqueueing to the same groups in opposite orders neither blocks before the commit nor deadlocks
# during it.
permutation begin1 ab1 begin2 ba2 commit1 commit2 line verify
permutation begin1 ab1 begin2 ba2 commit2 commit1 line verify
permutation hold begin1 ab1 begin3 ab3 commit3 commit1 go line all verify
permutation hold begin3 ab3 ba2 commit3 a1 go line all verify
permutation holdpre ab4 ab1 ba2 go line all verify
permutation begin1 many1 begin2 many2 commit1 commit2 count orders verify
permutation begin1 many1 begin2 many2 commit2 commit1 count orders verify

# A commit that is waiting for a new group rolls back after jobq.commit_timeout.
permutation hold ab3 impatient1 ab1(*) patient1 go line verify

# A commit that touches thousands of groups does not block unrelated groups.
permutation hold many3 other2 a2 take donea2 go verify

# A commit uses the group's current state, not its snapshot. Here an idle group has since received a
# job.
permutation repeat1 a2 a1 commit1 line verify
permutation serial1 a2 a1 commit1 line verify
permutation repeat1 a1 a2 commit1 line verify
permutation repeat1 repeat2 a1 a2 commit2 commit1 line verify
permutation serial1 a2 take a1 commit1 line groups donea2 take verify
# The group had a job at snapshot time, but has since become idle.
permutation a2 take repeat1 donea2 a1 commit1 line take verify
permutation a2 take serial1 donea2 a1 commit1 line take verify
permutation a2 take begin1 a1 donea2 groups commit1 line take verify
# The group was created, removed and recreated after the snapshot.
permutation repeat1 a2 take donea2 a4 a1 commit1 line take verify
permutation hold repeat3 a2 ab3 commit3 a1 go line verify

# Enqueues that are rolled back to a savepoint are discarded, and the rest join in call order.
permutation begin1 a1 save1 a3 undo1 a3 a2 commit1 line verify
permutation begin1 save1 a1 undo1 a2 commit1 line groups verify
permutation begin1 save1 a1 keep1 a2 save1 a3 undo1 commit1 line verify
permutation begin1 save1 a1 undo1 a2 take commit1 donea2 groups take verify

# A rejected PREPARE TRANSACTION does not affect other producers.
permutation begin1 a1 prepare1 a2 line verify
