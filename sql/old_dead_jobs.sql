-- Bulk retries leave out old jobs, and problems() suggests no retry that needs a second thought.
\i sql/include/setup.sql
SELECT jobq.create_queue('q', max_attempts => 1);
CREATE PROCEDURE kill(n int, error text, retry boolean = true, group_key text = NULL)
	LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.enqueue('q', group_key => group_key) FROM generate_series(1, n);
	COMMIT;
	PERFORM jobq.fail(job_id, token, error, retry => retry) FROM jobq.dequeue('q', 1000);
END $$;
CREATE VIEW shown AS
	SELECT kind, jobs, regexp_replace(message, 'job \d+', 'job N') AS message,
		regexp_replace(fix, 'ARRAY\[.*\]', 'IDS') AS fix
	FROM jobq.problems() WHERE queue = 'q';

CALL kill(150, 'down');
CALL kill(2, 'other');
SELECT jobq.test_clock('30 days 1 min') IS NOT NULL AS moved;
CALL kill(3, 'down');
TABLE shown;
SELECT error_kind, jobs, outdated FROM jobq._list_errors('q');
SELECT jobq._is_retryable(job_id), outdated, count(*) FROM jobq.dead_letters GROUP BY 1, 2 ORDER BY 1;

-- There are too many recent jobs to list, so the fix selects them by their error.
CALL kill(120, 'down');
TABLE shown;
SET client_min_messages = notice;
BEGIN;
SELECT jobq.redrive('q', error_kind => 'down');
ROLLBACK;
SELECT jobq.redrive('q');
SELECT jobq.redrive('q', ARRAY(SELECT job_id FROM jobq.dead_letters));
SELECT count(jobq.complete(job_id, token)) FROM jobq.dequeue('q', 1000);

-- A rejected job's step may have run, so its retry is only a comment. The same goes for an old job.
CALL kill(1, 'old', group_key => 'old');
SELECT jobq.test_clock('61 days') IS NOT NULL AS moved;
CALL kill(1, 'refused', false);
CALL kill(1, 'refused', false, 'rejected');
CALL kill(1, 'new', true, 'new');
TABLE shown;

SELECT * FROM jobq.verify();
