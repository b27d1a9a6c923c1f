-- Child jobs: spawn(), await(), and cancellation that reaches children and members.
\i sql/include/setup.sql
\i sql/include/groups.sql
\i sql/include/dependencies.sql
CREATE VIEW held AS SELECT DISTINCT ON (job) * FROM hand ORDER BY job, n DESC;
CREATE FUNCTION spawned(job text, step text, jobs jsonb) RETURNS bigint[] LANGUAGE sql AS
	$$SELECT jobq.spawn(job_id, token, $2, $3) FROM held WHERE job = $1$$;
-- Spawn children in the "kids" queue, with their names as payloads, and return their IDs.
CREATE FUNCTION kids(job text, VARIADIC names text[]) RETURNS bigint[] LANGUAGE sql AS
	$$SELECT spawned($1, $2[1], jsonb_agg(jsonb_build_object('queue', 'kids', 'payload', n))) FROM unnest($2) n$$;
CREATE FUNCTION awaited(job text, ids bigint[]) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(concat_ws(' ', a.status, a.state, a.result, a.error), ', ')
	FROM held h, jobq.await(h.job_id, h.token, $2) a WHERE h.job = $1$$;
CREATE FUNCTION done(job text, result jsonb) RETURNS boolean LANGUAGE sql AS
	$$SELECT jobq.complete(job_id, token, $2) FROM held WHERE job = $1$$;
CREATE PROCEDURE start(job text, queue text DEFAULT 'q') LANGUAGE plpgsql AS
	$$BEGIN PERFORM jobq.enqueue(queue, to_jsonb(job)); COMMIT; ASSERT take(queue) = job; END$$;
CREATE FUNCTION live() RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(payload #>> '{}' || ' ' || state, ', ' ORDER BY job_id)
	FROM jobq.jobs WHERE finished_at IS NULL$$;
CREATE PROCEDURE settled() LANGUAGE plpgsql AS
	$$BEGIN CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.unresolved)'); END$$;
SELECT jobq.create_queue('q', lease => '30 days', backoff => 'fixed', backoff_base => '0', events => '{suspended}'),
	jobq.create_queue('kids', lease => '30 days', keep_completed => '0', keep_dead => '30 days');

-- spawn() creates the children and saves its step atomically. A replay just returns the same IDs.
CALL start('parent');
BEGIN;
SELECT cardinality(kids('parent', 'a', 'b'));
ROLLBACK;
SELECT kids('parent', 'a', 'b') AS ab \gset
SELECT kids('parent', 'a', 'other') = :'ab' AS same, result = to_jsonb(:'ab'::bigint[]) AS step, live() FROM jobq.steps;

-- A parent in await() is reported as suspended everywhere, and signals do not wake it.
SELECT s.status FROM held h, jobq.suspend(h.job_id, h.token, 'go') s;
SELECT run_now(ids('parent'));
SELECT take('q');
SELECT awaited('parent', :'ab');
SELECT jobq.signal(id('parent'), 'go'), jobq.alter_job(id('parent'), priority => 5),
	jobq.alter_job(id('parent'), max_attempts => 3);
SELECT v.state, v.run_at, v.attempt, (j.state, j.run_at) IS NOT DISTINCT FROM (v.state, v.run_at) AS job_agrees
	FROM jobq.jobs v, jobq.job(v.job_id) j WHERE v.queue = 'q';
SELECT s, (SELECT count(*) FROM jobq.list_jobs('q', s)) AS listed FROM unnest('{suspended,pending,delayed}'::text[]) s;
SELECT suspended, pending, next_due_at FROM jobq.queues WHERE queue = 'q';
SELECT event, delay FROM jobq.events();
SELECT id('parent') AS parent \gset
CALL jobq.wait_job(:parent, '0');
SELECT explained('parent');
SELECT outcome($$SELECT jobq.drop_queue('q')$$), jobq.purge_queue('q'), jobq.purge_queue('q', '{pending}');
SELECT * FROM jobq.verify();

-- run_now() removes the parent's dependencies, and the next await() recreates them.
SELECT run_now(ids('parent'));
SELECT take('q');
SELECT awaited('parent', :'ab');

-- The parent resumes once all children have finished, successfully or not. It receives its steps
-- and is still on its first attempt.
SELECT take('kids', 2);
SELECT done('b', '20');
SELECT live();
SELECT failed('a', retry => false);
WITH d AS MATERIALIZED (SELECT * FROM jobq.dequeue('q')),
		h AS (INSERT INTO hand (job, job_id, token) SELECT 'parent', job_id, token FROM d)
	SELECT attempt, steps ? 'a' AS has_step FROM d;
