-- verify() reports every broken invariant. Each case builds a healthy state, breaks one thing,
-- calls verify(), and rolls back.
\set QUIET on
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS pgtap;
SET search_path = public, pg_catalog;
SET timezone = 'America/St_Johns';
\ir ../../sql/include/cached_verify.sql
SELECT * FROM no_plan();

CREATE TEMP TABLE rule_seen (rule text);

-- Build a healthy state, apply "change", and return the rules that verify() reports.
--
-- There are two queues, {q} and {p}. In {q}, job {b} is ready, {b}+1 is ready again after one
-- failure, and {b}+2 is delayed. {b}+3 (on its second attempt) and {b}+4 share lease {t}. {b}+5 is
-- dead. {b}+6 is completed and is stored in history table {h}.
--
-- Groups have the keys g10, g13 and so on, and a job's group_seq is its ID + 100:
-- - {b}+10 is ready, with {b}+11 and {b}+12 in its backlog.
-- - {b}+13 is waiting for the backoff of {b}+14.
-- - {b}+15 has {b}+16 and {b}+17 in lease {t}+1, and {b}+18 in its backlog.
-- - {b}+19 is blocked by dead job {b}+20, with {b}+21 in its backlog.
-- - {b}+22 is paused, with {b}+23 in its backlog.
-- - Job {b}+24 joins its group tomorrow.
--
-- Dependencies:
-- - {b}+40 depends on {b}+1 and {b}+14.
-- - {b}+41, an open batch in group g41, depends on {b}+40 and has recorded that {b}+5 is dead.
-- - {b}+42 depended on {b}+7 and is now ready.
-- - {b}+43 is waiting for dead job {b}+20.
CREATE FUNCTION pg_temp.breaks(change text) RETURNS text LANGUAGE plpgsql AS $fn$
DECLARE
	b bigint := nextval('jobq_internal.job_block_seq') * 256;
	t bigint := nextval('jobq_internal.token_block_seq') * 16384;
	q int;
	p int;
	h text := 'jobq_internal.history_8';
	before text;
	rules text[];
BEGIN
	BEGIN
		INSERT INTO jobq_internal.queue (name, owner)
			VALUES ('verify-q', current_user::text::jobq_internal.role) RETURNING id INTO q;
		INSERT INTO jobq_internal.queue (name, owner)
			VALUES ('verify-p', current_user::text::jobq_internal.role) RETURNING id INTO p;
		INSERT INTO jobq_internal.job (id, created, queue_id, max_attempts, priority, payload)
			SELECT b + n, now(), q, 3, 1000, '{}' FROM generate_series(0, 4) n;
		INSERT INTO jobq_internal.ready (seq, queue_id, attempt, lane, priority) VALUES (b, q, 0, 1, 1000);
		INSERT INTO jobq_internal.ready (seq, job_id, queue_id, attempt, lane, priority)
			VALUES (b + 100, b + 1, q, 1, 0, 1000);
		INSERT INTO jobq_internal.delayed (visible_at, job_id, queue_id, attempt, priority)
			VALUES (now() + interval '1 day', b + 2, q, 0, 1000);
		INSERT INTO jobq_internal.lease (token, started, lease_until, cancel, queue_id, job_ids, job_tids, attempts)
			VALUES (t, now(), now() + interval '1 day', 2, q, ARRAY[b + 3, b + 4], '{"(0,1)","(0,2)"}', '{2,1}');
		INSERT INTO jobq_internal.failure (job_id, at, attempt) VALUES (b + 1, now(), 1), (b + 3, now(), 1);
		INSERT INTO jobq_internal.dead_letter (id, created, died, queue_id, attempt, max_attempts,
				priority, reason, payload)
			VALUES (b + 5, now(), now(), q, 3, 3, 1000, 'max_attempts', '{}');
		EXECUTE format('INSERT INTO %s (id, created, finished, expiry, queue_id, attempt,
					max_attempts, priority, state, payload)
				VALUES (%s, now(), now(), now() + interval ''1 day'', %s, 1, 3, 1000, ''c'', ''{}'')',
			h, b + 6, q);
		INSERT INTO jobq_internal.job_group (id, queue_id, group_key)
			SELECT b + n, q, 'g' || n FROM unnest('{10,13,15,19,22}'::int[]) n;
		INSERT INTO jobq_internal.job (id, created, queue_id, max_attempts, priority, payload,
				group_key)
			SELECT b + m.n, now(), q, 3, 1000, '{}', 'g' || m.g
			FROM (VALUES (11, 10), (12, 10), (14, 13), (16, 15), (17, 15), (18, 15), (21, 19),
				(23, 22), (24, 24)) m (n, g);
		INSERT INTO jobq_internal.group_backlog (group_id, group_seq, version, job_id, attempt,
				priority, job_tid)
			SELECT b + m.g, b + m.n + 100, b + m.n + 150, b + m.n, m.attempt, 1000, '(0,1)'
			FROM (VALUES (11, 10, 0), (12, 10, 0), (14, 13, 1), (18, 15, 0), (21, 19, 0),
				(23, 22, 0)) m (n, g, attempt);
		INSERT INTO jobq_internal.ready (seq, job_id, queue_id, attempt, lane, priority, group_id, from_group_seq)
			VALUES (b + 210, b + 10, q, 0, 2, 1000, b + 10, b + 111);
		INSERT INTO jobq_internal.delayed (visible_at, job_id, queue_id, attempt, priority,
				group_id, from_group_seq)
			VALUES (now() + interval '1 day', b + 13, q, 0, 1000, b + 13, b + 114),
				(now() + interval '1 day', b + 24, q, 0, 1000, 0, NULL);
		INSERT INTO jobq_internal.failure (job_id, at, attempt) VALUES (b + 14, now(), 1);
		INSERT INTO jobq_internal.lease (token, started, lease_until, cancel, queue_id, job_ids,
				job_tids, attempts, group_id, group_seqs, lane)
			VALUES (t + 1, now(), now() + interval '1 day', 0, q, ARRAY[b + 16, b + 17],
				'{"(0,1)","(0,2)"}', '{1,1}', b + 15, ARRAY[b + 116, b + 117], 2);
		INSERT INTO jobq_internal.blocked_group (group_id, queue_id, priority, reason, since,
				from_group_seq, dead_job, dead_group_seq)
			VALUES (b + 19, q, 1000, 'blocked', now(), b + 121, b + 20, b + 120),
				(b + 22, q, 1000, 'paused', now(), b + 123, NULL, NULL);
		INSERT INTO jobq_internal.dead_letter (id, created, died, queue_id, attempt, max_attempts,
				priority, reason, payload, group_key)
			VALUES (b + 20, now(), now(), q, 3, 3, 1000, 'max_attempts', '{}', 'g19');
		INSERT INTO jobq_internal.group_setting (queue_id, group_key, paused) VALUES (q, 'g22', true);
		INSERT INTO jobq_internal.group_rate (queue_id, group_key, next_at) VALUES (q, 'g10', now());
		INSERT INTO jobq_internal.job (id, created, queue_id, max_attempts, priority, payload,
				group_key, after_dead)
			VALUES (b + 40, now(), q, 3, 1000, '{}', NULL, 'w'),
				(b + 41, now(), q, 3, 1000, '{}', 'g41', 'r'),
				(b + 42, now(), q, 3, 1000, '{}', NULL, 'r'),
				(b + 43, now(), q, 3, 1000, '{}', NULL, 'w');
		INSERT INTO jobq_internal.delayed (visible_at, job_id, queue_id, attempt, priority, group_id)
			VALUES ('infinity', b + 40, q, 0, 1000, NULL), ('infinity', b + 41, q, 0, 1000, 0),
				('infinity', b + 43, q, 0, 1000, NULL);
		INSERT INTO jobq_internal.ready (seq, job_id, queue_id, attempt, lane, priority)
			VALUES (b + 242, b + 42, q, 0, 0, 1000);
		INSERT INTO jobq_internal.dependency
			VALUES (b + 40, b + 1, NULL), (b + 40, b + 14, NULL), (b + 41, b + 41, NULL),
				(b + 41, b + 40, NULL), (b + 41, b + 5, 'd'), (b + 42, b + 7, 'x'),
				(b + 43, b + 20, 'D');
		INSERT INTO jobq_internal.member
			SELECT b + j, b + n, now(), true
			FROM unnest('{2,40,41,42,43}'::int[]) j, generate_series(0, 43) n;
		INSERT INTO jobq_internal.history_expiry VALUES (8, now() + interval '30 hours');
		SELECT string_agg(v::text, ' ') INTO before FROM jobq.verify() v;
		EXECUTE replace(replace(
				replace(replace(replace(change, '{b}', b::text), '{q}', q::text), '{p}', p::text),
				'{h}', h),
			'{t}', t::text);
		rules := ARRAY(SELECT DISTINCT v.rule FROM jobq.verify() v ORDER BY 1);
		RAISE EXCEPTION 'undo' USING ERRCODE = 'JQT00';
	EXCEPTION WHEN SQLSTATE 'JQT00' THEN
		INSERT INTO rule_seen SELECT unnest(rules);
	END;
	RETURN coalesce('before: ' || before, array_to_string(rules, ' '));
