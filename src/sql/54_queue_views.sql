-- The view of queues. ALTER EXTENSION UPDATE replaces that of version 0.1.0.

-- Returns what the current user may do on a queue.
CREATE FUNCTION jobq._queue_privileges(queue_id int)
	RETURNS text[] LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_queue_privileges';
REVOKE ALL ON FUNCTION jobq._queue_privileges FROM PUBLIC;
COMMENT ON FUNCTION jobq._queue_privileges IS
'Internal: returns what the current user may do on a queue, for the view queues.';

CREATE OR REPLACE VIEW jobq.queues WITH (security_barrier) AS
SELECT q.name AS queue,
	q.paused,
	c.ready,
	c.delayed,
	c.pending,
	c.active,
	c.dead,
	c.enqueued_total,
	c.completed_total,
	c.failed_total,
	c.retried_total,
	c.dead_total,
	c.cancelled_total,
	c.expired_leases_total,
	c.expired_total,
	CASE WHEN c.oldest_ready IS NOT NULL
		THEN greatest(jobq.clock() - c.oldest_ready, interval '0') END AS oldest_ready_age,
	c.next_due,
	CASE WHEN jobq._may_see(d.id) THEN d.name END AS dead_letter_queue,
	q.max_attempts,
	q.lease,
	q.timeout,
	q.backoff,
	q.backoff_base,
	q.backoff_cap,
	q.backoff_function,
	q.keep_completed,
	q.keep_dead,
	q.max_payload_bytes,
	q.notify,
	q.on_retry,
	q.on_dead,
	q.group_rate_limit,
	q.group_rate_interval,
	q.group_lease,
	q.isolate_above,
	q.events,
	q.alert_dead,
	q.alert_dead_interval,
	q.concurrency,
	q.rate_limit,
	q.rate_interval,
	q.rate_burst,
	q.limit_name,
	q.aging,
	q.owner,
	q.created,
	c.exact,
	c.totals_since,
	jobq._queue_privileges(q.id) AS privileges,
	p.since AS paused_since,
	p.paused_by,
	p.reason AS pause_reason
FROM jobq.queue q
	LEFT JOIN jobq._queue_counts() c ON c.queue_id = q.id
	LEFT JOIN jobq.queue d ON d.id = q.dead_letter_queue
	LEFT JOIN jobq.pause p ON p.queue_id = q.id AND p.group_key = '' AND q.paused
WHERE jobq._may_see(q.id);
COMMENT ON COLUMN jobq.queues.privileges IS
'What the current user may do on the queue: some of enqueue, consume, manage and own.';
COMMENT ON COLUMN jobq.queues.paused_since IS
'When the queue was paused. NULL if it is not paused, or if this is not known.';
COMMENT ON COLUMN jobq.queues.paused_by IS 'The role that has paused it.';
COMMENT ON COLUMN jobq.queues.pause_reason IS 'The reason that this role has given, or NULL.';
