-- continue_as_new() and the other calls for long workflows. test/reference checks their rules in
-- combination; this file covers limits, growth and privileges.
\i sql/include/setup.sql
SELECT jobq.create_queue('q', max_payload_bytes => 1000), jobq.create_queue('children');
CREATE FUNCTION row_counts() RETURNS text LANGUAGE sql AS $$
	SELECT concat_ws(', ', (SELECT string_agg(n || ' ' || kind, ' ' ORDER BY kind)
			FROM (SELECT kind::text, count(*) AS n FROM jobq_internal.step GROUP BY 1) s),
		(SELECT count(*) || ' members' FROM jobq_internal.member),
		(SELECT count(*) || ' failures' FROM jobq_internal.failure))
$$;

-- A new round keeps the job's identity, log and unread signals, and nothing else.
SELECT jobq.enqueue('q', '1', unique_key => 'loop', headers => '{"h": 1}', max_attempts => 2) AS id \gset
SELECT jobq.fail(job_id, token, 'down', retry_in => '0') FROM jobq.dequeue('q');
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.signal(:id, 'm', '1', 'a'), jobq.signal(:id, 'm', '2', 'b');
SELECT jobq.step(:id, :token, 's'), jobq.progress(:id, :token, '50'), jobq.log(:id, :token, '["line"]'),
	jobq._start_step(:id, :token, 'once', 1, 1);
SELECT * FROM jobq.suspend(:id, :token, 'm');
SELECT row_counts();
SELECT jobq.continue_as_new(:id, :token, '2');
SELECT row_counts();
SELECT state, round, attempt, max_attempts, payload, headers, progress, failures
FROM jobq.job(jobq.find_job('q', 'loop'));
SELECT line FROM jobq.job_log(:id);
-- Repeating the call, as after a lost response, changes nothing.
SELECT left(outcome(format($$SELECT jobq.continue_as_new(%s, %s, '3')$$, :id, :token)), 5);
SELECT jobq.signal(:id, 'm', '1', 'a') AS read, jobq.signal(:id, 'm', '2', 'b') AS unread,
	jobq.signal(:id, 'ma', '3', 'x') AS other, jobq.signal(:id, 'n', '4', 'a') AS other;
SELECT token, round, attempt, payload, steps FROM jobq.dequeue('q') \gset
\echo :round :attempt :payload
SELECT * FROM jobq.suspend(:id, :token, 'm');
SELECT jobq._start_step(:id, :token, 'once', 1, 1);

-- Bad input changes nothing.
SELECT outcome(format('SELECT jobq.continue_as_new(%s, %s, %s)', :id, :token, arguments))
FROM unnest(ARRAY[$$to_jsonb(repeat('x', 1000))$$, $$delay => '-1 s'$$, $$headers => '[]'$$,
	$$headers => jsonb_build_object('h', repeat('x', 1000))$$]) arguments;
SELECT state, round FROM jobq.job(:id);
SELECT jobq.continue_as_new(:id, :token, delay => '1 hour', headers => '{"h": 2}');
SELECT state, round, payload, headers FROM jobq.jobs;
SELECT message FROM jobq.explain_job(:id) WHERE kind = 'attempts';

-- The round survives death, a redrive and completion, but a copy starts over.
SELECT run_now(ARRAY[:id]);
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('q');
SELECT state, round FROM jobq.list_jobs('q');
SELECT jobq.redrive('q', keep_steps => false), jobq.signal(:id, 'm', '1', 'a');
-- The warning about unread signals has the job ID, which varies.
\set VERBOSITY sqlstate
SELECT round, jobq.complete(job_id, token) FROM jobq.dequeue('q');
\set VERBOSITY default
SELECT state, round, row_counts() FROM jobq.job(:id);
SELECT jobq.rerun(:id) > :id AS rerun;
SELECT round, jobq.complete(job_id, token) FROM jobq.dequeue('q');

-- Nothing grows with the number of rounds, and the job remembers the last 1,000 signals.
SELECT jobq.enqueue('q') AS id \gset
CREATE PROCEDURE run_rounds(id bigint, first int, last int) LANGUAGE plpgsql AS $$
DECLARE
	job jobq.delivery;
	children bigint[];
BEGIN
	FOR round IN first .. last LOOP
		PERFORM jobq.signal(id, 'm', NULL, (round * 10 + n)::text) FROM generate_series(0, 9) n;
		PERFORM jobq.fail(job_id, token, retry_in => '0') FROM jobq.dequeue('q');
		COMMIT;
		job := jobq.dequeue('q');
		PERFORM jobq.suspend(id, job.token, 'm' || n, any_of => '{m}') FROM generate_series(0, 9) n;
		children := jobq.spawn(id, job.token, 'children', '[{"queue": "children"}]');
		COMMIT;
		PERFORM jobq.complete(job_id, token) FROM jobq.dequeue('children');
		PERFORM jobq.await(id, job.token, children);
		PERFORM jobq.continue_as_new(id, job.token);
		COMMIT;
	END LOOP;
