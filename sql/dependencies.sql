-- Job dependencies: the "after" argument.
\i sql/include/setup.sql
\i sql/include/groups.sql
\i sql/include/dependencies.sql

SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');

-- Chained jobs run one after another.
SELECT jobq.enqueue('work', '"a"') > 0 AS job;
SELECT jobq.enqueue('work', '"b"', after => ids('a')) > 0 AS job;
SELECT jobq.enqueue('work', '"c"', after => ids('b')) > 0 AS job;
SELECT states(), waits();
SELECT * FROM pending;
SELECT state, attempt, run_at, started_at, finished_at, last_error, failures FROM jobq.job(id('b'));
SELECT queue, payload, state, run_at FROM jobq.jobs ORDER BY job_id;
SELECT queue FROM jobq.dependencies ORDER BY job_id;
SELECT explained('b');
SELECT take('work', 10), done('a');
SELECT states(), waits();
SELECT explained('c');
SELECT take('work', 10), done('b');
SELECT take('work', 10), done('c');
SELECT states(), waits(), take('work');
SELECT * FROM pending;
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');

-- Fan-out and fan-in: the join job runs after its last dependency completes, in whatever order.
SELECT jobq.enqueue('work', '"split"') > 0 AS job;
SELECT ord, job_id > 0 AS job, status FROM jobq.enqueue_many('work', '["p1", "p2", "p3"]', after => ids('split'));
SELECT jobq.enqueue('work', '"join"', after => ids('p1', 'p2', 'p3', 'split')) > 0 AS job;
SELECT states(), waits();
SELECT take('work', 10), done('split');
SELECT states(), waits();
SELECT take('work', 10), done('p2');
SELECT done('p3');
SELECT states(), waits();
SELECT done('p1'), done('p1');
SELECT take('work', 10), done('join');
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');
-- Fan-out and fan-in work with 1,000 jobs.
SELECT jobq.enqueue('work', '"one"') > 0 AS job;
SELECT count(*) FROM jobq.enqueue_many('work',
	(SELECT jsonb_agg(n) FROM generate_series(1, 1000) n), after => ids('one'));
SELECT jobq.enqueue('work', '"last"', after => (SELECT array_agg(job_id) FROM jobq.jobs)) > 0 AS job;
SELECT pending, ready FROM pending;
SELECT take('work', 10), done('one');
-- Including the job "last", there are too many dependents to resolve in one commit. Wait for the
-- scheduler to resolve the rest.
CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.unresolved)');
SELECT pending, ready FROM pending;
SELECT count(*)
	FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens
			FROM jobq.dequeue('work', 999)) d,
		jobq.complete_many(d.ids, d.tokens) c
	WHERE c.status = 'ok';
SELECT pending, ready FROM pending;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('work', 10);
SELECT take('work', 10), done('last');
SELECT count(*) FROM jobq_internal.dependency;
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');

-- ack(), complete_many() and complete_and_dequeue() all release dependents, and repeating a
-- completion is harmless.
SELECT count(*) FROM jobq.enqueue_many('work', '["w1", "w2", "w3", "w4"]', priority => 5);
SELECT jobq.enqueue('work', to_jsonb('after ' || w), after => ids(w)) > 0 AS job FROM unnest('{w1,w2,w3,w4}'::text[]) w;
SELECT take('work', 4);
SELECT jobq.ack(job_id, token), jobq.ack(job_id, token) FROM hand WHERE job = 'w1';
SELECT c.status
	FROM hand h, jobq.complete_many(ARRAY[h.job_id, h.job_id], ARRAY[h.token, h.token]) c
	WHERE h.job = 'w2';
SELECT payload FROM hand h, jobq.complete_and_dequeue(h.job_id, h.token, 'work') WHERE h.job = 'w3';
SELECT states();
-- A job that completes despite a cancellation request releases its dependents.
SELECT jobq.cancel(id('w4'));
SET client_min_messages = warning; -- the NOTICE includes a job ID
SELECT done('w4');
RESET client_min_messages;
SELECT states(), waits();
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');

-- Duplicates in "after" are ignored, and an empty or NULL array means no dependencies.
SELECT jobq.enqueue('work', '"a"') > 0 AS job;
SELECT jobq.enqueue('work', '"b"', after => ids('a') || ids('a')) > 0 AS job;
SELECT jobq.enqueue('work', '"c"', after => '{}') > 0,
	jobq.enqueue('work', '"d"', after => NULL) > 0,
	jobq.enqueue('work', '"e"', after => array_remove('{NULL}'::bigint[], NULL)) > 0;
