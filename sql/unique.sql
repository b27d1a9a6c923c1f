-- Unique keys: at most one unfinished job per queue has a given key. Enqueuing a duplicate returns
-- that job.
\i sql/include/setup.sql

\pset null -
SET client_min_messages = warning;
CREATE VIEW job AS
	SELECT j.name, j.state, j.payload, j.priority, j.attempt, j.group_key
	FROM jobq.jobs j ORDER BY j.job_id;
SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s'), jobq.create_queue('other');

-- Enqueueing a duplicate returns the existing job's ID without an error.
SELECT jobq.enqueue('work', '1', name => 'a', unique_key => 'order 1') AS a \gset
SELECT jobq.enqueue('work', '2', name => 'a', unique_key => 'order 1') = :a AS the_same;
BEGIN;
SELECT jobq.enqueue('work', '3', unique_key => 'order 1') = :a AS the_same;
SELECT jobq.enqueue('work', '3', name => 'c', unique_key => 'order 2') > :a AS another;
SELECT jobq.enqueue('work', '4', unique_key => 'order 2') > :a AS the_same_again;
COMMIT;
SELECT * FROM job;
-- Keys are case-sensitive and scoped to their queue.
SELECT jobq.enqueue('other', unique_key => 'order 1') <> :a AS another_queue,
	jobq.enqueue('work', unique_key => 'Order 1', name => 'd') <> :a AS another_key;

-- A job keeps its key while it is active, retrying or delayed, and frees it on completion.
SELECT job_id = :a AS taken, token AS t FROM jobq.dequeue('work') \gset
SELECT :'taken', jobq.enqueue('work', unique_key => 'order 1') = :a AS while_it_runs, jobq.nack(:a, :t);
SELECT jobq.enqueue('work', unique_key => 'order 1') = :a AS while_it_waits_again;
SELECT * FROM job WHERE name = 'a';
SELECT jobq.alter_job(:a, run_at => now() + interval '1 h', priority => 5);
SELECT jobq.enqueue('work', unique_key => 'order 1') = :a AS while_it_is_delayed;
SELECT run_now(ARRAY[:a]);
SELECT job_id = :a AS taken, token AS t FROM jobq.dequeue('work') \gset
SELECT jobq.complete(:a, :t);
SELECT jobq.enqueue('work', '5', name => 'e', unique_key => 'order 1') > :a AS free_again;
-- The key can be reused once its job is cancelled, deleted, purged or dead.
SELECT jobq.cancel(job_id) FROM jobq.jobs WHERE name = 'e' AND state = 'ready';
SELECT jobq.enqueue('work', '6', name => 'f', unique_key => 'order 1') AS f \gset
SELECT delete_jobs(ARRAY[:f]);
SELECT jobq.enqueue('work', '7', name => 'g', unique_key => 'order 1') > :f AS free_again;
SELECT jobq.purge_queue('work'), jobq.purge_queue('other');
SELECT jobq.enqueue('work', '8', name => 'h', unique_key => 'order 1', max_attempts => 1) AS h \gset
SELECT jobq.nack(job_id, token) FROM jobq.dequeue('work');
SELECT jobq.enqueue('work', '9', name => 'i', unique_key => 'order 1') AS i \gset

-- An outdated dead job can only be redriven by ID, and only while its key is free.
SELECT jobq.enqueue('work', '10', name => 'k', unique_key => 'order 3', max_attempts => 1, priority => 1) AS k \gset
SELECT jobq.nack(job_id, token) FROM jobq.dequeue('work');
SELECT jobq.redrive('work') AS one_of_two, jobq.redrive('work', ARRAY[:h]) AS busy;
SELECT name, state FROM job WHERE name IN ('h', 'i', 'k') ORDER BY name;
SELECT jobq.enqueue('work', unique_key => 'order 3') = :k AS has_its_key_again;
SELECT jobq.cancel(:i);
SELECT jobq.redrive('work') AS not_by_itself, jobq.redrive('work', ARRAY[:h]) AS by_id;
SELECT jobq.enqueue('work', unique_key => 'order 1') = :h AS has_its_key_again;
SELECT jobq.purge_queue('work', '{ready,delayed,dead,completed}') > 0 AS purged;