END
$fn$;

-- The C code bypasses CHECK constraints, so verify() must also detect rows that violate them.
UPDATE pg_class SET relchecks = 0 WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relchecks > 0;

SELECT is_empty('SELECT * FROM jobq.verify()', 'verify() reports no violations at the start');
SELECT is(pg_temp.breaks('SELECT'), '', 'accepts the healthy state');

SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.ready WHERE seq = {b}'), 'job_state',
	'detects a ready job without a ticket');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.delayed WHERE job_id = {b} + 2'), 'job_state',
	'detects a delayed job without a ticket');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.lease WHERE token = {t}'), 'job_state',
	'detects active jobs without a lease');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.delayed SELECT now(), {b} + 40, {q}, 0, 1000'),
	'job_state', 'detects a job that is both pending and delayed');
SELECT is(pg_temp.breaks(
		'INSERT INTO jobq_internal.delayed SELECT now() + interval ''1 day'', {b}, {q}, 0, 1000'),
	'job_state', 'detects a job that is both ready and delayed');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.ready SELECT {b} + 101, {b}, {q}, 0, 0, 1000'),
	'job_state', 'detects a job with two ready tickets');
SELECT
	is(pg_temp.breaks('INSERT INTO jobq_internal.ready SELECT {b} + 101, {b} + 4, {q}, 0, 0, 1000'),
		'job_state', 'detects a job that is both ready and active');
SELECT is(pg_temp.breaks($$INSERT INTO jobq_internal.lease
		SELECT {t} + 2, started, lease_until, NULL, 0, queue_id, ARRAY[{b} + 4], '{"(0,2)"}', '{1}'
		FROM jobq_internal.lease WHERE token = {t}$$),
	'job_state', 'detects a job in two leases');
SELECT is(pg_temp.breaks(
		$$UPDATE jobq_internal.lease SET job_ids = ARRAY[{b} + 3, {b} + 3] WHERE token = {t}$$),
	'job_state', 'detects a job listed twice in one lease');

SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job WHERE id = {b}'), 'ticket_without_job',
	'detects a ready ticket whose job is missing');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job WHERE id = {b} + 2'), 'ticket_without_job',
	'detects a delayed ticket whose job is missing');
SELECT is(pg_temp.breaks(
		'INSERT INTO jobq_internal.delayed SELECT now() + interval ''1 day'', NULL, {q}, 0, 1000'),
	'ticket_without_job', 'detects a ticket with a null job ID');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job WHERE id = {b} + 4'), '',
	'accepts a lease that lists a finished job');

SELECT is(pg_temp.breaks('UPDATE jobq_internal.ready SET priority = 5 WHERE seq = {b}'),
	'ticket_differs', 'detects a ready ticket with the wrong priority');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.delayed SET priority = 5 WHERE job_id = {b} + 2'),
	'ticket_differs', 'detects a delayed ticket with the wrong priority');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.ready SET queue_id = {p} WHERE seq = {b}'),
	'ticket_differs', 'detects a ready ticket in the wrong queue');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.delayed SET queue_id = {p} WHERE job_id = {b} + 2'),
	'ticket_differs', 'detects a delayed ticket in the wrong queue');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET queue_id = {p} WHERE token = {t}'),
	'ticket_differs', 'detects a lease in the wrong queue');

SELECT is(pg_temp.breaks('UPDATE jobq_internal.ready SET lane = 7 WHERE seq = {b} + 100'),
	'ticket_lane', 'detects a ticket in an invalid lane');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.ready SET job_id = {b} + 4 WHERE seq = {b}'),
	'ticket_lane', 'detects a newly enqueued job whose ticket seq differs from its ID');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.ready SET seq = {b} WHERE seq = {b} + 100'),
	'ticket_seq', 'detects two tickets with the same seq');

