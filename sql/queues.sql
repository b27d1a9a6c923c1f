-- Queues: create_queue, alter_queue, rename_queue, pause_queue, resume_queue, purge_queue, drop_queue.
\i sql/include/setup.sql

CREATE VIEW settings AS
	SELECT q.name, as_postgres(q.owner) AS owner, q.paused, q.max_attempts, q.lease, q.timeout,
		q.backoff, q.backoff_base, q.backoff_cap, q.keep_completed, q.keep_dead,
		d.name AS dead_letter_queue, q.max_payload_bytes, q.notify
	FROM jobq_internal.queue q LEFT JOIN jobq_internal.queue d ON d.id = q.dead_letter_queue;

-- create_queue() returns false for an existing queue, and on_conflict => 'keep' leaves it
-- unchanged.
SELECT jobq.create_queue('mail');
SELECT jobq.create_queue('mail', max_attempts => 9, on_conflict => 'keep');
\x on
SELECT * FROM settings WHERE name = 'mail';
\x off

-- On an existing queue, create_queue() applies the given settings, unless on_conflict is 'keep' or
-- 'error'.
SELECT jobq.create_queue('again',
	max_attempts => 9, lease => '1 min', dead_letter_queue => 'mail', on_conflict => 'error');
SELECT jobq.enqueue('again') AS job \gset
SELECT jobq.pause_queue('again');
SELECT jobq.create_queue('again', max_attempts => 2, on_conflict => 'keep'),
	jobq.create_queue('again', max_attempts => NULL, on_conflict => NULL);
SELECT outcome($$SELECT jobq.create_queue('again', on_conflict => 'error')$$);
SELECT outcome($$SELECT jobq.create_queue('again', on_conflict => 'replace')$$);
SELECT max_attempts, lease, timeout, dead_letter_queue, paused FROM settings WHERE name = 'again';
SELECT jobq.create_queue('again', timeout => '5 min');
SELECT max_attempts, lease, timeout, dead_letter_queue, paused FROM settings WHERE name = 'again';
SELECT state FROM jobq.job(:job);
SELECT outcome($$SELECT jobq.create_queue('again', dead_letter_queue => 'again')$$);
SELECT outcome($$SELECT jobq.create_queue('again', max_attempts => 0)$$);
-- A call that changes nothing neither locks nor writes.
BEGIN;
SELECT jobq.create_queue('again', timeout => '300 s', dead_letter_queue => 'mail');
SELECT pg_current_xact_id_if_assigned() AS xid, count(*) AS locks
	FROM pg_locks WHERE pid = pg_backend_pid() AND classid = 'jobq_internal.queue'::regclass;
COMMIT;
SELECT outcome($$SELECT jobq.create_queue('mail', dead_letter_queue => 'again')$$);
SELECT max_attempts, lease, timeout, dead_letter_queue FROM settings WHERE name IN ('again', 'mail') ORDER BY name;
SELECT jobq.drop_queue('again', force => true);

-- create_queue()'s defaults match the table's column defaults.
INSERT INTO jobq_internal.queue (name, owner) VALUES ('by hand', 'nobody');
SELECT count(DISTINCT to_jsonb(q) - '{id,name,owner,created}'::text[]) AS kinds FROM jobq_internal.queue q;
SELECT jobq.drop_queue('by hand');

-- Creating the first queue recorded this database as the origin, which is how copies are detected.
SELECT count(*), bool_and(o.id = i.id) FROM jobq_internal.origin o, jobq_internal.identity i;

