-- The failures view lists every failed attempt, whatever became of the job.
\i sql/include/setup.sql
CREATE ROLE regress_jobq_producer;
SELECT jobq.create_queue('crm', backoff => 'fixed', backoff_base => '1 day');
SELECT jobq.grant_queue('crm', 'regress_jobq_producer', '{enqueue}');

CREATE FUNCTION id(name text) RETURNS bigint
RETURN (SELECT j.job_id FROM jobq.jobs j WHERE j.name = id.name);
CREATE FUNCTION fail_next(error text, retry boolean DEFAULT true) RETURNS text
RETURN (SELECT jobq.fail(job_id, token, error, retry => retry) FROM jobq.dequeue('crm', worker => 'w'));
CREATE VIEW listed AS
SELECT name, group_key, attempt, worker, error, error_kind, job_state,
	started_at <= failed_at AS has_times
FROM jobq.failures ORDER BY name, attempt;

SELECT count(jobq.enqueue('crm', name => name))
FROM unnest('{healthy,recovered,dead,retrying,cancelled,snoozed}'::text[]) name;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('crm');
SELECT fail_next('HTTP 503 for order 1'), fail_next('HTTP 503 for order 2', false), fail_next(NULL),
	fail_next('timeout'), fail_next('timeout');
SELECT jobq.cancel(id('cancelled'));
SELECT jobq.test_clock('1 hour') AS later \gset
SELECT status FROM jobq.run_now(ARRAY[id('recovered')]);
SELECT fail_next('HTTP 502');
SELECT status FROM jobq.run_now(ARRAY[id('recovered'), id('snoozed')]);
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('crm');
SELECT jobq.release(job_id, token, '1 day') FROM jobq.dequeue('crm');
SET ROLE regress_jobq_producer;
SELECT count(jobq.enqueue('crm', name => 'grouped', group_key => 'g'));
RESET ROLE;
SELECT fail_next('timeout');
TABLE listed;

-- The error kind keeps a service's port number, but masks IP addresses and ephemeral client ports.
SELECT jobq._error_kind(error) FROM unnest(ARRAY['connect ECONNREFUSED 10.0.0.7:6379',
	'dial tcp 10.0.0.8:443: refused', 'reset by 10.0.0.9:51234', 'at 03:15 in app.v1.min.js:42']) error;

-- A producer sees only its own jobs' failures.
SET ROLE regress_jobq_producer;
SELECT name, error, job_state FROM jobq.failures;
RESET ROLE;

-- At any page size, _list_failures() returns the same rows as the view, and never splits a job
-- across pages.
CREATE FUNCTION paged(since timestamptz, until timestamptz, size int)
	RETURNS TABLE (page text, job_id bigint, failed_at timestamptz)
BEGIN ATOMIC
	WITH RECURSIVE pages AS (
		SELECT '' AS page, * FROM jobq._list_failures('crm', since, until, NULL, size)
		UNION ALL
		SELECT p.next, f.* FROM pages p, jobq._list_failures('crm', since, until, p.next, size) f
		WHERE p.next IS NOT NULL)
	SELECT p.page, p.job_id, p.failed_at FROM pages p WHERE p.next IS NULL;
END;
SELECT period, size, count(*) AS attempts, count(DISTINCT (page, job_id)) AS jobs,
	array_agg(failed_at ORDER BY failed_at) = ARRAY(SELECT f.failed_at FROM jobq.failures f
		WHERE f.failed_at >= since AND f.failed_at < until ORDER BY 1) AS matches_view
FROM (VALUES ('all', timestamptz '-infinity', timestamptz 'infinity'),
		('earlier', '-infinity', :'later'), ('later', :'later', 'infinity')) p (period, since, until),
	unnest('{1,3,100}'::int[]) size, paged(since, until, size)
GROUP BY period, since, until, size ORDER BY period, size;
SELECT outcome($$SELECT jobq._list_failures('crm', NULL, now())$$);
SELECT outcome($$SELECT jobq._list_failures('crm', now(), now(), 'nonsense')$$);

-- Only dead jobs and those waiting out a backoff are retryable.
SELECT count(jobq.enqueue('crm', name => 'outdated'));
SELECT fail_next('no', false), jobq.cancel(id('outdated'));
SELECT count(jobq.enqueue('crm', name => 'scheduled', delay => '1 day')),
	count(jobq.enqueue('crm', name => 'pending', after => ARRAY[id('retrying')]));
SELECT name, state, jobq._is_retryable(job_id) FROM jobq.jobs ORDER BY 3 DESC, 1;

-- A redrive keeps the failures, and deleting a job erases them.
SELECT jobq.redrive('crm');
SELECT name, attempt, job_state FROM jobq.failures WHERE queue = 'crm' AND name = 'dead';
SELECT count(*) FROM jobq.delete_jobs(ARRAY[id('recovered'), id('outdated'), id('snoozed')]);
SELECT DISTINCT name FROM listed ORDER BY 1;

-- Failures expire with their job. Poll job(), because polling the view would keep the history
-- locked.
SELECT id('cancelled') AS cancelled \gset
SELECT count(jobq.test_clock('3 days'));
CALL becomes_true(format('SELECT count(*) = 0 FROM jobq.job(%s)', :cancelled));
SELECT DISTINCT name FROM listed ORDER BY 1;
SELECT * FROM jobq.verify();
