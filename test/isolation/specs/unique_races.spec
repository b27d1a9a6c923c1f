# Another transaction takes a unique key between the key lookup and the job's insertion.

setup { DO $$ BEGIN PERFORM jobq.create_queue('q'); END $$; }
teardown { DO $$ BEGIN PERFORM jobq.drop_queue('q', force => true); END $$; }

session s1
setup          { SET jobq.debug_point = 'key-looked-at,keys-looked-at'; }
step put1      { SELECT jobq.enqueue('q', '"one"', unique_key => 'b') > 0 AS put; }
step begin1r   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM jobq_internal.job; }
step commit1   { COMMIT; }
step many1
{
	SELECT ord, status FROM jobq.enqueue_many('q', '["a1", "b1", "c1", "none"]',
		unique_keys => ARRAY['a', 'b', 'c', NULL]);
}
step replace1
{
	SELECT ord, status FROM jobq.enqueue_many('q', '[1, 2, 3, 4, 5]',
		unique_keys => ARRAY[NULL, 'y', 'a', 'b', 'z'], on_conflict => 'replace');
}
step error1
{
	SELECT ord, status FROM jobq.enqueue_many('q', '["a1", "b1"]',
		unique_keys => ARRAY['a', 'b'], on_conflict => 'error');
}
teardown       { RESET jobq.debug_point; }

session s2
step begin2    { BEGIN; }
step put2      { SELECT jobq.enqueue('q', '"two"', unique_key => 'b') > 0 AS put; }
step last2     { SELECT jobq.enqueue('q', '"two"', unique_key => 'z') > 0 AS put; }
step window2   { SELECT jobq.enqueue('q', '"two"', unique_key => 'b', unique_for => '1 h') > 0 AS put; }
step many2
{
	SELECT ord, status
	FROM jobq.enqueue_many('q', '["c2", "b2", "a2"]', unique_keys => ARRAY['c', 'b', 'a']);
}
step done2     { SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q'); }
step die2      { SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('q'); }
step leave2    { SELECT jobq.cancel(job_id) FROM jobq.dequeue('q'); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session hold
step hold      { SELECT pg_advisory_lock(hashtext('key-looked-at')), pg_advisory_lock(hashtext('keys-looked-at')); }
step go        { SELECT pg_advisory_unlock_all(); }
step result    { SELECT payload, unique_key IS NOT NULL AS has_key FROM jobq_internal.job ORDER BY id; }
step states    { SELECT payload, state, outdated FROM jobq.jobs WHERE queue = 'q' AND unique_key = 'b' ORDER BY 1; }
step verify    { SELECT * FROM jobq.verify(); }

# If the other enqueue has committed, the call retries and finds the duplicate.
permutation hold put1 put2 go result verify
permutation hold many1 put2 go result verify
permutation hold many1 many2 go result verify
permutation hold error1 put2 go result verify
permutation hold begin1r many1 put2 go commit1 result verify
# Jobs that were inserted before the retry do not overtake the call's other jobs.
permutation put2 hold replace1 last2 go result verify
# If the other enqueue is uncommitted, the call waits for its outcome.
permutation hold put1 begin2 put2 go commit2 result verify
permutation hold put1 begin2 put2 go rollback2 result verify
permutation hold many1 begin2 many2 go commit2 result verify
permutation hold many1 begin2 many2 go rollback2 result verify
# If the other job has already completed, the key is free unless unique_for reserves it.
permutation hold put1 window2 done2 go result verify
permutation hold many1 window2 done2 go result verify
permutation hold many1 put2 done2 go result verify
# If the other job has died, or was cancelled while active, the new job takes the key and the other
# is outdated.
permutation hold put1 put2 die2 go states verify
permutation hold many1 put2 die2 go states verify
permutation hold put1 put2 leave2 go states verify
permutation hold many1 put2 leave2 go states verify
