-- Paging through a queue's jobs: states, filters, and read privileges.
\i sql/include/setup.sql
\i sql/include/groups.sql
\pset null -

-- Page through the whole list, and return the payloads in order, with "|" between pages. A page can
-- be empty if its scan found no match.
CREATE FUNCTION pages(queue text, state text, size int, name text DEFAULT NULL,
		group_key text DEFAULT NULL, has jsonb DEFAULT NULL, has_text text DEFAULT NULL)
	RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	place text;
	page text;
	list text := '';
BEGIN
	LOOP
		SELECT string_agg(l.payload ->> 'n', ' ' ORDER BY l.ordinality)
					FILTER (WHERE l.job_id IS NOT NULL),
				(array_agg(l.next ORDER BY l.ordinality DESC))[1] INTO page, place
			FROM jobq.list_jobs($1, $2, place, $4, $5, $6, $7, max_jobs => $3) WITH ORDINALITY l;
		list := list || coalesce(page, '');
		EXIT WHEN place IS NULL;
		list := list || ' | ';
	END LOOP;
	RETURN list;
END
$$;

SELECT jobq.create_queue('work', max_attempts => 1), jobq.create_queue('other', max_attempts => 1);
SELECT count(*) FROM jobq.enqueue_many('work',
	(SELECT jsonb_agg(jsonb_build_object('n', n)) FROM generate_series(1, 5) n), name => 'plain');
SELECT jobq.enqueue('work', '{"n": "urgent"}', priority => 1) > 0 AS job;
SELECT count(*) FROM jobq.enqueue_many('work',
	'[{"n": "a1"}, {"n": "b1"}, {"n": "a2"}, {"n": "b2"}, {"n": "a3"}]',
	group_keys => '{a,b,a,b,a}');
SELECT jobq.enqueue('other', '{"n": "not this one"}', group_key => 'a') > 0 AS job;

-- Ungrouped ready jobs are listed in queue order, followed by grouped jobs in key order.
SELECT pages('work', 'ready', 100);
SELECT pages('work', 'ready', 4);
SELECT pages('work', 'ready', 1);
SELECT pages('work', 'ready', 1, group_key => 'a'), pages('work', 'ready', 2, group_key => 'c');
SELECT pages('work', 'ready', 2, name => 'plain'), pages('work', 'ready', 2, has => '{"n": 3}');

-- list_jobs() returns the same columns as job().
SELECT count(*) AS jobs, bool_and(to_jsonb(j) = to_jsonb(l) - 'next') AS same
	FROM jobq.list_jobs('work', 'ready') l, jobq.job(l.job_id) j;

-- Delayed jobs are ordered by run_at, and paging handles ties. Pending jobs are ordered by ID.
SELECT count(*) FROM jobq.enqueue_many('work', '[{"n": "l1"}, {"n": "l2"}, {"n": "l3"}]', run_at => '2100-01-01');
SELECT jobq.enqueue('work', '{"n": "sooner"}', delay => '1 day') AS sooner \gset
SELECT jobq.enqueue('work', '{"n": "later"}', run_at => '2101-01-01', group_key => 'a') > 0 AS job;
SELECT pages('work', 'delayed', 1), pages('work', 'delayed', 2, group_key => 'a');
SELECT count(jobq.enqueue('work', jsonb_build_object('n', 'p' || n), after => ARRAY[:sooner]))
	FROM generate_series(1, 3) n;
SELECT pages('work', 'pending', 2);

-- Active jobs are ordered by lease.
SELECT count(*) FROM jobq.dequeue('work', 3, worker => 'w1');
SELECT count(*) FROM jobq.dequeue('other', worker => 'w2');
SELECT count(*) FROM jobq.dequeue('work', 2, worker => 'w3', group_batch => 2);
SELECT pages('work', 'active', 1), pages('work', 'active', 3);
SELECT DISTINCT worker FROM jobq.list_jobs('work', 'active') ORDER BY 1;

-- Dead jobs are listed newest first. These three die in one statement, and paging returns each
-- once.
SELECT count(*) FROM jobq.list_jobs('work', 'active') j JOIN jobq_internal.lease l ON j.job_id = ANY (l.job_ids)
	CROSS JOIN LATERAL jobq.fail(j.job_id, l.token, 'no stock') WHERE j.worker = 'w1';
SELECT array_length(string_to_array(pages('work', 'dead', 100), ' '), 1) AS jobs;
SELECT replace(pages('work', 'dead', 1), ' | ', ' ') = pages('work', 'dead', 100) || ' ' AS each_once;
SELECT DISTINCT state, last_error FROM jobq.list_jobs('work', 'dead');

-- Finished jobs are listed newest first.
SELECT jobq.cancel(:sooner);
SELECT count(*)
	FROM jobq.list_jobs('work', 'active') j JOIN jobq_internal.lease l ON j.job_id = ANY (l.job_ids)
		CROSS JOIN LATERAL jobq.complete(j.job_id, l.token, '"done"');
SELECT pages('work', 'finished', 1), pages('work', 'completed', 1), pages('work', 'cancelled', 5),
	pages('work', 'expired', 5);
SELECT state, result FROM jobq.list_jobs('work', 'finished');
SELECT pages('other', 'finished', 5), pages('other', 'dead', 5), pages('other', 'active', 5);

