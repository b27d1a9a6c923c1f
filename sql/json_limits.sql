-- JSON size limits apply to the text form, because that is what workers receive.
\i sql/include/setup.sql

SELECT jobq.create_queue('q', max_payload_bytes => 1000, lease => '1 hour');

-- 1e2000 is only 12 bytes as jsonb, but over 2,000 as text.
\set VERBOSITY default
SELECT jobq.enqueue('q', '1e2000');
\set VERBOSITY sqlstate

-- Every function that stores JSON rejects values that are too long as text or nested too deeply.
SELECT jobq.create_queue('roomy', lease => '1 hour');
SELECT count(jobq.enqueue('roomy')) FROM generate_series(1, 2);
SELECT job_id AS job, token FROM jobq.dequeue('roomy') \gset
SELECT job_id AS waiting FROM jobq.jobs WHERE state = 'ready' \gset
SELECT first FROM jobq.once('key');

CREATE FUNCTION answer(statement text, value jsonb) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	status text;
BEGIN
	EXECUTE 'SELECT ' || statement INTO status USING value;
	RETURN status;
EXCEPTION WHEN OTHERS THEN
	RETURN SQLSTATE;
END
$$;
SELECT left(statement, 64) AS statement,
	answer(s, ('{"a": [' || repeat('1e131071,', 9000) || '0]}')::jsonb) AS large,
	answer(s, ('{"a": "' || repeat('\u0001', 200000) || '"}')::jsonb) AS escaped,
	answer(s, (repeat('{"a": ', 1001) || '0' || repeat('}', 1001))::jsonb) AS deep
FROM unnest(ARRAY[
		$$jobq.enqueue('roomy', $1)$$,
		$$jobq.enqueue('roomy', headers => $1)$$,
		$$jobq.open_batch('roomy', $1)$$,
		$$status FROM jobq.enqueue_many('roomy', '[]' || $1)$$,
		$$status FROM jobq.enqueue_many('roomy', '[1]', headers => '[]' || $1)$$,
		$$jobq._enqueue_json('roomy', '1', jsonb_build_object('headers', $1))$$,
		$$jobq.schedule('s', '* * * * *', 'roomy', $1)$$,
		$$jobq.alter_job(%3$s, $1)$$,
		$$jobq.signal(%3$s, 'go', $1)$$,
		$$jobq.progress(%1$s, %2$s, $1)$$,
		$$jobq.step(%1$s, %2$s, 'one', $1)$$,
		$$jobq.complete(%1$s, %2$s, $1)$$,
		$$status FROM jobq.complete_many('{%1$s}', '{%2$s}', '[]' || $1)$$,
		$$job_id FROM jobq.complete_and_dequeue(%1$s, %2$s, 'roomy', $1)$$,
		$$jobq.once_done('key', $1)$$]) statement,
	format(statement, :job, :token, :waiting) s;

-- Step results share a limit on their total text size, 16 * 262,144 bytes, so 32 of these fit.
SELECT answer(format($$jobq.step(%s, %s, 'n%s', $1)$$, :job, :token, n), '1e131070') AS answer,
	count(*)
FROM generate_series(1, 40) n GROUP BY 1 ORDER BY 1;

-- The computed text size is exact for every kind of value: each fits a limit equal to its length,
-- but not one byte less. The padding makes the text longer than the jsonb.
CREATE FUNCTION fits(value jsonb, bytes int) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.alter_queue('q', max_payload_bytes => bytes);
	RETURN status = 'inserted' FROM jobq.enqueue_many('q', jsonb_build_array(value));
EXCEPTION WHEN SQLSTATE 'JQ004' THEN
	RETURN false;
END
$$;
SELECT count(*) AS values, string_agg(v, ' ') FILTER (
	WHERE NOT fits(padded, octet_length(padded::text)) OR fits(padded, octet_length(padded::text) - 1)) AS wrong
FROM (
		SELECT sign || digits || 'e' || exponent
		FROM unnest('{"",-}'::text[]) sign, unnest('{0,0.00,1,12.5,999,1000.0001}'::text[]) digits,
			unnest('{-16000,-257,-64,-63,-4,-1,0,1,3,255,256,9000}'::int[]) exponent
		UNION ALL SELECT to_jsonb(string_agg(chr(c), ''))::text FROM generate_series(1, 300) c
		UNION ALL SELECT jsonb_object_agg(E'"\n' || n, jsonb_build_array(n, 'a', n / 7.0))::text
			FROM generate_series(1, 100) n
		UNION ALL VALUES ('[]'), ('{}'), ('""'), ('[[], {}, true, false, null, {"": [[1]]}]')
	) a (v),
	jsonb_build_array(v::jsonb, 1e9000) padded;
SELECT fits('1e99', 100), fits('1e99', 99);

-- A huge number is detected at any position in an otherwise small value.
SELECT count(*) FILTER (WHERE fits(jsonb_set(value, ARRAY[n::text], '[true, {"a": "b", "c": 1e99999}]'), 99999)) AS fit,
	count(*) FILTER (WHERE fits(jsonb_set(value, ARRAY[n::text], '[true, {"a": "b", "c": 1e9}]'), 99999)) AS small
FROM (SELECT jsonb_object_agg(n, repeat('x', n % 5)) AS value FROM generate_series(1, 70) n) o,
	generate_series(1, 70) n;

SELECT * FROM jobq.verify();