-- Rolling back a transaction or savepoint frees the key.
BEGIN;
SELECT jobq.enqueue('work', unique_key => 'r') > 0;
ROLLBACK;
BEGIN;
SAVEPOINT s;
SELECT jobq.enqueue('work', '1', unique_key => 'r') AS r \gset
ROLLBACK TO s;
SELECT jobq.enqueue('work', '2', name => 'r', unique_key => 'r') > :r AS another;
COMMIT;
SELECT * FROM job;

-- on_conflict => 'error' rejects duplicates, including those within one enqueue_many() call.
SELECT outcome($$SELECT jobq.enqueue('work', unique_key => 'r', on_conflict => 'error')$$);
SELECT outcome($$SELECT jobq.enqueue_many('work', '[1, 2]', unique_keys => '{s, r}', on_conflict => 'error')$$);
SELECT outcome($$SELECT jobq.enqueue_many('work', '[1, 2]', unique_keys => '{s, s}', on_conflict => 'error')$$);
SELECT outcome($$SELECT jobq.enqueue('work', name => 's', unique_key => 's', on_conflict => 'error') > 0$$);

-- on_conflict => 'replace' updates a waiting job's content and start time. With a delay, this
-- debounces the job.
SELECT jobq.enqueue('work', '1', name => 'first', unique_key => 'd', delay => '1 h',
	headers => '{"h": 1}', on_conflict => 'replace') AS d \gset
SELECT jobq.enqueue('work', '2', name => 'first', priority => 7, unique_key => 'd', delay => '2 h',
	max_attempts => 1, timeout => '5 s', on_conflict => 'replace') = :d AS the_same;
SELECT name, state, payload, priority, max_attempts, headers,
		run_at - enqueued_at > interval '119 min' AS pushed_out
	FROM jobq.job(:d);
SELECT jobq.enqueue('work', '3',
	name => 'first', priority => 1, unique_key => 'd', on_conflict => 'replace') = :d AS the_same;
SELECT job_id = :d AS now, payload, attempt, max_attempts, token AS t FROM jobq.dequeue('work') \gset
SELECT :'now', :'payload', :attempt, :max_attempts;
-- Replacing an active job leaves it unchanged and creates a new job.
BEGIN;
SELECT jobq.enqueue('work', '4', name => 'first', unique_key => 'd', on_conflict => 'replace') = :d AS the_same;
SELECT name, state, payload FROM jobq.job(:d);
ROLLBACK;
-- A job that has run is cancelled, so that the new content gets a new idempotency key.
SELECT jobq.fail(:d, :t, 'no', '1 h');
SELECT jobq.enqueue('work', '5', name => 'first', unique_key => 'd', on_conflict => 'replace') AS newer \gset
SELECT name, state, payload, attempt FROM jobq.jobs WHERE job_id IN (:d, :newer) ORDER BY job_id;
SELECT jobq.cancel(:newer);
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work');

-- unique_for throttles a key by reserving it from the time of the enqueue, even after the job
-- finishes.
SELECT jobq.enqueue('work', '1', unique_key => 'w', unique_for => '1 min') AS w \gset
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('work');
SELECT jobq.enqueue('work', '2', unique_key => 'w', unique_for => '1 min') = :w AS too_soon;
SELECT outcome($$SELECT jobq.enqueue('work', '2', unique_key => 'w', on_conflict => 'error')$$);
SELECT ord, job_id = :w AS is_w, status FROM jobq.enqueue_many('work', '[2, 3]', unique_keys => '{w, x}');
SELECT unique_key, job_id = :w AS is_w, until > now() AS open FROM jobq_internal.unique_window;
SELECT jobq.test_clock('2 min') \g /dev/null
SELECT jobq.enqueue('work', '4', unique_key => 'w') > :w AS time_is_up;
CALL becomes_true('SELECT count(*) = 0 FROM jobq_internal.unique_window');
SELECT jobq.test_clock('0') \g /dev/null
SELECT jobq.purge_queue('work');
-- If a dead job's key is reserved by its own unique_for, the job can still be redriven.
SELECT jobq.enqueue('work', '3', unique_key => 'dead', unique_for => '1 h', max_attempts => 1) AS dead \gset
SELECT jobq.nack(job_id, token) FROM jobq.dequeue('work');
SELECT jobq.enqueue('work', '4', unique_key => 'dead') = :dead AS in_the_window, jobq.redrive('work');
SELECT state FROM jobq.job(:dead);
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work');
SELECT count(*) AS windows FROM jobq_internal.unique_window;