SELECT jobq.enqueue('work', '"f"', after_dead => 'cancel') > 0 AS job;
SELECT states(), waits();
SELECT take('work', 10), done('a');
SELECT take('work'), done('b');
-- A job does not wait for dependencies that have already completed.
SELECT jobq.enqueue('work', '"g"', after => ids('a', 'b')) > 0 AS job;
SELECT jobq.enqueue('work', '"h"', after => ids('a', 'c', 'b')) > 0 AS job;
SELECT states(), waits();
SELECT done('c'), take('work', 10), done_all('g', 'd', 'e', 'f');
-- A rolled-back job's outcome is unknown, so depending on it requires after_dead => 'run'.
BEGIN;
SELECT jobq.enqueue('work', '"undone"') AS undone \gset
ROLLBACK;
SELECT jobq.enqueue('work', '"i"', after => ARRAY[:undone], after_dead => 'run') > 0 AS job;
SELECT states();
SELECT take('work', 10), done_all('h', 'i');
-- Check argument validation.
SELECT args, outcome('SELECT jobq.enqueue(''work'', ' || args || ') > 0')
	FROM unnest(ARRAY[$$after => '{9223372036854775807}'$$, $$after => '{0}'$$, $$after => '{-1}'$$,
		$$after => ids('a') || 9223372036854775807$$, $$after => ids('a') || 1000000000000$$,
		$$after => ARRAY[[1], [2]]$$,
		$$after => array_fill(id('a'), ARRAY[1000000])$$,
		$$after => array_fill(id('a'), ARRAY[1000001])$$,
		$$after => ids('a'), after_dead => 'perhaps'$$, $$after => ids('a'), after_dead => ''$$,
		$$after => ids('a'), after_dead => NULL$$, $$after_dead => 'perhaps'$$,
		$$after => ids('a'), unique_key => 'u', on_conflict => 'replace'$$,
		$$after => ids('a'), on_conflict => 'replace'$$,
		$$after => ids('a'), delay => '1 s', run_at => now()$$,
		$$after => ids('a'), run_at => 'infinity'$$]) args;
SELECT args, outcome('SELECT count(*) FROM jobq.enqueue_many(''work'', ''[1]'', ' || args || ')')
	FROM unnest(ARRAY[$$after => '{9223372036854775807}'$$,
		$$after => ids('a'), after_dead => 'perhaps'$$,
		$$after => ids('a'), unique_keys => '{u}', on_conflict => 'replace'$$]) args;
SELECT outcome($$SELECT count(*) FROM jobq.enqueue_many('work', '[]', after => '{9223372036854775807}')$$);
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');
SELECT * FROM jobq.verify();

-- A dependent still honors delay and run_at. The delay is measured from the enqueue.
SELECT jobq.enqueue('work', '"a"') > 0 AS job;
SELECT jobq.enqueue('work', '"past"', after => ids('a'), delay => '1 ms') > 0 AS job;
SELECT jobq.enqueue('work', '"later"', after => ids('a'), delay => '1 h') > 0 AS job;
SELECT jobq.enqueue('work', '"at"', after => ids('a'), run_at => '2100-01-01 00:00:00+00') > 0 AS job;
SELECT jobq.enqueue('work', '"moved"', after => ids('a'), delay => '1 h') > 0 AS job;
SELECT jobq.enqueue('work', '"moved back"', after => ids('a')) > 0 AS job;
SELECT jobq.enqueue('work', '"urgent"', after => ids('a'), priority => 7) > 0 AS job;
SELECT jobq.enqueue('work', '"urgent now"', after => ids('a'), delay => '1 h') > 0 AS job;
SELECT * FROM pending;
SELECT payload, state, run_at > now() AS waits, priority FROM jobq.jobs ORDER BY job_id;
SELECT jobq.alter_job(id('moved'), run_at => now() - interval '1 s'),
	jobq.alter_job(id('moved back'), run_at => now() + interval '1 h'),
	jobq.alter_job(id('urgent now'), priority => 5);
SELECT payload, state, run_at > now() AS waits, priority FROM jobq.jobs ORDER BY job_id;
SELECT outcome(format('SELECT jobq.alter_job(%s, run_at => %L)', id('moved'), t))
	FROM unnest(ARRAY['infinity', '-infinity']) t;
