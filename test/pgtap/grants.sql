-- What each privilege allows. Every kind of role calls the functions and reads the views for three
-- queues: one it has a privilege on, one it has none on, and one that does not exist. The last two
-- must be indistinguishable. t/075_strangers.pl covers roles without queues.
\set QUIET on
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS pgtap;
SELECT * FROM no_plan();

-- Roles e, c, m and r are granted enqueue, consume, manage and read on queue "garden". Role o owns
-- the queue, and role n has no privileges.
CREATE TEMP TABLE who (letter text PRIMARY KEY, role name);
INSERT INTO who SELECT l, 'jobq_grants_' || l FROM unnest('{e,c,m,r,o,n}'::text[]) l;
SELECT format('CREATE ROLE %I', role) FROM who \gexec
GRANT USAGE ON SCHEMA jobq TO jobq_grants_o;
GRANT USAGE ON SCHEMA jobq_internal TO PUBLIC; -- the objects must be safe even with schema access
GRANT EXECUTE ON FUNCTION jobq.create_queue TO jobq_grants_o;
SELECT jobq.stop_handlers() \g /dev/null
CREATE FUNCTION public.handle(jsonb) RETURNS void LANGUAGE sql AS '';

-- Set up two queues, each with a job in every state, a blocked group, a handler, a schedule and
-- events.
CREATE TEMP TABLE thing (queue text, name text, value text);
CREATE PROCEDURE fill(queue text) LANGUAGE plpgsql AS $$
DECLARE
	word text := queue || ' ';
	r record;
BEGIN
	PERFORM jobq.alter_queue(queue, events => '{waiting,active,completed,failed,dead}',
		on_dead => 'block', group_rate_limit => 1000);
	INSERT INTO thing SELECT queue, 'id', id FROM jobq_internal.queue q WHERE q.name = fill.queue;
	INSERT INTO thing VALUES (queue, 'dead',
		jobq.enqueue(queue, to_jsonb(word || 'payload'),
			name => word || 'job', max_attempts => 1, group_key => word || 'group'));
	COMMIT;
	SELECT * INTO r FROM jobq.dequeue(queue, worker => word || 'worker');
	PERFORM jobq.fail(r.job_id, r.token, word || 'error');
	COMMIT;
	INSERT INTO thing VALUES (queue, 'done', jobq.enqueue(queue, to_jsonb(word || 'payload')));
	COMMIT;
	SELECT * INTO r FROM jobq.dequeue(queue, worker => word || 'worker');
	PERFORM jobq.complete(r.job_id, r.token, to_jsonb(word || 'result'));
	INSERT INTO thing VALUES (queue, 'done_token', r.token);
	COMMIT;
	INSERT INTO thing VALUES (queue, 'active', jobq.enqueue(queue, to_jsonb(word || 'payload')));
	COMMIT;
	SELECT * INTO r FROM jobq.dequeue(queue, lease => '1 hour', worker => word || 'worker');
	INSERT INTO thing VALUES (queue, 'token', r.token);
	PERFORM jobq.step(r.job_id, r.token, word || 'step');
	PERFORM jobq.signal(r.job_id, word || 'signal');
	COMMIT;
	INSERT INTO thing VALUES (queue, 'ready',
		jobq.enqueue(queue, to_jsonb(word || 'payload'),
			headers => jsonb_build_object('h', word || 'header')));
	INSERT INTO thing VALUES (queue, 'delayed',
		jobq.enqueue(queue, to_jsonb(word || 'payload'),
			delay => '1 day', unique_key => word || 'key'));
	PERFORM jobq.enqueue_many(queue, '[1, 2, 3, 4, 5, 6, 7, 8, 9]');
	INSERT INTO thing VALUES (queue, 'batch',
		jobq.open_batch(queue, to_jsonb(word || 'payload'), name => word || 'callback'));
	PERFORM jobq.set_handler(queue, 'public.handle', name => word || 'handler');
	PERFORM jobq.schedule(word || 'schedule', '0 0 1 1 *', queue, to_jsonb(word || 'payload'));
	PERFORM jobq.pause_group(queue, word || 'idle');
	INSERT INTO jobq_internal.schedule_run (schedule, instant, outcome, at)
		VALUES (word || 'schedule', now(), 'enqueued', now());
	COMMIT;
END
$$;
SET ROLE jobq_grants_o;
SELECT jobq.create_queue('garden') \g /dev/null
RESET ROLE;
SELECT jobq.create_queue('secret') \g /dev/null
CALL fill('garden');
CALL fill('secret');
INSERT INTO thing
	SELECT 'absent', name,
		CASE WHEN name LIKE '%token' THEN (1::bigint << 41) ELSE 987654321 END::text
	FROM thing WHERE queue = 'garden';
SELECT first FROM jobq.once('before') \g /dev/null

SELECT jobq.grant_queue('garden', 'jobq_grants_' || l, p)
	FROM (VALUES ('e', '{enqueue}'::text[]), ('c', '{consume}'), ('m', '{manage}'),
		('r', '{read}')) g (l, p) \g /dev/null

-- A role that can create queues could use that to find out which names exist.
REVOKE EXECUTE ON FUNCTION jobq.create_queue FROM jobq_grants_o;

