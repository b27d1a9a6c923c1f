\i sql/include/setup.sql
-- Application tests can run jobs inside a transaction and then roll everything back.
SELECT jobq.create_queue('q', lease => '1 min'), jobq.create_queue('one', concurrency => 1);
CREATE FUNCTION work(queue text DEFAULT 'q') RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(name, ' ') FROM jobq.dequeue(queue, 10) WHERE jobq.complete(job_id, token)
$$;

-- After test_settle(), groups and dependencies behave as if each call had committed.
BEGIN;
SELECT jobq.enqueue('q', name => 'first', group_key => 'g') AS first \gset
SELECT jobq.enqueue('q', name => 'second', group_key => 'g') AS second \gset
SELECT jobq.enqueue('q', name => 'dependent', after => ARRAY[:first, :second]) > 0 AS enqueued;
SELECT work() AS before_settle;
SELECT jobq.test_settle();
SELECT work() FROM generate_series(1, 4);
SELECT jobq.open_batch('q', name => 'callback') AS batch \gset
SELECT jobq.enqueue('q', name => 'member', batch => :batch) > 0, jobq.close_batch(:batch);
SELECT work() FROM generate_series(1, 2);
SELECT * FROM jobq.verify();
ROLLBACK;
SELECT count(*) AS jobs FROM jobq.jobs;

-- Delays, retries and leases follow the transaction's test clock.
BEGIN;
SELECT jobq.test_settle();
SELECT jobq.enqueue('q', name => 'later', delay => '1 h', group_key => 'g') > 0 AS enqueued;
SELECT work() AS early;
SELECT jobq.test_clock('1 h', local => true) > now() AS later;
SELECT jobq.fail(job_id, token, 'once', retry_in => '1 h') FROM jobq.dequeue('q');
SELECT jobq.test_clock('2 h', local => true) > now() AS later;
SELECT attempt AS abandoned FROM jobq.dequeue('q');
SELECT jobq.test_clock('3 h', local => true) > now() AS later;
SELECT work();
ROLLBACK;

-- With a savepoint per test, every test can run the same fixture jobs.
BEGIN;
SAVEPOINT fixtures;
SELECT jobq.enqueue('q', name => 'shared', group_key => 'g') AS shared \gset
SELECT jobq.enqueue('q', name => 'dependent', after => ARRAY[:shared]) > 0 AS enqueued;
RELEASE fixtures;
SELECT 'SAVEPOINT test', 'SELECT work() FROM jobq.test_settle(), generate_series(1, 2)',
	'ROLLBACK TO test; RELEASE test'
FROM generate_series(1, 5) \gexec
-- Every test_settle() was rolled back, so the transaction can commit, and its job joins the group
-- only once.
COMMIT;
SELECT * FROM jobq.verify();

-- Rolling back a test does not count as a crash for the committed jobs that it ran.
SELECT 'BEGIN', 'SELECT work() FROM jobq.test_settle()', 'ROLLBACK' FROM generate_series(1, 4) \gexec
SELECT name, attempt, crashes FROM jobq.jobs ORDER BY job_id;

BEGIN;
SELECT jobq.test_settle();
COMMIT;

-- test_reset() deletes all jobs, key reservations and once() records, and resets the clock.
-- Settings are kept.
SELECT jobq.enqueue('one', unique_key => 'k', unique_for => '1 day') > 0 AS enqueued;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('one');
SELECT count(jobq.enqueue('one')) FROM generate_series(1, 3);
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('one');
SELECT count(*) AS active FROM jobq.dequeue('one', lease => '2 days');
SELECT first FROM jobq.once('key');
SELECT jobq.alter_group('q', 'g', weight => 2);
SELECT jobq.test_clock('1 hour') > now() AS later;
BEGIN;
SELECT jobq.enqueue('q', group_key => 'not joined yet') > 0 AS enqueued;
SELECT jobq.test_reset();
COMMIT;
SELECT queue, ready, delayed, pending, active, dead FROM jobq.queues ORDER BY queue;
SELECT count(*) AS jobs, jobq.clock() < now() + '10 min' AS clock_is_back FROM jobq.jobs;
SELECT first FROM jobq.once('key');
SELECT jobq.enqueue('one', name => 'new', unique_key => 'k') > 0 AS enqueued;
SELECT work('one');
SELECT group_key, weight FROM jobq_internal.group_setting;

SET jobq.test = off;
SELECT jobq.test_settle();
SELECT jobq.test_reset();
SELECT * FROM jobq.verify();