-- enqueue_many() returns a status and the key owner's ID for each element. By default, the first
-- duplicate wins.
SELECT jobq.enqueue('work', '0', name => 'there', unique_key => 'x') AS x \gset
SELECT ord, status, job_id = :x AS is_x, job_id - min(job_id) FILTER (WHERE status = 'inserted') OVER () AS id
	FROM jobq.enqueue_many('work', '[1, 2, 3, 4, 5, 6]', unique_keys => '{z, x, NULL, a, z, x}');
SELECT payload FROM job;
SELECT ord, status, job_id = :x AS is_x
	FROM jobq.enqueue_many('work', '[11, 12, 13]',
		unique_keys => '{x, x, new}', on_conflict => 'replace', priority => 3);
SELECT payload, priority FROM job;
-- An invalid payload fails the whole call, even if other elements have the same key.
SELECT jobq.alter_queue('work', max_payload_bytes => 30);
SELECT ord, status, job_id IS NULL AS none
	FROM jobq.enqueue_many('work', jsonb_build_array(repeat('x', 100), 1, 2),
		unique_keys => '{k, k, k}');
SELECT jobq.alter_queue('work', reset => '{max_payload_bytes}');
-- Large calls deduplicate both among their elements and against existing jobs.
SELECT status, count(*)
	FROM jobq.enqueue_many('work', (SELECT jsonb_agg(n) FROM generate_series(1, 1000) n),
		unique_keys => (
			SELECT array_agg('many ' || n % 700 ORDER BY n) FROM generate_series(1, 1000) n))
	GROUP BY status ORDER BY status;
SELECT status, count(*)
	FROM jobq.enqueue_many('work', (SELECT jsonb_agg(n) FROM generate_series(1, 1000) n),
		unique_keys => (SELECT array_agg('many ' || n ORDER BY n) FROM generate_series(1, 1000) n))
	GROUP BY status ORDER BY status;
SELECT count(*), count(DISTINCT m.job_id), bool_and(m.job_id = j.id)
	FROM (SELECT n, job_id
			FROM jobq.enqueue_many('work', (SELECT jsonb_agg(n) FROM generate_series(0, 999) n),
					unique_keys => (
						SELECT array_agg('many ' || n ORDER BY n) FROM generate_series(0, 999) n)) e
				JOIN generate_series(0, 999) n ON n = e.ord - 1) m
		JOIN jobq_internal.job j ON j.unique_key = 'many ' || m.n;

-- Deduplication works at every isolation level.
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT jobq.enqueue('work', unique_key => 'x') = :x AS the_same,
	jobq.enqueue('work', unique_key => 'rr') > 0 AS enqueued;
COMMIT;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT ord, status FROM jobq.enqueue_many('work', '[1, 2]', unique_keys => '{x, ser}');
COMMIT;

-- Check validation of keys and related options.
SELECT outcome('SELECT jobq.enqueue(''work'', ' || args || ') > 0')
	FROM unnest(ARRAY[$$unique_key => ''$$, $$unique_key => repeat('k', 257)$$,
		$$unique_key => repeat('k', 256)$$, $$unique_key => E'a "quoted"\n: key, ''x'''$$,
		$$unique_key => 'p', unique_for => '0'$$,
		$$unique_key => 'p', unique_for => '-1 s'$$, $$unique_key => 'p', unique_for => '0.9 ms'$$,
		$$unique_key => 'p', unique_for => '102 years'$$,
		$$unique_key => 'p', on_conflict => 'perhaps'$$, $$unique_key => 'p', on_conflict => NULL$$,
		$$unique_for => '1 s', on_conflict => 'error'$$]) args;
SELECT outcome('SELECT jobq.enqueue_many(''work'', ''[1, 2]'', unique_keys => ' || keys || ')')
	FROM unnest(ARRAY[$$'{a}'$$, $$'{a,b,c}'$$, $$'{{a},{b}}'$$, $$'{a,""}'$$]) keys;
SELECT ord, status FROM jobq.enqueue_many('work', '[]', unique_keys => '{}');

-- find_job() returns the unfinished job with a key, or NULL, which other functions treat as a
-- missing job.
SELECT jobq.create_queue('orders');
SELECT jobq.enqueue('orders', unique_key => 'order 7', delay => '1 day') AS o \gset
SELECT jobq.find_job('orders', 'order 7') = :o AS found,
	jobq.find_job('orders', 'order 8') AS other_key,
	jobq.find_job('work', 'order 7') AS other_queue, jobq.find_job('orders', NULL) AS no_key;
