-- Finishing an attempt with complete, fail, release and related functions.
\i sql/include/setup.sql

-- Like outcome(), but without the detail and hint, to keep the many lost-lease errors short.
CREATE FUNCTION state_of(statement text) RETURNS text LANGUAGE sql AS $$SELECT split_part(outcome($1), ' | ', 1)$$;
CREATE VIEW counts AS
	SELECT queue, ready, delayed, active, dead, completed_total AS completed,
		failed_total AS failed, retried_total AS retried, dead_total AS died
	FROM jobq.queues;
SELECT jobq.create_queue('work');

-- complete() returns true the first time, and false when repeated with the same token. The first
-- result is kept in the history.
SELECT jobq.enqueue('work', '{"n": 1}') AS job \gset
SELECT token FROM jobq.dequeue('work', worker => 'w1') \gset
SELECT jobq.complete(:job, :token, '{"sum": 3}');
SELECT jobq.complete(:job, :token, '{"sum": 4}'), jobq.complete(:job, :token), jobq.ack(:job, :token);
SELECT state, attempt, payload, result, worker, last_error, failures,
		finished_at >= started_at AS times
	FROM jobq.job(:job);
SELECT * FROM counts;
SELECT state_of(format('SELECT jobq.%s(%s, %s)', call, :job, :token))
	FROM unnest('{fail,nack,release,extend,assert_lease}'::text[]) call;
-- ack() is equivalent to complete() without a result.
SELECT jobq.enqueue('work', '{"n": 2}') AS a, jobq.enqueue('work', '{"n": 3}') AS b \gset
SELECT token FROM jobq.dequeue('work', 2) LIMIT 1 \gset
SELECT jobq.ack(:a, :token), jobq.complete(:b, :token, NULL);
SELECT state, result FROM jobq.job(:a);
-- complete() is idempotent even without history, so a client can retry after a lost response.
SELECT jobq.create_queue('forgetful', keep_completed => '0');
SELECT jobq.enqueue('forgetful') AS job \gset
SELECT token FROM jobq.dequeue('forgetful') \gset
SELECT jobq.complete(:job, :token), jobq.complete(:job, :token);
SELECT count(*) FROM jobq.job(:job);
-- A result over max_payload_bytes is rejected, and the job stays active.
SELECT jobq.create_queue('small', max_payload_bytes => 100);
SELECT jobq.enqueue('small') AS job \gset
SELECT token FROM jobq.dequeue('small') \gset
SELECT outcome(format('SELECT jobq.complete(%s, %s, to_jsonb(repeat(''x'', 100)))', :job, :token));
SELECT jobq.complete(:job, :token, to_jsonb(repeat('x', 88)));

-- A completion commits or rolls back together with the worker's own writes.
CREATE TABLE effects (n int);
SELECT jobq.enqueue('work', '{"n": 4}') AS job \gset
SELECT token FROM jobq.dequeue('work') \gset
BEGIN;
INSERT INTO effects VALUES (1);
SELECT jobq.complete(:job, :token), jobq.complete(:job, :token);
ROLLBACK;
SELECT state, (SELECT count(*) FROM effects) AS effects FROM jobq.job(:job);
BEGIN;
INSERT INTO effects VALUES (2);
SELECT jobq.complete(:job, :token);
COMMIT;
SELECT state, (SELECT count(*) FROM effects) AS effects FROM jobq.job(:job);

-- Every function rejects a token that is forged, NULL, or from another job or queue.
SELECT jobq.create_queue('other');
SELECT jobq.enqueue('work', '{"n": 5}') AS a, jobq.enqueue('work', '{"n": 6}') AS b, jobq.enqueue('other') AS c \gset
SELECT token AS ta FROM jobq.dequeue('work') \gset
SELECT token AS tb FROM jobq.dequeue('work') \gset
SELECT token AS tc FROM jobq.dequeue('other') \gset
SELECT call,
		string_agg(DISTINCT state_of(format('SELECT jobq.%s(%s, %s%s)', call, job, token,
				CASE call WHEN 'progress' THEN ', ''1''' END)),
			' ') AS answers
	FROM unnest('{complete,ack,fail,nack,release,extend,progress,assert_lease}'::text[]) call,
		(VALUES (:a, :'tb'), (:a, :'tc'), (:a, (:ta + 1000)::text), (:a, '0'), (:a, '-1'),
			(:a, 'NULL'), (:a, '9223372036854775807'), (:c, :'ta'), (1, :'ta'), (-1, :'ta'),
			(0, '0'), (9223372036854775807, '-9223372036854775808')) AS wrong (job, token)
	GROUP BY call ORDER BY call;
