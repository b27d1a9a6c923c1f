-- What the client libraries need for a replay: the flags in a claim, and _finished_waits().
\i sql/include/setup.sql
SELECT jobq.create_queue('q'), jobq.create_queue('children');
CREATE FUNCTION claim(queue text, OUT id bigint, OUT token bigint, OUT flags int) LANGUAGE sql AS $$
	SELECT (job ->> 0)::bigint, (job ->> 1)::bigint, (job ->> 15)::int
	FROM jsonb_array_elements(jobq._dequeue_any(ARRAY[queue], 1, NULL, NULL, NULL, NULL, NULL, NULL,
		NULL, NULL, NULL, protocol => 1)::jsonb - 0) job
$$;
-- Lists the children in order, without their IDs.
CREATE FUNCTION finished(id bigint, token bigint, OUT waits jsonb, OUT children jsonb)
LANGUAGE sql AS $$
	SELECT answer -> 'waits',
		(SELECT jsonb_agg(value ORDER BY key::bigint) FROM jsonb_each(answer -> 'children'))
	FROM CAST(jobq._finished_waits(id, token) AS jsonb) answer
$$;

-- A wait is finished once suspend() has returned its outcome, not when its signal arrives.
SELECT jobq.enqueue('q') > 0 AS enqueued;
SELECT * FROM claim('q') \gset
SELECT :flags AS flags, * FROM finished(:id, :token);
SELECT status FROM jobq.suspend(:id, :token, 'a "quoted" name');
SELECT jobq.signal(:id, 'a "quoted" name', '{"n": 1}');
SELECT * FROM claim('q') \gset
SELECT :flags AS flags, * FROM finished(:id, :token);
SELECT status FROM jobq.suspend(:id, :token, 'a "quoted" name');
SELECT status FROM jobq.suspend(:id, :token, 'sleep', timeout => '0');
SELECT jobq.signal(:id, 'x'), jobq.signal(:id, 'y');
SELECT status FROM jobq.suspend(:id, :token, 'x');
SELECT status FROM jobq.suspend(:id, :token, 'any', any_of => '{y,z}');
SELECT jobq.release(:id, :token);
SELECT * FROM claim('q') \gset
SELECT :flags AS flags, * FROM finished(:id, :token);

-- Children are flagged, unlike the members of a batch. Only finished children are listed.
SELECT cardinality(jobq.spawn(:id, :token, 'parts',
	(SELECT jsonb_agg('{"queue": "children"}'::jsonb) FROM generate_series(1, 4))));
SELECT flags, jobq.complete(id, token, '[1, "two"]') FROM claim('children');
SELECT flags, jobq.fail(id, token, E'line 1\nline 2', retry => false) FROM claim('children');
SELECT flags, jobq.complete(id, token) FROM claim('children');
SELECT children FROM finished(:id, :token);
BEGIN;
SELECT jobq.enqueue('q', batch => jobq.open_batch('children')) > 0 AS enqueued;
COMMIT;
SELECT flags FROM claim('q');

-- A child that is retried is no longer finished.
SELECT jobq.redrive('children');
SELECT children FROM finished(:id, :token);

-- A job that is being cancelled must call await(), which reports the cancellation.
SELECT jobq.cancel(:id);
SELECT children FROM finished(:id, :token);

SELECT outcome(format('SELECT jobq._finished_waits(%s, %s)', :id, :token + 1000));
SELECT outcome($$SELECT jobq._finished_waits(NULL, 1)$$);
SELECT * FROM jobq.verify();