SELECT is(pg_temp.breaks(
		'INSERT INTO {h}
			SELECT {b}, h.token, h.created, h.started, h.finished, h.expiry, h.queue_id, h.attempt,
				h.max_attempts, h.priority, h.state, NULL, NULL, NULL, NULL, h.payload
			FROM {h} h WHERE h.id = {b} + 6'),
	'job_twice', 'detects a live job that is also in the history');
SELECT is(pg_temp.breaks('INSERT INTO {h} SELECT * FROM {h} WHERE id = {b} + 6'), 'job_twice',
	'detects a duplicate history row');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.dead_letter SET id = {b} WHERE id = {b} + 5'),
	'job_twice', 'detects a job that is both live and dead');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.dead_letter SET id = {b} + 6 WHERE id = {b} + 5'),
	'job_twice', 'detects a job that is both completed and dead');

SELECT is(pg_temp.breaks('UPDATE {h} SET state = ''r'' WHERE id = {b} + 6'), 'history',
	'detects an invalid final state');
SELECT is(pg_temp.breaks('UPDATE {h} SET attempt = 4 WHERE id = {b} + 6'), 'history',
	'detects a finished job with too many attempts');
SELECT is(pg_temp.breaks('UPDATE {h} SET expiry = expiry + interval ''1 day'' WHERE id = {b} + 6'),
	'history_expiry', 'detects a history table that expires before one of its jobs');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.history_expiry'), 'history_expiry',
	'detects a nonempty history table with no expiry time');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.lost_job VALUES ({b} + 99, {q}, now())'),
	'lost_job', 'reports a job recorded in lost_job');
SELECT is(pg_temp.breaks('UPDATE {h} SET expiry = ''infinity'' WHERE id = {b} + 6'),
	'history_expiry', 'detects a job with infinite retention in an expiring history table');
SELECT is(pg_temp.breaks(
		'INSERT INTO jobq_internal.history_far
			SELECT {b} + 7, h.token, h.created, h.started, h.finished, ''infinity'', h.queue_id,
				h.attempt, h.max_attempts, h.priority, h.state, NULL, NULL, NULL, NULL, h.payload
			FROM {h} h WHERE h.id = {b} + 6'),
	'', 'accepts a job with infinite retention in history_far');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.dead_letter SET attempt = 4 WHERE id = {b} + 5'), '',
	'accepts a dead job whose max_attempts was lowered');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.dead_letter SET attempt = -1 WHERE id = {b} + 5'),
	'dead_letter', 'detects a dead job with a negative attempt count');

SELECT is(pg_temp.breaks($$UPDATE jobq_internal.lease SET job_tids = '{"(0,1)"}' WHERE token = {t}$$),
	'lease_arrays', 'detects a lease whose job_tids array is too short');
SELECT is(pg_temp.breaks($$UPDATE jobq_internal.lease SET attempts = '{2,1,1}' WHERE token = {t}$$),
	'lease_arrays', 'detects a lease whose attempts array is too long');
SELECT is(pg_temp.breaks($$INSERT INTO jobq_internal.lease
		SELECT {t} + 2, started, lease_until, NULL, 0, queue_id, '{}', '{}', '{}'
		FROM jobq_internal.lease WHERE token = {t}$$),
	'lease_arrays', 'detects an empty lease');
SELECT is(
	pg_temp.breaks($$UPDATE jobq_internal.lease SET job_ids = ARRAY[{b} + 3, NULL] WHERE token = {t};
		DELETE FROM jobq_internal.job WHERE id = {b} + 4$$),
	'lease_arrays', 'detects a null job ID in a lease');
SELECT is(pg_temp.breaks(
		$$INSERT INTO jobq_internal.lease
			SELECT {t} + 2, started, lease_until, NULL, 0, queue_id, array_fill({b} + 6, ARRAY[65]),
				array_fill('(0,1)'::tid, ARRAY[65]), array_fill(1, ARRAY[65])
			FROM jobq_internal.lease WHERE token = {t}$$),
	'lease_arrays', 'detects a lease with more than 64 jobs');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET cancel = 4 WHERE token = {t}'),
	'lease_arrays', 'detects a cancel bit beyond the last job in a lease');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET deadline = lease_until - interval ''1 us''
		WHERE token = {t}'),
	'lease_deadline', 'detects a lease that expires after its deadline');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET deadline = lease_until WHERE token = {t}'),
	'', 'accepts a lease that expires exactly at its deadline');

SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET free_attempts = 9 WHERE id = {b} + 1'),
	'attempt', 'detects more free attempts than total attempts');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.delayed SET attempt = -1 WHERE job_id = {b} + 2'),
	'attempt', 'detects a delayed job with a negative attempt count');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET free_attempts = 2 WHERE id = {b} + 3'),
	'attempt', 'detects a running attempt that is counted as free');
SELECT is(pg_temp.breaks($$UPDATE jobq_internal.lease SET attempts = '{2,0}' WHERE token = {t}$$),
	'attempt', 'detects an active job with attempt number 0');

SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.failure SELECT {b} + 6, now(), 1'), 'failure',
	'detects a failure row left behind by a finished job');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.failure SELECT {b} + 1, now(), 2'), 'failure',
	'detects a failure row for a future attempt');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.failure SELECT {b} + 1, now(), 1'), 'failure',
	'detects two failure rows for one attempt');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.failure SET token = 1 WHERE job_id = {b} + 1'),
	'failure', 'detects a failure row with a token but no start time');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.dead_letter SET worker = ''w'' WHERE id = {b} + 5'),
	'dead_letter', 'detects a dead job with a worker but no token');
SELECT is(pg_temp.breaks(
		'INSERT INTO jobq_internal.failure VALUES ({b} + 1, now(), 0), ({b} + 1, now(), -1)'),
	'', 'accepts failure rows from before a redrive');

SELECT is(pg_temp.breaks(
		$$INSERT INTO jobq_internal.step VALUES ({b} + 3, 'p', '', {t}, now(), NULL, NULL, '1')$$),
	'', 'accepts progress for a live job');
SELECT is(pg_temp.breaks(
		$$INSERT INTO jobq_internal.step VALUES ({b} + 6, 'p', '', {t}, now(), NULL, NULL, '1')$$),
	'step', 'detects progress left behind by a finished job');
