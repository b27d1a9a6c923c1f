-- The groups and biggest_groups views: effective settings, head jobs, positions and sizes.
\i sql/include/setup.sql
\i sql/include/groups.sql

-- The view shows each group's effective settings, whether inherited or overridden, even for an
-- empty group.
SELECT jobq.create_queue('work', lease => '1 min', backoff => 'fixed', backoff_base => '1 h');
SELECT jobq.alter_group('work', 'vip', weight => 3, lease => '15 s', rate_limit => 7);
SELECT jobq.enqueue('work', '"a1"', group_key => 'a') > 0 AS job;
SELECT group_key, state, weight, lease, rate_limit, rate_interval FROM jobq.groups ORDER BY 1;
SELECT jobq.alter_queue('work', group_lease => '2 min', group_rate_limit => 9, group_rate_interval => '1 min');
SELECT group_key, state, weight, lease, rate_limit, rate_interval FROM jobq.groups ORDER BY 1;
SELECT jobq.alter_queue('work', reset => '{group_rate_limit,group_rate_interval}');
SELECT jobq.alter_group('work', 'vip', reset => '{weight,lease,rate_limit}');

-- The view shows which job the group is waiting for, and when the wait began.
CREATE VIEW heads AS
	SELECT g.group_key, g.state, g.jobs, j.payload #>> '{}' AS head,
		g.wait_began_at > now() - interval '1 min' AS since
	FROM jobq.groups g LEFT JOIN jobq.jobs j ON j.job_id = g.head_job_id ORDER BY 1;
SELECT count(*) FROM jobq.enqueue_many('work', '["a2", "b1", "b2", "c1", "c2", "d1", "d2"]',
	group_keys => '{a,b,b,c,c,d,d}');
SELECT take('work', 3, 2), take('work');
SELECT done('a1'), failed('b1'), failed('c1', retry => false);
SELECT * FROM heads;
SELECT jobq.pause_group('work', 'c');
SELECT jobq.unblock_group('work', 'c', 'skip');
SELECT * FROM heads WHERE group_key = 'c';
SELECT jobq.resume_group('work', 'c');

-- Sorting ready groups by priority and turn gives the order in which they run.
SELECT jobq.enqueue('work', '"e1"', group_key => 'e') > 0 AS job;
SELECT jobq.enqueue('work', '"f1"', group_key => 'f', priority => 1) > 0 AS job;
SELECT group_key FROM jobq.groups WHERE turn IS NOT NULL ORDER BY priority, turn;
CALL drain('work', NULL);
-- The jobs view and job() agree on group_seq, which is NULL for finished jobs.
SELECT count(*) FROM jobq.enqueue_many('work', '["g1", "g2", "g3"]', group_keys => '{g,g,g}');
SELECT take('work', 1);
SELECT released('g1');
SELECT take('work', 2, 2);
SELECT string_agg(payload #>> '{}' || ' ' || state, ', ' ORDER BY group_seq) AS jobs,
		bool_and(group_seq = (SELECT j.group_seq FROM jobq.job(v.job_id) j)) AS agree
	FROM jobq.jobs v WHERE group_key = 'g';
SELECT done('g1');
SELECT done('g2');
SELECT count(*), count(group_seq) AS with_place FROM jobq.jobs WHERE group_key = 'g';
SELECT * FROM jobq.verify();

-- biggest_groups finds the largest groups among thousands.
SELECT jobq.create_queue('many'), jobq.create_queue('few');
SELECT count(*) FROM jobq.enqueue_many(
	'many', (SELECT jsonb_agg(n) FROM generate_series(1, 30000) n),
	group_keys => (SELECT array_agg(CASE n % 30 WHEN 0 THEN 'first' WHEN 10 THEN 'second'
			WHEN 20 THEN 'second' ELSE 'g' || n % 14000 END)
		FROM generate_series(1, 30000) n));
SELECT count(*) FROM jobq.enqueue_many('few', '[1, 2, 3, 4]', group_keys => '{p,q,q,r}');
SELECT group_key, jobs, state FROM jobq.biggest_groups WHERE queue = 'many' ORDER BY jobs DESC LIMIT 2;
SELECT group_key, jobs, state FROM jobq.biggest_groups WHERE queue = 'few' ORDER BY jobs DESC, group_key;
SELECT queue, group_key FROM jobq.biggest_groups ORDER BY jobs DESC LIMIT 1;
-- The number of groups examined and returned is bounded.
SELECT count(*) FROM jobq.biggest_groups WHERE queue = 'many';
SELECT count(*) BETWEEN 100 AND 1100 AS limited FROM jobq_internal.long_backlogs();

SELECT jobq.drop_queue('many', force => true), jobq.drop_queue('few', force => true);
SELECT * FROM jobq.verify();
