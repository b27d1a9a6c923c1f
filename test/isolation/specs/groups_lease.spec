# A group's lease expires while its worker is acting, blocked or late, and other workers want the
# group.

# A job's letter is its group key, so a2 follows a1 in group a.
setup
{
	SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h');
	CREATE VIEW in_line AS SELECT payload #>> ARRAY[]::text[] AS job, state, attempt
		FROM jobq.jobs WHERE group_key IS NOT NULL AND state IN ('ready', 'active') ORDER BY group_key, group_seq;
}
setup { DO $$ BEGIN PERFORM jobq.alter_queue('q', backoff_base => '0'); END $$; }
setup { DO $$ BEGIN PERFORM put('a1 a2 a3'); END $$; }
teardown { SELECT jobq.test_clock('0'); CALL clean_up(); DROP VIEW in_line; }

session s1
step take1     { SELECT take(2, 2, lease => '1 min'); }
step long1     { SELECT take(2, 2); }
step begin1    { BEGIN; }
step assert1   { SELECT jobq.assert_lease(job_id, token) FROM taken WHERE n = 1; }
step done1     { SELECT done('a1'); }
step late1     { SELECT s.status FROM taken h, jobq.complete_many(ARRAY[h.job_id], ARRAY[h.token]) s WHERE n = 1; }
step many1
{
	SELECT h.job, s.status
	FROM (SELECT array_agg(job_id ORDER BY n DESC) AS ids, array_agg(token ORDER BY n DESC) AS tokens
				FROM taken WHERE n <= 2) a,
			jobq.complete_many(ids, tokens) s
		JOIN taken h USING (job_id)
	WHERE h.n <= 2 ORDER BY 1;
}
step fail1     { SELECT failed('a1'); }
step extend1   { SELECT s.status FROM taken h, jobq.extend_many(ARRAY[h.job_id], ARRAY[h.token], '1 h') s WHERE n = 1; }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
setup          { SET jobq.debug_point = 'lease-found'; }
step done2     { SELECT s.status FROM taken h, jobq.complete_many(ARRAY[h.job_id], ARRAY[h.token]) s WHERE n = 1; }
step fail2     { SELECT s.status FROM taken h, jobq.fail_many(ARRAY[h.job_id], ARRAY[h.token], 'late') s WHERE n = 1; }
step release2  { SELECT s.status FROM taken h, jobq.release_many(ARRAY[h.job_id], ARRAY[h.token]) s WHERE n = 1; }
teardown       { RESET jobq.debug_point; }

session s3
setup          { SET jobq.debug_point = 'backlog-locked'; }
step a4        { SELECT put('a4'); }
step fail3     { SELECT failed('a1'); }
step done3     { SELECT done('a1'); }
step release3  { SELECT released('a1'); }
step all3
{
	SELECT s.status
	FROM (SELECT array_agg(job_id ORDER BY n) AS ids, array_agg(token ORDER BY n) AS tokens
			FROM taken WHERE n <= 2) a,
		jobq.complete_many(ids, tokens) s;
}
teardown       { RESET jobq.debug_point; }

session s4
step hold      { SELECT pg_advisory_lock(hashtext('lease-found')) IS NOT NULL AS held; }
step holdline  { SELECT pg_advisory_lock(hashtext('backlog-locked')) IS NOT NULL AS held; }
step go        { SELECT pg_advisory_unlock_all() IS NOT NULL AS freed; }
# Advance the clock past the lease's expiry.
step ended     { SELECT jobq.test_clock('2 min') > now() AS later; }
# Wait for the expired lease to be reclaimed.
step back      { CALL becomes_true($$SELECT EXISTS (SELECT FROM jobq.groups WHERE queue = 'q' AND state = 'ready')$$); }