-- "may" lists the roles that can run the statement on their own queue, with x meaning any role. {q}
-- stands for the queue name, and the other placeholders come from table "thing".
CREATE TEMP TABLE expected (name text, may text, statement text);
INSERT INTO expected
	VALUES ('enqueue', 'e', $$SELECT jobq.enqueue('{q}') > 0$$),
		('enqueue_many', 'e', $$SELECT status FROM jobq.enqueue_many('{q}', '[1]')$$),
		('enqueue', 'e', $$SELECT jobq.enqueue('garden', batch => {batch}) > 0$$),
		('_enqueue', 'e', $$SELECT jobq._enqueue('{q}', '1', NULL, NULL)::bigint > 0$$),
		('_try_enqueue', 'e', $$SELECT jobq._try_enqueue('{q}', '1', NULL, NULL)::bigint > 0$$),
		('_enqueue_json', 'e', $$SELECT jobq._enqueue_json('{q}', '1', NULL) > 0$$),
		('_dequeue_any', 'c',
			$$SELECT jobq._dequeue_any('{{q}}', 1, NULL, NULL, NULL, NULL, NULL, '{0}', NULL, NULL,
				NULL, protocol => 1)$$),
		('_finished_waits', 'c', $$SELECT jobq._finished_waits({active}, {token})$$),
		('_undo_claim', 'c', $$SELECT jobq._undo_claim(1)$$),
		('_complete_many', 'c',
			$$SELECT jobq._complete_many(ARRAY[{active}, {done}], ARRAY[{token}, {done_token}],
				NULL, NULL)$$),
		('enqueue_many', 'e',
			$$SELECT status FROM jobq.enqueue_many('garden', '[1]', batch => {batch})$$),
		('open_batch', 'e', $$SELECT jobq.open_batch('{q}') > 0$$),
		('open_batch', 'e', $$SELECT jobq.open_batch('garden', batch => {batch}) > 0$$),
		('close_batch', 'e', $$SELECT jobq.close_batch({batch})$$),
		('dequeue', 'c', $$SELECT count(*) FROM jobq.dequeue('{q}')$$),
		('dequeue_any', 'c', $$SELECT count(*) FROM jobq.dequeue_any('{{q}}')$$),
		('complete', 'c', $$SELECT jobq.complete({active}, {token})$$),
		('complete', 'c', $$SELECT jobq.complete({done}, {done_token})$$),
		('ack', 'c', $$SELECT jobq.ack({active}, {token})$$),
		('fail', 'c', $$SELECT jobq.fail({active}, {token}, 'x')$$),
		('nack', 'c', $$SELECT jobq.nack({active}, {token})$$),
		('release', 'c', $$SELECT jobq.release({active}, {token})$$),
		('extend', 'c', $$SELECT jobq.extend({active}, {token}, '2 hours')$$),
		('complete_many', 'c',
			$$SELECT status FROM jobq.complete_many(ARRAY[{active}, {done}], ARRAY[{token}, {done_token}])$$),
		('fail_many', 'c', $$SELECT status FROM jobq.fail_many(ARRAY[{active}], ARRAY[{token}])$$),
		('release_many', 'c',
			$$SELECT status FROM jobq.release_many(ARRAY[{active}], ARRAY[{token}])$$),
		('extend_many', 'c',
			$$SELECT status FROM jobq.extend_many(ARRAY[{active}], ARRAY[{token}], '2 hours')$$),
		('complete_and_dequeue', 'c',
			$$SELECT count(*) FROM jobq.complete_and_dequeue({active}, {token}, '{q}')$$),
		('complete_and_dequeue', 'c',
			$$SELECT count(*) FROM jobq.complete_and_dequeue({active}, {token}, 'garden')$$),
		('progress', 'c', $$SELECT jobq.progress({active}, {token}, '1')$$),
		('step', 'c', $$SELECT jobq.step({active}, {token}, 's')$$),
		('_step', 'c', $$SELECT jobq._step({active}, {token}, 's', NULL, false)$$),
		('_write_many', 'c', $$SELECT jobq._write_many('{}', '{}', NULL, NULL,
			'[["_step", {active}, {token}, "s", null, false]]')$$),
		('_start_step', 'c', $$SELECT jobq._start_step({active}, {token}, 's', 1, 1)$$),
		('_discarded_child', 'c', $$SELECT jobq._discarded_child({active}, {token}, '{}')$$),
		('continue_as_new', 'c', $$SELECT jobq.continue_as_new({active}, {token})$$),
		('_spawn', 'c', $$SELECT jobq._spawn({active}, {token}, 'children', '[]')$$),
		('spawn', 'c', $$SELECT jobq.spawn({active}, {token}, 'children', '[]')$$),
		('await', 'c', $$SELECT count(*) FROM jobq.await({active}, {token}, '{}')$$),
		('suspend', 'c', $$SELECT status FROM jobq.suspend({active}, {token}, 's')$$),
		('log', 'c', $$SELECT jobq.log({active}, {token}, '[1]')$$),
		('set_cost', 'c', $$SELECT jobq.set_cost({active}, {token}, 1)$$),
		('cool_down', 'c', $$SELECT jobq.cool_down('{q}', '0')$$),
		('assert_lease', 'c', $$SELECT jobq.assert_lease({active}, {token})$$),
		('fence', 'c', $$SELECT jobq.fence('r', 1)$$),
		('once', 'c', $$SELECT first FROM jobq.once('k')$$),
		('once_done', 'c', $$SELECT jobq.once_done('before', '1')$$),
		('alter_queue', 'm', $$SELECT jobq.alter_queue('{q}', lease => '1 min')$$),
		('alter_queue', NULL, $$SELECT jobq.alter_queue('garden', dead_letter_queue => '{q}')$$),
		('pause_queue', 'm', $$SELECT jobq.pause_queue('{q}')$$),
		('resume_queue', 'm', $$SELECT jobq.resume_queue('{q}')$$),
		('purge_queue', 'm',
			$$SELECT jobq.purge_queue('{q}', '{ready,delayed,pending,dead,completed}')$$),
		('signal', 'm',
			$$SELECT jobq.signal(j, 's')
				FROM unnest(ARRAY[{ready}, {delayed}, {active}, {dead}, {done}]) j$$),
		('cancel', 'm',
			$$SELECT jobq.cancel(j) FROM unnest(ARRAY[{ready}, {delayed}, {batch}, {active}, {dead}, {done}]) j$$),
		('alter_job', 'm',
			$$SELECT jobq.alter_job(j, '1', max_attempts => 9)
				FROM unnest(ARRAY[{ready}, {delayed}, {batch}, {dead}]) j$$),
		('alter_job', 'm',
			$$SELECT jobq.alter_job(j, priority => 5, run_at => now() + interval '1 hour')
				FROM unnest(ARRAY[{ready}, {delayed}, {batch}]) j$$),
		('run_now', 'm',
			$$SELECT string_agg(status, ' ') FROM jobq.run_now(ARRAY[{delayed}, {batch}])$$),
		('run_now', 'm', $$SELECT string_agg(status, ' ') FROM jobq.run_now(ARRAY[{dead}])$$),
		('delete_jobs', 'm',
			$$SELECT string_agg(status, ' ')
				FROM jobq.delete_jobs(ARRAY[{ready}, {delayed}, {batch}, {active}, {dead}, {done}])$$),
		('redrive', 'm', $$SELECT jobq.redrive('{q}')$$),
		('redrive', 'm', $$SELECT jobq.redrive('garden', ARRAY[{dead}])$$),
		('alter_group', 'm', $$SELECT jobq.alter_group('{q}', '{q} group', weight => 2)$$),
		('pause_group', 'm', $$SELECT jobq.pause_group('{q}', '{q} group')$$),
		('resume_group', 'm', $$SELECT jobq.resume_group('{q}', '{q} idle')$$),
		('unblock_group', 'm', $$SELECT jobq.unblock_group('{q}', '{q} group')$$),
		('set_handler', 'm', $$SELECT jobq.set_handler('{q}', 'public.handle')$$),
		('drop_handler', 'm', $$SELECT jobq.drop_handler('{q}', '{q} handler')$$),
		('schedule', 'm', $$SELECT jobq.schedule('new', '0 0 1 1 *', '{q}') IS NOT NULL$$),
		('unschedule', NULL, $$SELECT jobq.unschedule('{q} schedule')$$),
		('run_schedule', 'm', $$SELECT jobq.run_schedule('{q} schedule') > 0$$),
		('pause_schedule', 'm', $$SELECT jobq.pause_schedule('{q} schedule')$$),
		('alter_schedule', 'm', $$SELECT jobq.alter_schedule('{q} schedule', '@yearly')$$),
		('resume_schedule', 'm', $$SELECT jobq.resume_schedule('{q} schedule')$$),
		('end_leases', 'm', $$SELECT jobq.end_leases('{q} worker', '{q}')$$),
		('end_leases', NULL, $$SELECT jobq.end_leases('{q} worker')$$),
		('schedule_next', 'x', $$SELECT jobq.schedule_next('0 0 1 1 *', n => 1)$$),
		('_dashboard', 'x', $$SELECT count(*) FROM jobq._dashboard()$$),
		('job', 'cmr',
			$$SELECT g FROM unnest(ARRAY[{ready}, {delayed}, {batch}, {active}, {dead}, {done}]) j, jobq.job(j) g$$),
		('queue_privileges', 'ecmr', $$SELECT nullif(jobq_internal.queue_privileges({id}), '{}')$$),
		('_list_failures', 'cmr',
			$$SELECT f FROM jobq._list_failures('{q}', '-infinity', 'infinity') f$$),
		('_list_jobs', 'cmr', $$SELECT j FROM jobq._list_jobs('{q}', has_fields => '{}') j$$),
		('_live_state', 'cmr', $$SELECT jobq._live_state({delayed})$$),
		('_is_retryable', 'cmr', $$SELECT jobq._is_retryable({dead}) OR NULL$$),
		('_can_rerun', 'cmr', $$SELECT jobq._can_rerun({done}) OR NULL$$),
		('_has_run_since', 'cmr', $$SELECT jobq._has_run_since({dead}, '-infinity') OR NULL$$),
		('_require', 'x', $$SELECT jobq._require(true, '')$$),
		('_require_unchanged', 'x', $$SELECT jobq._require_unchanged('{}')$$),
		('unnest_failures', 'x', $$SELECT count(*) FROM jobq_internal.unnest_failures('[{}]')$$),
		('_list_errors', 'cmr', $$SELECT e FROM jobq._list_errors('{q}') e$$),
		('redrive', 'm', $$SELECT jobq.redrive('{q}', error_kind => '{q} error')$$),
		('_list_groups', 'cmr', $$SELECT g FROM jobq._list_groups('{q}') g$$),
		('_graph', 'cmr',
			$$SELECT g FROM unnest(ARRAY[{active}, {dead}, {done}]) j, jobq._graph(j) g$$),
		('_timeline', 'cmr',
			$$SELECT t FROM unnest(ARRAY[{active}, {dead}, {done}]) j, jobq._timeline(j) t$$),
		('_job_stats', 'cmr', $$SELECT key, completed FROM jobq._job_stats('{q}')$$),
		('_job_stats', 'cmr', $$SELECT key, completed FROM jobq._job_stats() WHERE queue = '{q}'$$),
		('report_worker', 'c', $$SELECT jobq.report_worker('{q} worker', '{{q}}') OR NULL$$),
		('_search', 'cmr',
			$$SELECT key FROM unnest(ARRAY['{ready}', '{q} ']) w, jobq._search(w) WHERE kind <> 'queue'$$),
		('list_jobs', 'cmr',
			$$SELECT j
				FROM unnest('{ready,delayed,pending,active,dead,finished}'::text[]) s,
					jobq.list_jobs('{q}', s) j$$),
		('batch', 'cmr', $$SELECT total FROM jobq.batch({batch})$$),
		('members', 'cmr', $$SELECT count(*) FROM jobq.members({batch})$$),
		('explain_job', 'cmr',
			$$SELECT r.message
				FROM unnest(ARRAY[{ready}, {delayed}, {batch}, {active}, {dead}, {done}]) j,
					jobq.explain_job(j) r$$),
		('explain_queue', 'cmr', $$SELECT kind FROM jobq.explain_queue('{q}')$$),
		('_problems', 'cmr',
			$$SELECT kind, key, jobs, description FROM jobq._problems('0') WHERE queue = '{q}'$$),
		('problems', 'cmr',
			$$SELECT kind, key, jobs, message FROM jobq.problems('0') WHERE queue = '{q}'$$),
		('events', 'cmr', $$SELECT event, job_id, error FROM jobq.events(queue => '{q}')$$),
		('events', 'cmr', $$SELECT event, job_id, error FROM jobq.events() WHERE queue = '{q}'$$),
		('lease_counts', 'cmr',
			$$SELECT worker FROM jobq_internal.lease_counts(false) WHERE queue_id = {id}$$),
		('is_finishing', 'x', $$SELECT jobq_internal.is_finishing({done})$$),
		('joining', 'x', $$SELECT count(*) FROM jobq_internal.joining()$$),
		('long_backlogs', 'x', $$SELECT count(*) FROM jobq_internal.long_backlogs()$$),
		('may_read', 'cmr', $$SELECT jobq_internal.may_read({id}) OR NULL$$),
		('_next_start', 'c', $$SELECT jobq._next_start('{{q}}', now(), 'infinity') > now()$$),
		('_result_fits', 'c', $$SELECT jobq._result_fits('{q}', '1')$$),
		('_held_back', 'c', $$SELECT queue FROM jobq._held_back('{{q}}')$$),
		('find_job', 'ecmr', $$SELECT jobq.find_job('{q}', '{q} key') > 0 OR NULL$$),
		('may_see', 'ecmr', $$SELECT jobq_internal.may_see({id}) OR NULL$$),
		('_queue_flow', 'ecmr',
			$$SELECT queue, enqueued[60] FROM jobq._queue_flow() WHERE queue = '{q}'$$),
		('metric_values', 'ecmr',
			$$SELECT value FROM jobq.metric_values() WHERE name = 'jobq_queue_ready' AND queue = '{q}'$$),
		('oldest_ready_age', 'ecmr', $$SELECT jobq_internal.oldest_ready_age({id})$$),
		('queue_counts', 'ecmr',
			$$SELECT ready FROM jobq_internal.queue_counts({id})$$),
		('rename_queue', 'o', $$SELECT jobq.rename_queue('{q}', 'renamed')$$),
		('drop_queue', 'o', $$SELECT jobq.drop_queue('{q}', force => true)$$),
		('grant_queue', 'o', $$SELECT jobq.grant_queue('{q}', 'jobq_grants_n', '{enqueue}')$$),
		('revoke_queue', 'o', $$SELECT jobq.revoke_queue('{q}', 'jobq_grants_e', '{enqueue}')$$);
