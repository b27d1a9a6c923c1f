-- Functions for the tests of rates and cool-downs.
SET timezone = 'UTC';
SET datestyle = 'ISO';
\pset tuples_only on
\pset format unaligned
-- Takes and completes what can start now, and returns the payloads.
CREATE FUNCTION starts(queue text) RETURNS text LANGUAGE sql AS $$
	SELECT coalesce(string_agg(payload #>> '{}', ' '), 'none')
	FROM jobq.dequeue(queue, 100, group_batch => 10) WHERE jobq.complete(job_id, token)
$$;
-- Enqueues jobs whose payloads are their costs.
CREATE FUNCTION fill(queue text, costs int[], key text DEFAULT NULL) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*) FROM jobq.enqueue_many(queue, to_jsonb(costs), costs => costs,
		group_keys => array_fill(key, ARRAY[cardinality(costs)]))
$$;
CREATE FUNCTION pass(span interval, local boolean DEFAULT false) RETURNS void LANGUAGE sql AS
	$$SELECT FROM jobq.test_clock(jobq.clock() - clock_timestamp() + span, local)$$;
