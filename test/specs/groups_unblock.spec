# What a group waits for is locked by hand or by another administrator: a call that ends the wait blocks, or takes effect when the lock is gone.

# The letter of a job is its group: a2 comes after a1 in group a. Groups of one claim are told by their letters.
setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h');
	CREATE TABLE hand (n serial, job text, job_id bigint, token bigint);
	CREATE FUNCTION put(jobs text) RETURNS bigint LANGUAGE sql AS $$
		SELECT count(*) FROM (SELECT jobq.enqueue('q', to_jsonb(j), group_key => left(j, 1)) FROM string_to_table(jobs, ' ') j) e $$;
	CREATE FUNCTION take(max_jobs int DEFAULT 1, batch int DEFAULT 1, lease interval DEFAULT '1 h', wait interval DEFAULT '0') RETURNS text LANGUAGE sql AS $$
		WITH d AS MATERIALIZED (SELECT payload #>> ARRAY[]::text[] AS job, job_id, token, attempt, ordinality AS n FROM jobq.dequeue('q', $1, $3, NULL, $4, $2) WITH ORDINALITY),
		h AS (INSERT INTO hand (job, job_id, token) SELECT job, job_id, token FROM d ORDER BY n)
		SELECT coalesce(string_agg(job || CASE WHEN attempt > 1 THEN '(' || attempt || ')' ELSE '' END, ' ' ORDER BY left(job, 1), n), 'nothing') FROM d $$;
	CREATE FUNCTION id(job text) RETURNS bigint LANGUAGE sql AS $$ SELECT job_id FROM jobq.jobs WHERE payload = to_jsonb(job) $$;
	CREATE FUNCTION done(job text) RETURNS text LANGUAGE sql AS $$
		SELECT s.status FROM (SELECT * FROM hand h WHERE h.job = $1 ORDER BY n DESC LIMIT 1) h, jobq.complete_many(ARRAY[h.job_id], ARRAY[h.token]) s $$;
	CREATE FUNCTION failed(job text, retry_in interval DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
		SELECT s.status FROM (SELECT * FROM hand h WHERE h.job = $1 ORDER BY n DESC LIMIT 1) h, jobq.fail_many(ARRAY[h.job_id], ARRAY[h.token], 'x', $2) s $$;
	CREATE FUNCTION released(job text) RETURNS text LANGUAGE sql AS $$
		SELECT s.status FROM (SELECT * FROM hand h WHERE h.job = $1 ORDER BY n DESC LIMIT 1) h, jobq.release_many(ARRAY[h.job_id], ARRAY[h.token]) s $$;
	CREATE VIEW in_line AS SELECT payload #>> ARRAY[]::text[] AS job, state, attempt
		FROM jobq.jobs WHERE group_key IS NOT NULL AND state IN ('ready', 'active') ORDER BY group_key, group_seq;
}
setup { SELECT put('a1 a2 b1'); }
teardown
{
	SELECT jobq.drop_queue(name, force => true) FROM jobq_internal.queue;
	DROP VIEW in_line;
	DROP TABLE hand;
	DROP FUNCTION put, take, id, done, failed, released;
}

session s1
step begin1    { BEGIN; }
step wait1     { SELECT count(*) FROM (SELECT FROM jobq_internal.delayed r JOIN jobq_internal.job_group g ON g.id = r.group_id WHERE group_key = 'a' FOR UPDATE OF r) t; }
step held1     { SELECT count(*) FROM (SELECT FROM jobq_internal.blocked_group r JOIN jobq_internal.job_group g ON g.id = r.group_id WHERE group_key = 'a' FOR UPDATE OF r) t; }
step skip1     { SELECT jobq.unblock_group('q', 'a', 'skip'); }
step retry1    { SELECT jobq.unblock_group('q', 'a', 'retry'); }
step redrive1  { SELECT jobq.redrive('q'); }
step delete1   { SELECT delete_jobs(ARRAY[id('a1')]); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step take2     { SELECT take(); }
step ten2      { SELECT take(10); }
step fail2     { SELECT failed('a1'); }
step kill2     { SELECT jobq.fail(job_id, token, 'x', retry => false) FROM hand WHERE job = 'a1'; }
step a3        { SELECT put('a3'); }
step retry2    { SELECT jobq.unblock_group('q', 'a', 'retry'); }
step pause2    { SELECT jobq.pause_group('q', 'a'); }
step resume2   { SELECT jobq.resume_group('q', 'a'); }
step cancel2   { SELECT jobq.cancel(id('a1')); }


session s4
# the group does not wait any more, nor is it held
step moved     { CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq.groups WHERE queue = 'q' AND group_key = 'a' AND state IN ('wait', 'blocked'))$$); }
step dead      { SELECT payload, reason FROM jobq.dead_letters WHERE queue = 'q'; }
step groups    { SELECT group_key, state, jobs FROM jobq.groups WHERE queue = 'q' ORDER BY 1; }
step line      { SELECT * FROM in_line; }
step verify    { SELECT * FROM jobq.verify(); }

# The first job is cancelled, or the pause ended, while the group's resting ticket is locked: it continues when the lock is gone.
permutation take2 fail2 begin1 wait1 cancel2 rollback1 moved groups line verify
permutation pause2 begin1 held1 a3 ten2 resume2 rollback1 moved groups verify

# Two that end a block: the second waits for the first and hears what has become of it.
permutation take2 kill2 begin1 retry1 retry2 commit1 line verify
permutation take2 kill2 begin1 skip1 retry2 commit1 line dead verify
permutation take2 kill2 begin1 redrive1 retry2 commit1 line dead verify
permutation take2 kill2 begin1 delete1 retry2 commit1 line dead verify
permutation take2 kill2 begin1 retry1 retry2 rollback1 line dead verify
permutation take2 kill2 begin1 redrive1 retry2 rollback1 line dead verify
permutation take2 kill2 begin1 delete1 retry2 rollback1 line dead verify