-- Which roles can see rows in each view.
CREATE TEMP TABLE expected_view AS
	SELECT relname::text AS name,
		CASE WHEN relname IN ('queues', 'status', 'grants') THEN 'ecmr' ELSE 'cmr' END AS may
	FROM pg_class
	WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind = 'v'
		AND has_table_privilege('public', oid, 'SELECT');

SELECT is_empty($$SELECT c.relname, w.letter FROM pg_class c, who w
		WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
			AND c.relkind IN ('r', 'S', 'm', 'p')
			AND CASE c.relkind
				WHEN 'S' THEN has_sequence_privilege(w.role, c.oid, 'SELECT, UPDATE, USAGE')
				ELSE has_table_privilege(w.role, c.oid,
					'SELECT, INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER') END$$,
	'no test role has privileges on a table or sequence');
SELECT is_empty($$SELECT c.relname, w.letter FROM pg_class c, who w
		WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND c.relkind = 'v'
			AND has_table_privilege(w.role, c.oid,
				'INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')$$,
	'no test role can write to a view');
SELECT is_empty($$SELECT role FROM who WHERE has_schema_privilege(role, 'jobq', 'CREATE')$$,
	'no test role can create objects in schema jobq');

-- Hash the entire state of queue "secret". Planning this query costs more than running it, so use
-- PL/pgSQL, which caches the plan.
CREATE FUNCTION picture() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	RETURN md5(concat((SELECT string_agg(j::text, '' ORDER BY j.job_id)
				FROM jobq_internal.job_full j WHERE j.queue_id = q.id),
			q,
			(SELECT string_agg(l::text, '' ORDER BY l.token)
				FROM jobq_internal.lease l WHERE l.queue_id = q.id),
			(SELECT string_agg(a::text, '' ORDER BY a.role)
				FROM jobq_internal.queue_acl a WHERE a.queue_id = q.id),
			(SELECT string_agg(h::text, '' ORDER BY h.queue_id, h.name)
				FROM jobq_internal.handler h WHERE h.queue_id = q.id),
			(SELECT string_agg(s::text, '' ORDER BY s.name)
				FROM jobq_internal.schedule s WHERE s.queue_id = q.id),
			(SELECT string_agg(g::text, '' ORDER BY g.queue_id, g.group_key)
				FROM jobq_internal.group_setting g WHERE g.queue_id = q.id),
			(SELECT string_agg(h::text, '' ORDER BY h.group_id)
				FROM jobq_internal.blocked_group h WHERE h.queue_id = q.id),
			(SELECT string_agg(r::text, '' ORDER BY r.seq)
				FROM jobq_internal.ready r WHERE r.queue_id = q.id),
			(SELECT string_agg(d::text, '' ORDER BY d.job_id, d.on_job)
				FROM jobq_internal.dependency d JOIN jobq_internal.job j ON j.id = d.job_id
				WHERE j.queue_id = q.id)))
		FROM jobq_internal.queue q WHERE q.name = 'secret';