SELECT is(pg_temp.breaks(
		$$INSERT INTO jobq_internal.step VALUES ({b} + 3, 'x', '', {t}, now(), NULL, NULL, '1')$$),
	'step', 'detects an invalid step kind');
SELECT is(
	pg_temp.breaks($$INSERT INTO jobq_internal.step (job_id, kind, name, token, at, signal, wait)
		VALUES ({b} + 3, 'm', '000000000001', 0, now(), 'go', 'go')$$),
	'step', 'detects a consumed signal with no matching wait');
SELECT is(pg_temp.breaks($$INSERT INTO jobq_internal.step
		VALUES ({b} + 3, 'p', '', 1::bigint << 62, now(), NULL, NULL, '1')$$),
	'token_sequence', 'detects progress with an unallocated token');

SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET queue_id = 0 WHERE id = {b};
		UPDATE jobq_internal.ready SET queue_id = 0 WHERE seq = {b}'),
	'missing_queue', 'detects a job in a nonexistent queue');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.queue SET dead_letter_queue = 0 WHERE id = {q}'),
	'missing_queue', 'detects a nonexistent dead-letter queue');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.queue SET dead_letter_queue = {q} WHERE id = {q}'),
	'dead_letter_loop', 'detects a queue that is its own dead-letter queue');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.queue SET dead_letter_queue = {q} + {p} - id WHERE id IN ({q}, {p})'),
	'dead_letter_loop', 'detects a cycle of dead-letter queues');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.queue SET dead_letter_queue = {p} WHERE id = {q}'),
	'', 'accepts a valid dead-letter queue');

SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET id = 1::bigint << 60 WHERE id = {b};
		UPDATE jobq_internal.ready SET seq = 1::bigint << 60 WHERE seq = {b}'),
	'id_sequence', 'detects a job with an unallocated ID');
SELECT
	is(pg_temp.breaks('UPDATE jobq_internal.ready SET seq = 1::bigint << 60 WHERE seq = {b} + 100'),
		'id_sequence', 'detects a ticket with an unallocated seq');
SELECT is(
	pg_temp.breaks('UPDATE jobq_internal.dead_letter SET id = 1::bigint << 60 WHERE id = {b} + 5'),
	'id_sequence', 'detects a dead job with an unallocated ID');
SELECT is(pg_temp.breaks('UPDATE {h} SET id = 1::bigint << 60 WHERE id = {b} + 6'), 'id_sequence',
	'detects a finished job with an unallocated ID');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET token = 1::bigint << 62 WHERE token = {t}'),
	'token_sequence', 'detects a lease with an unallocated token');