-- Queue names are case-sensitive, 1 to 128 bytes long, and cannot contain control characters.
SELECT label, outcome(format('SELECT jobq.create_queue(%L)', name))
	FROM (VALUES ('null', NULL), ('empty', ''), ('128 bytes', repeat('x', 128)),
		('129 bytes', repeat('x', 129)), ('129 bytes in 65 characters', repeat('ä', 64) || 'x'),
		('a megabyte', repeat('x', 1000000)), ('newline', E'a\nb'), ('delete', E'a\x7f'),
		('quotes', $$a'b"c$$), ('punctuation', 'a:b,c\d%e{}'), ('space', ' '),
		('umlaut', 'Aufträge'), ('case', 'Mail')) AS n (label, name);
SELECT name FROM jobq_internal.queue WHERE length(name) < 100 ORDER BY name;
SELECT jobq.enqueue($$a'b"c$$) > 0 AS job;
SELECT outcome($$SELECT jobq.pause_queue('MAIL')$$);
SELECT outcome($$SELECT jobq.pause_queue(repeat('x', 1000))$$);
SELECT outcome('SELECT jobq.pause_queue(NULL)');

-- Invalid settings are rejected.
SELECT args, outcome('SELECT jobq.create_queue(''bad'', ' || args || ')')
	FROM unnest(ARRAY[
		'max_attempts => 0', 'max_attempts => 1000001',
		$$lease => '0'$$, $$lease => '0.9 ms'$$, $$lease => '31 days'$$, $$lease => '-1 s'$$,
		$$timeout => '0'$$, $$timeout => '-1 s'$$, $$timeout => '200 years'$$,
		$$backoff => 'random'$$, $$backoff => ''$$,
		$$backoff_base => '-1 s'$$, $$backoff_cap => '-1 s'$$,
		$$keep_completed => '-1 s'$$, $$keep_dead => '-1 s'$$, $$keep_dead => '200 years'$$,
		'max_payload_bytes => 0', 'max_payload_bytes => 268435456',
		$$on_retry => 'wait'$$, $$on_dead => ''$$, 'group_rate_limit => 0', $$group_rate_interval => '0'$$,
		$$group_lease => '-1 s'$$, 'isolate_above => 0',
		$$dead_letter_queue => 'no such'$$, $$dead_letter_queue => 'bad'$$, $$dead_letter_queue => ''$$]) AS args;

SELECT args, outcome('SELECT jobq.create_queue(''bad'', ' || args || ')')
	FROM unnest(ARRAY['concurrency => 0', 'rate_limit => 0', 'rate_limit => -1',
		$$rate_limit => 5, rate_interval => '0'$$, 'rate_burst => 5',
		'rate_limit => 5, rate_burst => 0', $$limit_name => 'api'$$,
		$$concurrency => 1, limit_name => ''$$]) AS args;
SELECT jobq.create_queue('plain',
	rate_interval => '1000 ms', on_retry => 'hold', on_dead => 'block', concurrency => NULL);
SELECT count(*) FROM jobq_internal.queue WHERE name = 'bad';

-- The minimum and maximum values are accepted.
SELECT jobq.create_queue('widest', max_attempts => 1000000, lease => '30 days', timeout => '1 ms',
	backoff => 'fixed', backoff_base => '0', backoff_cap => '0', keep_completed => '100 years',
	keep_dead => '100 years', max_payload_bytes => 268435455, notify => true);
SELECT jobq.create_queue('narrowest', max_attempts => 1, lease => '1 ms', backoff => 'linear',
	backoff_base => '100 years', keep_completed => '0', keep_dead => '0', max_payload_bytes => 1);

-- create_queue() can also reset settings, and writes nothing if they already have their defaults.
SELECT jobq.create_queue('declared', concurrency => 2, max_attempts => 3, reset => '{rate_limit}');
SELECT jobq.create_queue('declared', on_conflict => 'keep', reset => '{max_attempts}');
SELECT jobq.create_queue('declared', reset => '{concurrency}');
SELECT concurrency, max_attempts FROM jobq.queues WHERE queue = 'declared';
SELECT jobq.create_queue('declared', reset => '{concurrency,lease,backoff}'), pg_current_xact_id_if_assigned();
SELECT outcome(format('SELECT jobq.create_queue(%L, %s)', queue, args))
	FROM unnest('{declared,undeclared}'::text[]) queue,
		unnest(ARRAY[$$reset => '{paused}'$$, $$max_attempts => 3, reset => '{max_attempts}'$$]) args;
SELECT jobq.create_queue('declared', rate_limit => 5, rate_burst => 3, alert_dead => 1, alert_dead_interval => '1 h');
SELECT jobq.create_queue('declared', reset => '{rate_limit,alert_dead}');
SELECT num_nulls(rate_limit, rate_burst, alert_dead, alert_dead_interval) FROM jobq.queues WHERE queue = 'declared';
SELECT jobq.drop_queue('declared');

-- In alter_queue(), NULL leaves a setting unchanged and "reset" restores its default.
SELECT jobq.alter_queue('mail', max_attempts => 5, timeout => '10 s', notify => true,
	keep_dead => '1 day', backoff_cap => '1 h', dead_letter_queue => 'plain');
SELECT max_attempts, timeout, notify, keep_dead, backoff_cap, dead_letter_queue, lease
	FROM settings WHERE name = 'mail';
SELECT jobq.alter_queue('mail', lease => '1 min', reset => '{timeout,notify,dead_letter_queue}');
SELECT max_attempts, timeout, notify, keep_dead, backoff_cap, dead_letter_queue, lease
	FROM settings WHERE name = 'mail';
SELECT args, outcome('SELECT jobq.alter_queue(' || args || ')')
	FROM unnest(ARRAY[$$'mail', max_attempts => 0$$, $$'mail', lease => '0'$$,
		$$'mail', backoff => 'never'$$, $$'mail', concurrency => 0$$,
		$$'mail', lease => '1 s', reset => '{lease}'$$,
		$$'mail', dead_letter_queue => 'plain', reset => '{dead_letter_queue}'$$,
		$$'mail', reset => '{paused}'$$, $$'mail', reset => '{lease,NULL}'$$, $$'no such'$$,
		'NULL']) AS args;
-- Resetting every setting makes the queue match a new one.
SELECT jobq.alter_queue(
	'mail',
	reset => ARRAY(SELECT attname FROM pg_attribute
		WHERE attrelid = 'jobq_internal.queue'::regclass AND attnum > 4
			AND attname NOT IN ('created', 'commands')));
SELECT count(DISTINCT to_jsonb(q) - '{id,name,owner,created}'::text[]) AS kinds
	FROM jobq_internal.queue q WHERE name IN ('mail', 'Mail');
SELECT jobq.alter_queue('mail', reset => NULL);

-- Dead-letter queues cannot form a cycle.
SELECT jobq.create_queue('d1'), jobq.create_queue('d2', dead_letter_queue => 'd1'),
	jobq.create_queue('d3', dead_letter_queue => 'd2');
SELECT outcome($$SELECT jobq.alter_queue('d1', dead_letter_queue => 'd1')$$);
SELECT outcome($$SELECT jobq.alter_queue('d1', dead_letter_queue => 'd2')$$);
SELECT outcome($$SELECT jobq.alter_queue('d1', dead_letter_queue => 'd3')$$);
SELECT outcome($$SELECT jobq.alter_queue('d3', dead_letter_queue => 'd1')$$);
SELECT outcome($$SELECT jobq.alter_queue('d1', dead_letter_queue => 'no such')$$);

-- A dead-letter queue that is in use cannot be dropped, even with force.
SELECT outcome($$SELECT jobq.drop_queue('d1', force => true)$$);
SELECT jobq.alter_queue('d3', reset => '{dead_letter_queue}');
SELECT jobq.alter_queue('d2', reset => '{dead_letter_queue}');
SELECT jobq.drop_queue('d1'), jobq.drop_queue('d2'), jobq.drop_queue('d3');

-- A renamed queue keeps its jobs.
SELECT jobq.enqueue('mail', '{"n": 1}') AS job \gset
SELECT jobq.rename_queue('mail', 'post');
SELECT queue FROM jobq.jobs WHERE job_id = :job;
SELECT outcome($$SELECT jobq.enqueue('mail')$$);
SELECT jobq.enqueue('post') > 0 AS job;
SELECT args, outcome('SELECT jobq.rename_queue(' || args || ')')
	FROM unnest(ARRAY[$$'mail', 'other'$$, $$'post', 'plain'$$, $$'post', 'post'$$, $$'post', ''$$,
		$$'post', NULL$$, $$NULL, 'x'$$, $$'post', repeat('x', 129)$$]) AS args;

-- pause_queue() and resume_queue() are idempotent.
SELECT jobq.pause_queue('post'), jobq.pause_queue('post');
SELECT count(*) FROM jobq.dequeue('post');
SELECT queue, paused, ready FROM jobq.queues WHERE queue = 'post';
SELECT jobq.resume_queue('post'), jobq.resume_queue('post');
SELECT count(*) FROM jobq.dequeue('post');
-- alter_queue() does not resume a paused queue.
SELECT jobq.pause_queue('post');
SELECT jobq.alter_queue('post', max_attempts => 4);
SELECT paused FROM jobq_internal.queue WHERE name = 'post';

-- purge_queue() deletes waiting jobs by default, and other states on request, but never active
-- jobs.
SELECT jobq.create_queue('bin');
SELECT count(*) FROM jobq.enqueue_many('bin', (SELECT jsonb_agg(n) FROM generate_series(1, 200) n));
SELECT count(*) FROM jobq.enqueue_many('bin', '[1, 2, 3]', delay => '1 h');
SELECT count(*) FROM jobq.enqueue_many('bin', '[1, 2, 3]', priority => 5);
SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM jobq.dequeue('bin');
SELECT jobq.fail(job_id, token, 'once', retry_in => '0') FROM jobq.dequeue('bin');
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('bin', 2);
SELECT job_id AS job, token FROM jobq.dequeue('bin') \gset
SELECT ready, delayed, active, dead, completed_total FROM jobq.queues WHERE queue = 'bin';
SELECT outcome($$SELECT jobq.purge_queue('bin', '{active}')$$);
SELECT outcome($$SELECT jobq.purge_queue('bin', '{everything}')$$);
SELECT outcome($$SELECT jobq.purge_queue('bin', '{ready,NULL}')$$);
SELECT outcome($$SELECT jobq.purge_queue('no such')$$);
SELECT outcome($$SELECT jobq.purge_queue(NULL)$$);
SELECT jobq.purge_queue('bin', NULL), jobq.purge_queue('bin', '{}');
-- Rolling back undoes purge_queue().
BEGIN;
SELECT jobq.purge_queue('bin');
ROLLBACK;
SELECT ready, delayed FROM jobq.queues WHERE queue = 'bin';
BEGIN;
SELECT jobq.purge_queue('bin', '{delayed}');
SELECT count(*) FROM jobq.jobs WHERE queue = 'bin' AND state = 'delayed';
COMMIT;
SELECT jobq.purge_queue('bin');
SELECT jobq.purge_queue('bin');
SELECT state, count(*) FROM jobq.jobs WHERE queue = 'bin' GROUP BY state ORDER BY state;
SELECT jobq.purge_queue('bin', '{dead}'), jobq.purge_queue('bin', '{completed}');
SELECT jobq.complete(:job, :token);
SELECT ready, delayed, active, dead FROM jobq.queues WHERE queue = 'bin';
SELECT count(*) FROM jobq_internal.failure;
SELECT * FROM jobq.verify();

-- drop_queue() fails while the queue has unfinished or dead jobs.
SELECT jobq.enqueue('bin') AS job \gset
SELECT outcome($$SELECT jobq.drop_queue('bin')$$);
SELECT job_id AS job, token FROM jobq.dequeue('bin') \gset
SELECT outcome($$SELECT jobq.drop_queue('bin')$$);
SELECT jobq.fail(:job, :token, retry_in => '1 h');
SELECT outcome($$SELECT jobq.drop_queue('bin')$$);
SELECT run_now(ARRAY[:job]);
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('bin');
SELECT jobq.enqueue('bin', delay => '1 h') > 0 AS job;
SELECT outcome($$SELECT jobq.drop_queue('bin')$$);
SELECT outcome($$SELECT jobq.drop_queue('no such')$$);
SELECT outcome('SELECT jobq.drop_queue(NULL)');
SELECT outcome($$SELECT jobq.drop_queue('bin', NULL)$$);
-- Completed jobs do not prevent dropping the queue.
SELECT jobq.purge_queue('bin'), jobq.purge_queue('bin', '{dead}');
SELECT jobq.enqueue('bin') > 0 AS job;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('bin');
SELECT count(*) FROM jobq.jobs WHERE queue = 'bin';
SELECT jobq.drop_queue('bin');
SELECT count(*) FROM jobq.jobs WHERE queue IS NULL OR queue = 'bin';

-- With force, all jobs are deleted, and their workers get a lost-lease error.
SELECT jobq.create_queue('bin');
SELECT count(*) FROM jobq.enqueue_many('bin', (SELECT jsonb_agg(n) FROM generate_series(1, 100) n));
SELECT count(*) FROM jobq.enqueue_many('bin', '[1, 2]', delay => '1 h');
SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM jobq.dequeue('bin');
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('bin');
SELECT job_id AS job, token FROM jobq.dequeue('bin', 3) ORDER BY job_id LIMIT 1 \gset
BEGIN;
SELECT jobq.drop_queue('bin', force => true);
SELECT outcome($$SELECT jobq.enqueue('bin')$$);
ROLLBACK;
SELECT ready, delayed, active, dead FROM jobq.queues WHERE queue = 'bin';
SELECT jobq.drop_queue('bin', force => true);
SELECT outcome(format('SELECT jobq.complete(%s, %s)', :job, :token));
SELECT outcome($$SELECT jobq.enqueue('bin')$$);
SELECT count(*) FROM jobq.jobs WHERE queue IS NULL OR queue = 'bin';
SELECT count(*) FROM jobq_internal.failure;
-- A recreated queue inherits no jobs or counters.
SELECT jobq.create_queue('bin');
SELECT ready, delayed, active, dead, enqueued_total FROM jobq.queues WHERE queue = 'bin';

-- The queue functions work at every isolation level, but not in a read-only transaction.
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT jobq.create_queue('strict'), jobq.create_queue('strict');
SELECT jobq.alter_queue('strict', max_attempts => 2), jobq.rename_queue('strict', 'stricter'),
	jobq.pause_queue('stricter');
SELECT jobq.enqueue('stricter', delay => '1 h') > 0 AS job;
SELECT jobq.purge_queue('stricter');
SELECT jobq.drop_queue('stricter');
COMMIT;
BEGIN READ ONLY;
SELECT outcome($$SELECT jobq.create_queue('x')$$);
SELECT outcome($$SELECT jobq.purge_queue('bin')$$);
ROLLBACK;

-- Creating or dropping a queue is rolled back with its transaction or savepoint.
BEGIN;
SELECT jobq.create_queue('gone');
SAVEPOINT s;
SELECT jobq.enqueue('gone') > 0 AS job;
SELECT jobq.create_queue('gone too');
ROLLBACK TO s;
SELECT outcome($$SELECT jobq.enqueue('gone too')$$);
ROLLBACK;
SELECT outcome($$SELECT jobq.enqueue('gone')$$);

BEGIN;
SAVEPOINT s;
SELECT jobq.drop_queue('bin', force => true);
ROLLBACK TO s;
SELECT jobq.enqueue('bin') > 0 AS job;
COMMIT;
SELECT count(*) FROM jobq.dequeue('bin');
-- Dropping a queue also deletes jobs that the same transaction enqueued.
BEGIN;
SELECT jobq.enqueue('bin') > 0 AS job;
SELECT jobq.drop_queue('bin', force => true), jobq.create_queue('bin');
SELECT jobq.enqueue('bin', '"kept"') > 0 AS job;
COMMIT;
SELECT payload FROM jobq.dequeue('bin');

-- A transaction that has dropped a queue cannot be prepared.
BEGIN;
SELECT jobq.create_queue('half'), jobq.drop_queue('half');
PREPARE TRANSACTION 'regress_jobq_half';

-- A role owns and can manage the queues that it creates, but needs the enqueue privilege on their
-- dead-letter queue.
CREATE ROLE regress_jobq_maker;
GRANT USAGE ON SCHEMA jobq TO regress_jobq_maker;
GRANT EXECUTE ON FUNCTION jobq.create_queue TO regress_jobq_maker;
SET ROLE regress_jobq_maker;
SELECT jobq.create_queue('made');
SELECT jobq.alter_queue('made', max_attempts => 7), jobq.enqueue('made') > 0 AS enqueued, jobq.purge_queue('made');
SELECT outcome($$SELECT jobq.alter_queue('made', dead_letter_queue => 'bin')$$),
	outcome($$SELECT jobq.create_queue('made2', dead_letter_queue => 'bin')$$);
SELECT outcome('SELECT count(*) FROM jobq_internal.queue');
SELECT outcome('SELECT jobq.adopt()');
RESET ROLE;
SELECT name, owner, max_attempts, dead_letter_queue FROM settings WHERE name = 'made';
SET ROLE regress_jobq_maker;
SELECT jobq.drop_queue('made');
RESET ROLE;
DROP OWNED BY regress_jobq_maker;
DROP ROLE regress_jobq_maker;

-- A malicious operator in the caller's search_path is never called.
CREATE SCHEMA evil;
CREATE FUNCTION evil.equal(text, text) RETURNS boolean LANGUAGE plpgsql AS $$BEGIN RAISE EXCEPTION 'stolen'; END$$;
CREATE OPERATOR evil.= (LEFTARG = text, RIGHTARG = text, FUNCTION = evil.equal);
SET search_path = evil, pg_catalog;
SELECT jobq.create_queue('safe'), jobq.alter_queue('safe', max_attempts => 2),
	jobq.pause_queue('safe'), jobq.purge_queue('safe');
SHOW search_path;
SELECT jobq.drop_queue('safe');
RESET search_path;

-- Repeatedly reloading a queue's settings does not leak memory.
SELECT jobq.create_queue('read again');
CREATE FUNCTION change_often(times int) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1 .. times LOOP
		PERFORM jobq.alter_queue('read again', max_attempts => 1 + i % 9);
		PERFORM count(*) FROM jobq.dequeue('read again');
	END LOOP;
	RETURN (SELECT total_bytes - free_bytes FROM pg_backend_memory_contexts WHERE name = 'CacheMemoryContext');
END$$;
SELECT change_often(20) > 0 AS used;
SELECT -change_often(20) + change_often(1000) < 50000 AS no_leak;
SELECT * FROM jobq.verify();