SELECT awaited('parent', :'ab'),
	awaited('parent', ARRAY[(:'ab'::bigint[])[2], (:'ab'::bigint[])[1]]) AS reversed,
	awaited('parent', '{}') AS none;
SELECT * FROM jobq.batch(:parent);

-- Child results are retained as long as the parent. If a child is redriven 9 days later, await()
-- waits for it again.
SELECT failed('parent', retry => false), jobq.alter_queue('q', keep_dead => '30 days');
SELECT jobq.test_clock('9 days') IS NOT NULL AS moved;
CALL becomes_true('SELECT min(check_at) > jobq.clock()
	FROM (SELECT check_at FROM jobq_internal.outcome
		UNION ALL SELECT check_at FROM jobq_internal.member) c');
SELECT jobq.redrive('q'), jobq.redrive('kids');
SELECT take('q');
SELECT awaited('parent', :'ab');
SELECT take('kids');
SELECT done('a', '10');
SELECT take('q');
-- The warning about unread signals has the job ID, which varies.
\set VERBOSITY sqlstate
SELECT awaited('parent', :'ab'), done('parent');
\set VERBOSITY default

-- A suspended parent does not count against the concurrency limit. Children default to their
-- parent's queue.
SELECT jobq.create_queue('one', concurrency => 1);
CALL start('narrow', 'one');
SELECT spawned('narrow', 's',
	'[{"payload": "inner", "name": "n", "priority": 7, "max_attempts": 2, "headers": {"h": 1},
	"group_key": "g", "expires_in": "1 day", "timeout": null}, {"delay": "1 h", "expires_in": "2 h"},
	{"payload": null, "delay": "1 h"}]') AS inner \gset
SELECT payload, state, name, priority, max_attempts, headers, group_key, expires_at IS NOT NULL AS expires
	FROM jobq.jobs WHERE job_id = ANY (:'inner') ORDER BY job_id;
SELECT awaited('narrow', :'inner');
SELECT take('one');
SELECT jobq.cancel((:'inner'::bigint[])[2]), delete_jobs((:'inner'::bigint[])[3:3]), done('inner');
SELECT take('one');
SELECT awaited('narrow', :'inner'), done('narrow');

-- await() also accepts jobs that are not children, and retains their results.
CALL start('gone', 'kids');
CALL start('stranger', 'kids');
CALL start('waiter');
SELECT id('gone') AS gone, id('stranger') AS stranger \gset
SELECT done('gone');
DELETE FROM jobq_internal.outcome WHERE job_id = :gone;
SELECT awaited('waiter', ARRAY[:stranger, :gone]);
SELECT done('stranger', '5');
SELECT take('q');
SELECT awaited('waiter', ARRAY[:stranger, :gone]);

-- Invalid spawn() and await() calls have no side effects.
SELECT outcome(format($$SELECT spawned('waiter', 'bad', %L)$$, jobs))
	FROM (VALUES ('{}'), ('[1]'), ('[{}, {"unique_key": "k", "on_conflict": "skip"}]'),
		('[{"unique_key": "k", "on_conflict": "replace"}]'),
		('[{"unique_key": "k"}, {"unique_key": "k", "on_conflict": "error"}]'), ('[{"batch": 1}]'),
		('[{"after": [1]}]'), ('[{"priorty": 1}]'), ('[{"name": []}]'), ('[{"priority": 99999}]'),
		('[{"delay": "soon"}]'), ('[{}, {"queue": "none"}]'), (NULL),
		((SELECT jsonb_agg('{}'::jsonb)::text FROM generate_series(0, 10000)))) v (jobs);
SELECT jobq.step(job_id, token, 'plain', '"text"') FROM held WHERE job = 'waiter';
SELECT jobq.enqueue('q', '"later"', after => ids('waiter')) > 0 AS enqueued;
SELECT outcome(s) FROM unnest(ARRAY[
	$$SELECT spawned('waiter', 'plain', '[{}]')$$, $$SELECT spawned('narrow', 'lost', '[{}]')$$,
	$$SELECT awaited('narrow', '{}')$$, $$SELECT awaited('waiter', '{NULL}')$$,
	$$SELECT awaited('waiter', NULL)$$, $$SELECT awaited('waiter', '{9000000000000}')$$,
	$$SELECT awaited('waiter', ids('waiter'))$$, $$SELECT awaited('waiter', ids('later'))$$]) s;
SELECT live();
SELECT jobq.cancel(id('later')), done('waiter');