-- Groups
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.group_backlog WHERE job_id = {b} + 11'),
	'job_state', 'detects a grouped job that is missing from the backlog');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.group_backlog
		SELECT group_id, {b} + 130, {b} + 180, job_id, attempt, priority, job_tid
		FROM jobq_internal.group_backlog WHERE job_id = {b} + 11'),
	'job_state', 'detects a job with two backlog entries');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.group_backlog
		SELECT {b} + 10, {b} + 130, {b} + 180, {b} + 24, 0, 1000, ''(0,1)'''),
	'group_backlog_job job_state', 'detects a delayed job in another group''s backlog');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job WHERE id = {b} + 12'), 'ticket_without_job',
	'detects a backlog entry whose job is missing');
SELECT is(
	pg_temp.breaks('UPDATE jobq_internal.group_backlog SET priority = 5 WHERE job_id = {b} + 12'),
	'ticket_differs', 'detects a backlog entry with the wrong priority');
SELECT is(
	pg_temp.breaks('UPDATE jobq_internal.group_backlog SET attempt = -1 WHERE job_id = {b} + 12'),
	'attempt', 'detects a backlog entry with a negative attempt count');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.failure WHERE job_id = {b} + 14'), '',
	'accepts a retried job whose failure rows were deleted');

SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.ready WHERE job_id = {b} + 10'), 'group_ticket',
	'detects a ready group without a ticket');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.blocked_group WHERE group_id = {b} + 19'),
	'group_ticket', 'detects a blocked group without a ticket');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.ready
		SELECT {b} + 211, job_id, queue_id, 0, 2, 1000, NULL, group_id, from_group_seq
		FROM jobq_internal.delayed WHERE group_id = {b} + 13'),
	'group_ticket', 'detects a group that is both delayed and ready');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.ready
		SELECT {b} + 211, job_id, queue_id, 0, 2, 1000, NULL, group_id, from_group_seq
		FROM jobq_internal.ready WHERE group_id = {b} + 10'),
	'group_ticket', 'detects a group with two ready tickets');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.ready
		SELECT {b} + 211, {b} + 15, {q}, 0, 2, 1000, NULL, {b} + 15, {b} + 118'),
	'group_ticket', 'detects a group that is both leased and ready');
SELECT is(pg_temp.breaks(
		'INSERT INTO jobq_internal.lease
			SELECT {t} + 2, started, lease_until, NULL, 0, queue_id, ARRAY[{b} + 6], ''{"(0,1)"}'',
				''{1}'', NULL, group_id, ARRAY[{b} + 101], false, 2
			FROM jobq_internal.lease WHERE token = {t} + 1'),
	'group_ticket', 'detects a group with two leases');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job_group WHERE id = {b} + 13'),
	'group_backlog_job group_ticket', 'detects a ticket for a nonexistent group');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.delayed SET queue_id = {p} WHERE group_id = {b} + 13'),
	'group_ticket', 'detects a group ticket in the wrong queue');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.ready SET job_id = NULL WHERE group_id = {b} + 10'),
	'group_ticket', 'detects a ready group ticket with a null job_id');
SELECT is(
	pg_temp.breaks('UPDATE jobq_internal.delayed SET job_id = {b} + 14 WHERE group_id = {b} + 13'),
	'group_ticket', 'detects a delayed group ticket with the wrong job_id');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.ready SET lane = 0 WHERE group_id = {b} + 10'),
	'ticket_lane', 'detects a group ticket in a job lane');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.ready SET lane = 2 WHERE seq = {b} + 100'),
	'ticket_lane', 'detects a job ticket in a group lane');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.ready SET lane = 3 WHERE group_id = {b} + 10'), '',
	'accepts a ticket in the lane for big groups');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.job_group SELECT {b} + 30, {q}, ''g13'';
		INSERT INTO jobq_internal.delayed
			SELECT now() + interval ''1 day'', {b} + 30, {q}, 0, 1000, NULL, {b} + 30, {b} + 130'),
	'group_key', 'detects two groups with the same key');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.job_group SELECT {b} + 30, {p}, ''g13'';
		INSERT INTO jobq_internal.delayed
			SELECT now() + interval ''1 day'', {b} + 30, {p}, 0, 1000, NULL, {b} + 30, {b} + 130'),
	'', 'accepts an empty delayed group that reuses a key from another queue');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job WHERE group_key = ''g10'';
		DELETE FROM jobq_internal.group_backlog WHERE group_id = {b} + 10'),
	'', 'accepts an empty ready group, which a rolled-back claim can leave');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job WHERE group_key = ''g22'';
		DELETE FROM jobq_internal.group_backlog WHERE group_id = {b} + 22'),
	'group_empty', 'detects an empty paused group');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job WHERE group_key = ''g15'';
		DELETE FROM jobq_internal.group_backlog WHERE group_id = {b} + 15'),
	'group_empty', 'detects an empty leased group');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job WHERE id IN ({b} + 16, {b} + 17)'), '',
	'accepts a group lease whose jobs have finished if the backlog is not empty');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job WHERE id = {b} + 18;
		DELETE FROM jobq_internal.group_backlog WHERE group_id = {b} + 15'),
	'', 'accepts a leased group with an empty backlog');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.job WHERE group_key = ''g19'';
		DELETE FROM jobq_internal.group_backlog WHERE group_id = {b} + 19'),
	'', 'accepts a blocked group that has only its dead job');

SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET group_key = ''g13'' WHERE id = {b} + 11'),
	'group_backlog_job', 'detects a job in the wrong group''s backlog');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET group_key = NULL WHERE id = {b} + 11'),
	'group_backlog_job', 'detects an ungrouped job in a backlog');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET queue_id = {p} WHERE id = {b} + 11'),
	'group_backlog_job ticket_differs', 'detects a job in another queue''s backlog');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET group_key = ''G15'' WHERE id = {b} + 16'),
	'lease_job', 'detects a job in the wrong group''s lease');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET group_key = NULL WHERE id = {b} + 16'),
	'lease_job', 'detects an ungrouped job in a group lease');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET group_key = ''g'' WHERE id = {b}'),
	'job_outside_group', 'detects a new grouped job that has its own ticket');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET group_key = ''g'' WHERE id = {b} + 1'),
	'job_outside_group', 'detects a retried grouped job that has its own ticket');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET group_key = ''g'' WHERE id = {b} + 3'),
	'job_outside_group', 'detects a grouped job in an ungrouped lease');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.delayed SET group_id = NULL WHERE job_id = {b} + 24'),
	'delayed_group', 'detects a delayed grouped job that is not marked to join its group');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.delayed SET group_id = 0 WHERE job_id = {b} + 2'),
	'delayed_group', 'detects a delayed ungrouped job that is marked to join a group');

SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.group_backlog SET group_seq = {b} + 111 WHERE job_id = {b} + 12'),
	'group_backlog_order', 'detects two backlog entries with the same group_seq');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.group_backlog SET group_seq = {b} + 117 WHERE job_id = {b} + 18'),
	'group_backlog_order', 'detects a group_seq that is both leased and in the backlog');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET group_seqs = ARRAY[{b} + 116, {b} + 119]
		WHERE token = {t} + 1'),
	'group_backlog_order', 'detects a job that is leased out of order');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET group_seqs = ARRAY[{b} + 116, {b} + 119]
			WHERE token = {t} + 1;
		DELETE FROM jobq_internal.job WHERE id = {b} + 17'),
	'', 'accepts an out-of-order lease entry if the job has finished');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.blocked_group SET dead_group_seq = {b} + 122
		WHERE group_id = {b} + 19'),
	'group_backlog_order', 'detects a dead job that blocks earlier jobs');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.ready SET from_group_seq = {b} + 112 WHERE group_id = {b} + 10'),
	'group_backlog_from', 'detects a ready group whose ticket points past its first job');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.delayed SET from_group_seq = {b} + 115 WHERE group_id = {b} + 13'),
	'group_backlog_from', 'detects a delayed group whose ticket points past its first job');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.blocked_group SET from_group_seq = {b} + 124
		WHERE group_id = {b} + 22'),
	'group_backlog_from', 'detects a paused group whose ticket points past its first job');
SELECT is(
	pg_temp.breaks('UPDATE jobq_internal.ready SET from_group_seq = 0 WHERE group_id = {b} + 10'),
	'', 'accepts a group ticket that starts before the first job');

SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.group_backlog SET not_before = now() WHERE job_id = {b} + 18'),
	'group_backlog_wait', 'detects a delayed backlog entry with no wakeup scheduled for its group');
SELECT is(
	pg_temp.breaks('UPDATE jobq_internal.group_backlog SET timeout = 1000 WHERE job_id = {b} + 18'),
	'group_backlog_job', 'detects a backlog entry whose timeout differs from the job''s');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET left_token = {t} + 1 WHERE id = {b} + 17'),
	'job_state', 'detects a job that left its lease but was not requeued');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET group_seqs = NULL WHERE token = {t} + 1'),
	'lease_group_seqs', 'detects a group lease without group_seqs');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET group_seqs = ARRAY[1, 2] WHERE token = {t}'),
	'lease_group_seqs', 'detects group_seqs in an ungrouped lease');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET group_seqs = ARRAY[{b} + 117, {b} + 116]
		WHERE token = {t} + 1'),
	'lease_group_seqs', 'detects unsorted group_seqs in a lease');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.lease SET group_seqs = ARRAY[{b} + 116] WHERE token = {t} + 1'),
	'lease_group_seqs', 'detects a lease whose group_seqs array is too short');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.lease SET group_seqs = ARRAY[{b} + 116, NULL] WHERE token = {t} + 1'),
	'lease_group_seqs', 'detects a null in a lease''s group_seqs');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET lane = 1 WHERE token = {t} + 1'),
	'lease_lane', 'detects a group lease from a job lane');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET lane = 2 WHERE token = {t}'), 'lease_lane',
	'detects an ungrouped lease from a group lane');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET draining = true WHERE token = {t}'),
	'lease_lane', 'detects a draining ungrouped lease');
SELECT is(
	pg_temp.breaks('UPDATE jobq_internal.lease SET draining = true, lane = 3 WHERE token = {t} + 1'),
	'', 'accepts a draining lease on a big group');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.lease SET drain_told = true WHERE token = {t} + 1'),
	'lease_lane', 'detects drain_told on a lease that is not draining');

SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.blocked_group SET reason = ''tired'' WHERE group_id = {b} + 22'),
	'blocked_group', 'detects an invalid reason in blocked_group');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.blocked_group SET dead_job = NULL WHERE group_id = {b} + 19'),
	'blocked_group', 'detects a blocked group without dead_job');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.blocked_group SET dead_group_seq = NULL WHERE group_id = {b} + 19'),
	'blocked_group', 'detects a blocked group without dead_group_seq');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.blocked_group SET dead_job = {b} + 20 WHERE group_id = {b} + 22'),
	'blocked_group', 'detects a paused group with dead_job set');
SELECT is(
	pg_temp.breaks('UPDATE jobq_internal.blocked_group SET dead_job = {b} WHERE group_id = {b} + 19'),
	'blocked_group', 'detects a group blocked by a live job');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.dead_letter WHERE id = {b} + 20'), '',
	'accepts a blocked group whose dead job was deleted');
SELECT
	is(pg_temp.breaks('UPDATE jobq_internal.group_setting SET paused = false WHERE queue_id = {q}'),
		'blocked_group', 'detects a resumed group that blocked_group still lists as paused');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.group_setting WHERE queue_id = {q}'),
	'blocked_group', 'detects a group that blocked_group lists as paused but has no settings');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.group_setting (queue_id, group_key, paused)
		SELECT {q}, ''g'' || n, true FROM unnest(''{10,13,15,19}''::int[]) n'),
	'', 'accepts a paused group whose ticket has not moved to blocked_group yet');

SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.group_setting SELECT 0, ''g'', 2'),
	'missing_queue', 'detects group settings for a nonexistent queue');
SELECT is(
	pg_temp.breaks('INSERT INTO jobq_internal.queue_acl VALUES (0, ''r'', ''{consume}'', ''r'')'),
	'missing_queue', 'detects a grant on a nonexistent queue');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.group_rate SELECT 0, ''g'', now()'),
	'missing_queue', 'detects a group rate for a nonexistent queue');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.cool_down SELECT 0, '''', now()'),
	'missing_queue', 'detects a cool-down for a nonexistent queue');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.step (job_id, kind, name, token, at, value)
		SELECT {b} + 1, ''l'', ''7'', 0, now(), ''{}'''),
	'step', 'detects a misnumbered job log row');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.pause VALUES (0, now(), ''r'')'),
	'missing_queue', 'detects a pause row for a nonexistent queue');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.pause VALUES ({q}, now(), ''r'')'), 'pause',
	'detects a pause row for a queue that is not paused');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.pause VALUES ({q}, now(), ''r'');
		UPDATE jobq_internal.queue SET paused = true WHERE id = {q}'),
	'', 'accepts a pause row for a paused queue');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.pause VALUES ({q}, now(), ''r'', NULL, ''g10'')'),
	'pause', 'detects a pause row for a group that is not paused');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.pause VALUES ({q}, now(), ''r'', NULL, ''g22'')'),
	'', 'accepts a pause row for a paused group');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job_group SET queue_id = 0 WHERE id = {b} + 10;
		UPDATE jobq_internal.ready SET queue_id = 0 WHERE group_id = {b} + 10;
		UPDATE jobq_internal.job SET queue_id = 0 WHERE group_key = ''g10'''),
	'missing_queue', 'detects a group in a nonexistent queue');