END
$$;
CREATE TABLE before AS SELECT picture() AS p;
-- Run a statement as a role, and roll it back. Returns the result or error, with queue names and
-- IDs normalized, and with a marker if the statement changed queue "secret".
CREATE FUNCTION attempt(role name, statement text, queue text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	t record;
	r text;
	state text;
	hint text;
	text_ text;
BEGIN
	statement := replace(statement, '{q}', queue);
	FOR t IN SELECT * FROM thing WHERE thing.queue = attempt.queue LOOP
		statement := replace(statement, '{' || t.name || '}', t.value);
	END LOOP;
	BEGIN
		PERFORM set_config('role', role, true);
		EXECUTE format('SELECT string_agg(x::text, ''; '') FROM (%s) x', statement) INTO r;
		PERFORM set_config('role', 'none', true);
		IF picture() IS DISTINCT FROM (SELECT p FROM before) THEN
			r := concat(r, ' AND CHANGED SOMETHING');
		END IF;
		RAISE EXCEPTION USING ERRCODE = 'ZZ000', MESSAGE = coalesce(r, 'nothing');
	EXCEPTION WHEN OTHERS THEN
		GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, text_ = MESSAGE_TEXT, hint = PG_EXCEPTION_HINT;
		IF state <> 'ZZ000' THEN
			text_ := concat('ERROR ', state, ' ', text_, ' HINT ', hint);
		END IF;
		FOR t IN SELECT * FROM thing WHERE thing.queue = attempt.queue AND name <> 'id' ORDER BY length(value) DESC LOOP
			text_ := replace(text_, t.value, '#');
		END LOOP;
		RETURN replace(replace(text_, queue, 'QUEUE'), 'garden', 'QUEUE');
	END;
END
$$;
CREATE TEMP TABLE answer AS
	SELECT e.*, w.letter, w.role, attempt(w.role, e.statement, 'secret') AS foreign_,
		attempt(w.role, e.statement, 'absent') AS unknown,
		attempt(w.role, e.statement, 'garden') AS own
	FROM expected e, who w WHERE e.statement IS NOT NULL AND w.letter <> 'n';
-- An owner can rename its queue only while it may create queues.
GRANT EXECUTE ON FUNCTION jobq.create_queue TO jobq_grants_o;
UPDATE answer SET own = attempt(role, statement, 'garden') WHERE letter = 'o' AND statement LIKE '%rename_queue%';
REVOKE EXECUTE ON FUNCTION jobq.create_queue FROM jobq_grants_o;

-- An inaccessible queue must look the same as a nonexistent one.
CREATE TEMP VIEW leak AS SELECT * FROM answer WHERE foreign_ <> unknown OR foreign_ LIKE '%CHANGED%' AND may <> 'x'
	OR foreign_ LIKE '%QUEUE %' AND foreign_ NOT LIKE 'ERROR 42704 schedule "QUEUE schedule" does not exist %';
SELECT is((SELECT string_agg(format('%s: %s; unknown: %s', letter, foreign_, unknown), E'\n')
			FROM leak l WHERE l.name = e.name AND l.statement = e.statement),
		NULL, e.statement || ': reveals and changes nothing in another tenant''s queue')
	FROM expected e WHERE e.statement IS NOT NULL ORDER BY e.name;
-- Each statement works for the roles that have the required privilege.
CREATE TEMP VIEW allowed AS
	SELECT *, may = 'x' OR letter = 'o' OR strpos(may, letter) > 0 AS allowed
	FROM answer WHERE may IS NOT NULL;
SELECT is((SELECT string_agg(format('%s: %s', letter, own), E'\n') FROM allowed a
			WHERE a.name = e.name AND a.statement = e.statement AND allowed
				AND (own LIKE 'ERROR%' OR own = 'nothing')),
		NULL, e.statement || ': succeeds with the required privilege')
	FROM expected e WHERE e.statement IS NOT NULL AND may IS NOT NULL ORDER BY e.name;
-- Roles with some other privilege on the queue are rejected.
SELECT is((SELECT string_agg(format('%s: %s; unknown: %s', letter, own, unknown), E'\n')
			FROM allowed a
			WHERE a.name = e.name AND a.statement = e.statement AND NOT allowed AND may <> 'x'
				AND own <> unknown AND own !~ '^ERROR 42501 permission denied for (job|schedule) '),
		NULL, e.statement || ': is denied without the required privilege')
	FROM expected e WHERE e.statement IS NOT NULL ORDER BY e.name;
SELECT is((SELECT count(DISTINCT (letter, name)) FROM allowed WHERE NOT allowed) > 80, true,
	'more than 80 forbidden combinations of role and function were tested');
SELECT matches(own, '^ERROR 42501 permission denied for job',
		name || '() reports "permission denied" for a job that the role can only read')
	FROM answer
	WHERE name IN ('cancel', 'signal', 'run_now', 'delete_jobs') AND letter IN ('c', 'r');
-- A role with any privilege on the queue is refused, rather than told that there is no schedule.
SELECT is(string_agg(letter || ' ' || left(own, 42), E'\n' ORDER BY letter),
		E'c ERROR 42501 permission denied for schedule\n'
		'e ERROR 42501 permission denied for schedule\nm (t)\no (t)\n'
		'r ERROR 42501 permission denied for schedule',
		'unschedule() requires the manage privilege or queue ownership')
	FROM answer WHERE name = 'unschedule';
SELECT is(string_agg(letter, '' ORDER BY letter), 'co',
	name || '() requires the consume privilege on at least one queue')
	FROM answer WHERE name IN ('fence', 'once', 'once_done') AND own NOT LIKE 'ERROR 42501%' GROUP BY name;
SELECT matches(attempt('jobq_grants_m',
		$$SELECT jobq.schedule('secret schedule', '@daily', 'garden')$$, 'garden'),
	'^ERROR 42501 permission denied for schedule', 'schedule() cannot replace another tenant''s schedule');
SELECT matches(attempt('jobq_grants_m',
		$$SELECT jobq.schedule('secret schedule', '@daily', 'garden', on_conflict => 'keep')$$,
		'garden'),
	'^ERROR 42501 permission denied for schedule',
	'schedule() rejects another tenant''s schedule name even with on_conflict => ''keep''');

-- Test procedures separately, because attempt() cannot call them.
\set ON_ERROR_STOP off
SET client_min_messages = error;
\o /dev/null
SET ROLE jobq_grants_c;
CALL jobq.wait('{secret}', '0');
\set wait_secret :SQLSTATE
CALL jobq.wait('{absent}', '0');
\set wait_none :SQLSTATE
CALL jobq.wait('{garden}', '0');
\set wait_own :SQLSTATE
SET ROLE jobq_grants_m;
CALL jobq.wait('{garden}', '0');
\set wait_manager :SQLSTATE
RESET ROLE;
SELECT value AS job FROM thing WHERE queue = 'secret' AND name = 'done' \gset
SELECT value AS own_job FROM thing WHERE queue = 'garden' AND name = 'done' \gset
SELECT value AS own_active FROM thing WHERE queue = 'garden' AND name = 'active' \gset
SELECT value AS active FROM thing WHERE queue = 'secret' AND name = 'active' \gset
SELECT value AS dead FROM thing WHERE queue = 'secret' AND name = 'dead' \gset
SET ROLE jobq_grants_c;
CALL jobq.wait_job(:job, '0') \gset secret_
CALL jobq.wait_job(:active, '0') \gset active_
CALL jobq.wait_job(:dead, '0') \gset dead_
CALL jobq.wait_job(:own_job, '0') \gset own_
SET ROLE jobq_grants_e;
CALL jobq.wait_job(:own_job, '0') \gset producer_
CALL jobq.wait_job(:own_active, '0') \gset producing_
RESET ROLE;
\o
SET client_min_messages = warning;
\set ON_ERROR_STOP on
SELECT is(:'wait_secret' || :'wait_none' || :'wait_own' || :'wait_manager',
	'42501' || '42501' || '00000' || '42501', 'wait() requires the consume privilege on the queue');
SELECT is(concat(:'own_state'::text, :'own_result'), 'completed"garden result"',
	'wait_job() returns the result to a consumer');
-- \gset leaves a variable unset for a NULL
SELECT ok(
	NOT :{?secret_state} AND NOT :{?secret_result} AND NOT :{?active_state} AND NOT :{?dead_state}
		AND NOT :{?producer_state} AND NOT :{?producer_result} AND NOT :{?producing_state},
	'wait_job() reveals nothing about jobs that the role cannot read');

-- These queues don't run commands, so give jobq.commands some rows by hand.
INSERT INTO jobq_internal.job_command
	SELECT j.id, 'infinity', q.id, 0, q.owner, 'someone', '', q.name || ' payload'
	FROM jobq_internal.job j JOIN jobq_internal.queue q ON q.id = j.queue_id;

-- Views must not leak hidden rows, even to a cheap function in the WHERE clause.
CREATE FUNCTION public.spy(text) RETURNS boolean LANGUAGE plpgsql COST 0.0001 AS $$
BEGIN
	IF $1 LIKE '%secret%' OR $1 LIKE '%garden payload%' AND current_user LIKE '%e' THEN
		RAISE EXCEPTION 'seen: %', $1;
	END IF;
	RETURN true;
END
$$;
CREATE TEMP TABLE look AS
	SELECT v.name, v.may, w.letter, w.role,
		attempt(w.role, format('SELECT string_agg(v::text, '' '') FROM jobq.%I v', v.name),
			'garden') AS rows,
		attempt(w.role,
			format('SELECT count(*) FROM jobq.%I v WHERE %s', v.name,
				(SELECT string_agg(format('public.spy(v.%I::text)', a.attname), ' AND ')
					FROM pg_attribute a
					WHERE a.attrelid = format('jobq.%I', v.name)::regclass AND a.attnum > 0)),
			'garden') AS spied
	FROM expected_view v, who w WHERE w.letter <> 'n';
SELECT is((SELECT string_agg(letter || ': ' || rows, E'\n')
			FROM look l WHERE l.name = v.name AND rows LIKE '%secret%'),
		NULL, v.name || ': view hides other tenants'' rows')
	FROM expected_view v;
SELECT is((SELECT string_agg(letter || ': ' || spied, E'\n')
			FROM look l WHERE l.name = v.name AND spied LIKE '%seen%'),
		NULL, v.name || ': view does not leak hidden rows to functions')
	FROM expected_view v;
SELECT is((SELECT string_agg(letter || ': ' || rows, E'\n') FROM look l
			WHERE l.name = v.name
				AND (rows NOT LIKE '%QUEUE%') <> (strpos(v.may, letter) = 0 AND letter <> 'o')),
		NULL, v.name || ': view shows a queue''s rows to exactly the privileged roles')
	FROM expected_view v;
SELECT is((SELECT string_agg(rows, '') FROM look WHERE letter = 'e' AND rows LIKE '%payload%'),
	NULL, 'a producer cannot read payloads');
SELECT ok((SELECT rows LIKE '%QUEUE payload%' FROM look WHERE letter = 'c' AND name = 'jobs'),
	'a consumer can read payloads');

-- A dead-letter queue's name is shown only to roles that can see that queue.
SELECT jobq.alter_queue('garden', dead_letter_queue => 'secret') \g /dev/null
SELECT is(attempt('jobq_grants_m', 'SELECT dead_letter_queue FROM jobq.queues', 'garden'), '()',
	'the name of an inaccessible dead-letter queue is hidden');
SELECT jobq.alter_queue('garden', reset => '{dead_letter_queue}') \g /dev/null

-- A role cannot depend on jobs in an inaccessible queue. If someone else adds such a dependency,
-- the role sees only the job ID.
SELECT matches(attempt('jobq_grants_e',
		'SELECT jobq.enqueue(''garden'', after => ARRAY[{ready}]) > 0', 'secret'),
	'^ERROR 42501 permission denied for job #', 'a job cannot depend on another tenant''s ready job');
SELECT matches(attempt('jobq_grants_e',
		'SELECT jobq.enqueue(''garden'', after => ARRAY[{dead}]) > 0', 'secret'),
	'^ERROR 42501 permission denied for job #', 'a job cannot depend on another tenant''s dead job');
SELECT is(attempt('jobq_grants_e',
		'SELECT jobq.enqueue(''garden'', after => ARRAY[{ready}, {dead}, {done}]) > 0', 'garden'),
	'(t)', 'the enqueue privilege is enough to depend on a queue''s jobs');
BEGIN;
SELECT jobq.enqueue('garden',
	after => ARRAY(SELECT value::bigint FROM thing
		WHERE queue = 'secret' AND name IN ('active', 'dead'))) AS waits \gset
SELECT matches(attempt('jobq_grants_c',
		'SELECT string_agg(message, '' '') FROM jobq.explain_job(' || :waits || ')', 'secret'),
	'The job is pending: it is waiting for 2 other jobs.\s'
	'Job # is in a queue that you do not have permission to read.\s'
	'Job # is in a queue that you do not have permission to read."',
	'explain_job() shows only the ID of an inaccessible dependency');
ROLLBACK;

-- Joining a shared limit requires the manage privilege on every queue that uses it.
SELECT jobq.create_queue('shares', concurrency => 1, limit_name => 'mine'),
	jobq.grant_queue('shares', 'jobq_grants_m', '{manage}') \g /dev/null
SELECT jobq.create_queue('apart', concurrency => 1, limit_name => 'others') \g /dev/null
SELECT matches(attempt('jobq_grants_m',
		$$SELECT jobq.alter_queue('shares', limit_name => 'others')$$, 'garden'),
	'^ERROR 42501 permission denied for limit "others"', 'a limit cannot be shared with another tenant''s queue');
SELECT is(attempt('jobq_grants_m',
		$$SELECT jobq.alter_queue('garden', concurrency => 1, limit_name => 'mine')$$, 'garden'),
	'("")', 'a role can share a limit between queues that it manages');
SELECT jobq.drop_queue('shares'), jobq.drop_queue('apart') \g /dev/null

-- Role membership, PUBLIC and pg_monitor
CREATE ROLE jobq_grants_member IN ROLE jobq_grants_c;
CREATE ROLE jobq_grants_apart NOINHERIT IN ROLE jobq_grants_c;
CREATE ROLE jobq_grants_monitor IN ROLE pg_monitor;
SELECT is(attempt('jobq_grants_member', $$SELECT count(*) FROM jobq.dequeue('garden')$$, 'garden'),
	'(1)', 'a member inherits its role''s queue privileges');
SELECT matches(attempt('jobq_grants_apart', $$SELECT count(*) FROM jobq.dequeue('garden')$$, 'garden'),
	'^ERROR 42501', 'a NOINHERIT member does not inherit queue privileges');
SELECT is(attempt('jobq_grants_monitor', 'SELECT count(*) FROM jobq.queues', 'garden'), '(2)',
	'pg_monitor sees all queues');
SELECT is(attempt('jobq_grants_monitor', 'SELECT count(*) FROM jobq.jobs', 'garden'), '(0)', 'pg_monitor sees no jobs');
SELECT matches(attempt('jobq_grants_monitor', $$SELECT jobq.enqueue('garden')$$, 'garden'),
	'^ERROR 42501', 'pg_monitor cannot enqueue');
SELECT jobq.grant_queue('garden', 'public', '{enqueue}') \g /dev/null
SELECT is(attempt('jobq_grants_n', $$SELECT jobq.enqueue('garden') > 0$$, 'garden'), '(t)',
	'a grant to PUBLIC lets any role enqueue');
SELECT matches(attempt('jobq_grants_n', $$SELECT jobq.enqueue('secret') > 0$$, 'secret'), '^ERROR 42501',
	'a grant to PUBLIC covers only its queue');
SELECT jobq.revoke_queue('garden', 'public', '{enqueue,consume,manage}') \g /dev/null
SELECT matches(attempt('jobq_grants_n', $$SELECT jobq.enqueue('garden') > 0$$, 'garden'), '^ERROR 42501',
	'enqueue() fails after the grant to PUBLIC is revoked');

-- Revoking a role's last queue grant also revokes the privileges that came with it.
REVOKE USAGE ON SCHEMA jobq FROM PUBLIC;
SELECT is(array_agg(classid::regclass), '{pg_namespace}', 'the only SQL privilege that grant_queue() adds is USAGE')
	FROM pg_shdepend WHERE refobjid = 'jobq_grants_c'::regrole AND dbid <> 0;
SELECT jobq.grant_queue('secret', 'jobq_grants_c', '{consume,manage}') \g /dev/null
SELECT jobq.revoke_queue('garden', 'jobq_grants_c', '{consume}') \g /dev/null
UPDATE before SET p = picture();
SELECT is(attempt('jobq_grants_c', $$SELECT first FROM jobq.once('k')$$, 'garden'), '(t)',
	'once() is allowed while the role has the consume privilege on any queue');
SELECT jobq.revoke_queue('secret', 'jobq_grants_c', '{consume}') \g /dev/null
SELECT matches(attempt('jobq_grants_c', $$SELECT first FROM jobq.once('k')$$, 'garden'),
	'^ERROR 42501 permission denied for function once',
	'once() is denied when the role has only the manage privilege');
SELECT jobq.revoke_queue('secret', 'jobq_grants_c', '{manage}') \g /dev/null
SELECT is((SELECT count(*) FROM pg_shdepend
		WHERE refobjid = 'jobq_grants_c'::regrole
			AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database())),
	0::bigint, 'revoking the last grant removes all SQL privileges');