END
$$;
CALL run_rounds(:id, 1, 110);
SELECT row_counts();
CALL run_rounds(:id, 111, 130);
SELECT row_counts();
SELECT jobq.signal(:id, 'm', NULL, '309') AS forgotten, jobq.signal(:id, 'm', NULL, '310') AS remembered;
SELECT count(jobq.signal(:id, 'm')) FROM generate_series(2, 1000);
SELECT outcome(format($$SELECT jobq.signal(%s, 'm')$$, :id));

-- Cancellation still reaches an earlier round's child, and the child of one that has completed.
SELECT token FROM jobq.dequeue('q') \gset
SELECT cardinality(jobq.spawn(:id, :token, 'c', '[{"queue": "children"}, {"queue": "children", "delay": "1 h"}]'));
SELECT cardinality(jobq.spawn(job_id, token, 'c', '[{"delay": "1 h"}]')), jobq.complete(job_id, token)
FROM jobq.dequeue('children');
SELECT jobq.continue_as_new(:id, :token);
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.cancel(:id);
SELECT jobq.continue_as_new(:id, :token);
SELECT queue, count(*) FROM jobq.jobs WHERE state = 'cancelled' GROUP BY 1 ORDER BY 1;

-- _discarded_child() finds only a child that was refused a retry.
SELECT jobq.enqueue('q') AS id \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.spawn(:id, :token, 'c', '[{"queue": "children", "max_attempts": 1}, {"queue": "children"}]') AS ids \gset
SELECT jobq.enqueue('children') AS stranger \gset
SELECT jobq.fail(job_id, token, retry => max_attempts = 1) FROM jobq.dequeue('children', 3);
SELECT jobq._discarded_child(:id, :token, :'ids') = (:'ids'::text[])[2] AS found,
	jobq._discarded_child(:id, :token, ARRAY[(:'ids'::bigint[])[1], :stranger]) AS others;
-- A child's key that a job with another name holds is taken, like any other.
SELECT jobq.enqueue('children', name => 'a', unique_key => 'k') > 0 AS enqueued;
SELECT left(outcome(format('SELECT jobq.spawn(%s, %s, %L, %L)', :id, :token, 'keyed',
	'[{"queue": "children", "name": "b", "unique_key": "k"}]')), 5);
-- A job can count the starts of as many steps as it can save.
SELECT count(jobq._start_step(:id, :token, n::text, 1, 1)) FROM generate_series(1, 1000) n;
SELECT masked(outcome(format($$SELECT jobq._start_step(%s, %s, 'one more', 1, 1)$$, :id, :token)));
SELECT jobq.complete(:id, :token);

-- An in-database handler can continue as new, but a mere consumer cannot choose its input.
CREATE FUNCTION count_down(job jobq.delivery) RETURNS text LANGUAGE sql AS $$
	SELECT CASE WHEN (job).payload::int = 0 THEN 'round ' || (job).round
		ELSE jobq.continue_as_new((job).job_id, (job).token, to_jsonb((job).payload::int - 1)) END
$$;
SELECT jobq.create_queue('handled'), jobq.enqueue('handled', '3') AS id \gset
CREATE ROLE regress_jobq_consumer;
SELECT jobq.grant_queue('handled', 'regress_jobq_consumer', '{consume}');
SELECT token FROM jobq.dequeue('handled') \gset
SELECT jobq.set_handler('handled', 'count_down');
SET ROLE regress_jobq_consumer;
SELECT outcome(format($$SELECT jobq.continue_as_new(%s, %s, '9')$$, :id, :token));
SELECT jobq.continue_as_new(:id, :token);
RESET ROLE;
CALL becomes_true(format('SELECT state = ''completed'' FROM jobq.job(%s)', :id));
SELECT result FROM jobq.job(:id);

-- A job that starts over forgets its finished children. It doesn't unblock their groups.
SELECT jobq.create_queue('parents'), jobq.create_queue('ledger', on_dead => 'block');
SELECT jobq.enqueue('parents') AS parent \gset
SELECT count(jobq.spawn(job_id, token, 's',
		'[{"queue": "ledger"}, {"queue": "ledger", "group_key": "g"}]')),
	count(jobq.fail(job_id, token, 'no', retry => false))
FROM jobq.dequeue('parents');
SELECT count(jobq.fail(job_id, token, 'no', retry => false)) FROM jobq.dequeue('ledger', 2);
SELECT kind FROM jobq.explain_job(:parent) WHERE kind ~ 'child';
SELECT jobq.redrive('parents', keep_steps => false);
SELECT count(*) AS members FROM jobq.members(:parent);
SELECT group_key, outdated FROM jobq.dead_letters WHERE queue = 'ledger' ORDER BY 1;
SELECT state FROM jobq.groups WHERE queue = 'ledger';

SELECT * FROM jobq.verify();