SELECT outcome(format('SELECT jobq.alter_job(%s)', id('moved')));
SELECT take('work', 10), done('a');
SELECT payload, state, run_at > now() AS waits, priority FROM jobq.jobs ORDER BY job_id;
SELECT run_at - enqueued_at BETWEEN '1 h' AND '1 h 10 s' AS from_the_enqueue FROM jobq.jobs WHERE payload = '"later"';
SELECT * FROM pending;
SELECT take('work', 10);
SELECT run_now(ids('later', 'at', 'moved back', 'urgent now'));
SELECT take('work', 10);
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');
-- Dependents run in priority order, and then in the order in which they became ready.
SELECT count(*) FROM jobq.enqueue_many('work', '["x", "y"]', priority => 1);
SELECT jobq.enqueue('work', '"after x"', after => ids('x')) > 0 AS job;
SELECT jobq.enqueue('work', '"after y"', after => ids('y')) > 0 AS job;
SELECT jobq.enqueue('work', '"after y, urgent"', after => ids('y'), priority => 999) > 0 AS job;
SELECT take('work', 10), done('y');
SELECT done('x'), take('work', 10);
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');

-- Reschedule, start, cancel, delete or purge a dependent in the transaction that completes its last
-- dependency. The order of the two calls does not matter.
CREATE PROCEDURE beside(what text, statement text, before boolean) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.enqueue('work', '"a"');
	PERFORM jobq.enqueue('work', '"b"', after => ids('a'));
	PERFORM jobq.enqueue('work', '"c"', after => ids('b'), after_dead => 'run');
	COMMIT;
	PERFORM take('work');
	COMMIT;
	IF before THEN
		EXECUTE statement;
	END IF;
	PERFORM done('a');
	IF NOT before THEN
		EXECUTE statement;
	END IF;
	COMMIT;
	RAISE NOTICE '% %: %; %', what, CASE WHEN before THEN 'before' ELSE 'after' END, states(), waits();
	PERFORM jobq.drop_queue('work', force => true);
	PERFORM jobq.create_queue('work');
	COMMIT;
END
$$;
CALL beside('moved', $$SELECT jobq.alter_job(id('b'), run_at => now() + interval '1 h', priority => 3)$$, false);
CALL beside('moved', $$SELECT jobq.alter_job(id('b'), run_at => now() + interval '1 h', priority => 3)$$, true);
CALL beside('started', $$SELECT run_now(ids('b'))$$, false);
CALL beside('started', $$SELECT run_now(ids('b'))$$, true);
CALL beside('cancelled', $$SELECT jobq.cancel(id('b'))$$, false);
CALL beside('cancelled', $$SELECT jobq.cancel(id('b'))$$, true);
CALL beside('deleted', $$SELECT delete_jobs(ids('b'))$$, false);
CALL beside('deleted', $$SELECT delete_jobs(ids('b'))$$, true);
CALL beside('purged', $$SELECT jobq.purge_queue('work', '{pending}')$$, false);
CALL beside('purged', $$SELECT jobq.purge_queue('work', '{pending}')$$, true);
SELECT * FROM jobq.verify();
-- Dependencies work under REPEATABLE READ and SERIALIZABLE.
SELECT jobq.enqueue('work', '"a"') > 0 AS job;
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT jobq.enqueue('work', '"b"', after => ids('a')) > 0 AS job;
COMMIT;
SELECT take('work');
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT done('a');
SELECT jobq.enqueue('work', '"c"', after => ids('b')) > 0 AS job;
COMMIT;
SELECT states(), waits();
-- A transaction that affects dependencies cannot be prepared.
SELECT take('work');
BEGIN;
SELECT jobq.enqueue('work', '"d"', after => ids('b')) > 0 AS job;
PREPARE TRANSACTION 'regress_jobq_dependency';
BEGIN;
SELECT done('b');
PREPARE TRANSACTION 'regress_jobq_dependency';
BEGIN;
SELECT jobq.cancel(id('c'));
PREPARE TRANSACTION 'regress_jobq_dependency';
BEGIN;
SELECT run_now(ids('c'));
PREPARE TRANSACTION 'regress_jobq_dependency';
BEGIN;
SELECT jobq.alter_job(id('c'), priority => 4);
PREPARE TRANSACTION 'regress_jobq_dependency';
BEGIN;
SELECT delete_jobs(ids('c'));
PREPARE TRANSACTION 'regress_jobq_dependency';
SELECT states(), waits(), done('b');
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');