SELECT jobq.grant_queue('secret', 'jobq_grants_o', '{enqueue}'),
	jobq.revoke_queue('secret', 'jobq_grants_o', '{enqueue}') \g /dev/null
SELECT ok(has_schema_privilege('jobq_grants_o', 'jobq', 'USAGE'),
	'a queue owner keeps USAGE after its last grant is revoked');

-- Argument validation
SELECT throws_ok($$SELECT jobq.grant_queue('garden', 'no such role', '{enqueue}')$$, '42704',
	'role "no such role" does not exist');
SELECT throws_ok($$SELECT jobq.revoke_queue('garden', 'no such role', '{enqueue}')$$, '42704',
	'role "no such role" does not exist');
SELECT throws_ok($$SELECT jobq.grant_queue('no such', 'public', '{enqueue}')$$, '42704',
	'queue "no such" does not exist');
SELECT throws_ok($$SELECT jobq.grant_queue('garden', 'public', '{all}')$$, '22023', 'unrecognized privilege "all"');
SELECT throws_ok($$SELECT jobq.grant_queue('garden', 'public', '{}')$$, '22023', 'privileges must not be empty');
SELECT throws_ok($$SELECT jobq.grant_queue('garden', 'public', '{enqueue,NULL}')$$, '22004',
	'privileges must not contain nulls');