SELECT call,
		state_of(format('SELECT jobq.%s(NULL, %s%s)', call, :ta,
			CASE call WHEN 'progress' THEN ', ''1''' END)) AS answer
	FROM unnest('{complete,ack,fail,nack,release,extend,progress,assert_lease}'::text[]) call
	ORDER BY call;
SELECT outcome(format('SELECT jobq.complete(%s, %s)', :a, :tb));
SELECT * FROM counts WHERE queue IN ('work', 'other') ORDER BY queue;
SELECT jobq.complete(:a, :ta), jobq.complete(:b, :tb), jobq.complete(:c, :tc);

-- fail() uses an attempt, records the error, and schedules a retry after the backoff.
SELECT jobq.create_queue('bad', max_attempts => 3, backoff => 'fixed', backoff_base => '1 h');
SELECT jobq.enqueue('bad', '{"n": 1}') AS job \gset
SELECT jobq.fail(job_id, token, 'first') FROM jobq.dequeue('bad', worker => 'w1');
SELECT state, attempt, max_attempts, last_error,
		run_at - now() BETWEEN '59 min' AND '1 h' AS in_an_hour, worker
	FROM jobq.job(:job);
SELECT count(*) FROM jobq.dequeue('bad');
-- retry_in overrides the backoff, and zero retries immediately.
SELECT run_now(ARRAY[:job]);
SELECT jobq.fail(job_id, token, 'second', retry_in => '0') FROM jobq.dequeue('bad');
SELECT state, attempt, last_error, run_at FROM jobq.job(:job);
SELECT job_id = :job AS it, token, attempt FROM jobq.dequeue('bad') \gset
SELECT :'attempt' AS attempt;
-- Failing the last attempt marks the job dead, with all its errors.
SELECT jobq.fail(:job, :token, 'third');
SELECT state, attempt, last_error FROM jobq.job(:job);
SELECT f.value ->> 'attempt' AS attempt, f.value ->> 'error' AS error
	FROM jobq.job(:job), jsonb_array_elements(failures) f;
SELECT reason, attempt, last_error, payload FROM jobq.dead_letters WHERE job_id = :job;
-- Repeating fail() with the same token raises an error and is not counted again.
SELECT state_of(format('SELECT jobq.fail(%s, %s, ''fourth'')', :job, :token));
SELECT count(*) FROM jobq.dead_letters WHERE job_id = :job;
SELECT * FROM counts WHERE queue = 'bad';
-- A repeated fail() is also rejected within a single transaction.
SELECT jobq.enqueue('bad', '{"n": 2}') AS job \gset
SELECT token FROM jobq.dequeue('bad') \gset
BEGIN;
SELECT jobq.fail(:job, :token, 'once', retry_in => '1 h');
SELECT state_of(format('SELECT jobq.fail(%s, %s, ''twice'')', :job, :token));
COMMIT;
SELECT state, attempt, last_error, jsonb_array_length(failures) AS failures FROM jobq.job(:job);
SELECT jobq.cancel(:job);
-- retry => false marks the job dead even though it has attempts left.
SELECT jobq.enqueue('bad', '{"n": 3}') AS job \gset
SELECT jobq.fail(job_id, token, 'no good', retry => false) FROM jobq.dequeue('bad');
SELECT reason, attempt, max_attempts FROM jobq.dead_letters WHERE job_id = :job;
-- The error message is optional, and NULL arguments use their defaults.
SELECT jobq.enqueue('bad', '{"n": 4}') AS job \gset
SELECT jobq.fail(job_id, token, NULL, NULL, NULL) FROM jobq.dequeue('bad');
SELECT state, attempt, last_error, failures -> 0 -> 'error' AS error FROM jobq.job(:job);
SELECT run_now(ARRAY[:job]);
-- A job's max_attempts overrides the queue's.
SELECT jobq.enqueue('bad', '{"n": 5}', max_attempts => 1, priority => 0) AS job \gset
SELECT jobq.fail(job_id, token, 'only one') FROM jobq.dequeue('bad');
-- nack() uses an attempt and retries immediately.
SELECT attempt, jobq.nack(job_id, token) FROM jobq.dequeue('bad');
SELECT attempt, jobq.nack(job_id, token) FROM jobq.dequeue('bad');
SELECT count(*) FROM jobq.dequeue('bad');
-- Negative and excessive delays are rejected.
SELECT outcome('SELECT jobq.fail(1, 1, ' || args || ')')
	FROM unnest(ARRAY[$$retry_in => '-1 s'$$, $$retry_in => '200 years'$$]) args;
