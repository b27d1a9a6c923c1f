# A job commits, and possibly completes, during an enqueue() that depends on it.

setup { SELECT jobq.create_queue('first'), jobq.create_queue('q'); CREATE SEQUENCE named; }
teardown { SELECT jobq.drop_queue('first', force => true), jobq.drop_queue('q', force => true); DROP SEQUENCE named; }

session s1
setup          { SET jobq.debug_point = 'after-snapshot'; }
step wait      { SELECT jobq.enqueue('q', after => ARRAY[last_value]) > 0 AS put FROM named; }
step run       { SELECT jobq.enqueue('q', after => ARRAY[last_value], after_dead => 'run') > 0 AS put FROM named; }
teardown       { RESET jobq.debug_point; }

session s2
step enqueue   { BEGIN; SELECT setval('named', jobq.enqueue('first')) > 0 AS put; }
step commit    { COMMIT; }
step start     { SELECT setval('named', jobq.enqueue('q')) > 0 AS put; }
# Try to depend on each of the next 1,000 IDs, and count the rejections. Unused IDs are accepted.
step guess
{
	DO $$
	DECLARE
		refused int := 0;
	BEGIN
		FOR i IN 1..1000 LOOP
			BEGIN
				PERFORM jobq.enqueue('q', after => ARRAY[last_value + i], after_dead => 'run') FROM named;
				RAISE invalid_parameter_value;
			EXCEPTION
				WHEN undefined_object THEN refused := refused + 1;
				WHEN invalid_parameter_value THEN NULL;
			END;
		END LOOP;
		RAISE NOTICE '% jobs do not exist yet', refused;
	END$$;
}
step complete  { SELECT jobq.complete(job_id, token, '7') FROM jobq.dequeue('first'); }

session s3
setup          { SET jobq.debug_point = 'ids-allocated'; }
step one       { SELECT jobq.enqueue('first') > 0 AS put; }
step in_block  { DO $$BEGIN PERFORM jobq.enqueue('first'); EXCEPTION WHEN query_canceled THEN END$$; }
step keyed     { SELECT jobq.enqueue('first', unique_key => 'k') > 0 AS put; }
step many      { SELECT count(*) FROM jobq.enqueue_many('first', to_jsonb(array_fill(1, ARRAY[300]))); }
step ended     { SELECT; }
teardown       { RESET jobq.debug_point; }

session hold
step hold_ids  { SELECT pg_advisory_lock(hashtext('ids-allocated')); }
step hold      { SELECT pg_advisory_lock(hashtext('after-snapshot')); }
step cancel    { SELECT pg_cancel_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted; }
step go        { SELECT pg_advisory_unlock_all(); }
step result    { SELECT d.state, d.result FROM jobq.dependencies d, named WHERE d.on_job = last_value; }
step verify    { SELECT * FROM jobq.verify(); }

permutation hold enqueue wait commit complete go result verify
permutation hold enqueue run commit complete go result verify
permutation hold enqueue wait commit go complete result verify

# A job whose ID is allocated but not yet inserted must not be mistaken for one that has left the
# history.
permutation hold_ids start one guess go verify
permutation hold_ids start keyed guess go verify
permutation hold_ids start many guess go verify
# If the enqueue fails, its ID is treated as unused.
permutation hold_ids start one(cancel) cancel ended guess go verify
permutation hold_ids start in_block(cancel) cancel ended guess go verify
