# Concurrent transactions that use the same unique key.

setup { SELECT jobq.create_queue('q'); CREATE TABLE answers (who text, job_id bigint); }
teardown { SELECT jobq.drop_queue('q', force => true); DROP TABLE answers; }

session s1
step begin1    { BEGIN; }
step put1      { INSERT INTO answers SELECT 's1', jobq.enqueue('q', '1', unique_key => 'k'); }
step replace1
{
	INSERT INTO answers
		SELECT 's1', jobq.enqueue('q', '11', unique_key => 'k', on_conflict => 'replace');
}
step many1
{
	SELECT ord, status
	FROM jobq.enqueue_many('q', '["a", "b", "c"]', unique_keys => ARRAY['a', 'b', 'c']);
}
step window1   { INSERT INTO answers SELECT 's1', jobq.enqueue('q', '1', unique_key => 'k', unique_for => '1 h'); }
step take1     { SELECT payload FROM jobq.dequeue('q'); }
step done1     { SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q'); }
step die1      { SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('q'); }
step redrive1  { SELECT jobq.redrive('q'); }
step release1  { SELECT jobq.release(job_id, token, reason => 'not now') FROM jobq.dequeue('q'); }
step commit1   { COMMIT; }
step rollback1 { ROLLBACK; }

session s2
step begin2    { BEGIN; }
step begin2r   { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM answers; }
step begin2s   { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM answers; }
step put2      { INSERT INTO answers SELECT 's2', jobq.enqueue('q', '2', unique_key => 'k'); }
step error2    { SELECT jobq.enqueue('q', '2', unique_key => 'k', on_conflict => 'error') > 0; }
step replace2
{
	INSERT INTO answers
		SELECT 's2', jobq.enqueue('q', '22', unique_key => 'k', on_conflict => 'replace');
}
step many2
{
	SELECT ord, status
	FROM jobq.enqueue_many('q', '["c", "b", "a"]', unique_keys => ARRAY['c', 'b', 'a']);
}
step manyk2    { SELECT ord, status FROM jobq.enqueue_many('q', '["c", "k"]', unique_keys => ARRAY['c', 'k']); }
step commit2   { COMMIT; }
step rollback2 { ROLLBACK; }

session s3
step take3     { SELECT payload FROM jobq.dequeue('q'); }
step redrive3  { SELECT jobq.redrive('q'); }
step result
{
	SELECT count(DISTINCT job_id) AS jobs, string_agg(who, ' ' ORDER BY who) FROM answers;
	SELECT payload, state FROM jobq.jobs ORDER BY job_id;
}
step verify    { SELECT * FROM jobq.verify(); }

# The second enqueue waits. It returns the first job's ID on commit, or inserts its own job on
# rollback.
permutation begin1 put1 put2 commit1 result verify
permutation begin1 put1 put2 rollback1 result verify
permutation begin1 put1 error2 rollback1 result
permutation begin1 put1 manyk2 commit1 result verify
permutation begin1 put1 manyk2 rollback1 result verify
# An uncommitted duplicate enqueue does not block the existing job.
permutation put1 begin2 put2 done1 commit2 result verify
# An enqueue waits for a transaction that is completing the key's job.
permutation put1 begin1 done1 put2 commit1 result verify
permutation put1 begin1 done1 put2 rollback1 result verify
# An enqueue also waits for a release with a reason, because that updates the job's row.
permutation put1 begin1 release1 put2 commit1 result verify
permutation put1 begin1 release1 put2 rollback1 result verify
# Deduplication causes no serialization failures under REPEATABLE READ or SERIALIZABLE.
permutation begin1 put1 begin2r put2 commit1 commit2 result verify
permutation begin1 put1 begin2s put2 rollback1 commit2 result verify
permutation begin2r put1 put2 commit2 result verify
permutation begin2r put1 done1 put2 commit2 result verify
permutation begin1 window1 begin2r manyk2 commit1 commit2 result verify
# enqueue_many() calls with the keys in opposite orders do not deadlock.
permutation begin1 many1 many2 commit1 result verify
permutation begin1 many1 many2 rollback1 result verify
# When a replacement races with a dequeue, whichever locks the ticket first wins.
permutation put1 begin1 replace1 take3 commit1 take3 result verify
permutation put1 begin1 take1 replace2 commit1 result verify
permutation put1 begin1 take1 replace2 rollback1 result verify
# Concurrent replacements are applied one after the other.
permutation put1 begin1 replace1 replace2 commit1 result verify
permutation put1 begin1 replace1 replace2 rollback1 result verify
# redrive() skips a dead job whose key is being enqueued, whereas an enqueue waits for a redrive.
permutation put1 die1 begin2 put2 redrive3 commit2 redrive3 result verify
permutation put1 die1 begin2 put2 redrive3 rollback2 redrive3 result verify
permutation put1 die1 begin1 redrive1 put2 commit1 result verify
permutation put1 die1 begin1 redrive1 put2 rollback1 result verify
# A unique_for reservation holds while its job is being completed.
permutation window1 begin1 done1 put2 commit1 result verify
permutation window1 begin1 done1 put2 rollback1 result verify