SELECT outcome('SELECT jobq.release(1, 1, ' || args || ')') FROM unnest(ARRAY[$$'-1 s'$$, $$'200 years'$$]) args;

-- release() does not use an attempt or record a failure, no matter how often it is called.
SELECT jobq.create_queue('calm', max_attempts => 1);
SELECT jobq.enqueue('calm', '{"n": 1}') AS job \gset
SELECT jobq.release(job_id, token) FROM jobq.dequeue('calm');
SELECT state, attempt, run_at FROM jobq.job(:job);
SELECT jobq.release(job_id, token, '1 h') FROM jobq.dequeue('calm');
SELECT state, attempt, run_at - now() BETWEEN '59 min' AND '1 h' AS in_an_hour FROM jobq.job(:job);
SELECT run_now(ARRAY[:job]);
DO $$
DECLARE
	job record;
BEGIN
	FOR n IN 1 .. 100 LOOP
		SELECT * INTO STRICT job FROM jobq.dequeue('calm');
		ASSERT job.attempt = 1;
		PERFORM jobq.release(job.job_id, job.token);
		COMMIT;
	END LOOP;
END
$$;
SELECT state, attempt, failures FROM jobq.job(:job);
SELECT * FROM counts WHERE queue = 'calm';
SELECT (SELECT count(*) FROM jobq_internal.lease WHERE :job = ANY (job_ids)) AS leases,
	(SELECT count(*) FROM jobq_internal.failure WHERE job_id = :job) AS failures,
	(SELECT count(*) FROM jobq_internal.ready WHERE job_id = :job) AS tickets;
SELECT attempt, jobq.complete(job_id, token) FROM jobq.dequeue('calm');

-- Jobs that share a lease and token can each have a different outcome.
SELECT jobq.create_queue('batch', max_attempts => 2);
SELECT count(*) FROM jobq.enqueue_many('batch', '[1, 2, 3, 4, 5, 6]');
CREATE TEMP TABLE batch AS SELECT payload::int AS n, job_id, token FROM jobq.dequeue('batch', 6);
SELECT count(DISTINCT token) AS leases FROM batch;
SELECT jobq.complete(job_id, token) FROM batch WHERE n = 2;
SELECT jobq.fail(job_id, token, 'broken', retry_in => '1 h') FROM batch WHERE n = 1;
SELECT jobq.release(job_id, token, '1 h') FROM batch WHERE n = 6;
SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM batch WHERE n = 3;
SELECT payload, state, attempt FROM jobq.jobs WHERE queue = 'batch' ORDER BY job_id;
SELECT * FROM counts WHERE queue = 'batch';
-- The token stays valid only for the jobs that are still active.
SELECT n, state_of(format('SELECT jobq.extend(%s, %s)', job_id, token)) FROM batch ORDER BY n;
SELECT n, state_of(format('SELECT jobq.fail(%s, %s)', job_id, token)) FROM batch WHERE n IN (1, 2, 3, 6) ORDER BY n;
SELECT jobq.complete(job_id, token) FROM batch WHERE n IN (4, 5);
-- The lease is deleted when its last job finishes.
SELECT count(*) FROM jobq_internal.lease WHERE token = (SELECT min(token) FROM batch);
SELECT * FROM counts WHERE queue = 'batch';

-- The _many functions return a status for each job, in input order. A stale token does not affect
-- the other jobs.
SELECT jobq.create_queue('many', max_attempts => 2);
SELECT count(*) FROM jobq.enqueue_many('many', (SELECT jsonb_agg(n) FROM generate_series(1, 100) n));
CREATE TEMP TABLE hand AS SELECT payload::int AS n, job_id, token FROM jobq.dequeue('many', 100);
-- Release job 50, so that its token is stale.
SELECT jobq.release(job_id, token, '1 h') FROM hand WHERE n = 50;
SELECT s.status, count(*)
	FROM jobq.complete_many((SELECT array_agg(job_id ORDER BY n DESC) FROM hand),
		(SELECT array_agg(token ORDER BY n DESC) FROM hand)) s
	GROUP BY s.status;
