-- Paging through a queue's groups, by key or by state. The results must match the groups view.
\i sql/include/setup.sql
\i sql/include/groups.sql
\pset null -

-- Page through the whole list, and return the group keys in order, with "|" between pages.
CREATE FUNCTION pages(queue text, state text, size int, begins text DEFAULT NULL) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	place text;
	page text;
	list text := '';
BEGIN
	LOOP
		SELECT string_agg(l.group_key, ' ' ORDER BY l.i),
				(array_agg(l.next ORDER BY l.i DESC))[1] INTO page, place
			FROM jobq._list_groups($1, $2, place, $4, $3) WITH ORDINALITY l (group_key, state, jobs,
				worker, token, lease_expires_at, wake_at, blocked_reason, head_job_id,
				wait_began_at, priority, turn, weight, lease, rate_limit, rate_interval,
				concurrency, active, blocked, paused, next, i);
		list := list || coalesce(page, '');
		EXIT WHEN place IS NULL;
		list := list || ' | ';
	END LOOP;
	RETURN list;
END
$$;
-- Groups on which _list_groups() and the groups view disagree.
CREATE VIEW different AS
	SELECT g.group_key, s.state, to_jsonb(l) - 'next' AS list, to_jsonb(g) - 'queue' AS view
	FROM jobq.groups g CROSS JOIN LATERAL (VALUES (CASE WHEN g.state = 'idle' THEN 'idle' END), (g.state)) s (state)
		LEFT JOIN LATERAL jobq._list_groups(g.queue, s.state, max_groups => 1000) l ON l.group_key = g.group_key
	WHERE to_jsonb(l) - 'next' IS DISTINCT FROM to_jsonb(g) - 'queue' - 'paused_at' || jsonb_build_object(
		'blocked', g.blocked_reason ~ '^dead' IS TRUE,
		'paused', g.blocked_reason ~ 'paused$' IS TRUE);

SELECT jobq.create_queue('work', max_attempts => 1), jobq.create_queue('other');
SELECT count(*) FROM jobq.enqueue_many(
	'work',
	(SELECT jsonb_agg(k || n) FROM unnest('{a,b,c,d,e,f,g,h}'::text[]) k, generate_series(1, 3) n),
	group_keys => (SELECT array_agg('key-' || k)
		FROM unnest('{a,b,c,d,e,f,g,h}'::text[]) k, generate_series(1, 3) n));
SELECT jobq.enqueue('other', '"x"', group_key => 'key-x') > 0 AS job;
SELECT pages('work', NULL, 100), pages('work', NULL, 3), pages('work', 'ready', 3);
SELECT * FROM different;

-- Groups can be listed by state. Here a and b are blocked, c and d are waiting, e and f are leased,
-- and g is paused.
SELECT take('work', 6, worker => 'w1', lease => '1 h');
SELECT failed('b1'), failed('a1');
SELECT released('d1', '2 h'), released('c1', '1 h');
SELECT jobq.pause_group('work', 'key-g'), jobq.pause_group('work', 'idle'),
	jobq.alter_group('work', 'fast', weight => 3, lease => '5 min');
SELECT group_key, state, jobs, worker, regexp_replace(blocked_reason, '\d+', 'N') AS blocked_reason,
		weight, lease
	FROM jobq._list_groups('work');
SELECT pages('work', s, 1) AS by_one, pages('work', s, 10) AS at_once
	FROM unnest('{ready,wait,leased,migrating,blocked,idle}'::text[]) s;
SELECT * FROM different;
SELECT jobq.drain_worker('w1', step => 1);
SELECT pages('work', 'leased', 10), pages('work', 'migrating', 10);
SELECT * FROM different;
SELECT jobq.undrain_worker('w1');

-- Groups can be filtered by key prefix.
SELECT jobq.enqueue('work', group_key => k) > 0 AS job FROM unnest('{order-1,order-2,reorder}'::text[]) k;
SELECT pages('work', NULL, 1, 'order-'), pages('work', 'idle', 5, 'i'),
	pages('work', 'blocked', 5, 'key-b'), pages('work', NULL, 5, 'order-3');

-- A group's job count is capped at 1,000.
SELECT count(*)
	FROM jobq.enqueue_many('other', (SELECT jsonb_agg(n) FROM generate_series(1, 3000) n),
		group_keys => (SELECT array_agg('long'::text) FROM generate_series(1, 3000) n));
SELECT group_key, jobs FROM jobq._list_groups('other');

-- A call scans at most 20,000 tickets. Delayed jobs share a table with waiting groups, so they make
-- the first page empty here.
SELECT jobq.create_queue('third');
SELECT jobq.enqueue('third', '"far"', group_key => 'far') > 0 AS job;
SELECT take('third'), released('far', '2 days');
SELECT count(*) FROM jobq.enqueue_many('third',
	(SELECT jsonb_agg(n) FROM generate_series(1, 25000) n), delay => '1 day');
SELECT pages('third', 'wait', 10);

-- Invalid arguments and unprivileged callers are rejected, and forged page cursors are harmless.
SELECT outcome($$SELECT jobq._list_groups('work', 'READY')$$);
SELECT outcome($$SELECT jobq._list_groups('work', start_after => 'page 2')$$),
	outcome($$SELECT jobq._list_groups(NULL)$$),
	outcome($$SELECT jobq._list_groups('work', max_groups => 0)$$);
SELECT count(*) >= 0 AS harmless
	FROM unnest('{ready,wait,leased,migrating,blocked,idle,NULL}'::text[]) s,
		unnest('{"9223372036854775807,9223372036854775807,9223372036854775807,",
			"-9223372036854775808,-9223372036854775808,-9223372036854775808,x","2,0,0,"}'::text[]) a,
		jobq_internal.queue q, jobq._list_groups(q.name, s, format('groups/%s/%s/', q.id, s) || a)
	WHERE q.name = 'work';
CREATE ROLE regress_jobq_reader;
GRANT USAGE ON SCHEMA jobq_internal TO PUBLIC; -- security must not depend on schema privileges
SELECT jobq.grant_queue('work', 'regress_jobq_reader', '{manage}');
SET ROLE regress_jobq_reader;
SELECT count(*) FROM jobq._list_groups('work', 'blocked');
SELECT count(*) FROM jobq._list_groups('other');
SELECT count(*) FROM jobq_internal.group_page(1, NULL, NULL, NULL, 1);
RESET ROLE;

SELECT jobq.drop_queue('work', force => true), jobq.drop_queue('other', force => true),
	jobq.drop_queue('third', force => true);
SELECT * FROM jobq.verify();
DROP ROLE regress_jobq_reader;
