-- Signals that a job doesn't read are reported: when it completes, and when they fill its inbox.
\i sql/include/setup.sql
SELECT jobq.create_queue('q', max_payload_bytes => 500),
	jobq.create_queue('private', keep_payload => false),
	jobq.create_queue('no_history', keep_completed => '0');
\set VERBOSITY sqlstate

-- The log gets the unread signals, with as many payloads as fit in max_payload_bytes.
SELECT jobq.enqueue('q') AS job \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.log(:job, :token, '["working"]');
SELECT jobq.signal(:job, name, to_jsonb(payload)) FROM (VALUES ('read', 'a'), ('item', 'milk'),
	('big', repeat('x', 250)), ('bare', NULL), ('item', repeat('x', 300))) v (name, payload);
SELECT status FROM jobq.suspend(:job, :token, 'read');
SELECT jobq.complete(:job, :token);
SELECT line_no, attempt, regexp_replace(line::text, 'x{2,}', 'xxx') AS line FROM jobq.job_log(:job);

SELECT jobq.enqueue('private') AS job \gset
SELECT token FROM jobq.dequeue('private') \gset
SELECT jobq.signal(:job, 'item', '"secret"'), jobq.complete(:job, :token);
SELECT line_no, attempt, regexp_replace(line::text, 'x{2,}', 'xxx') AS line FROM jobq.job_log(:job);
SELECT jobq.enqueue('no_history') AS job \gset
SELECT token FROM jobq.dequeue('no_history') \gset
SELECT jobq.signal(:job, 'item'), jobq.complete(:job, :token);

-- A late completion of a dead job reports them too, but a cancellation doesn't.
SELECT jobq.alter_queue('q', max_attempts => 1);
SELECT jobq.enqueue('q') AS job \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.signal(:job, 'late', '1'), jobq.test_clock('1 hour') IS NOT NULL AS moved;
CALL becomes_true($$SELECT dead = 1 FROM jobq.queues WHERE queue = 'q'$$);
SELECT jobq.complete(:job, :token);
SELECT line FROM jobq.job_log(:job);
SELECT jobq.enqueue('q') AS job \gset
SELECT jobq.signal(:job, 'item'), jobq.cancel(:job);

-- A full inbox is a problem until the job has read some signals and continued as new.
CREATE VIEW shown AS
	SELECT severity, regexp_replace(message, 'Job \d+', 'Job N') AS message FROM jobq.problems()
	WHERE kind = 'full_inbox';
SELECT jobq.enqueue('q') AS job \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT count(jobq.signal(:job, 'item')) FROM generate_series(1, 999);
TABLE shown;
SELECT jobq.signal(:job, 'item');
SELECT jobq.signal(:job, 'item');
SELECT status FROM jobq.suspend(:job, :token, 'item');
TABLE shown;
SELECT jobq.continue_as_new(:job, :token);
TABLE shown;
SELECT jobq.signal(:job, 'item');
TABLE shown;
SELECT jobq.cancel(:job);
TABLE shown;

SELECT * FROM jobq.verify();
