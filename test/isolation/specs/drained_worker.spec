# dequeue() racing with drain_worker() and undrain_worker().

setup { DO $$ BEGIN PERFORM jobq.create_queue('q'); END $$; }
teardown
{
	DO $$ BEGIN
		PERFORM jobq.drop_queue('q', force => true);
		PERFORM jobq.undrain_worker('leaves');
	END $$;
}

session worker
step takes     { SELECT payload FROM jobq.dequeue('q', worker => 'leaves'); }
step waits     { SELECT payload FROM jobq.dequeue('q', worker => 'leaves', wait => '60 s'); }

session admin
step begin     { BEGIN; }
step drain     { SELECT jobq.drain_worker('leaves'); }
step undrain   { SELECT jobq.undrain_worker('leaves'); }
step commit    { COMMIT; }
step rollback  { ROLLBACK; }
step put       { SELECT jobq.enqueue('q', '"job"') > 0 AS job; }
# Wait for the worker to block in dequeue(), and then drain it.
step waiting
{
	DO $$
	DECLARE
		until timestamptz := clock_timestamp() + interval '30 s';
	BEGIN
		WHILE NOT EXISTS (SELECT FROM pg_stat_activity
			WHERE query LIKE '%wait => ''60 s''%' AND wait_event_type = 'Extension') LOOP
			ASSERT clock_timestamp() < until, 'the worker does not wait';
			PERFORM pg_stat_clear_snapshot(), pg_sleep(0.01);
		END LOOP;
	END
	$$;
	SELECT jobq.drain_worker('leaves');
}
step verify    { SELECT * FROM jobq.verify(); }

# A blocked dequeue returns when the drain commits.
permutation waits(*) waiting put takes verify
# Draining and undraining take effect at commit, and not at all on rollback.
permutation begin drain put commit takes verify
permutation begin drain takes rollback put takes verify
permutation drain put begin undrain takes rollback takes undrain takes verify
# A drained worker can block in dequeue(), and gets a job once it is undrained.
permutation drain put waits(*) undrain takes verify
