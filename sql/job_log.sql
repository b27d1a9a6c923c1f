-- Job logs: log() writes lines, and job_log() reads them.
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
CREATE FUNCTION lines(job bigint, after bigint DEFAULT 0, max_lines int DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
	SELECT coalesce(string_agg(format('%s/%s %s', line_no, attempt, line), ', '), 'none') FROM jobq.job_log($1, $2, $3)
$$;
SELECT jobq.create_queue('q', max_attempts => 2, max_payload_bytes => 1000, lease => '1 h');
SELECT jobq.enqueue('q') AS job \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.log(:job, :token, '[]'), lines(:job);
SELECT jobq.log(:job, :token, '["a", {"b": [1]}, null]', seq => 1);
SELECT lines(:job), lines(:job, 1, 1), lines(:job, 3), lines(:job, 9223372036854775807), lines(NULL);

-- A call with an already used seq is ignored, and a rolled-back call leaves no gap in the line
-- numbers.
SELECT jobq.log(:job, :token, '["again"]', seq => 1), jobq.log(:job, :token, '["older"]', seq => 0);
BEGIN;
SELECT jobq.log(:job, :token, '["undone"]', seq => 2);
ROLLBACK;
SELECT jobq.log(:job, :token, '["c"]', seq => 2), jobq.log(:job, :token, '["d"]'),
	jobq.log(:job, :token, '["c"]', seq => 2);
SELECT lines(:job, 3);

-- The log and its numbering carry over through retries, a permanent failure, a redrive and
-- completion.
SELECT jobq.fail(:job, :token, retry_in => '0');
SELECT outcome(format('SELECT jobq.log(%s, %s, ''[1]'')', :job, :token));
SELECT jobq.log(job_id, token, '["e"]', seq => 1), jobq.fail(job_id, token) FROM jobq.dequeue('q');
SELECT lines(:job, 4), (SELECT count(*) FROM jobq_internal.step);
SELECT jobq.redrive('q', keep_steps => false);
SELECT jobq.log(job_id, token, '["f"]', seq => 1), jobq.complete(job_id, token) FROM jobq.dequeue('q');
SELECT lines(:job), lines(:job, 2, 2), (SELECT count(*) FROM jobq_internal.step);
SELECT bool_and(at BETWEEN enqueued_at AND finished_at) FROM jobq.job_log(:job), jobq.job(:job);

-- The log survives a redrive with keep_steps => false.
SELECT jobq.create_queue('from', max_attempts => 1);
SELECT jobq.enqueue('from') AS revived \gset
SELECT jobq.log(job_id, token, '[1]'), jobq.fail(job_id, token) FROM jobq.dequeue('from');
SELECT jobq.redrive('from', keep_steps => false);
SELECT jobq.log(job_id, token, '[2]'), jobq.complete(job_id, token) FROM jobq.dequeue('from');
SELECT lines(:revived);

-- When the log is full, the oldest lines are discarded.
SELECT jobq.enqueue('q') AS long \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT count(jobq.log(:long, :token, jsonb_build_array(repeat('x', 400), repeat('y', 400))))
	FROM generate_series(1, 2000);
SELECT min(line_no), max(line_no), sum(length(line::text)) <= 4000 FROM jobq.job_log(:long);
SELECT outcome(format('SELECT jobq.log(%s, %s, %s)', :long, :token, args)) FROM unnest(ARRAY[
	$$'"text"'$$, $$'{}'$$, 'NULL', $$'[1]', -1$$, $$jsonb_build_array(repeat('x', 1000))$$]) args;
SELECT outcome('SELECT jobq.job_log(1, 0, 0)');

-- A role can read a job's log if it can read the payload.
CREATE ROLE regress_jobq_producer;
CREATE ROLE regress_jobq_worker;
SELECT jobq.grant_queue('q', 'regress_jobq_producer', '{enqueue}'),
	jobq.grant_queue('q', 'regress_jobq_worker', '{consume}');
SET ROLE regress_jobq_producer;
SELECT jobq.enqueue('q') AS own \gset
SET ROLE regress_jobq_worker;
SELECT jobq.log(job_id, token, '["yours"]') FROM jobq.dequeue('q');
SELECT lines(:job, 6), lines(:revived);
SET ROLE regress_jobq_producer;
SELECT lines(:own), lines(:job), lines(:long);
RESET ROLE;

-- A released job restarts with the same attempt number, so the "run" column tells the runs apart.
SELECT jobq.create_queue('again'), jobq.enqueue('again') AS again \gset
SELECT jobq.log(job_id, token, '[1]'), jobq.log(job_id, token, '[2]'), jobq.release(job_id, token)
	FROM jobq.dequeue('again');
SELECT jobq.log(job_id, token, '[1]') FROM jobq.dequeue('again');
SELECT line, attempt, run FROM jobq.job_log(:again);

-- With keep_completed => '0', the log is deleted when the job completes.
SELECT jobq.alter_queue('q', keep_completed => '0'), jobq.complete(:long, :token);
SELECT lines(:long), (SELECT count(*) FROM jobq_internal.step WHERE job_id = :long);
SELECT * FROM jobq.verify();
