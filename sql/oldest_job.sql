\i sql/include/setup.sql
-- The oldest ready job's age takes into account every job that is waiting for a worker.
\pset tuples_only on
\pset format unaligned
CREATE VIEW hours AS
SELECT round(extract(epoch FROM oldest_ready_age) / 3600) AS age,
	(SELECT round(value / 3600) FROM jobq.metric_values() WHERE name = 'jobq_queue_oldest_ready_age_seconds') AS metric,
	(SELECT string_agg(concat_ws(' ', kind, key), ', ') FROM jobq.problems()) AS problems
FROM jobq.queues;
SELECT jobq.create_queue('q', lease => '1 day');
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
SELECT count(jobq.enqueue('q', group_key => 'acme')) FROM generate_series(1, 10);
SELECT jobq.test_clock('1 h') > now();

-- Jobs in a leased group count, although the group has no ticket.
SELECT job_id, token FROM jobq.dequeue('q') \gset
TABLE hours;

-- The jobs still count when their group's ticket is behind many newer groups.
SELECT count(jobq.enqueue('q', group_key => 'g' || n)) FROM generate_series(1, 1100) n;
SELECT jobq.release(:job_id, :token);
TABLE hours;

-- Jobs in a paused group do not count, because they are not waiting for a worker.
SELECT jobq.pause_group('q', 'acme');
TABLE hours;
SELECT jobq.purge_queue('q'), jobq.resume_group('q', 'acme');

-- A delayed job's age is measured from when it became due.
SELECT jobq.enqueue('q', delay => '5 h') > 0;
SELECT jobq.test_clock('8 h') > now();
CALL becomes_true('SELECT ready = 1 FROM jobq.queues');
TABLE hours;
SELECT * FROM jobq.verify();
