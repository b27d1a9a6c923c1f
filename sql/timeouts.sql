-- Timeouts are reported as timeouts, not as expired leases or crashing workers.
\i sql/include/setup.sql

SELECT jobq.create_queue(name, max_attempts => 1, lease => '1 h', timeout => '40 min')
FROM unnest('{alive,grouped,silent}'::text[]) name;
SELECT jobq.create_queue('crashed', max_attempts => 1, lease => '30 min'),
	jobq.create_queue('handler', max_attempts => 1, timeout => '50 ms');

-- An in-database handler exceeds its timeout.
CREATE FUNCTION slow(job jobq.delivery) RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(60)';
SELECT FROM jobq.set_handler('handler', 'slow'), jobq.enqueue('handler');
CALL becomes_true($$SELECT dead = 1 FROM jobq.queues WHERE queue = 'handler'$$);

-- The other queues have ten leases each. Only "alive" and "grouped" get heartbeats.
SELECT count(jobq.enqueue(queue, group_key => CASE queue WHEN 'grouped' THEN n::text END))
FROM jobq.queues, generate_series(1, 10) n WHERE queue <> 'handler';
CREATE TABLE claimed AS
SELECT d.queue, d.job_id, d.token
FROM unnest('{alive,grouped,silent,crashed}'::text[]) q, generate_series(1, 10) n,
	jobq.dequeue(q, worker => q || n) d;
SELECT FROM jobq.test_clock('21 min');
SELECT count(jobq.extend(job_id, token)) FROM claimed WHERE queue IN ('alive', 'grouped');
SELECT FROM jobq.test_clock('42 min');
CALL becomes_true($$SELECT sum(dead) = 41 FROM jobq.queues$$);

-- Only a lease that expired before the timeout has the reason lease_expired.
SELECT DISTINCT d.queue, d.reason, d.last_error, f.error = d.last_error AS in_failures,
	e.message ~ 'lease' AS blames_lease
FROM jobq.dead_letters d JOIN jobq.failures f USING (job_id), jobq.explain_job(d.job_id) e
WHERE e.kind = 'state' ORDER BY 1;
SELECT DISTINCT queue, error FROM jobq.problems() WHERE kind IN ('dead_jobs', 'group_blocked')
ORDER BY 1;

-- Timeouts do not raise the alert about crashing workers, unless the heartbeats stopped, too.
SELECT queue, failed_total, crashes_total, expired_leases_total, m.value AS metric,
	queue IN (SELECT p.queue FROM jobq.problems() p WHERE kind = 'lost_leases') AS lost_leases
FROM jobq.queues JOIN jobq.metric_values() m USING (queue)
WHERE m.name = 'jobq_queue_expired_leases_total' ORDER BY 1;

SELECT * FROM jobq.verify();
SELECT FROM jobq.test_clock('0');
