# To avoid deadlocks, multi-job calls lock jobs in unique key order, which differs from ID order
# here. The "gate" session pauses the producer between keys k and m.

setup { SELECT jobq.create_queue('q', lease => '1 h'); CREATE TABLE hand (ids bigint[], tokens bigint[]); }
teardown
{
	SELECT count(jobq.drop_queue(name, force => true)) FROM jobq_internal.queue WHERE name = 'q';
	DROP TABLE hand;
}

session producer
step begin    { BEGIN; }
step replace
{
	SELECT status FROM jobq.enqueue_many('q', '[1, 2, 3]',
		unique_keys => ARRAY['k', 'l', 'm'], on_conflict => 'replace');
}
step keep     { SELECT status FROM jobq.enqueue_many('q', '[1, 2, 3]', unique_keys => ARRAY['k', 'l', 'm']); }
step with_a
{
	SELECT status FROM jobq.enqueue_many('q', '[1, 2, 3, 4]',
		unique_keys => ARRAY['a', 'a', 'k', 'l'], on_conflict => 'replace');
}
step spawn
{
	SELECT cardinality(jobq.spawn(job_id, token, 's',
		(SELECT jsonb_agg(jsonb_build_object('unique_key', k)) FROM unnest(ARRAY['m', 'l', 'k']) k)))
	FROM jobq.dequeue('q');
}
step commit   { COMMIT; }

# Suppress NOTICEs. Their job IDs vary, because the scheduler allocates IDs from the same sequence.
session worker
setup         { SET client_min_messages = warning; }
step plain
{
	INSERT INTO hand
		SELECT array_agg(job_id)
		FROM jobq.enqueue_many('q', '[0, 0, 0]', unique_keys => ARRAY[NULL, 'm', 'k']);
}
step grouped
{
	INSERT INTO hand
		SELECT array_agg(job_id) FROM jobq.enqueue_many('q', '[0, 0, 0]',
			unique_keys => ARRAY[NULL, 'm', 'k'], group_keys => ARRAY['g', 'g', 'g']);
}
step take     { UPDATE hand SET tokens = ARRAY(SELECT token FROM jobq.dequeue('q', 3, group_batch => 3)); }
step take_one { UPDATE hand SET tokens = tokens || (SELECT token FROM jobq.dequeue('q')); }
step cancel   { SELECT jobq.cancel(unnest(ids)) FROM hand; }
step die      { SELECT jobq.fail(unnest(ids), unnest(tokens), retry => false) FROM hand; }
step complete { SELECT status FROM hand, jobq.complete_many(ids, tokens); }
step release  { SELECT status FROM hand, jobq.release_many(ids, tokens); }
step fail     { SELECT jobq.fail(ids[1], tokens[1]) FROM hand; }
step delete   { SELECT delete_jobs(ids) FROM hand; }
step parent   { SELECT jobq.enqueue('q') > 0 AS put; }
step put_a    { SELECT jobq.enqueue('q', unique_key => 'a') > 0 AS put; }

session gate
step close    { BEGIN; SELECT jobq.enqueue('q', unique_key => 'l') > 0 AS put; }
step open     { COMMIT; }
step undo     { ROLLBACK; }
step drop     { SELECT jobq.drop_queue('q', force => true); }

session check
step verify   { SELECT * FROM jobq.verify(); }

permutation plain take close replace complete(replace) open verify
permutation plain take_one take_one take_one close replace release(replace) open verify
permutation grouped take close replace complete(replace) open verify
permutation grouped take close replace fail(replace) open verify
permutation plain take cancel close keep complete(keep) open verify
permutation plain close replace delete(replace) open verify
permutation plain take die close keep delete(keep) open verify
# The producer acquires an unused key before it locks any later key.
permutation plain close with_a put_a(with_a) open verify
# spawn() does not lock in key order, so it fails instead of waiting for a key.
permutation parent close spawn undo spawn verify
# A drop waits for a producer that has locked jobs.
permutation plain take begin replace drop commit verify
permutation plain take die begin keep drop commit verify