SELECT h.n, s.status FROM jobq.complete_many((SELECT array_agg(job_id) FROM hand WHERE n IN (49, 50, 51)),
	(SELECT array_agg(token) FROM hand WHERE n IN (49, 50, 51))) s JOIN hand h USING (job_id) ORDER BY n;
SELECT * FROM counts WHERE queue = 'many';
-- results has one element per job, where null means no result.
SELECT count(*) FROM jobq.enqueue_many('many', '["a", "b", "c"]');
TRUNCATE hand;
INSERT INTO hand SELECT row_number() OVER (), job_id, token FROM jobq.dequeue('many', 3);
SELECT row_number() OVER () AS row, h.n, s.status
	FROM jobq.complete_many((SELECT array_agg(job_id ORDER BY n DESC) FROM hand),
			(SELECT array_agg(token ORDER BY n DESC) FROM hand), '[{"r": 3}, null, 1]') s
		JOIN hand h USING (job_id);
SELECT j.payload, j.result FROM hand h, jobq.job(h.job_id) j ORDER BY h.n;
-- One call can span queues, and a job that is listed twice is completed once.
SELECT jobq.enqueue('many', '"d"') AS a, jobq.enqueue('work', '"e"') AS b \gset
SELECT token AS ta FROM jobq.dequeue('many') \gset
SELECT token AS tb FROM jobq.dequeue('work') \gset
SELECT s.status FROM jobq.complete_many(ARRAY[:b, :a, :a], ARRAY[:tb, :ta, :ta]) s;
SELECT completed_total FROM jobq.queues WHERE queue = 'many';
-- fail_many() and release_many() report each job's outcome.
SELECT count(*) FROM jobq.enqueue_many('many', '[1, 2, 3, 4]', max_attempts => 1);
SELECT count(*) FROM jobq.enqueue_many('many', '[5, 6, 7, 8]');
TRUNCATE hand;
INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('many', 10);
SELECT h.n, s.status
	FROM jobq.fail_many((SELECT array_agg(job_id) FROM hand WHERE n IN (1, 2, 5, 6)),
			(SELECT array_agg(token) FROM hand WHERE n IN (1, 2, 5, 6)), 'broken',
			retry_in => '1 h') s
		JOIN hand h USING (job_id)
	ORDER BY n;
SELECT h.n, s.status
	FROM jobq.release_many((SELECT array_agg(job_id) FROM hand WHERE n < 8),
			(SELECT array_agg(token) FROM hand WHERE n < 8), '1 h') s
		JOIN hand h USING (job_id)
	ORDER BY n;
SELECT h.n, j.state, j.attempt, j.last_error FROM hand h, jobq.job(h.job_id) j ORDER BY n;
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 8;
-- fail_many() accepts per-job errors, delays and retry flags. NULL elements fall back to the scalar
-- arguments.
SELECT jobq.create_queue('each', max_attempts => 2, backoff => 'fixed', backoff_base => '1 day');
SELECT count(*) FROM jobq.enqueue_many('each', '[1, 2, 3, 4]');
TRUNCATE hand;
INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('each', 4);
CREATE TEMP VIEW each AS
	SELECT h.n, j.state, j.attempt, j.last_error,
		round(extract(epoch FROM j.run_at - now()) / 3600) AS hours, d.reason
	FROM hand h CROSS JOIN jobq.job(h.job_id) j LEFT JOIN jobq.dead_letters d ON d.job_id = h.job_id
	ORDER BY n;
SELECT h.n, s.status
	FROM (SELECT array_agg(job_id ORDER BY n) AS ids, array_agg(token ORDER BY n) AS tokens
				FROM hand) a,
			jobq.fail_many(ids, tokens, 'for all', '1 h', errors => '{one,NULL,three,""}',
				retry_ins => '{2 h,NULL,NULL,3 h}', retries => '{NULL,true,false,NULL}') s
		JOIN hand h USING (job_id)
	ORDER BY n;
