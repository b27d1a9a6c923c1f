-- A unique key that belongs to a job with another name is an error, not a duplicate.
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('q', max_attempts => 1, keep_completed => '0');
CREATE FUNCTION attempts(key text, name text) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(DISTINCT left(outcome(format(call, key, name, on_conflict)), 5), ' ')
	FROM unnest('{keep,skip,replace,error}'::text[]) on_conflict, (VALUES
		('SELECT jobq.enqueue(''q'', unique_key => %L, name => %L, on_conflict => %L)'),
		('SELECT jobq.enqueue_many(''q'', ''[1]'', unique_keys => ARRAY[%L], name => %L, on_conflict => %L)')) v (call)
$$;

-- The owner is waiting, active, or dead and blocking its group.
SELECT jobq.enqueue('q', name => 'welcome', unique_key => '42', group_key => 'g') AS id \gset
SELECT regexp_replace(outcome($$SELECT jobq.enqueue('q', name => 'invoice', unique_key => '42')$$), 'Job \d+', 'Job N');
SELECT attempts('42', 'invoice'), attempts('42', 'welcom');
SELECT token FROM jobq.dequeue('q') \gset
SELECT attempts('42', 'invoice');
SELECT jobq.fail(:id, :token), attempts('42', 'invoice');

-- The same name is a duplicate, and so is a missing name on either side.
SELECT jobq.enqueue('q', name => 'welcome', unique_key => '42') = :id, jobq.enqueue('q', unique_key => '42') = :id;
SELECT jobq.enqueue('q', unique_key => 'unnamed', delay => '1 day')
	= jobq.enqueue('q', name => 'invoice', unique_key => 'unnamed');

-- A dead owner that blocks nothing gives up the key.
SELECT jobq.unblock_group('q', 'g', 'skip');
SELECT jobq.enqueue('q', name => 'invoice', unique_key => '42', delay => '1 day') > :id;

-- A reservation remembers the name after its job is gone.
SELECT jobq.enqueue('q', name => 'welcome', unique_key => 'reserved', unique_for => '1 h') > 0;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q');
SELECT attempts('reserved', 'invoice');

-- A role that cannot read the owner is not told its name.
CREATE ROLE regress_jobq_producer;
SELECT jobq.grant_queue('q', 'regress_jobq_producer', '{enqueue}');
SET ROLE regress_jobq_producer;
SELECT outcome($$SELECT jobq.enqueue('q', name => 'invoice', unique_key => 'reserved')$$) !~ 'welcome';
RESET ROLE;
SELECT * FROM jobq.verify();