SELECT is(pg_temp.breaks('UPDATE jobq_internal.group_backlog SET group_seq = 1::bigint << 44
		WHERE job_id = {b} + 12'),
	'id_sequence', 'detects a backlog entry with an unallocated group_seq');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.group_backlog SET version = 1::bigint << 60 WHERE job_id = {b} + 12'),
	'id_sequence', 'detects a backlog entry with an unallocated version');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.group_backlog WHERE job_id = {b} + 18;
		DELETE FROM jobq_internal.job WHERE id = {b} + 18;
		UPDATE jobq_internal.lease SET group_seqs[2] = 1::bigint << 44 WHERE token = {t} + 1'),
	'id_sequence', 'detects a lease with an unallocated group_seq');
SELECT is(pg_temp.breaks(
		'DELETE FROM jobq_internal.group_backlog WHERE job_id = {b} + 21;
			DELETE FROM jobq_internal.job WHERE id = {b} + 21;
			UPDATE jobq_internal.blocked_group SET dead_group_seq = 1::bigint << 60
				WHERE group_id = {b} + 19'),
	'id_sequence', 'detects an unallocated dead_group_seq');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job_group SET id = 1::bigint << 60 WHERE id = {b} + 10;
	UPDATE jobq_internal.group_backlog SET group_id = 1::bigint << 60 WHERE group_id = {b} + 10;
	UPDATE jobq_internal.ready SET job_id = 1::bigint << 60, group_id = 1::bigint << 60
			WHERE group_id = {b} + 10'),
		'id_sequence', 'detects a group with an unallocated ID');

-- A job joins its group at commit. Until then it has no backlog entry, which is not a violation.
SELECT jobq.create_queue('verify-joining') \g /dev/null
BEGIN;
SELECT jobq.enqueue('verify-joining', group_key => 'k') \g /dev/null
SELECT count(*) AS n FROM jobq.verify() \gset joining_
SAVEPOINT a;
SELECT jobq.enqueue('verify-joining', group_key => 'k') AS id \gset second_
SELECT count(*) AS n FROM jobq_internal.joining() \gset two_
ROLLBACK TO a;
SELECT count(*) AS n FROM jobq_internal.joining() \gset one_
COMMIT;
SELECT is(:joining_n, 0, 'accepts grouped jobs that the current transaction has enqueued');
SELECT is(:two_n::text || :one_n, '21', 'joining() omits jobs from a rolled-back subtransaction');
SELECT is_empty('SELECT * FROM jobq_internal.joining()', 'joining() is empty after commit');
SELECT jobq.drop_queue('verify-joining', true) \g /dev/null