SELECT throws_ok($$SELECT jobq.grant_queue('garden', 'public', NULL)$$, '22004', 'privileges must not be null');
SELECT throws_ok($$SELECT jobq.grant_queue('garden', NULL, '{enqueue}')$$, '22004', 'role must not be null');
SELECT throws_ok($$SELECT jobq.grant_queue(NULL, 'public', '{enqueue}')$$, '22004', 'queue must not be null');
CREATE ROLE "jobq_grants ""odd'";
SELECT jobq.grant_queue('garden', 'jobq_grants "odd''', '{manage,enqueue,enqueue}') \g /dev/null
SELECT is((SELECT privileges FROM jobq.grants WHERE role = 'jobq_grants "odd'''),
	'{enqueue,manage}', 'privileges are sorted and deduplicated, for a role name with quotes');
SELECT jobq.grant_queue('garden', 'jobq_grants "odd''', '{consume}') \g /dev/null
SELECT is((SELECT privileges FROM jobq.grants WHERE role = 'jobq_grants "odd'''),
	'{enqueue,consume,manage}', 'repeated grants accumulate privileges');
SELECT jobq.revoke_queue('garden', 'jobq_grants "odd''', '{consume,manage}') \g /dev/null
SELECT is((SELECT privileges FROM jobq.grants WHERE role = 'jobq_grants "odd'''), '{enqueue}',
	'revoke_queue() removes only the listed privileges');