-- wait() returns once a dependent is ready, and wait_job() follows it from pending to completed.
SELECT jobq.enqueue('work', '"a"') > 0 AS job;
SELECT jobq.enqueue('work', '"b"', after => ids('a')) AS b \gset
CALL jobq.wait_job(:b, '10 ms');
SELECT take('work'), done('a');
CALL jobq.wait('{work}', '30 s', NULL);
SELECT take('work'), done('b');
CALL jobq.wait_job(:b, '30 s');

-- Once ready, a dependent is subject to its queue's pause, limits and aging like any other job.
SELECT jobq.enqueue('work', '"a"') > 0 AS job;
SELECT jobq.create_queue('paused'), jobq.create_queue('one', concurrency => 1),
	jobq.create_queue('aged', aging => true),
	jobq.create_queue('slow', rate_limit => 1, rate_interval => '1 h', rate_burst => 1);
SELECT jobq.enqueue(q, to_jsonb(q || n), after => ids('a')) > 0 AS job
	FROM unnest('{paused,one,aged,slow}'::text[]) q, generate_series(1, 2) n;
SELECT jobq.pause_queue('paused');
SELECT take('work', 10), done('a');
SELECT queue, pending, ready FROM pending;
SELECT take('paused', 10), take('one', 10), take('aged', 10), take('slow', 10);
SELECT jobq.resume_queue('paused'), done('one1');
SELECT take('paused', 10), take('one', 10);
SELECT jobq.drop_queue(q, force => true) FROM unnest('{paused,one,aged,slow}'::text[]) q;

-- metrics() counts pending jobs.
SELECT jobq.enqueue('work', '"m"') > 0, jobq.enqueue('work', '"n"', after => ids('m')) > 0;
SELECT line FROM regexp_split_to_table(jobq.metrics(), '\n') line WHERE line ~ 'pending' AND line !~ '^#';
SELECT jobq.drop_queue('work', force => true), jobq.create_queue('work', backoff => 'fixed', backoff_base => '0 s');

-- Depending on a job requires some privilege on that job's queue.
CREATE ROLE regress_jobq_waits;
SELECT jobq.create_queue('its'), jobq.create_queue('seen'), jobq.create_queue('secret');
SELECT jobq.grant_queue('its', 'regress_jobq_waits', '{enqueue,consume}'),
	jobq.grant_queue('seen', 'regress_jobq_waits', '{consume}');
SELECT jobq.enqueue('seen', '"seen"') AS seen, jobq.enqueue('secret', '"secret"') AS secret \gset
SET ROLE regress_jobq_waits;
SELECT jobq.enqueue('its', '"allowed"', after => ARRAY[:seen]) > 0 AS job;
\set VERBOSITY sqlstate
SELECT jobq.enqueue('its', '"refused"', after => ARRAY[:seen, :secret]);
SELECT jobq.enqueue('secret', '"refused"', after => ARRAY[:seen]);
SELECT count(*) FROM jobq_internal.dependency;
\set VERBOSITY default
SELECT queue, state FROM jobq.dependencies;
RESET ROLE;
-- A role sees a dependency only if it has access to the dependent's queue.
SELECT jobq.enqueue('its', '"for secret"', after => ARRAY[:secret]) > 0,
	jobq.enqueue('secret', '"for seen"', after => ARRAY[:seen], after_dead => 'cancel') > 0;
SET ROLE regress_jobq_waits;
SELECT queue, state FROM jobq.dependencies;
SELECT token FROM jobq.dequeue('seen') \gset
SELECT jobq.fail(:seen, :token, retry => false);
RESET ROLE;
-- Finishing a job resolves its dependents even in queues that the worker has no privileges on.
SELECT states(), waits();
-- The privilege check also applies to finished jobs, so their outcomes do not leak.
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('secret');
SET ROLE regress_jobq_waits;
\set VERBOSITY sqlstate
SELECT jobq.enqueue('its', after => ARRAY[:secret]) > 0;
\set VERBOSITY default
RESET ROLE;
SELECT jobq.drop_queue(q, force => true) FROM unnest('{its,seen,secret}'::text[]) q;
DROP OWNED BY regress_jobq_waits;
DROP ROLE regress_jobq_waits;

SELECT * FROM jobq_internal.dependency;
SELECT * FROM left_over;
SELECT * FROM jobq.verify();
