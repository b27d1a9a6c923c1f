-- Counts and times in problems() are exact, or are marked as bounds.
\i sql/include/setup.sql

SET client_min_messages = warning;
SELECT jobq.create_queue('crm', max_attempts => 1);
CREATE PROCEDURE die(jobs int, error text) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.enqueue('crm') FROM generate_series(1, jobs);
	COMMIT;
	FOR i IN 0 .. jobs / 1000 LOOP
		-- If "error" is NULL, give each job a distinct error kind.
		PERFORM jobq.fail(job_id, token,
				coalesce(error, translate(job_id::text, '0123456789', 'ABCDEFGHIJ')))
			FROM jobq.dequeue('crm', 1000);
	END LOOP;
END
$$;
CREATE VIEW deaths AS
SELECT p.error, p.jobs, p.more_jobs, p.began_at = d.first AS first, p.last_at = d.last AS last,
	p.fix_arguments ? 'error_kind' AS by_kind, p.description
FROM jobq._problems() p,
	LATERAL (SELECT min(finished_at), max(finished_at) FROM jobq.dead_letters
		WHERE last_error = p.error) d (first, last)
WHERE p.kind = 'dead_jobs'
ORDER BY p.jobs DESC;

-- Even when many jobs have died recently, problems() still reports earlier outages, and the time at
-- which each began.
CALL die(7, 'disk full');
CALL die(322, 'HTTP 503');
CALL die(100, 'timeout');
TABLE deaths;

-- If there are too many dead jobs to count, the count is a lower bound, but the times remain exact.
CALL die(5000, 'timeout');
CALL die(2, 'bad input');
TABLE deaths;

-- If there are too many error kinds to scan, the row for the remaining ones has no start time.
CALL die(600, NULL);
CALL die(50, 'timeout');
SELECT error, more_jobs, began_at IS NOT NULL AS dated FROM jobq._problems()
WHERE error IS NULL OR error = 'timeout' ORDER BY 1;
SELECT jobq.purge_queue('crm', '{dead}');

-- Only direct dependents are counted.
SELECT jobq.enqueue('crm', after => ARRAY[jobq.enqueue('crm')]) AS second \gset
CALL die(0, 'no table');
SELECT waiting, more_waiting FROM jobq._problems();
SELECT jobq.enqueue('crm', after => ARRAY[:second]) > 0 AS enqueued;
SELECT waiting, more_waiting FROM jobq._problems();

SELECT count(jobq.enqueue('crm', group_key => 'big')) FROM generate_series(1, 1002);
CALL die(0, 'no stock');
SELECT jobs, more_jobs, more_waiting, description ~ 'no stock' AS quotes_error
FROM jobq._problems() WHERE kind = 'group_blocked';
SELECT * FROM jobq.verify();
