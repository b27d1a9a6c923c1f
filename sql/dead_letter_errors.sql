-- Dead letters by error kind: grouping similar errors, counting them, and redriving one kind.
\i sql/include/setup.sql
\pset null -
SET client_min_messages = warning;

-- The error kind is the message's first line, with job-specific values masked.
SELECT error, jobq._error_kind(error) FROM unnest(ARRAY[
	'no stock', 'no stock for order 17: 3 left.', 'cannot parse amount "12,50"',
	E'  KeyError: \'name\'\n  at line 7', 'user ada@example.org is unknown',
	'connection to 10.0.0.7:5432 timed out', '17', '!', '', E'\n',
	'kein Größenmaß für Artikel Nr. 5', '?', 'a=1, b=(2)']) error;
-- Status and error codes are preserved, but IDs with the same digits are masked.
SELECT jobq._error_kind(error) FROM unnest(ARRAY[
	'HTTP 400', 'HTTP 503 for order 503', 'HTTP Error 503: Service Unavailable',
	'order 404 not found', '503 Server Error: down for url: https://example.org/7',
	'Request failed with status code 429', '{"status": 500, "id": 500}', 'exit status 2',
	'[Errno 111] Connection refused', 'zip code 10115 is unknown', 'KeyError: 17',
	'ERROR: no (SQLSTATE 23505)']) error;
SELECT length(jobq._error_kind(repeat('x', 8000))),
	octet_length(jobq._error_kind('1' || repeat('é', 4000))),
	octet_length(jobq._error_kind(repeat('é', 4000)));

SELECT jobq.create_queue('work', max_attempts => 1), jobq.create_queue('other', max_attempts => 1);
-- Fail each job with its payload as the error. The "silent" job fails without a message.
CREATE FUNCTION die(queue text) RETURNS bigint LANGUAGE sql AS
	$$SELECT count(jobq.fail(job_id, token, nullif(payload #>> '{}', 'silent'))) FROM jobq.dequeue(queue, 10)$$;
SELECT count(*) FROM jobq.enqueue_many('work',
	'["no stock for order 1", "no stock for order 2", "no stock for order 3", "no such customer", "silent"]');
SELECT jobq.enqueue('other', '"no stock for order 7"') > 0 AS job;
SELECT die('work'), die('other');
CREATE VIEW kinds AS
	SELECT error_kind, jobs, last_error, first_finished_at <= last_finished_at AS times,
		last_job_id = (SELECT max(d.job_id) FROM jobq.dead_letters d
			WHERE d.queue = 'work' AND d.error_kind = l.error_kind) AS last,
		next
	FROM jobq._list_errors('work') l;
SELECT * FROM kinds;
SELECT error_kind, count(*) FROM jobq.dead_letters WHERE queue = 'work' GROUP BY 1 ORDER BY 1;

-- Error kinds, and the jobs of one kind, can be listed with pagination.
SELECT error_kind, next IS NOT NULL AS more FROM jobq._list_errors('work', max_errors => 2);
SELECT error_kind, next FROM jobq._list_errors('work',
	(SELECT max(next) FROM jobq._list_errors('work', max_errors => 2)), 2);
SELECT payload FROM jobq.list_jobs('work', 'dead', error_kind => 'no stock for order ?');
SELECT next AS place FROM jobq.list_jobs('work', 'dead',
	error_kind => 'no stock for order ?', max_jobs => 2) OFFSET 1 \gset
SELECT payload, next FROM jobq.list_jobs('work', 'dead', :'place', error_kind => 'no stock for order ?', max_jobs => 2);
SELECT outcome($$SELECT jobq.list_jobs('work', 'ready', error_kind => 'x')$$);

-- Redriving by error kind affects only exact matches, oldest first.
SELECT jobq.redrive('work', error_kind => 'no stock for order ?', max_jobs => 2),
	jobq.redrive('work', error_kind => 'no stock'),
	jobq.redrive('work', error_kind => 'no such customer');
SELECT queue, state, payload FROM jobq.jobs ORDER BY job_id;
SELECT outcome($$SELECT jobq.redrive('work', error_kind => NULL)$$),
	outcome($$SELECT jobq.redrive('work', error_kind => 'x', max_jobs => 0)$$);
-- alter_job() preserves the error kind. A redriven job that dies again gets its new error's kind.
SELECT jobq.alter_job(job_id, '"changed"') FROM jobq.list_jobs('work', 'dead', error_kind => 'no stock for order ?');
SELECT payload FROM jobq.list_jobs('work', 'dead', error_kind => 'no stock for order ?');
SELECT jobq.fail(job_id, token, 'stolen') FROM jobq.dequeue('work', 5);
SELECT error_kind, jobs FROM kinds;
SELECT jobq.redrive('work', '{}'), jobq.redrive('work');

-- Given both IDs and an error kind, redrive() requires both to match, and includes outdated jobs.
-- An error message of "@any" is not mistaken for the wildcard.
SELECT jobq.create_queue('both', max_attempts => 1);
SELECT min(job_id) AS b FROM jobq.enqueue_many('both', '["down 1", "down 2", "down 3", "full", "@any"]') \gset
SELECT die('both'), jobq.cancel(:b);
SELECT jobq.redrive('both', ARRAY[:b, :b + 1, :b + 3], error_kind => 'down ?');
SELECT jobq.redrive('both', error_kind => (SELECT error_kind FROM jobq.dead_letters WHERE job_id = :b + 4));
SELECT payload, state FROM jobq.jobs WHERE queue = 'both' ORDER BY job_id;
SELECT jobq.drop_queue('both', force => true);

-- The count for each error kind is capped at 1,000.
SELECT jobq.create_queue('many', max_attempts => 1);
SELECT count(*) FROM jobq.enqueue_many('many', (SELECT jsonb_agg(n) FROM generate_series(1, 3000) n));
SELECT count(*)
	FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens,
				array_agg('order ' || payload::text
					|| CASE WHEN payload::int > 2000 THEN ' again' ELSE '' END) AS errors
			FROM jobq.dequeue('many', 5000)) d,
		jobq.fail_many(ids, tokens, errors => errors);
SELECT error_kind, jobs FROM jobq._list_errors('many');
SELECT jobq.redrive('many', error_kind => 'order ?', max_jobs => 5000);
SELECT jobq.cancel(last_job_id) FROM jobq._list_errors('many');
SELECT jobs, outdated, jobq.redrive('many', error_kind => error_kind) FROM jobq._list_errors('many');

CREATE ROLE regress_jobq_reader;
SELECT jobq.grant_queue('work', 'regress_jobq_reader', '{consume}');
SET ROLE regress_jobq_reader;
SELECT count(*) FROM jobq._list_errors('work');
SELECT count(*) FROM jobq.dead_letters WHERE error_kind > '';
SELECT count(*) FROM jobq._list_errors('other');
SELECT jobq.redrive('work', error_kind => 'stolen');
RESET ROLE;

SELECT jobq.drop_queue('work', force => true), jobq.drop_queue('other', force => true),
	jobq.drop_queue('many', force => true);
-- Truncating a long message preserves its cause, and the length of an ID does not affect where it
-- is cut.
SELECT right(jobq._error_kind('order ' || id || repeat(' failed', 40) || cause), 40), count(*)
FROM unnest('{7,123456}'::int[]) id,
	unnest(ARRAY['; caused by timeout', '; caused by refused', ' [...] no such row']) cause
GROUP BY 1 ORDER BY min(length(cause)), 1;

SELECT * FROM jobq.verify();
DROP ROLE regress_jobq_reader;
