# User-created indexes on jobq's tables. Their functions can run queries, even during pre-commit,
# and a rolled-back unique key conflict is not mistaken for a current one.

setup
{
	CREATE TABLE known (n bigint);
	CREATE FUNCTION f(bigint)
		RETURNS bigint
			LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN (SELECT count(*) FROM public.known); END';
	DO $$ BEGIN PERFORM jobq.create_queue('q'); END $$;
}
# One transaction per index, since locking several tables could deadlock with the scheduler. A
# teardown is a single transaction, so there is none, and only one permutation.
setup { CREATE INDEX own_job ON jobq_internal.job (public.f(id)); }
setup { CREATE INDEX own_backlog ON jobq_internal.group_backlog (public.f(job_id)); }
setup { CREATE INDEX own_ready ON jobq_internal.ready (public.f(job_id)); }
setup { CREATE INDEX own_group ON jobq_internal.job_group (public.f(id)); }

session s1
setup          { SET jobq.debug_point = 'key-looked-at'; SET statement_timeout = '10 s'; }
step put1      { SELECT jobq.enqueue('q', '"one"', unique_key => 'b') > 0 AS put; }
teardown       { RESET jobq.debug_point; RESET statement_timeout; }

session s2
step begin2    { BEGIN; }
step put2      { SELECT jobq.enqueue('q', '"two"', unique_key => 'b') > 0 AS put; }
step rollback2 { ROLLBACK; }
step group2    { SELECT jobq.enqueue('q', '"grouped"', group_key => 'g') > 0 AS put; }

session hold
step hold      { SELECT pg_advisory_lock(hashtext('key-looked-at')); }
step go        { SELECT pg_advisory_unlock_all(); }
step result    { SELECT payload, state FROM jobq.jobs ORDER BY job_id; }
step verify    { SELECT * FROM jobq.verify(); }

permutation hold put1 begin2 put2 go rollback2 group2 result verify
