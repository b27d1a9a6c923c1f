-- _write_many(): a library worker's log lines, steps and completions in one call.
\i sql/include/setup.sql
SELECT jobq.create_queue('q', lease => '1 hour', max_payload_bytes => 100);
SELECT count(jobq.enqueue('q', to_jsonb(n))) FROM generate_series(1, 4) n;
CREATE TABLE taken AS SELECT payload::int AS n, job_id, token FROM jobq.dequeue('q', 4);
-- In writes, "@N" stands for the ID and token of job N.
CREATE FUNCTION send(writes text, completed int[] DEFAULT '{}', results jsonb DEFAULT NULL)
	RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	job record;
BEGIN
	FOR job IN TABLE taken LOOP
		writes := replace(writes, '@' || job.n, job.job_id || ',' || job.token);
	END LOOP;
	RETURN (SELECT jobq._write_many(coalesce(array_agg(job_id ORDER BY n), '{}'),
			coalesce(array_agg(token ORDER BY n), '{}'), results, 250, writes::jsonb)
		FROM taken WHERE n = ANY (completed));
END $$;
CREATE VIEW stored AS
	SELECT n, j.state, j.result,
		(SELECT jsonb_object_agg(name, result) FROM jobq.steps s WHERE s.job_id = t.job_id) AS steps,
		(SELECT jsonb_agg(line) FROM jobq.job_log(t.job_id)) AS log
	FROM taken t, jobq.job(t.job_id) j ORDER BY n;

-- Each operation has its own response, and the writes are numbered first.
SELECT jobq.cancel(job_id) FROM taken WHERE n = 2;
SELECT send($$[["log", @1, ["a", "b"], 2], ["log", @3, ["last"], 1], ["set_cost", @1, 5],
	["_step", @1, "s", 1, false], ["_step", @2, "s", null, false], ["_step", @1, "s", 2, false],
	["_step", @1, "cursor", 1, true], ["_step", @1, "cursor", [2], true]]$$,
	'{3,4}', jsonb_build_array('done', repeat('x', 200)));
TABLE stored;
SELECT send('[]') IS NULL AS nothing_to_report;

-- An error undoes the whole round.
SELECT outcome($$SELECT send('[["_step", @1, "t", 1, false], ["log", @3, ["late"], 2]]', '{4}')$$)
	~ 'JQ001' AS is_lost;
SELECT writes, left(outcome(format('SELECT send(%L, ''{4}'')', writes)), 5)
FROM unnest(ARRAY[NULL, '1', '{}', '[1]', '[[]]', '[{"log": 1}]', '[["cancel", @1]]', '[["log", @1]]',
	'[["log", @1, [1], null]]', '[["log", @1, 1, 1]]', '[["_step", @1, 1, 1, false]]',
	'[["set_cost", @1, 1e20]]']) writes;
TABLE stored;
SELECT * FROM jobq.verify();