-- Children with the same unique key are deduplicated. A key owned by any other job is an error.
CALL start('asker');
SELECT jobq.enqueue('kids', '"holder"', unique_key => 'taken') AS holder \gset
SELECT regexp_replace(outcome($$SELECT spawned('asker', 's',
		'[{"queue": "kids"}, {"queue": "kids", "unique_key": "taken"}]')$$),
	'job \d+', 'job N');
SELECT spawned('asker', 's',
	'[{"queue": "kids", "payload": "keyed", "unique_key": "1.0"}, {"queue": "kids", "unique_key": 1.0}]') AS asked \gset
SELECT :'asked' = ARRAY[id('keyed'), id('keyed')] AS ids,
	(SELECT total FROM jobq.batch(id('asker'))) AS children, jobq.cancel(:holder);

-- A worker can read its children's results in any queue, unless another role replaced their
-- content.
CREATE ROLE regress_jobq_parent;
SELECT jobq.grant_queue('q', 'regress_jobq_parent', '{consume}'),
	jobq.grant_queue('kids', 'regress_jobq_parent', '{enqueue}');
SELECT kids('asker', 'plain') AS plain,
	jobq.enqueue('kids', '"secret"', unique_key => '1.0', on_conflict => 'replace') AS replaced \gset
SELECT take('kids', 2), done('plain', '1'), done('secret', '2');
SELECT job_id AS asker, token FROM held WHERE job = 'asker' \gset
SET ROLE regress_jobq_parent;
SELECT result FROM jobq.await(:asker, :token, :'plain');
SELECT left(outcome(format('SELECT result FROM jobq.await(%s, %s, ARRAY[%s])', :asker, :token, :replaced)), 38);
RESET ROLE;
SELECT done('asker', '3'), jobq.revoke_queue('q', 'regress_jobq_parent', '{consume}'),
	jobq.revoke_queue('kids', 'regress_jobq_parent', '{enqueue}');
DROP ROLE regress_jobq_parent;

-- A job in a FIFO group can only call await() with on_retry => 'pass'.
SELECT jobq.enqueue('q', '"grouped"', group_key => 'g') > 0 AS enqueued;
SELECT take('q');
SELECT outcome($$SELECT awaited('grouped', '{}')$$), jobq.alter_queue('q', on_retry => 'pass');
SELECT awaited('grouped', kids('grouped', 'c'));
SELECT take('kids');
SELECT done('c', '3');
SELECT take('q');
SELECT awaited('grouped', kids('grouped', 'c')), done('grouped');

-- In a parallel group, a suspended parent frees its slot for its children. Cancelling the parent
-- leaves nothing behind in the group.
SELECT jobq.create_queue('tenants', group_concurrency => 1);
SELECT jobq.enqueue('tenants', '"tenant"', group_key => 't') > 0 AS enqueued;
SELECT take('tenants');
SELECT awaited('tenant', spawned('tenant', 's', '[{"payload": "page", "group_key": "t"}]'));
SELECT take('tenants', wait => '30 s');
SELECT done('page', '6');
SELECT take('tenants', wait => '30 s');
SELECT awaited('tenant', spawned('tenant', 's', '[]')),
	awaited('tenant', spawned('tenant', 'more', '[{"group_key": "t"}, {"group_key": "t"}]'));
SELECT jobq.cancel(id('tenant'));
CALL settled();
CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.job_group)');

-- spawn() requires the enqueue privilege, and await() does not reveal results that the role cannot
-- read.
CREATE ROLE regress_jobq_worker;
GRANT ALL ON hand, held, hand_n_seq TO regress_jobq_worker;
SELECT jobq.grant_queue('q', 'regress_jobq_worker', '{consume}');
CALL start('limited');
CALL start('secret', 'one');
SELECT id('secret') AS secret, done('secret', '"hidden"') \gset
SET ROLE regress_jobq_worker;
SELECT outcome($$SELECT spawned('limited', 's', '[{}]')$$)
	UNION ALL SELECT outcome(format($$SELECT awaited('limited', '{%s}')$$, :secret));
RESET ROLE;
SELECT jobq.grant_queue('one', 'regress_jobq_worker', '{enqueue}');
SET ROLE regress_jobq_worker;
SELECT outcome(format($$SELECT awaited('limited', '{%s}')$$, :secret));
SELECT awaited('limited', spawned('limited', 's', '[{"queue": "one", "payload": "own"}]'));
RESET ROLE;
SELECT take('one');
SELECT done('own', '"mine"');
SET ROLE regress_jobq_worker;
SELECT take('q');
SELECT awaited('limited', spawned('limited', 's', '[]')), done('limited');
RESET ROLE;