-- Listing all states returns each job once, at any page size.
SELECT array_agg(job_id ORDER BY job_id)
		= ARRAY(SELECT job_id FROM jobq.jobs WHERE queue = 'work' ORDER BY 1) AS each_once
	FROM jobq.list_jobs('work');
SELECT replace(pages('work', 'all', 1), ' | ', ' ') = pages('work', 'all', 100) || ' ' AS same,
	pages('work', 'all', 100, group_key => 'a');

-- has_text matches literal substrings of strings and numbers at any depth, but not object keys.
SELECT jobq.create_queue('mail');
SELECT count(*) FROM jobq.enqueue_many('mail',
	'[{"n": "deep", "to": [{"cc": ["Ann <Ann@Example.org>"]}]}, {"n": "key", "ann@example.org": true},
	{"n": "number", "order": 471142}, {"n": "quote", "say": "50% \"off\""}]');
SELECT t, pages('mail', 'all', 10, has_text => t)
	FROM unnest(ARRAY['ann@EXAMPLE.org', '7114', '% "off"', 'a_n', 'true']) t;
-- When payloads are large, a has_text search scans fewer jobs per call and needs more pages. Each
-- matching job must still appear exactly once.
SELECT count(jobq.enqueue('mail', jsonb_build_object('n', n, 'body', repeat('x', 250000) || n)))
	FROM generate_series(1, 45) n;
SELECT pages('mail', 'all', 50, has_text => 'x4'), outcome($$SELECT jobq.list_jobs('mail', has_text => '')$$);

-- A call scans at most 20,000 jobs, and then returns a cursor even if it found no match.
SELECT count(*) FROM jobq.enqueue_many('other',
	(SELECT jsonb_agg(jsonb_build_object('n', n)) FROM generate_series(1, 45000) n));
SELECT count(*), count(job_id) AS jobs, count(next) AS next, bool_and(enqueued_at <= now()) AS created
	FROM jobq.list_jobs('other', 'ready', has => '{"n": 44999}');
SELECT pages('other', 'ready', 2, has => '{"n": 44999}');

-- Invalid arguments are rejected.
SELECT outcome($$SELECT jobq.list_jobs('work', 'done')$$);
SELECT outcome($$SELECT jobq.list_jobs('work', NULL)$$), outcome($$SELECT jobq.list_jobs(NULL, 'ready')$$);
SELECT outcome($$SELECT jobq.list_jobs('work', 'ready', 'page 2')$$);
SELECT outcome($$SELECT jobq.list_jobs('work', 'ready', max_jobs => 1001)$$),
	outcome($$SELECT jobq.list_jobs('work', 'ready', max_jobs => 0)$$);
-- A page cursor from another state, queue or list function is rejected.
SELECT next FROM jobq.list_jobs('work', 'dead', max_jobs => 1) \gset
SELECT c AS call, left(outcome(format('SELECT count(*) > 0 FROM jobq.' || c, :'next')), 36) AS outcome
	FROM unnest(ARRAY[$$list_jobs('work', 'dead', %L)$$, $$list_jobs('work', 'ready', %L)$$,
		$$list_jobs('other', 'dead', %L)$$, $$_list_groups('work', 'idle', %L)$$,
		$$_list_errors('work', %L)$$]) c;
-- Forged page cursors are harmless.
SELECT count(*) >= 0 AS harmless
	FROM unnest('{ready,delayed,pending,active,dead,finished}'::text[]) s,
		unnest('{"9223372036854775807,9223372036854775807,9223372036854775807,",
			"-9223372036854775808,-9223372036854775808,-9223372036854775808,x","2,0,0,"}'::text[]) a,
		jobq_internal.queue q, jobq.list_jobs(q.name, s, format('jobs/%s/%s/', q.id, s) || a)
	WHERE q.name = 'work';

-- Another queue's finished jobs do not count toward the scan limit.
SELECT jobq.create_queue('small'), jobq.create_queue('large'), jobq.enqueue('small') AS own \gset
SELECT count(*) FROM generate_series(1, 22) n, jobq.enqueue_many('large', to_jsonb(array_fill(n, '{1000}')));
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('small');
SELECT 'SELECT FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens FROM jobq.dequeue(''large'', 1000)) d,
	jobq.complete_many(ids, tokens);' AS finish \gset
SELECT outcome(repeat(:'finish', 22));
SELECT job_id = :own AS found, next FROM jobq.list_jobs('small', 'finished');

-- list_jobs() requires read access to the queue.
CREATE ROLE regress_jobq_reader;
CREATE ROLE regress_jobq_producer;
SELECT jobq.grant_queue('work', 'regress_jobq_reader', '{consume}'),
	jobq.grant_queue('work', 'regress_jobq_producer', '{enqueue}');
SET ROLE regress_jobq_reader;
SELECT count(*) > 0 AS reads FROM jobq.list_jobs('work', 'ready');
SELECT count(*) FROM jobq.list_jobs('other', 'ready');
SET ROLE regress_jobq_producer;
SELECT count(*) FROM jobq.list_jobs('work', 'ready');
RESET ROLE;

SELECT jobq.drop_queue('work', force => true), jobq.drop_queue('other', force => true);
SELECT * FROM jobq.verify();
DROP ROLE regress_jobq_reader, regress_jobq_producer;
