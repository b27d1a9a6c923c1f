-- suspend() with any_of waits for the first of several signals.
\i sql/include/setup.sql
\i sql/include/groups.sql
\i sql/include/dependencies.sql
CREATE FUNCTION any_of(job text, wait text, names text[], timeout interval DEFAULT NULL) RETURNS text LANGUAGE sql AS $$
	SELECT concat_ws(' ', s.status, s.payload)
	FROM (SELECT * FROM hand WHERE job = $1 ORDER BY n DESC LIMIT 1) h,
		jobq.suspend(h.job_id, h.token, $2, $4, any_of => $3) s$$;
CREATE FUNCTION signals(job text) RETURNS text LANGUAGE sql AS
	$$SELECT string_agg(name || ' ' || status, ', ' ORDER BY name, status) FROM jobq.signals WHERE job_id = id($1)$$;
SELECT jobq.create_queue('q', lease => '30 days', backoff => 'fixed', backoff_base => '0');

-- Either signal wakes the job. The first to arrive is the wait's result, including on replay.
SELECT jobq.enqueue('q', '"order"') > 0 AS enqueued;
SELECT take('q');
SELECT any_of('order', 'payment', '{withdrawn,paid,paid}', '1 h'), signals('order');
SET timezone = UTC;
SELECT explained('order');
SELECT jobq.signal(id('order'), 'other'), states();
SELECT jobq.signal(id('order'), 'paid', '30'), states(), signals('order');
SELECT take('q');
SELECT any_of('order', 'payment', '{withdrawn,paid}');

-- The other signal is still accepted, even after the wait's deadline, but does not wake the job.
SELECT s.status FROM hand h, jobq.suspend(h.job_id, h.token, 'packed') s WHERE h.n = 2;
SELECT jobq.test_clock('2 h') IS NOT NULL AS moved;
BEGIN;
SELECT jobq.signal(id('order'), 'withdrawn'), states();
ROLLBACK;
SELECT jobq.signal(id('order'), 'packed');
SELECT take('q');
SELECT any_of('order', 'payment', '{withdrawn,paid}'), any_of('order', 'shipping', '{shipped,withdrawn}');
SELECT jobq.signal(id('order'), 'withdrawn', '"too slow"'), jobq.signal(id('order'), 'shipped');
SELECT take('q');
SELECT any_of('order', 'payment', '{withdrawn,paid}'), any_of('order', 'shipping', '{shipped,withdrawn}');

-- Wait results survive a redrive. With keep_steps => false, only unread signals survive.
SELECT failed('order', retry => false), jobq.redrive('q');
SELECT take('q');
SELECT any_of('order', 'shipping', '{shipped,withdrawn}');
SELECT failed('order', retry => false), jobq.redrive('q', keep_steps => false);
SELECT take('q');
SELECT any_of('order', 'shipping', '{shipped,withdrawn}'), any_of('order', 'again', '{shipped,withdrawn}');
SELECT jobq.cancel(id('order'));
SELECT count(*) FROM jobq_internal.step;

-- If several signals arrive before the wait begins, the earliest wins.
SELECT jobq.enqueue('q', '"early"') > 0 AS enqueued;
SELECT jobq.signal(id('early'), 'b', '1');
SELECT jobq.signal(id('early'), 'c', '2'), jobq.signal(id('early'), 'a', '3');
SELECT take('q');
-- The warning about unread signals has the job ID, which varies.
\set VERBOSITY sqlstate
SELECT any_of('early', 'a', '{a,b,c,d}'), signals('early'), done('early');
\set VERBOSITY default

-- Signals sent after the deadline do not satisfy the wait, even if no worker has seen the timeout
-- yet.
SELECT jobq.enqueue('q', '"late"') > 0 AS enqueued;
SELECT jobq.signal(id('late'), 'first');
SELECT take('q');
SELECT any_of('late', 'one', '{first,no}'), any_of('late', 'two', '{yes,no}', '1 h');
SELECT run_now(ids('late'));
SELECT take('q');
SELECT any_of('late', 'one', '{first,no}'); -- replay leaves "no" for the later wait
SELECT jobq.test_clock('4 h') IS NOT NULL AS moved;
SELECT jobq.signal(id('late'), 'no'), signals('late');
SELECT any_of('late', 'two', '{yes,no}', '1 h'), jobq.signal(id('late'), 'yes'), signals('late');
-- Late signals are delivered to later waits, without changing the results of earlier waits.
SELECT any_of('late', 'two', '{yes,no}'), any_of('late', 'three', '{yes,no}'), any_of('late', 'yes', NULL);

-- Each signal satisfies one wait, in arrival order. A signal's unique key is scoped to its name,
-- and still deduplicates after the signal has been read.
SELECT jobq.signal(id('late'), 'vote', to_jsonb(who), who) FROM unnest('{ann,bob,ann}'::text[]) who;
SELECT any_of('late', 'round ' || n, '{vote,close}', '1 h') FROM generate_series(1, 3) n;
SELECT jobq.signal(id('late'), 'vote', '"ann"', 'ann'), jobq.signal(id('late'), 'vote', '"cy"'),
	jobq.signal(id('late'), 'close', NULL, 'ann');
-- A signal that arrived in time is delivered even if the job resumes after the deadline.
SELECT jobq.test_clock('6 h') IS NOT NULL AS moved;
SELECT name, status, payload, unique_key, wait FROM jobq.signals WHERE name IN ('vote', 'close') ORDER BY at;
SELECT kind, name, state FROM jobq._timeline(id('late')) WHERE name ~ 'round|vote|close';
SELECT take('q');
SELECT any_of('late', 'round ' || n, '{vote,close}') FROM generate_series(1, 4) n;

-- Invalid any_of arrays are rejected, and the job keeps its lease.
SELECT outcome(format($$SELECT any_of('late', 'bad', %s)$$, names))
	FROM (VALUES ($$'{}'$$), ($$'{a,NULL}'$$), ($$'{""}'$$), ('ARRAY(SELECT generate_series(1, 17)::text)')) v (names);
SELECT done('late');

-- A suspended job holds up the rest of its FIFO group.
SELECT count(*) FROM jobq.enqueue_many('q', '["first", "second"]', group_keys => '{g,g}');
SELECT take('q');
SELECT any_of('first', 'decision', '{yes,no}');
SELECT take('q');
SELECT * FROM jobq.verify();
SELECT jobq.signal(id('first'), 'no');
SELECT take('q', wait => '30 s');
SELECT any_of('first', 'decision', '{yes,no}');
SELECT * FROM jobq.verify();

-- A loop that resumes from its checkpoint skips the wait that woke it, which still gets the signal.
SELECT jobq.create_queue('loop');
SELECT jobq.enqueue('loop') AS job \gset
SELECT token FROM jobq.dequeue('loop') \gset
SELECT jobq.step(:job, :token, 'cursor', '1', 'replace');
SELECT status FROM jobq.suspend(:job, :token, 'approved 1', any_of => '{approved}');
SELECT jobq.signal(:job, 'approved', '"ada"');
SELECT token FROM jobq.dequeue('loop') \gset
SELECT jobq.step(:job, :token, 'cursor', '2', 'replace');
SELECT status, payload FROM jobq.signals WHERE job_id = :job;
SELECT status FROM jobq.suspend(:job, :token, 'approved 2', any_of => '{approved}');
SELECT * FROM jobq.verify();