SELECT jobq.alter_job(jobq.find_job('orders', 'order 7'), priority => 3),
	run_now(ARRAY[jobq.find_job('orders', 'order 7')]);
SELECT job_id = jobq.find_job('orders', 'order 7') AS found_while_it_runs, token AS t FROM jobq.dequeue('orders') \gset
SELECT :'found_while_it_runs', jobq.nack(:o, :t);
SELECT jobq.cancel(jobq.find_job('orders', 'order 7'));
SELECT jobq.find_job('orders', 'order 7') AS of_a_cancelled_job,
	jobq.cancel(jobq.find_job('orders', 'order 7')),
	run_now(ARRAY[jobq.find_job('orders', 'order 7')]),
	delete_jobs(ARRAY[jobq.find_job('orders', 'order 7')]),
	explanation(jobq.find_job('orders', 'order 7')) AS explained;
SELECT count(*) FROM jobq.job(jobq.find_job('orders', 'order 7'));
SELECT outcome($$SELECT jobq.alter_job(jobq.find_job('orders', 'order 7'), run_at => now())$$);
CALL jobq.wait_job(jobq.find_job('orders', 'order 7'));
-- find_job() returns a finished job while unique_for reserves its key.
SELECT jobq.enqueue('orders', unique_key => 'b', unique_for => '1 day') AS b \gset
SELECT jobq.cancel(jobq.find_job('orders', 'b')), jobq.enqueue('orders', unique_key => 'b') = :b AS reserved;
SELECT id = :b AS found, jobq.cancel(id), jobq.signal(id, 'go'), run_now(ARRAY[id])
	FROM jobq.find_job('orders', 'b') id;
SELECT split_part(outcome($$SELECT jobq.alter_job(jobq.find_job('orders', 'b'), priority => 1)$$), ' ', 1) AS altered;
SELECT jobq.enqueue('orders', after => ARRAY[jobq.find_job('orders', 'b')], after_dead => 'run') AS dependent \gset
SELECT state, delete_jobs(ARRAY[job_id]) FROM jobq.job(:dependent);
-- If an unfinished job has the key, find_job() prefers it to a finished job that reserved the key.
SELECT jobq.enqueue('orders', unique_key => 'b', on_conflict => 'replace') AS newer \gset
SELECT jobq.find_job('orders', 'b') = :newer AS found_newer;
-- The reservation remains after the job is deleted from the history.
SELECT delete_jobs(ARRAY[:b, :newer]::bigint[]);
SELECT jobq.find_job('orders', 'b') = :b AS found, jobq.enqueue('orders', unique_key => 'b') = :b AS reserved;
-- Deleting or purging a dead job releases its own reservation, but not another job's.
SELECT jobq.create_queue('dying');
SELECT count(jobq.enqueue('dying', unique_key => k, unique_for => '1 day')) FROM unnest('{deleted,purged}'::text[]) k;
SELECT jobq.cancel(jobq.enqueue('dying', unique_key => 'other', unique_for => '1 day'));
SELECT jobq.enqueue('dying', unique_key => 'other', on_conflict => 'replace') > 0 AS replaced;
SELECT jobq.fail(job_id, token, 'no', retry => false) FROM jobq.dequeue('dying', 3);
SELECT delete_jobs(ARRAY[jobq.find_job('dying', 'deleted')]), jobq.purge_queue('dying', '{dead}');
SELECT k, jobq.find_job('dying', k) IS NOT NULL AS reserved FROM unnest('{deleted,purged,other}'::text[]) k;
SELECT outcome('SELECT jobq.find_job(' || args || ')')
	FROM unnest(ARRAY[$$'nowhere', 'a'$$, $$NULL, 'a'$$, $$'orders', ''$$,
		$$'orders', repeat('x', 257)$$]) args;
-- find_job() uses an index, so it reads few pages even in a large queue.
SELECT count(*) FROM jobq.enqueue_many('orders',
	(SELECT jsonb_agg(n) FROM generate_series(1, 20000) n), delay => '1 day',
	unique_keys => (SELECT array_agg('many ' || n) FROM generate_series(1, 20000) n));
SELECT pages($$SELECT jobq.find_job('orders', 'many 7777')$$) > 0 AS first;
SELECT min(pages($$SELECT jobq.find_job('orders', 'many 7777')$$)) < 10 AS few_pages FROM generate_series(1, 5);
SELECT * FROM jobq.verify();