-- Inserting a job by hand bypasses the counters. verify() compares them only in the first statement
-- of a transaction, and only while nobody else is writing. Autovacuum can write for several
-- seconds, so retry in separate statements until the mismatch is reported.
CREATE TEMP TABLE reported (detail text);
\set ask 'INSERT INTO reported SELECT detail FROM jobq.verify()'
\set ask :ask ' WHERE rule = \'counters\' AND NOT EXISTS (TABLE reported)'
\set until_reported 'SELECT ' :'ask' ' FROM generate_series(1, 300)'
CREATE FUNCTION pg_temp.until_exact() RETURNS boolean LANGUAGE plpgsql AS $fn$
BEGIN
	FOR i IN 1 .. 200 LOOP
		IF (SELECT bool_and(exact) FROM jobq.queues) THEN
			RETURN true;
		END IF;
		PERFORM pg_sleep(0.05);
	END LOOP;
	RETURN false;
END
$fn$;
SELECT jobq.create_queue('verify-counters') \g /dev/null
SELECT ok(pg_temp.until_exact(), 'the counters become exact');
INSERT INTO jobq_internal.dead_letter (id, created, died, queue_id, attempt, max_attempts, priority,
		reason, payload)
	SELECT 0, now(), now(), q.id, 1, 1, 1000, 'by hand', '{}'
	FROM jobq_internal.queue q WHERE q.name = 'verify-counters';
:until_reported \gexec
BEGIN;
SELECT pg_backend_pid() \g /dev/null
SELECT count(*) AS n FROM jobq.verify() WHERE rule = 'counters' \gset later_
COMMIT;
DELETE FROM jobq_internal.dead_letter WHERE id = 0;
SELECT matches((TABLE reported),
	'ready 0, delayed 0, suspended 0, pending 0, active 0, dead 1, but its counters are 0, 0, 0, 0, 0, 0',
	'detects a wrong dead-job counter and reports both values');
TRUNCATE reported;
SELECT is(:later_n, 0, 'counters are not compared after a transaction''s first statement');
INSERT INTO jobq_internal.delayed (visible_at, job_id, queue_id, attempt, priority)
	SELECT 'infinity', 0, q.id, 0, 1000 FROM jobq_internal.queue q WHERE q.name = 'verify-counters';
:until_reported \gexec
DELETE FROM jobq_internal.delayed WHERE job_id = 0;
SELECT matches((TABLE reported),
	'ready 0, delayed 0, suspended 0, pending 1, active 0, dead 0, but its counters are 0, 0, 0, 0, 0, 0',
	'detects a wrong pending-job counter');
INSERT INTO rule_seen VALUES ('counters');
SELECT jobq.drop_queue('verify-counters', true) \g /dev/null

-- Unique keys
SELECT is(pg_temp.breaks(
		$$UPDATE jobq_internal.job SET unique_key = 'u', outdated = true WHERE id = {b} + 3$$),
	'', 'accepts an active job that was superseded');
SELECT is(
	pg_temp.breaks($$UPDATE jobq_internal.job SET unique_key = 'u', outdated = true WHERE id = {b}$$),
	'outdated', 'detects a superseded job that is not active');
SELECT is(pg_temp.breaks($$UPDATE jobq_internal.job SET unique_key = 'u', outdated = id > {b}
		WHERE id IN ({b}, {b} + 3)$$),
	'unique_key',
	'detects a replacement job that is ready while the superseded job is still active');
SELECT is(pg_temp.breaks($$UPDATE jobq_internal.job SET unique_key = 'u' WHERE id = {b};
		UPDATE jobq_internal.dead_letter SET unique_key = 'u' WHERE id = {b} + 5$$),
	'unique_key', 'detects two owners of one unique key');
SELECT is(pg_temp.breaks($$INSERT INTO jobq_internal.unique_window
		VALUES ({q}, 'u', {b}, now()), ({q}, 'u', {b} + 6, now())$$),
	'unique_window', 'detects overlapping reservations of a unique key');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.unique_window VALUES (0, ''u'', {b}, now())'),
	'missing_queue', 'detects a key reservation for a nonexistent queue');

-- Crashes
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET crashes = -1 WHERE id = {b} + 2'), 'crashes',
	'detects a negative crash count');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET crashes = 2 WHERE id = {b} + 1'), 'crashes',
	'detects a suspect in a regular lane');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET crashes = 2 WHERE id = {b} + 11'), 'crashes',
	'detects a suspect that is not marked in the backlog');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET crashes = 2 WHERE id = {b} + 3'),
	'suspect_lease', 'detects a suspect that shares a lease');

-- Dependencies
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.delayed WHERE job_id = {b} + 40'),
	'dependency_not_pending job_state', 'detects a pending job without a ticket');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.dependency WHERE job_id = {b} + 40'),
	'pending_without_dependency', 'detects a pending job without dependencies');
SELECT is(
	pg_temp.breaks('DELETE FROM jobq_internal.dependency WHERE job_id = {b} + 41 AND ended IS NULL'),
	'pending_without_dependency', 'detects a pending job whose dependencies are all resolved');