SELECT * FROM each;
-- If fail_many() is given no scalar fallbacks, a NULL error records no message, and a NULL delay
-- uses the queue's backoff.
SELECT count(*) FROM jobq.enqueue_many('each', '[1, 2, 3]');
TRUNCATE hand;
INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('each', 3);
SELECT s.status
	FROM hand,
		jobq.fail_many(ARRAY[job_id], ARRAY[token],
			errors => ARRAY[NULL], retry_ins => ARRAY[NULL]::interval[]) s
	WHERE n = 1;
SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token], retries => ARRAY[false]) s WHERE n = 2;
SELECT * FROM each;
SELECT outcome('SELECT jobq.fail_many(''{1,2}'', ''{1,2}'', ' || args || ')')
	FROM unnest(ARRAY[$$errors => '{x}'$$, $$errors => '{}'$$, $$retry_ins => '{1 s,2 s,3 s}'$$,
		$$retries => '{t}'$$, $$retries => '{{t,f}}'$$, $$retry_ins => '{1 s,-1 s}'$$]) args;
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 3;
-- Empty and NULL arrays are no-ops. Mismatched lengths and NULL IDs are errors, and a NULL token
-- matches no lease.
SELECT call, (SELECT string_agg(
			outcome(format('SELECT count(*) || '' '' || min(status) FROM jobq.%s(%s)', call, args)),
			' / ')
		FROM unnest(ARRAY[$$'{}', '{}'$$, 'NULL, NULL', $$NULL, '{}'$$, $$'{1}', '{}'$$,
			$$'{1}', NULL$$, $$'{1,NULL}', '{1,1}'$$, $$'{1}', '{NULL}'$$,
			$$'{{1,2},{3,4}}', '{{1,2},{3,4}}'$$]) args)
	FROM unnest('{complete_many,fail_many,release_many,extend_many}'::text[]) call;
SELECT outcome(format('SELECT jobq.complete_many(''{1,2}'', ''{1,2}'', %L)', r))
	FROM unnest('{[],[1],"[1,2,3]","{}","1","null"}'::text[]) r;
SELECT outcome($$SELECT jobq.fail_many('{1}', '{1}', retry_in => '-1 s')$$),
	outcome($$SELECT jobq.release_many('{1}', '{1}', '-1 s')$$);

-- A worker can still use an expired lease that has not been reclaimed yet.
SELECT jobq.create_queue('late', lease => '1 ms');
SELECT jobq.enqueue('late') AS job \gset
BEGIN;
SELECT job_id = :job AS it, token FROM jobq.dequeue('late') \gset
SELECT jobq.enqueue('late') AS own \gset
SELECT pg_sleep(0.05) \g /dev/null
SELECT jobq.complete(:job, :token);
COMMIT;
SELECT state, attempt FROM jobq.job(:job);

-- These functions work at every isolation level, but not in a read-only transaction.
SELECT count(*) FROM jobq.enqueue_many('other', '[1, 2, 3, 4, 5, 6]');
TRUNCATE hand;
INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('other', 6);
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT jobq.complete(job_id, token) FROM hand WHERE n = 1;
SELECT jobq.fail(job_id, token, 'x', '1 h') FROM hand WHERE n = 2;
SELECT jobq.release(job_id, token, '1 h') FROM hand WHERE n = 3;
SELECT jobq.extend(job_id, token, '1 h') FROM hand WHERE n = 4;
SELECT jobq.progress(job_id, token, '50') FROM hand WHERE n = 4;
SELECT jobq.assert_lease(job_id, token) FROM hand WHERE n = 4;
COMMIT;
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT s.status FROM hand, jobq.complete_many(ARRAY[job_id], ARRAY[token]) s WHERE n = 4;
SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token], 'x', '1 h') s WHERE n = 5;
SELECT s.status FROM hand, jobq.release_many(ARRAY[job_id], ARRAY[token], '1 h') s WHERE n = 6;
COMMIT;
SELECT n, state, attempt FROM hand, jobq.job(job_id) ORDER BY n;
BEGIN READ ONLY;
SELECT state_of('SELECT jobq.' || call) FROM unnest('{"complete(1,1)","ack(1,1)","fail(1,1)",
	"nack(1,1)","release(1,1)","extend(1,1)","progress(1,1,''1'')","assert_lease(1,1)",
	"complete_many(''{1}'',''{1}'')","fail_many(''{1}'',''{1}'')",
	"release_many(''{1}'',''{1}'')","extend_many(''{1}'',''{1}'')"}'::text[]) call;