-- A worker receives its children's outcomes from any queue, even one that has been dropped.
SELECT jobq.create_queue('risky'), jobq.create_queue('brief');
SELECT jobq.grant_queue(queue, 'regress_jobq_worker', '{enqueue}') FROM unnest('{risky,brief}'::text[]) queue;
CALL start('far');
SET ROLE regress_jobq_worker;
SELECT spawned('far', 's',
	'[{"queue": "risky", "payload": "dies"}, {"queue": "brief", "payload": "stays"}]') AS far \gset
RESET ROLE;
SELECT take('risky'), failed('dies', retry => false), take('brief'), done('stays', '1');
SELECT jobq.drop_queue('brief', true);
SET ROLE regress_jobq_worker;
SELECT awaited('far', :'far'), done('far');
RESET ROLE;

-- If an awaited job is not a child, its outcome is still kept after it is deleted. Here one job
-- dies during the wait, one was already dead, and a third was dead but is redriven and completes.
CALL start('curious');
CALL start('before', 'risky');
CALL start('redriven', 'risky');
CALL start('during', 'risky');
SELECT ids('before', 'redriven', 'during') AS others \gset
SELECT failed('before', retry => false), failed('redriven', retry => false);
SELECT awaited('curious', :'others');
SELECT failed('during', retry => false), jobq.redrive('risky', ids('redriven'));
SELECT take('risky'), done('redriven', '5');
SELECT count(*) FROM jobq.delete_jobs(:'others') WHERE status = 'ok';
SELECT take('q');
SELECT awaited('curious', :'others'), done('curious');

-- Cancelling a finished parent still cancels its children.
CALL start('buried', 'risky');
SELECT cardinality(kids('buried', 'mourner')), done('buried');
SELECT jobq.cancel(id('buried'));
CALL settled();
SELECT live();

-- cancel() cascades to all descendants, even through a finished child, but not to jobs that were
-- merely awaited.
CALL start('root');
CALL start('bystander', 'one');
SELECT kids('root', 'waits', 'runs', 'finished', 'ready') AS children \gset
SELECT awaited('root', :'children' || ids('bystander'));
SELECT take('kids', 3);
SELECT awaited('waits', kids('waits', 'x')), cardinality(kids('runs', 'y')),
	cardinality(kids('finished', 'z')), done('finished');
SELECT jobq.cancel(id('root'));
CALL settled();
SELECT live(), extended('runs');
SELECT cardinality(kids('runs', 'last'));
SELECT awaited('runs', kids('runs', 'last'));
CALL settled();
SELECT live(), done('bystander');

-- Cancelling a callback cancels its members. A parent or callback that finishes in any other way
-- leaves its children or members alone.
SELECT jobq.open_batch('q', '"callback"') AS callback,
	jobq.open_batch('q', '"by policy"', after_dead => 'cancel') AS policy \gset
SELECT count(*) FROM jobq.enqueue_many('kids',
	(SELECT jsonb_agg('many'::text) FROM generate_series(1, 1200)), batch => :callback,
	group_keys => ARRAY(SELECT nullif(n % 3, 0)::text FROM generate_series(1, 1200) n));
SELECT count(*) FROM jobq.enqueue_many('kids', '["first", "second"]', batch => :policy);
CALL start('dies');
SELECT cardinality(kids('dies', 'orphan')), failed('dies', retry => false);
SELECT jobq.cancel(:callback), jobq.cancel(id('first')), jobq.close_batch(:policy);
CALL settled();
SELECT live(), cancelled FROM jobq.batch(:callback);
SELECT jobq.purge_queue('kids');

-- With test_settle(), a whole workflow can run in one transaction that is rolled back.
BEGIN;
SELECT jobq.test_settle(), jobq.enqueue('q', '"tested"') > 0 AS enqueued;
SELECT take('q');
SELECT awaited('tested', kids('tested', 'd'));
SELECT run_now(ids('tested'));
SELECT take('q');
SELECT awaited('tested', kids('tested', 'd'));
SELECT take('q'), take('kids');
SELECT done('d', '4');
SELECT take('q');
SELECT awaited('tested', kids('tested', 'd')), awaited('tested', kids('tested', 'e'));
SELECT jobq.cancel(id('tested')), take('kids'), live();
ROLLBACK;