SELECT is(pg_temp.breaks(
		'DELETE FROM jobq_internal.dependency WHERE job_id = {b} + 41 AND on_job = {b} + 40'),
	'', 'accepts an open batch without members');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.dependency WHERE ended IN (''d'', ''x'')'), '',
	'accepts missing rows for resolved dependencies');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.dependency WHERE ended = ''D'''),
	'pending_without_dependency', 'detects a missing row for a dead dependency that is still awaited');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.delayed SET visible_at = now() + interval ''1 day''
		WHERE job_id = {b} + 40'),
	'dependency_not_pending', 'detects a delayed job with unresolved dependencies');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.dependency SET ended = NULL, on_job = {b} WHERE job_id = {b} + 42'),
	'dependency_not_pending', 'detects a ready job with an unresolved dependency');
SELECT
	is(pg_temp.breaks('UPDATE jobq_internal.dependency SET job_id = {b} + 2 WHERE job_id = {b} + 43;
		UPDATE jobq_internal.job SET after_dead = ''w'' WHERE id = {b} + 2;
		DELETE FROM jobq_internal.delayed WHERE job_id = {b} + 43;
	DELETE FROM jobq_internal.job WHERE id = {b} + 43'), 'dependency_not_pending',
	'detects a delayed job that awaits a dead job');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.delayed SET suspended = true WHERE job_id = {b} + 2'),
	'suspended', 'detects a suspended job that is not waiting for a signal');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.delayed SET visible_at = ''infinity'' WHERE job_id = {b} + 2'),
	'after_dead pending_without_dependency', 'detects a delayed job that never becomes due');
SELECT is(pg_temp.breaks(
		'INSERT INTO jobq_internal.dependency VALUES ({b} + 5, {b}, NULL), ({b} + 6, {b}, ''d'')'),
	'dependency_without_job', 'detects dependency rows left behind by finished jobs');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.dependency VALUES ({b} + 40, {b} + 6, NULL)'),
	'dependency_unresolved', 'detects an unresolved dependency on a completed job');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.dependency VALUES ({b} + 40, {b} + 6, ''D'')'),
	'dependency_unresolved', 'detects a dependency marked dead although the job has completed');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.dependency VALUES ({b} + 40, {b} + 8, NULL)'),
	'dependency_unresolved', 'detects an unresolved dependency on a nonexistent job');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.dependency
		VALUES ({b} + 40, {b} + 8, ''R''), ({b} + 40, {b} + 3, ''D'')'),
	'', 'accepts dependencies on a job known to be deleted and on a redriven job');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.dependency SET ended = ''c'' WHERE job_id = {b} + 42'),
	'dependency_ended', 'detects an invalid dependency outcome');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.dependency VALUES ({b} + 40, {b} + 5, ''d'')'),
	'dependency_ended',
	'detects a dependency on a dead job that is resolved despite after_dead => ''wait''');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.dependency SET ended = ''D''
		WHERE job_id = {b} + 41 AND ended = ''d'''),
	'dependency_ended',
	'detects a job that still waits for a dead job despite after_dead => ''run''');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.dependency SET ended = ''r'' WHERE on_job = job_id'),
	'dependency_ended', 'detects an outcome on the row that marks a batch as open');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.dependency SET on_job = 1::bigint << 60 WHERE on_job = {b} + 1'),
	'dependency_unresolved id_sequence member', 'detects a dependency on an unallocated job ID');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.dependency VALUES ({b} + 40, {b} + 6, NULL);
		INSERT INTO jobq_internal.unresolved VALUES ({b}, {b} + 6, 1)'),
	'', 'accepts a dependency that the scheduler has yet to resolve');
SELECT is(pg_temp.breaks('DELETE FROM jobq_internal.member WHERE batch = {b} + 40'), 'member',
	'detects a dependency without a member row');
SELECT is(pg_temp.breaks('INSERT INTO jobq_internal.outcome VALUES ({b}, now(), now(), {q}, ''c'')'),
	'outcome', 'detects a completed outcome for a live job');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET after_dead = NULL WHERE id = {b} + 40'),
	'after_dead', 'detects a pending job without after_dead');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.job SET after_dead = ''k'' WHERE id = {b}'),
	'after_dead', 'detects an invalid after_dead value');
SELECT is(pg_temp.breaks('UPDATE jobq_internal.delayed SET group_id = NULL WHERE job_id = {b} + 41'),
	'delayed_group', 'detects a pending grouped job that is not marked to join its group');
SELECT is(pg_temp.breaks(
		'UPDATE jobq_internal.delayed SET visible_at = ''infinity'' WHERE group_id = {b} + 13'),
	'group_ticket', 'detects a group ticket that never becomes due');

-- Like breaks(), but first add a parallel group with one ready job. In a parallel group, the high
-- bits of group_seq hold the priority.
CREATE FUNCTION pg_temp.breaks_parallel(change text) RETURNS text LANGUAGE sql AS $fn$
	SELECT pg_temp.breaks(replace($$UPDATE jobq_internal.queue
		SET group_concurrency = 2, on_retry = 'overtake', on_dead = 'continue' WHERE id = {p};
		INSERT INTO jobq_internal.job_group (id, queue_id, group_key) VALUES ({b} + 50, {p}, 'g');
		INSERT INTO jobq_internal.job (id, created, queue_id, max_attempts, priority, payload,
				group_key)
			VALUES ({b} + 51, now(), {p}, 3, 1000, '{}', 'g');
		INSERT INTO jobq_internal.group_backlog (group_id, group_seq, version, job_id, attempt,
				priority, job_tid)
			VALUES ({b} + 50, {seq}, {b} + 201, {b} + 51, 0, 1000, '(0,1)');
		INSERT INTO jobq_internal.ready (seq, job_id, queue_id, attempt, lane, priority, group_id,
				from_group_seq, leases)
			VALUES ({b} + 250, {b} + 50, {p}, 0, 2, 1000, {b} + 50, {seq}, 0);
		INSERT INTO jobq_internal.group_use
					VALUES ({b} + 50, {b} + 202, 0, 0, {p}, false, false, ARRAY[{seq}]);$$
				|| change,
			'{seq}', '(((1000 + 32769)::bigint << 45) + {b} + 151)'))
$fn$;
SELECT is(pg_temp.breaks_parallel(''), '', 'accepts a healthy parallel group');
SELECT is(pg_temp.breaks_parallel('DELETE FROM jobq_internal.group_use WHERE queue_id = {p}'),
	'group_use', 'detects a parallel group without counters');
SELECT is(
	pg_temp.breaks_parallel('UPDATE jobq_internal.group_use SET started = 1 WHERE queue_id = {p}'),
	'group_leases', 'detects a parallel group with a wrong lease count');
SELECT is(pg_temp.breaks_parallel('DELETE FROM jobq_internal.ready WHERE queue_id = {p};
		UPDATE jobq_internal.group_use SET parked = true WHERE queue_id = {p}'),
	'group_parked', 'detects a parallel group that has no ticket although it could start a job');
SELECT is(pg_temp.breaks_parallel(
		'UPDATE jobq_internal.group_use SET heads = ARRAY[{seq} + 1] WHERE queue_id = {p}'),
	'group_heads', 'detects a parallel group whose saved backlog position skips a job');

SELECT results_eq($$SELECT DISTINCT rule FROM rule_seen ORDER BY 1$$,
	$$SELECT DISTINCT m[1]
		FROM regexp_matches(pg_get_functiondef('jobq.verify'::regproc),
			'SELECT ''([a-z_]+)''::text(?! AS kind)[^,]*,\s+(?:format|CASE)', 'g') m
		ORDER BY 1$$,
	'every rule in verify() was triggered by some test');
SELECT is_empty('SELECT * FROM jobq.verify()', 'verify() reports no violations at the end');
SELECT * FROM finish();
