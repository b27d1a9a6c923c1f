-- cool_down() temporarily keeps the jobs in a queue or group from starting.
\i sql/include/setup.sql
\set ECHO none
\i sql/include/rates.sql
\set ECHO all

-- A cool-down is transactional and needs no rate limit. Repeated calls do not accumulate: the
-- latest end time wins.
SELECT jobq.create_queue('q');
SELECT fill('q', '{1}');
BEGIN;
SELECT jobq.cool_down('q', '1 h');
ROLLBACK;
SELECT starts('q');
SELECT jobq.enqueue('q', '2') AS job \gset
SELECT count(jobq.cool_down('q', '2 h')) FROM generate_series(1, 100);
SELECT jobq.cool_down('q', '1 s');
SELECT pass('90 min'), starts('q'), (SELECT count(*) FROM jobq_internal.cool_down);
SELECT round(extract(epoch FROM cool_down_ends_at - jobq.clock()) / 600) FROM jobq.queues;
SELECT round(value / 600) FROM jobq.metric_values() WHERE name = 'jobq_queue_cool_down_seconds';
SELECT masked(message), fix_function FROM jobq.explain_job(:job) WHERE kind = 'cool_down';
SELECT kind, masked(message), fix_function FROM jobq.problems();
SELECT pass('31 min'), starts('q');
SELECT cool_down_ends_at FROM jobq.queues;

-- A blocked dequeue wakes up when the cool-down expires.
SELECT fill('q', '{3}'), jobq.cool_down('q', '100 ms');
SELECT payload FROM jobq.dequeue('q', wait => '1 h') WHERE jobq.complete(job_id, token);

-- A cool-down applies to all queues with the same limit_name, and resume_queue() clears it.
SELECT jobq.create_queue(name, rate_limit => 1, rate_interval => '1 h', rate_burst => 5,
		lease => '30 days', limit_name => 'api')
	FROM unnest('{one,two}'::text[]) name;
SELECT fill('one', '{2}'), fill('two', '{1}'), fill('q', '{4}');
SELECT jobq.cool_down('one', '1 h');
SELECT starts('one'), starts('two'), starts('q');
SELECT jobq.resume_queue('two');
SELECT starts('two');

-- A cost refund does not shorten a cool-down, and no burst accumulates during one.
SELECT job_id AS job, token FROM jobq.dequeue('one') \gset
SELECT fill('two', '{1,1,1,1,1,1,1,1}'), jobq.cool_down('one', '10 h');
SELECT jobq.set_cost(:job, :token, 0);
SELECT pass('9.5 h'), starts('two');
SELECT pass('1 h'), starts('two'), starts('two');
SELECT pass('2 h'), starts('two');

-- A group cool-down does not affect other groups, and can be set while the group is empty.
SELECT jobq.cool_down('q', '1 h', 'a');
SELECT jobq.enqueue('q', '"a"', group_key => 'a') AS job \gset
SELECT fill('q', '{5}', 'b'), fill('q', '{6}', 'c');
SELECT jobq.cool_down('q', '2 h', 'c');
SELECT group_key, state FROM jobq.groups ORDER BY 1;
SELECT starts('q');
SELECT masked(message), fix_function FROM jobq.explain_job(:job) WHERE kind LIKE '%cool_down';
-- alter_group(), run_now() and resume_queue() do not clear a group cool-down, but resume_group()
-- does.
SELECT jobq.alter_group('q', 'a', rate_limit => 1000), run_now(ARRAY[:job]), jobq.resume_queue('q');
SELECT pass('30 min'), starts('q');
SELECT kind, key, masked(message), fix_function FROM jobq.problems() WHERE queue = 'q' ORDER BY key;
SELECT jobq.resume_group('q', 'c');
SELECT starts('q');
SELECT pass('35 min');
SELECT payload FROM jobq.dequeue('q', wait => '1 min') WHERE jobq.complete(job_id, token);
CALL becomes_true($$SELECT NOT EXISTS (SELECT FROM jobq_internal.cool_down WHERE group_key <> '')$$);

-- complete_and_dequeue() honors a group cool-down that was set in the same transaction.
SELECT fill('q', '{7,8}', 'd');
SELECT job_id AS job, token FROM jobq.dequeue('q') \gset
BEGIN;
SELECT jobq.cool_down('q', '1 h', 'd');
SELECT count(*) FROM jobq.complete_and_dequeue(:job, :token, 'q');
COMMIT;
SELECT starts('q');

-- Costs and cool-downs also apply to parallel groups.
SELECT jobq.create_queue('p', group_concurrency => 5, rate_limit => 1, rate_interval => '1 h', rate_burst => 10);
SELECT fill('p', '{4,5,6,7}', 'a'), fill('p', '{0}', 'b'), jobq.cool_down('p', '1 h', 'a');
SELECT starts('p');
SELECT jobq.resume_group('p', 'a');
SELECT starts('p');

-- An in-database handler can call set_cost(), log() and cool_down(). The cool-down also holds back
-- jobs that the executor has already claimed.
SELECT jobq.create_queue('inside', rate_limit => 1000000, rate_burst => 1000000);
CREATE FUNCTION call_service(job jobq.delivery) RETURNS void LANGUAGE sql AS $$
	SELECT jobq.set_cost(job.job_id, job.token, 9), jobq.log(job.job_id, job.token, '["called"]');
	SELECT jobq.cool_down('inside', '1 h') WHERE job.payload = '200';
$$;
SELECT count(*) FROM jobq.enqueue_many('inside', (SELECT jsonb_agg(n) FROM generate_series(1, 300) n));
SELECT jobq.set_handler('inside', 'call_service(jobq.delivery)', concurrency => 1);
CALL becomes_true($$SELECT active = 0 AND cool_down_ends_at IS NOT NULL FROM jobq.queues WHERE queue = 'inside'$$);
SELECT count(*), min(cost), min(line::text) FROM jobq.jobs, jobq.job_log(job_id) WHERE queue = 'inside';
SELECT jobq.resume_queue('inside');
CALL becomes_true($$SELECT completed_total = 300 FROM jobq.queues WHERE queue = 'inside'$$);

-- A queue that joins a limit_name inherits its current cool-down.
SELECT jobq.create_queue('old', limit_name => 'service', concurrency => 9),
	jobq.create_queue('other'), jobq.cool_down('old', '1 h');
SELECT jobq.create_queue('new', limit_name => 'service', concurrency => 9),
	jobq.alter_queue('other', limit_name => 'service', concurrency => 9);
SELECT count(cool_down_ends_at) FROM jobq.queues WHERE limit_name = 'service';

SELECT outcome('SELECT jobq.cool_down' || args)
	FROM unnest(ARRAY[
		$$('q', '25 h')$$, $$('q', '-1 s')$$, $$('q', NULL)$$, $$('q', '1 s', repeat('x', 257))$$,
		$$('nowhere', '1 s')$$]) args;
SELECT jobq.drop_queue('q', true);
SELECT * FROM jobq.verify();