COMMIT;

-- Any error message is accepted, and is truncated to 8192 bytes at a character boundary.
SELECT jobq.create_queue('loud', max_attempts => 9);
SELECT count(*) FROM jobq.enqueue_many('loud', '[1, 2, 3, 4, 5]');
TRUNCATE hand;
INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('loud', 5);
SELECT jobq.fail(job_id, token, repeat('x', 50 * 1024 * 1024), '1 h') FROM hand WHERE n = 1;
SELECT jobq.fail(job_id, token, 'a' || repeat('ä', 5000), '1 h') FROM hand WHERE n = 2;
SELECT jobq.fail(job_id, token, E'line\nline\ttab \x01 "quoted" \\ back', '1 h') FROM hand WHERE n = 3;
SELECT jobq.fail(job_id, token, '', '1 h') FROM hand WHERE n = 4;
SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token], repeat('y', 8192), '1 h') s WHERE n = 5;
SELECT n, octet_length(last_error), length(last_error), left(last_error, 40),
		failures -> 0 ->> 'error' = last_error AS same
	FROM hand, jobq.job(job_id) ORDER BY n;

-- If one result is too large, its job stays active and the others complete.
SELECT count(*) FROM jobq.enqueue_many('small', '[1, 2, 3]');
TRUNCATE hand;
INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('small', 3);
SELECT h.n, s.status
	FROM jobq.complete_many((SELECT array_agg(job_id ORDER BY n) FROM hand),
			(SELECT array_agg(token ORDER BY n) FROM hand),
			jsonb_build_array(1, repeat('x', 100), 3)) s
		JOIN hand h USING (job_id)
	ORDER BY n;
SELECT n, state, result FROM hand, jobq.job(job_id) ORDER BY n;
SELECT active, completed FROM counts WHERE queue = 'small';
SELECT jobq.extend(job_id, token), jobq.complete(job_id, token, '"short"') FROM hand WHERE n = 2;

-- A lease is also deleted when its last remaining job is failed or released.
CREATE FUNCTION leases(queue text) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*) FROM jobq_internal.lease l JOIN jobq_internal.queue q ON q.id = l.queue_id
	WHERE q.name = $1$$;
SELECT jobq.create_queue('last');
SELECT count(*) FROM jobq.enqueue_many('last', '[1, 2, 3, 1, 2, 3, 1, 2, 3]');
TRUNCATE hand;
INSERT INTO hand SELECT payload::int, job_id, token FROM jobq.dequeue('last', 3)
	UNION ALL SELECT payload::int + 3, job_id, token FROM jobq.dequeue('last', 3)
	UNION ALL SELECT payload::int + 6, job_id, token FROM jobq.dequeue('last', 3);
SELECT count(jobq.complete(job_id, token)) FROM hand WHERE n % 3 = 1;
SELECT count(jobq.complete(job_id, token)) FROM hand WHERE n % 3 = 2;
SELECT leases('last');
SELECT jobq.fail(job_id, token, 'x') FROM hand WHERE n = 3;
SELECT leases('last');
SELECT jobq.release(job_id, token, '1 h') FROM hand WHERE n = 6;
SELECT leases('last');
SELECT s.status FROM hand, jobq.fail_many(ARRAY[job_id], ARRAY[token]) s WHERE n = 9;
SELECT leases('last'), active FROM counts WHERE queue = 'last';

-- Checking the history for an earlier completion does not leave the history tables locked.
BEGIN;
SELECT s.status, state_of('SELECT jobq.complete(2, 2)') FROM jobq.complete_many('{1,2}', '{1,2}') s;
SELECT count(*) FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
	WHERE l.pid = pg_backend_pid() AND c.relname LIKE 'history%';
COMMIT;

-- A worker whose lease has expired can still complete the job, even a dead one, until the job is
-- dequeued again or modified.
SELECT jobq.create_queue('tardy'), jobq.create_queue('tardy_dead', max_attempts => 1),
	jobq.create_queue('tardy_other', max_attempts => 1, dead_letter_queue => 'tardy');
