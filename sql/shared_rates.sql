\i sql/include/setup.sql
-- Queues with the same limit_name share the highest of their rate limits, and each also obeys its
-- own.
\pset tuples_only on
\pset format unaligned
CREATE FUNCTION starts(queue text) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*) FROM jobq.dequeue(queue, 100) WHERE jobq.complete(job_id, token)
$$;
SELECT jobq.create_queue('fast', rate_limit => 1, rate_interval => '1 h', rate_burst => 3, limit_name => 'api'),
	jobq.create_queue('slow', rate_limit => 1, rate_interval => '1 day', limit_name => 'api'),
	jobq.create_queue('none', concurrency => 10, limit_name => 'api');
SELECT count(jobq.enqueue(queue)) FROM jobq.queues, generate_series(1, 20);

-- When a job starts in the slow queue, it uses only one unit of the shared rate. The other queues
-- do not have to wait out the slow queue's one-day interval.
SELECT starts('slow'), starts('fast'), starts('none');
SELECT jobq.test_clock('1 h') > now();
SELECT starts('slow'), starts('none'), starts('fast');

-- The queue with the smaller burst can start a job as soon as the shared rate allows one.
SELECT jobq.test_clock('25 h') > now();
SELECT starts('fast');
SELECT jobq.test_clock('26 h') > now();
SELECT starts('slow'), starts('fast');

-- Raising a rate limit takes effect immediately, even for waiting groups.
SELECT jobq.alter_queue('fast', rate_interval => '1 min');
SELECT starts('none');
SELECT jobq.create_queue('g', group_rate_limit => 1, group_rate_interval => '1 day');
SELECT count(jobq.enqueue('g', group_key => 'a')) FROM generate_series(1, 2);
SELECT starts('g');
SELECT jobq.alter_queue('g', group_rate_interval => '1 ms');
SELECT count(*) FROM jobq.dequeue('g', wait => '1 min');

-- An expired job does not count against its group's rate limit.
SELECT jobq.alter_queue('g', group_rate_interval => '1 day');
SELECT jobq.enqueue('g', group_key => 'b', expires_in => '1 h') > 0,
	jobq.enqueue('g', '"useful"', group_key => 'b') > 0;
BEGIN;
SELECT jobq.test_clock('28 h', local => true) > now();
SELECT payload FROM jobq.dequeue('g');
COMMIT;
SELECT * FROM jobq.verify();
