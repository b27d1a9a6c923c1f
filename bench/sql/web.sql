-- Populate the database for web_times.py with :jobs unfinished jobs and a tenth as many groups.
-- There are 100 queues, and the first holds half of the jobs. For every 1,000 unfinished jobs, we
-- also add 100 completed and 50 dead jobs.
CREATE PROCEDURE take(queue text, jobs int, what text) LANGUAGE plpgsql AS $$
DECLARE
	taken record;
BEGIN
	SELECT array_agg(d.job_id) AS ids, array_agg(d.token) AS tokens,
			array_agg(format('%s: customer %s',
				(ARRAY['no stock', 'timeout after 30 s', 'cannot parse amount'])[1 + d.job_id % 3],
				d.job_id)) AS errors INTO taken
		FROM jobq.dequeue(queue, jobs, lease => '2 h', worker => 'worker-' || right(queue, 2)) d;
	CASE what
		WHEN 'complete' THEN PERFORM jobq.complete_many(taken.ids, taken.tokens);
		WHEN 'die' THEN PERFORM jobq.fail_many(taken.ids, taken.tokens, errors => taken.errors);
		WHEN 'retry' THEN PERFORM jobq.release_many(taken.ids, taken.tokens, delay => '2 h');
		WHEN 'run' THEN NULL;
	END CASE;
	COMMIT;
END
$$;
CREATE PROCEDURE fill(queue text, thousands int) LANGUAGE plpgsql AS $$
DECLARE
	payloads jsonb := (SELECT jsonb_agg(jsonb_build_object('order', n, 'to', n || '@example.org'))
		FROM generate_series(1, 500) n);
	keys text[];
BEGIN
	FOR i IN 1 .. thousands LOOP
		PERFORM jobq.enqueue_many(queue, jsonb_path_query_array(payloads, '$[0 to 149]'), 'charge');
		COMMIT;
		CALL take(queue, 100, 'complete');
		CALL take(queue, 50, 'die');
	END LOOP;
	FOR i IN 1 .. thousands LOOP
		keys := (SELECT array_agg(format('customer-%s', 100 * i + n % 100)) FROM generate_series(1, 500) n);
		PERFORM jobq.enqueue_many(queue, payloads, 'ship', group_keys => keys);
		COMMIT;
		CONTINUE WHEN i % 5 > 0;
		CALL take(queue, 10, 'die');
		CALL take(queue, 10, 'retry');
		CALL take(queue, 10, 'run');
		PERFORM jobq.pause_group(queue, keys[n]) FROM generate_series(90, 99) n;
		COMMIT;
	END LOOP;
	FOR i IN 1 .. thousands LOOP
		PERFORM jobq.enqueue_many(queue, jsonb_path_query_array(payloads, '$[0 to 399]'), 'welcome');
		PERFORM jobq.enqueue_many(queue, jsonb_path_query_array(payloads, '$[0 to 99]'), 'remind', delay => '1 day');
		COMMIT;
	END LOOP;
END
$$;
SELECT count(jobq.create_queue(format('queue-%s', to_char(n, 'FM000')),
		max_attempts => 1, keep_completed => '30 days'))
	FROM generate_series(1, 100) n;
SELECT count(jobq.grant_queue(queue, 'ops', '{manage}')) FROM jobq.queues;
SELECT format('CALL fill(%L, %s)', q.queue,
		CASE q.queue WHEN 'queue-001' THEN greatest(1, :jobs / 1000 - 99 * s.small) ELSE s.small END)
	FROM jobq.queues q, greatest(1, :jobs / 200000) s (small) ORDER BY q.queue \gexec
-- Add a workflow with 1,000 children and 200 log lines, 100 schedules with one run each, and 300
-- workers.
SELECT jobq.enqueue('queue-100', priority => -1);
CREATE TABLE parent AS SELECT job_id, token FROM jobq.dequeue('queue-100');
SELECT jobq.log(job_id, token, (SELECT jsonb_agg('line ' || n) FROM generate_series(1, 200) n)) FROM parent;
SELECT jobq.await(job_id, token, jobq.spawn(job_id, token, 'pages',
	(SELECT jsonb_agg(jsonb_build_object('name', 'page', 'priority', -1)) FROM generate_series(1, 1000)))) FROM parent;
CALL take('queue-100', 500, 'complete');
CALL take('queue-100', 20, 'die');
SELECT count(jobq.schedule(coalesce(nullif(queue, 'queue-001'), 'nightly'), '@yearly', queue)) FROM jobq.queues;
SELECT count(jobq.run_schedule(name)) FROM jobq.schedules;
SELECT count(jobq.report_worker(queue || '-' || n, ARRAY[queue], '{8}', 'Go 1.0.0', '1.0'))
	FROM jobq.queues, generate_series(1, 3) n;
VACUUM ANALYZE;