CREATE TABLE tardy (what text, job_id bigint, token bigint);
CREATE PROCEDURE tardy(queue text, VARIADIC jobs text[]) LANGUAGE plpgsql AS $$
BEGIN
	TRUNCATE tardy;
	PERFORM jobq.enqueue_many(queue, to_jsonb(jobs));
	COMMIT;
	INSERT INTO tardy SELECT payload #>> '{}', job_id, token FROM jobq.dequeue(queue, 10, '1 ms', worker => 'slow');
	COMMIT;
	CALL becomes_true('SELECT count(*) = 0 FROM jobq.jobs JOIN tardy USING (job_id) WHERE state = ''active''');
END
$$;
CREATE FUNCTION late(job text, call text DEFAULT 'jobq.complete(%s, %s, ''"late"'')') RETURNS text LANGUAGE sql AS
	$$SELECT state_of('SELECT ' || format(call, job_id, token)) FROM tardy WHERE what = job$$;
CREATE VIEW tardies AS
	SELECT t.what, j.state, j.attempt, j.result, j.worker,
		j.started_at <= j.finished_at AS in_order, j.last_error,
		jsonb_array_length(i.failures) AS failures
	FROM tardy t JOIN jobq.jobs j USING (job_id), jobq.job(t.job_id) i ORDER BY j.job_id;
CALL tardy('tardy', 'waits', 'twice', 'failed', 'cancelled', 'moved', 'taken', 'other', 'refused', 'altered');
SELECT late('failed', 'jobq.release(%s, %s)'), late('failed', 'jobq.extend(%s, %s)'),
	late('failed', 'jobq.assert_lease(%s, %s)');
-- A late fail() also works. It records the worker's error without counting the attempt twice.
SELECT late('failed', $$jobq.fail(%s, %s, 'no answer', '1 hour')$$),
	late('failed', 'jobq.fail(%s, %s)') AS again,
	late('refused', $$jobq.fail(%s, %s, 'no such address', retry => false)$$);
SELECT delayed, dead, failed_total, retried_total, dead_total FROM jobq.queues WHERE queue = 'tardy';
SELECT jobq.cancel(job_id) FROM tardy WHERE what = 'cancelled';
SELECT jobq.alter_job(job_id, priority => 7) FROM tardy WHERE what = 'moved';
SELECT jobq.alter_job(job_id, '"new"') FROM tardy WHERE what = 'altered';
SELECT late('waits'), late('cancelled'), late('moved'), late('altered');
SELECT s.status FROM tardy t, jobq.complete_many(ARRAY[job_id, job_id], ARRAY[token, token]) s WHERE what = 'twice';
SELECT outcome(format('SELECT count(*) FROM jobq.complete_and_dequeue(%s, %s, ''tardy_dead'')',
		job_id, token))
	FROM tardy WHERE what = 'other';
SELECT late('waits'), late('twice'), late('other');
-- Another dequeue invalidates the old token, even if the job is then released.
SELECT count(jobq.release(job_id, token)) FROM jobq.dequeue('tardy', 10);
SELECT late('taken'), late('failed');
SELECT * FROM tardies;
SELECT count(*) FROM jobq.verify();
CALL tardy('tardy_dead', 'dead', 'redriven', 'deleted', 'large', 'waits', 'failed', 'altered');
SELECT jobq.alter_queue('tardy_dead', max_payload_bytes => 64);
SELECT jobq.enqueue('tardy', '"after"', after => ARRAY[job_id]) > 0 AS pending FROM tardy WHERE what = 'dead';
SELECT jobq.redrive('tardy_dead', ARRAY[job_id]) FROM tardy WHERE what = 'redriven';
SELECT delete_jobs(ARRAY[job_id]) FROM tardy WHERE what = 'deleted';
SELECT jobq.alter_job(job_id, '"new"') FROM tardy WHERE what = 'altered';
SELECT late('failed', $$jobq.fail(%s, %s, 'no answer')$$), late('failed') AS then, late('altered');
SELECT late('dead'), late('redriven'), late('deleted'),
	late('large', $$jobq.complete(%s, %s, to_jsonb(repeat('x', 100)))$$),
	late('large', 'jobq.complete(%s, %s + 1)');
SELECT * FROM tardies;
SELECT state FROM jobq.jobs WHERE payload = '"after"';
SELECT ready, dead, completed_total, failed_total, dead_total FROM jobq.queues WHERE queue = 'tardy_dead';
-- Late completion also works in a queue that has a dead-letter queue.
CALL tardy('tardy_other', 'gone');
SELECT late('gone');

SELECT * FROM jobq.verify();
