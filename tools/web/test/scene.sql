-- Sample data that exercises every screen, for tests and screenshots. play() takes the minutes to
-- simulate, counting down to 0 at the end of the scenario. The incidents begin at minute 23.
-- Afterward, cast_list holds the sample workflow's job ID.
CREATE TABLE cast_list (job_id bigint);

CREATE PROCEDURE pass(seconds float8) LANGUAGE plpgsql AS $$
BEGIN
	COMMIT;
	PERFORM jobq.test_clock(jobq.clock() - clock_timestamp() + seconds * interval '1 s');
	COMMIT;
END
$$;

-- Simulate a worker processing one batch. Most jobs take about "seconds", and some take longer.
-- "failing" is the fraction that fail, and jobs whose name equals "slow" take the longest.
CREATE PROCEDURE work(queue text, worker text, jobs int, seconds float8, failing float8 = 0,
	slow text = NULL) LANGUAGE plpgsql AS $$
DECLARE
	ids bigint[];
	tokens bigint[];
	turns int[];
	doomed jsonb[] := ARRAY(SELECT jsonb_build_object('document', 7912, 'page', i)
		FROM generate_series(3, 12, 3) i);
BEGIN
	CALL pass(0.01 + random() / 20);
	SELECT array_agg(job_id), array_agg(token), array_agg(CASE WHEN name = slow THEN 3
			WHEN payload = ANY (doomed) THEN -1 WHEN random() < failing THEN 0
			WHEN random() < 0.8 THEN 1 ELSE 2 END)
		INTO ids, tokens, turns FROM jobq.dequeue(queue, jobs, worker => worker);
	PERFORM jobq.fail(i, t, 'ProviderError: 503 model overloaded', retry => n = 0)
		FROM unnest(ids, tokens, turns) u (i, t, n) WHERE n <= 0;
	FOR turn IN 1 .. CASE WHEN slow IS NULL THEN 2 ELSE 3 END LOOP
		CALL pass(seconds * turn * (0.85 + 0.3 * random()));
		PERFORM jobq.complete_many(array_agg(i), array_agg(t))
			FROM unnest(ids, tokens, turns) u (i, t, n)
			WHERE n = turn HAVING count(*) > 0;
	END LOOP;
END
$$;

CREATE FUNCTION add(queue text, jobs float8, name text, group_key text = NULL, cost int = NULL)
	RETURNS bigint LANGUAGE sql AS $$
	SELECT count(jobq.enqueue(queue, jsonb_build_object('document', 7900 + i % 12, 'page', i), name,
		group_key => group_key, cost => cost))
	FROM generate_series(1, (jobs * (0.85 + 0.3 * random()))::int) i
$$;

-- Advance the sample workflow, which provides attempts, steps and children for the job screen.
-- "ago" is the number of minutes before the end of the scenario.
CREATE PROCEDURE workflow(ago int) LANGUAGE plpgsql AS $$
DECLARE
	job record;
