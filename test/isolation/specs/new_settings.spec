# A dequeue never starts a job under settings that are older than the job.

setup
{
	SELECT jobq.create_queue('q', lease => '1 h');
	SELECT jobq.enqueue('q', '"first"', priority => 1);
	CREATE FUNCTION three(key text) RETURNS bigint LANGUAGE sql AS $$
		SELECT count(jobq.enqueue('q', to_jsonb(n), group_key => key)) FROM generate_series(1, 3) n $$;
}
teardown { CALL clean_up(); DROP FUNCTION three; }

session worker
setup           { SET jobq.debug_point = 'claim-took'; }
step in_group   { SET jobq.debug_point = 'group-bound'; }
step take       { SELECT take(10); }
step wait       { SELECT count(*) FROM jobq.dequeue('q', 10, wait => '1 min'); }

session admin
step parallel   { SELECT jobq.alter_queue('q', group_concurrency => 10); }
step old        { SELECT jobq.enqueue('q', '0', group_key => 'g') > 0 AS put; }
step unordered  { SELECT jobq.alter_queue('q', group_concurrency => 2), three('g'); }
step ordered    { SELECT jobq.alter_queue('q', reset => ARRAY['group_concurrency']), three('g'); }
step one_a_time { SELECT jobq.alter_group('q', 'g', concurrency => 1), three('g'); }
step limit      { SELECT jobq.alter_queue('q', concurrency => 2), three(NULL); }
step pause      { SELECT jobq.pause_queue('q'), three(NULL); }

session control
step hold       { SELECT count(pg_advisory_lock(hashtext(p))) FROM unnest(ARRAY['claim-took', 'group-bound']) p; }
step go         { SELECT pg_advisory_unlock_all(); }
step verify     { SELECT * FROM jobq.verify(); }

permutation hold take unordered go take verify
permutation parallel hold take ordered go take verify
permutation parallel hold take one_a_time go take verify
permutation hold take limit go take verify
permutation hold take pause go take verify

# The new settings apply even if the dequeue claimed the group's ticket before the change.
permutation parallel old in_group hold take one_a_time go wait verify