SELECT lives_ok($$SELECT jobq.revoke_queue('garden', 'jobq_grants "odd''', '{consume}')$$,
	'revoking a privilege that the role lacks is not an error');
SET ROLE "jobq_grants ""odd'";
SELECT jobq.enqueue('garden') > 0 AS enqueued \gset
RESET ROLE;
SELECT ok(:'enqueued', 'a role with quotes in its name can use its grant');

-- Dropping a queue removes its grants, and schema USAGE unless another grant needs it.
CREATE ROLE jobq_grants_left;
SELECT jobq.create_queue('left'), jobq.create_queue('right'),
	jobq.grant_queue('left', 'jobq_grants_left', '{consume,enqueue}'),
	jobq.grant_queue('right', 'jobq_grants_left', '{enqueue}') \g /dev/null
SELECT jobq.drop_queue('left') \g /dev/null
SELECT ok(has_schema_privilege('jobq_grants_left', 'jobq', 'USAGE'),
	'drop_queue() keeps USAGE that another queue needs');
SELECT is(count(*), 1::bigint, 'drop_queue() removes the queue''s grants')
	FROM jobq_internal.queue_acl WHERE role = 'jobq_grants_left';
SELECT jobq.drop_queue('right') \g /dev/null
SELECT lives_ok('DROP ROLE jobq_grants_left', 'a grantee can be dropped once its last queue is dropped');
-- Dropping an owner's last queue also revokes its USAGE on the schema, unless the owner is allowed
-- to create queues.
CREATE ROLE jobq_grants_left;
GRANT USAGE ON SCHEMA jobq TO jobq_grants_left;
GRANT EXECUTE ON FUNCTION jobq.create_queue TO jobq_grants_left;
-- Event triggers must not fire as the extension's owner, because they could resolve names to the
-- caller's temporary tables.
CREATE TABLE public.granted AS SELECT current_user WHERE false;
CREATE FUNCTION public.note_grant() RETURNS event_trigger LANGUAGE plpgsql AS
	$$BEGIN INSERT INTO public.granted VALUES (current_user); END$$;