-- When a batch is cancelled, its members at every nesting level are cancelled in the same commit.
-- So are the members of a batch that depends on it with after_dead => 'cancel'.
SELECT jobq.create_queue('tree', keep_completed => '1000 days');
SELECT jobq.open_batch('tree') AS top \gset
SELECT jobq.enqueue('tree', batch => :top) AS member \gset
SELECT jobq.enqueue('tree', after => ARRAY[:member], batch => :top) AS inner \gset
SELECT count(jobq.enqueue('tree', batch => :inner, group_key => g)) FROM unnest('{a,a,NULL}'::text[]) g;
SELECT jobq.enqueue('tree', after => ARRAY[:top], after_dead => 'cancel') AS doomed \gset
SELECT jobq.enqueue('tree', batch => :doomed, priority => -1) AS spawner \gset
SELECT cardinality(jobq.spawn(job_id, token, 's', '[{}]')), jobq.complete(job_id, token) FROM jobq.dequeue('tree');
SELECT jobq.cancel(:top);
SELECT count(*) AS cancelled, count(DISTINCT xmin::text) AS commits
	FROM jobq_internal.history_far WHERE id >= :top AND state = 'x';

-- After run_now(), the dependencies view still shows the dependency's eventual outcome.
CALL start('dropped', 'kids');
SELECT jobq.enqueue('tree', '"ancestor"', after => ARRAY[id('dropped')]) AS ancestor \gset
SELECT run_now(ARRAY[:ancestor]);
SELECT done('dropped');
SELECT state, waits FROM jobq.dependencies WHERE job_id = :ancestor;

-- Cancellation cascades through children that are no longer in the history.
SELECT take('tree'), cardinality(kids('ancestor', 'gone')), done('ancestor');
SELECT take('kids'), cardinality(kids('gone', 'gone too')), done('gone');
SELECT take('kids'), cardinality(kids('gone too', 'left')), done('gone too');
SELECT FROM jobq.test_clock(jobq.clock() - now() + '2 h');
CALL becomes_true('SELECT min(check_at) > jobq.clock() FROM jobq_internal.member');
SELECT jobq.cancel(:ancestor);
SELECT take('kids'), jobq.drop_queue('tree');
SELECT FROM jobq.test_clock(jobq.clock() - now() + '31 days');
CALL becomes_true(format('SELECT NOT EXISTS (SELECT FROM jobq_internal.member WHERE batch >= %s)', :top));

-- Under the libraries' prefix, spawn() finds children that were saved without it. No other list of
-- numbers counts.
SELECT jobq.create_queue('plain', lease => '30 days');
CALL start('plain', 'plain');
SELECT kids('plain', 'x', 'y') AS xy, jobq.enqueue('kids', '"stranger"') AS stranger \gset
SELECT spawned('plain', 'jobq.children:x', '[{}]') = :'xy' AS same;
SELECT name, result = to_jsonb(:'xy'::bigint[]) AS same FROM jobq.steps WHERE queue = 'plain' ORDER BY name;
CREATE TABLE lists (name, result) AS VALUES ('empty', '[]'::jsonb), ('null', NULL), ('huge', '[1e30]'),
	('scalar', to_jsonb((:'xy'::bigint[])[1])), ('fraction', jsonb_build_array((:'xy'::bigint[])[1] + 0.1)),
	('mixed', to_jsonb(:'xy'::bigint[] || :stranger::bigint));
SELECT count(jobq.step(job_id, token, l.name, l.result)) FROM held, lists l WHERE job = 'plain';
SELECT name, spawned('plain', 'jobq.children:' || name, '[{}]') > ARRAY[:stranger::bigint] AS is_new FROM lists;
-- A long workflow gets no copy of the step.
SELECT kids('plain', 'z') AS z \gset
SELECT count(jobq.step(job_id, token, i::text)) FROM held, generate_series(1, 100) i WHERE job = 'plain';
SELECT spawned('plain', 'jobq.children:z', '[{}]') = :'z' AS same;
SELECT name FROM jobq.steps WHERE name LIKE '%z';

-- An in-database handler can use spawn() and await(), here to sum a range recursively.
CREATE FUNCTION total(d jobq.delivery) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
	low int := d.payload -> 0;
	high int := d.payload -> 1;
	middle int := (low + high) / 2;
BEGIN
	IF low = high THEN
		RETURN low;
	END IF;
	RETURN sum(result::int) FROM jobq.await(d.job_id, d.token, jobq.spawn(d.job_id, d.token, 'halves',
		format('[{"payload": [%s, %s]}, {"payload": [%s, %s]}]', low, middle, middle + 1, high)::jsonb));
END
$$;
SELECT jobq.create_queue('sums', keep_completed => '1 h'), jobq.set_handler('sums', 'total', concurrency => 2);
SELECT jobq.enqueue('sums', '[1, 16]') AS sum \gset
CALL jobq.wait_job(:sum, '60 s');
SELECT count(*) AS jobs, max(attempt) AS attempts FROM jobq.jobs WHERE queue = 'sums';
SELECT jobq.drop_handler('sums');
SELECT * FROM jobq.verify();
