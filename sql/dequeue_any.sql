-- dequeue_any() claims jobs from several queues in one call.
\i sql/include/setup.sql
SELECT jobq.create_queue('a'), jobq.create_queue('b'), jobq.create_queue('c', concurrency => 1);
SELECT count(*) FROM jobq.enqueue_many('a', '["a1", "a2", "a3"]');
SELECT count(*) FROM jobq.enqueue_many('b', '["b1", "b2", "b3"]');
SELECT count(*) FROM jobq.enqueue_many('c', '["c1", "c2"]');
CREATE FUNCTION take(queues text[], max_jobs int, OUT jobs text) LANGUAGE sql AS
	$$SELECT string_agg(concat(queue, ':', payload #>> '{}'), ' ' ORDER BY ord)
		FROM (SELECT d.*, row_number() OVER () AS ord FROM jobq.dequeue_any(queues, max_jobs, worker => 'w') d) d$$;
-- Wrap _dequeue_any(), the client libraries' variant, which adds max_each, max_bytes and
-- group_batch_each.
CREATE FUNCTION claim(queues text[], max_jobs int DEFAULT 1, wait interval DEFAULT NULL,
		group_batch int DEFAULT NULL, max_each int[] DEFAULT NULL, max_bytes int DEFAULT NULL,
		group_batch_each int[] DEFAULT NULL)
	RETURNS TABLE (queue text, payload jsonb, group_key text) LANGUAGE sql AS
	$$SELECT job ->> 8, job -> 3, job ->> 9
		FROM jsonb_array_elements(
			jobq._dequeue_any(queues, max_jobs, NULL, 'w', wait, group_batch, NULL, max_each,
				max_bytes, group_batch_each, NULL, protocol => 1)::jsonb - 0) job$$;

-- Queues are tried in array order, moving on only when a queue has too few jobs.
SELECT take('{b,a}', 2);
SELECT take('{b,a}', 2);
-- max_each caps the jobs per queue, and 0 skips the queue. Concurrency limits still apply.
SELECT queue, payload FROM claim('{b,a,c}', 10, max_each => '{0,1,NULL}');
SELECT queue, payload FROM claim('{a,c}', 10, max_each => '{0,NULL}');
SELECT take('{a,a,c}', 10);
SELECT take('{a,b,c}', 10);
-- Paused queues are skipped.
SELECT count(*) FROM jobq.enqueue_many('a', '["a4"]');
SELECT count(*) FROM jobq.enqueue_many('b', '["b4"]');
SELECT jobq.pause_queue('a');
SELECT take('{a,b}', 10);
SELECT jobq.resume_queue('a');
CALL jobq.wait('{b,a}', '10 s');
SELECT take('{a,b}', 10);
CALL jobq.wait('{b,a}', '0');
SELECT payload, queue FROM jobq.dequeue_any('{a}', wait => '10 ms');
SELECT payload, queue FROM claim('{a}', wait => '10 s', max_each => '{0}');
-- The claimed jobs can be completed as usual.
SELECT count(jobq.complete(j.job_id, l.token))
	FROM jobq.jobs j JOIN jobq_internal.lease l ON j.job_id = ANY (l.job_ids);

-- A claim stops once its total size reaches max_bytes, both across queues and within a group.
SELECT jobq.create_queue(q) FROM unnest('{large,more}'::text[]) q;
SELECT count(jobq.enqueue(q, to_jsonb(repeat('x', 10000))))
	FROM unnest('{large,more}'::text[]) q, generate_series(1, 4);
SELECT count(*) AS one FROM claim('{large,more}', 100, max_bytes => 1);
SELECT queue, count(*) FROM claim('{large,more}', 100, max_bytes => 45000) GROUP BY 1 ORDER BY 1;
SELECT count(jobq.enqueue('large',
		headers => jsonb_build_object('h', repeat('x', 10000)), group_key => 'g' || n % 2))
	FROM generate_series(1, 8) n;
SELECT group_key, count(*) FROM claim('{large}', 100, group_batch => 64, max_bytes => 25000) GROUP BY 1;
-- max_bytes counts numbers at their text length, and includes saved steps.
SELECT jobq.purge_queue('more');
SELECT count(jobq.enqueue('more', '[1e10000]')) FROM generate_series(1, 5);
SELECT count(*) AS numbers FROM claim('{more}', 100, max_bytes => 15000);
SELECT count(jobq.step(job_id, token, 'big', to_jsonb(repeat('x', 50000)))),
		count(jobq.nack(job_id, token))
	FROM jobq.dequeue('more', 100);
SELECT count(*) AS with_steps FROM claim('{more}', 100, max_bytes => 50000);
-- Small jobs count toward max_bytes even though the claim does not read their rows. A job that was
-- replaced with a larger payload counts at its new size.
SELECT jobq.create_queue('small');
SELECT count(jobq.enqueue('small', '1', unique_key => n::text)) FROM generate_series(1, 12) n;
SELECT count(*) AS all_ten FROM claim('{small}', 10, max_bytes => 2000);
SELECT jobq.enqueue('small', to_jsonb(repeat('x', 3000)), unique_key => '11', on_conflict => 'replace') > 0 AS replaced;
SELECT count(*) AS grown FROM claim('{small}', 10, max_bytes => 2000);
-- Whatever writes a large payload records its size. Older rows are measured by the claim.
SELECT jobq.create_queue('sized.dead'), jobq.create_queue('sized', dead_letter_queue => 'sized.dead');
CREATE VIEW sizes AS SELECT array_agg(payload_bytes ORDER BY j.id) AS sizes
	FROM jobq_internal.job j JOIN jobq_internal.queue q ON q.id = j.queue_id WHERE q.name LIKE 'sized%';
CREATE FUNCTION lines(n int) RETURNS jsonb LANGUAGE sql RETURN to_jsonb(repeat(E'\n', n));
SELECT jobq.enqueue('sized', lines(3000), unique_key => 'k') AS sized \gset
SELECT count(*) FROM jobq.enqueue_many('sized', jsonb_build_array(lines(4000), 1), delay => '1 day');
TABLE sizes;
SELECT jobq.enqueue('sized', lines(5000), unique_key => 'k', on_conflict => 'replace') = :sized;
TABLE sizes;
SELECT jobq.alter_job(:sized, payload => '1');
TABLE sizes;
SELECT jobq.continue_as_new(job_id, token, lines(6000)) FROM jobq.dequeue('sized');
TABLE sizes;
SELECT jobq.fail(job_id, token, 'no', retry => false) FROM jobq.dequeue('sized');
SELECT jobq.redrive('sized');
TABLE sizes;
SELECT count(jobq.enqueue('sized', lines(6000))) FROM generate_series(1, 5);
UPDATE jobq_internal.job SET payload_bytes = NULL WHERE id = :sized;
SELECT count(*) AS three FROM claim('{sized}', 10, max_bytes => 30000);

-- group_batch_each overrides group_batch per queue.
SELECT jobq.create_queue(q) FROM unnest('{three,two}'::text[]) q;
SELECT count(jobq.enqueue(q, group_key => 'g')) FROM unnest('{three,two}'::text[]) q, generate_series(1, 5);
SELECT queue, count(*)
	FROM claim('{three,two}', 100, group_batch => 2, group_batch_each => '{3,NULL}') GROUP BY 1
	ORDER BY 1;

-- Invalid arguments are rejected, as is wait() inside a transaction block.
\set VERBOSITY sqlstate
\set SHOW_CONTEXT never
SELECT * FROM jobq.dequeue_any(NULL);
SELECT * FROM jobq.dequeue_any('{}');
SELECT * FROM jobq.dequeue_any('{a,NULL}');
SELECT * FROM jobq.dequeue_any('{{a,b}}');
SELECT count(*) FROM jobq.dequeue_any(array_fill('none'::text, ARRAY[1000]));
SELECT * FROM jobq.dequeue_any(array_fill('a'::text, ARRAY[1001]));
SELECT * FROM claim('{a,b}', max_each => '{1}');
SELECT * FROM claim('{a,b}', max_each => '{1,-1}');
SELECT * FROM claim('{a,b}', group_batch_each => '{1,65}');
SELECT * FROM jobq.dequeue_any('{a,b}', 0);
SELECT * FROM claim('{a,b}', max_bytes => 0);
CALL jobq.wait('{}');
BEGIN;
CALL jobq.wait('{a}');
ROLLBACK;
\set VERBOSITY default
SELECT * FROM jobq.verify();
