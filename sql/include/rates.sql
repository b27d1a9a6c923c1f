-- Helpers for rate limit and cool-down tests.
SET timezone = 'UTC';
SET datestyle = 'ISO';
\pset tuples_only on
\pset format unaligned
-- Dequeue and complete the jobs that can start now, and return their payloads.
CREATE FUNCTION starts(queue text) RETURNS text LANGUAGE sql AS $$
	SELECT coalesce(string_agg(payload #>> '{}', ' '), 'none')
	FROM jobq.dequeue(queue, 100, group_batch => 10) WHERE jobq.complete(job_id, token)
$$;
-- Enqueue one job per cost, with the cost as its payload.
CREATE FUNCTION fill(queue text, costs int[], key text DEFAULT NULL) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*) FROM jobq.enqueue_many(queue, to_jsonb(costs), costs => costs,
		group_keys => array_fill(key, ARRAY[cardinality(costs)]))
$$;
CREATE FUNCTION pass(span interval, local boolean DEFAULT false) RETURNS void LANGUAGE sql AS
	$$SELECT FROM jobq.test_clock(jobq.clock() - clock_timestamp() + span, local)$$;
