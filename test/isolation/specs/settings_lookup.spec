# If settings change while a session is looking up the extension's tables, its next statement must
# see them. Locking pg_extension pauses the lookup.

setup
{
	CREATE EXTENSION IF NOT EXISTS jobq;
	CREATE ROLE regress_jobq_worker;
	DO $$ BEGIN
		PERFORM jobq.create_queue('q', lease => '1 hour');
		PERFORM jobq.grant_queue('q', 'regress_jobq_worker', ARRAY['consume']);
		PERFORM jobq.enqueue_many('q', '[1, 2, 3, 4, 5]');
	END $$;
}
teardown
{
	DROP EXTENSION jobq;
	DROP OWNED BY regress_jobq_worker;
	DROP ROLE regress_jobq_worker;
}

session worker
setup        { SET ROLE regress_jobq_worker; }
step take    { SELECT count(*) FROM jobq.dequeue('q'); }

session admin
step analyze { ANALYZE jobq_internal.ready; }
step look    { SELECT count(*) FROM jobq.queues; }
step pause   { SELECT jobq.pause_queue('q'); }
step revoke  { DELETE FROM jobq_internal.queue_acl; }

session locker
step lock    { BEGIN; LOCK TABLE pg_catalog.pg_extension IN ACCESS EXCLUSIVE MODE; }
step unlock  { COMMIT; }
step verify  { SELECT * FROM jobq.verify(); }

permutation take analyze look lock take pause unlock take verify
permutation take analyze look lock take revoke unlock take verify