BEGIN
	IF ago = 16 THEN
		INSERT INTO cast_list SELECT jobq.enqueue('documents', '{"document": 7912,
			"tenant": "acme", "file": "handbook-2026.pdf", "max_tokens": 500000,
			"download_token": "c2VjcmV0"}', 'process_document', unique_key => 'document-7912',
			expires_in => '1 day');
		COMMIT;
	END IF;
	IF ago = 9 THEN
		PERFORM jobq.signal(job_id, 'budget_approved', '{"by": "maria@acme.example"}')
			FROM cast_list;
		COMMIT;
	END IF;
	SELECT * INTO job FROM jobq.dequeue('documents', worker => 'docs-1', wait => '10 s');
	CALL pass(9);
	PERFORM jobq.step(job.job_id, job.token, 'download', '{"bytes": 48211930}');
	IF ago > 13 THEN
		CALL pass(15);
		PERFORM jobq.log(job.job_id, job.token,
			'[{"level": "error", "message": "the text service gave no answer"}]');
		PERFORM jobq.fail(job.job_id, job.token, 'ReadTimeout: text service gave no answer in 60 s
  File "pipeline/documents.py", line 41, in process_document
    pages = job.step("extract_text", lambda: extract_text(file))
  File "pipeline/text.py", line 18, in extract_text
    answer = client.post(TEXT_SERVICE, data=file, timeout=60)', '20 s');
	ELSIF ago = 13 THEN
		CALL pass(12);
		PERFORM jobq.step(job.job_id, job.token, 'extract_text', '{"pages": 240, "ocr_pages": 12}');
		PERFORM jobq.log(job.job_id, job.token,
			'[{"level": "warn", "message": "12 pages have no text layer, used OCR"}]');
		CALL pass(4);
		PERFORM jobq.step(job.job_id, job.token, 'estimate_cost', '{"tokens": 1104000}');
		PERFORM jobq.log(job.job_id, job.token, '["the estimate is above the budget"]');
		PERFORM jobq.suspend(job.job_id, job.token, 'budget_approved');
	ELSE
		PERFORM jobq.suspend(job.job_id, job.token, 'budget_approved');
		PERFORM jobq.log(job.job_id, job.token,
			'[{"level": "info", "message": "approved", "by": "maria"}]');
		PERFORM jobq.await(job.job_id, job.token, jobq.spawn(job.job_id, job.token, 'split_pages', (
			SELECT jsonb_agg(jsonb_build_object('queue', 'llm', 'name', 'summarize_page', 'cost',
				1200,
				'group_key', 'acme', 'payload', jsonb_build_object('document', 7912, 'page', i)))
			FROM generate_series(1, 240) i)));
	END IF;
END
$$;

CREATE PROCEDURE one_minute(ago int) LANGUAGE plpgsql AS $$
DECLARE
	wave float8 := 1 + 0.2 * sin(ago / 7.0);
BEGIN
	PERFORM add('webhooks', 30, 'deliver'), add('billing', 6, 'charge_invoice'),
		add('mail', 60 * wave, 'send_receipt'), add('embeddings', 90 * wave, 'embed_chunk'),
		add('reports', 1.4, 'export'), add('llm', CASE WHEN ago % 13 = 2 THEN 70 ELSE 12 END,
			'extract_fields', 'initech', 900),
		add('llm', 9, 'answer_question', 'globex', 2000),
			add('llm', 7, 'translate_page', 'northwind', 1500),
		add('llm', 6, 'classify_document', 'lumen', 300);
	IF ago > 23 THEN
		CALL work('webhooks', 'hooks-2', 100, 0.1);
	ELSIF ago = 23 THEN
		CALL work('billing', 'billing-1', 20, 0.2);
		PERFORM add('billing', 20, 'charge_invoice', 'globex');
		CALL pass(1);
		PERFORM FROM jobq.dequeue('webhooks', 8, worker => 'hooks-1');
		PERFORM jobq.report_worker('hooks-1', '{webhooks}', '{8}', 'Node.js 1.0.0', '4.18.0',
			'3 h');
		PERFORM jobq.alter_queue('webhooks', concurrency => 8);
		PERFORM jobq.fail(job_id, token, 'GatewayTimeout: no answer in 30 s', retry => false)
			FROM jobq.dequeue('billing', 100, group_batch => 1) WHERE group_key = 'globex';
	END IF;
	IF ago = 20 THEN
		SET LOCAL ROLE ops;
		PERFORM jobq.pause_queue('reports', 'warehouse migration, back at 15:00');
	END IF;
	CALL work('reports', 'reports-1', 10, 0.5);
	CALL work('billing', 'billing-1', 20, 0.2);
	CALL work('mail', 'mail-1', 200, 0.1);
	CALL work('embeddings', 'embed-1', 200, 0.3);
	CALL work('llm', 'llm-1', CASE WHEN ago < 9 THEN 62 ELSE 50 END, 1.2,
		CASE WHEN ago BETWEEN 4 AND 7 THEN 0.25 ELSE 0.01 END, CASE WHEN ago < 12
			THEN 'translate_page' END);
	IF ago IN (16, 15, 13, 9) THEN
		CALL workflow(ago);
	END IF;
END
$$;

CREATE PROCEDURE play(minutes int[]) LANGUAGE plpgsql AS $$
DECLARE
	start timestamptz := date_trunc('minute', jobq.clock()) + interval '1 min';
	ago int;
	job record;
BEGIN
	PERFORM setseed(0.4);
	PERFORM jobq.create_queue('webhooks', lease => '30 min'),
		jobq.create_queue('documents', max_attempts => 5, events => '{all}', lease => '10 min'),
		jobq.create_queue('llm', max_attempts => 2, group_concurrency => 1000, backoff_base => '0',
			lease => '10 min');
	PERFORM jobq.create_queue(q, lease => '10 min')
		FROM unnest('{billing,reports,embeddings,mail}'::text[]) q;
	PERFORM jobq.grant_queue(queue, 'ops', '{manage,enqueue}'),
		jobq.grant_queue(queue, 'app', '{enqueue}') FROM jobq.queues;
	-- Use times that have just passed, so that no schedule fires during the scenario.
	PERFORM jobq.schedule(name, to_char((start - interval '3 h') AT TIME ZONE zone, times), queue,
			timezone => zone)
		FROM (VALUES ('nightly-invoices', '30 FMHH24 * * *', 'billing', 'Europe/Berlin'),
			('digest', '0 FMHH24 * * dy', 'mail', 'UTC'),
			('warehouse-export', '0 FMHH24 FMDD FMMM *', 'reports', 'UTC'))
			s(name, times, queue, zone);
	COMMIT;
	FOR i IN 1 .. 4 LOOP
		PERFORM jobq.run_schedule('nightly-invoices'), jobq.run_schedule('digest');
		CALL work('mail', 'mail-1', 1, 0.4);
		SELECT * INTO job FROM jobq.dequeue('billing', worker => 'billing-1');
		IF i < 4 THEN
			PERFORM jobq.complete(job.job_id, job.token);
		ELSE
			PERFORM jobq.fail(job.job_id, job.token, 'LedgerError: the period is closed',
				retry => false);
		END IF;
	END LOOP;
	FOREACH ago IN ARRAY minutes LOOP
		CALL pass(greatest(0, extract(epoch
			FROM start + (minutes[1] - ago) * interval '1 min' - jobq.clock())));
		CALL one_minute(ago);
	END LOOP;
	CALL pass(1);
	PERFORM jobq.alter_queue('llm', concurrency => 10, group_concurrency => 3, rate_limit => 90000,
		rate_burst => 90000, rate_interval => '1 min'),
			jobq.alter_queue('embeddings', concurrency => 16);
	PERFORM add('llm', 40, 'extract_fields', 'initech', 900),
		jobq.enqueue('llm', name => 'answer_question', group_key => 'globex');
	PERFORM jobq.enqueue('embeddings', name => 'embed_chunk') FROM generate_series(1, 12);
	PERFORM jobq.enqueue('mail', name => 'remind', delay => '1 day') FROM generate_series(1, 19);
	CALL pass(1);
	PERFORM FROM jobq.dequeue('llm', 8, worker => 'llm-1', group_batch => 1, wait => '10 s');
	PERFORM FROM jobq.dequeue('embeddings', 7, worker => 'embed-1');
	PERFORM FROM jobq.dequeue('embeddings', 5, worker => 'embed-2');
	PERFORM jobq.report_worker(name, ARRAY[queue], ARRAY[slots], library || ' 1.0.0',
		CASE name WHEN 'docs-2' THEN '4.17.3' ELSE '4.18.0' END, '3 h')
	FROM (VALUES ('hooks-2', 'webhooks', 8, 'Node.js'), ('billing-1', 'billing', 4, 'Go'),
		('docs-1', 'documents', 4, 'Python'), ('docs-2', 'documents', 4, 'Python'),
		('embed-1', 'embeddings', 8, 'Python'), ('embed-2', 'embeddings', 8, 'Python'),
		('llm-1', 'llm', 8, 'Python'), ('llm-2', 'llm', 8, 'Python'), ('mail-1', 'mail', 16, 'Go'),
		('reports-1', 'reports', 2, 'Go')) w (name, queue, slots, library);
	PERFORM jobq.drain_worker('docs-2');
END
$$;