session s5
step begin5    { BEGIN; }
step take5     { SELECT take(2, 2); }
step wait5     { SELECT take(2, 2, wait => '30 s'); }
step done5     { SELECT done('a1'); }
step done25    { SELECT done('a2'); }
step all5
{
	SELECT h.job, s.status
	FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens FROM taken WHERE n <= 2) a,
			jobq.complete_many(ids, tokens) s
		JOIN taken h USING (job_id)
	WHERE h.n <= 2 ORDER BY 1;
}
step fail5     { SELECT failed('a1'); }
step release5  { SELECT released('a1'); }
step cancel5   { SELECT jobq.cancel(id('a1')); }
step a5        { SELECT put('a5'); }
step tokens
{
	SELECT count(DISTINCT token), bool_and(grows) AS grow
	FROM (SELECT token, token >= lag(token, 1, 0::bigint) OVER (ORDER BY n) AS grows FROM taken) t;
}
step commit5   { COMMIT; }
step counts
{
	SELECT ready, active, completed_total, failed_total, expired_leases_total
	FROM jobq.queues WHERE queue = 'q';
}
step groups    { SELECT group_key, state, jobs FROM jobq.groups WHERE queue = 'q' ORDER BY 1; }
step line      { SELECT * FROM in_line; }
step verify    { SELECT * FROM jobq.verify(); }

# On expiry, only the first unfinished job's attempt number advances, and all jobs keep their
# positions.
permutation take1 ended back line wait5 late1 counts tokens verify
permutation take1 done1 ended back line counts verify

# If the lease is reclaimed between a call's lookup and its lock, the call reports it as lost and
# leaves the new lease alone.
permutation take1 hold done2 ended back go line counts verify
permutation take1 hold done2 ended wait5 go line done5 done25 counts tokens verify
permutation take1 hold fail2 ended wait5 go line done5 verify
permutation take1 hold release2 ended wait5 go line done5 verify

# After assert_lease(), an expired lease is not reclaimed until the transaction ends.
permutation take1 begin1 assert1 ended take5 late1 commit1 back line verify
permutation take1 begin1 assert1 ended take5 rollback1 wait5 line verify
# An outcome that is uncommitted when the lease expires still counts, unless it is rolled back.
permutation take1 begin1 late1 ended take5 commit1 back line counts verify
permutation take1 begin1 late1 ended take5 rollback1 wait5 line counts verify
permutation take1 begin1 many1 ended take5 commit1 wait5 line counts verify
permutation take1 begin1 many1 ended take5 rollback1 wait5 line counts verify
permutation take1 begin1 fail1 ended take5 commit1 wait5 line counts verify
# A late heartbeat succeeds only if the lease has not been reclaimed yet.
permutation take1 begin1 assert1 ended extend1 commit1 take5 line verify
permutation take1 ended back extend1 line verify

# An enqueue races with the lease expiring or being released, and neither change is lost.
permutation take1 holdline a4 ended wait5 go line verify
permutation take1 done1 holdline a4 ended go back line wait5 verify
permutation take1 holdline all3 ended take5 a5 go wait5 line counts verify
permutation take1 holdline release3 ended take5 go wait5 line counts verify
permutation take1 holdline fail3 ended a5 go wait5 line counts verify

# When two sessions use the same token, the job finishes once and the second call reports that.
permutation long1 begin1 done1 done5 commit1 line counts verify
permutation long1 begin1 done1 done5 rollback1 line counts verify
permutation long1 begin1 done1 fail5 commit1 line counts verify
permutation long1 begin1 fail1 done5 commit1 line counts verify
permutation long1 begin1 fail1 done5 rollback1 line counts verify
permutation long1 begin1 many1 all5 commit1 line counts verify
permutation long1 holdline all3 all5 go line counts verify
permutation long1 holdline done3 fail5 go line counts verify
permutation long1 holdline fail3 done5 go line counts verify
permutation long1 hold done2 fail5 go line counts verify
permutation long1 hold fail2 done5 go line counts verify
permutation long1 hold done2 all5 go line counts verify
# Jobs in a group lease finish in order, so completing the second waits for the first one's
# transaction.
permutation long1 begin1 done1 done25 commit1 line verify
permutation long1 begin1 done1 done25 rollback1 line verify
permutation long1 done1 begin1 late1 done25 commit1 line verify
permutation long1 begin1 fail1 done25 commit1 line verify
# A completion waits for another transaction that has called assert_lease().
permutation long1 begin1 assert1 begin5 done5 commit1 commit5 line verify
permutation long1 begin1 assert1 done5 commit1 line verify
# cancel() races with the job completing or failing.
permutation long1 begin1 fail1 cancel5 commit1 line verify
permutation long1 begin1 done1 cancel5 commit1 line verify
permutation long1 begin1 fail1 cancel5 rollback1 line verify