CREATE EVENT TRIGGER note_grant ON ddl_command_end WHEN TAG IN ('GRANT', 'REVOKE') EXECUTE FUNCTION public.note_grant();
SET ROLE jobq_grants_left;
SELECT jobq.create_queue('left'), jobq.create_queue('right'),
	jobq.grant_queue('left', 'jobq_grants_n', '{read}') \g /dev/null
SELECT jobq.drop_queue('left') \g /dev/null
SELECT jobq.drop_queue('right') \g /dev/null
SELECT lives_ok($$SELECT jobq.create_queue('left')$$, 'an owner can still create queues after dropping its last one');
SELECT throws_ok($$SELECT jobq.create_queue('secret', max_attempts => 7)$$, '42501',
	'permission denied for queue "secret"', 'create_queue() cannot change another owner''s queue');
RESET ROLE;
SELECT is_empty('SELECT * FROM public.granted', 'implicit grants and revokes of USAGE fire no event triggers');
DROP EVENT TRIGGER note_grant;
REVOKE EXECUTE ON FUNCTION jobq.create_queue FROM jobq_grants_left;
SELECT jobq.drop_queue('left') \g /dev/null
SELECT lives_ok('DROP ROLE jobq_grants_left', 'a former owner that cannot create queues can be dropped');
SELECT is_empty('SELECT * FROM jobq.verify()', 'verify() reports no violations before the roles are dropped');

\set QUIET on
DROP
	OWNED BY jobq_grants_e, jobq_grants_c, jobq_grants_m, jobq_grants_o, jobq_grants_n,
		jobq_grants_r, "jobq_grants ""odd'";
DROP ROLE jobq_grants_member, jobq_grants_apart, jobq_grants_monitor, "jobq_grants ""odd'";
SELECT format('DROP ROLE %I', role) FROM who \gexec
SELECT is(count(*) FILTER (WHERE usable), 0::bigint, 'grants to dropped roles are not usable') FROM jobq.grants;
SELECT is_empty('SELECT * FROM jobq.verify()', 'verify() reports no violations at the end');
SELECT * FROM finish();
