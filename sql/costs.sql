-- Job costs count against rate limits, and set_cost corrects a job's cost.
\i sql/include/setup.sql
\set ECHO none
\i sql/include/rates.sql
\set ECHO all

-- A job starts if the rate limit has any capacity left, and is charged its full cost. Cheaper jobs
-- do not overtake it.
SELECT jobq.create_queue('q', rate_limit => 1, rate_interval => '1 h', rate_burst => 10, lease => '30 days');
SELECT fill('q', '{4,0,5,20,1,1}');
SELECT starts('q'), starts('q');
SELECT pass('19.5 h'), starts('q');
SELECT pass('1 h'), starts('q');
SELECT pass('1 h'), starts('q');

-- Rates of more than one cost unit per microsecond are enforced.
SELECT jobq.create_queue('fine', rate_limit => 2000000000, rate_interval => '1 min');
SELECT fill('fine', '{2000000000,2000000000}');
SELECT starts('fine'), starts('fine');
SELECT pass('61 s'), starts('fine');

-- The default burst is 20 ms worth of the rate, including for a shared rate.
SELECT count(jobq.create_queue(name,
		rate_limit => n, rate_interval => per::interval, rate_burst => burst, limit_name => name))
	FROM (VALUES ('b1', 99, '1 s', NULL), ('b2', 100, '1 s', NULL), ('b20', 60000, '1 min', NULL),
		('given', 1000, '1 s', 1), ('most', 2147483647, '1 ms', NULL),
		('b40', 2000, '1 s', NULL)) v (name, n, per, burst);
SELECT jobq.create_queue('shares', concurrency => 100, limit_name => 'b40');
SELECT sum(fill(name, array_fill(1, '{50}'))) FROM unnest('{b1,b2,b20,given,most,shares}'::text[]) name;
SELECT name, cardinality(regexp_split_to_array(nullif(starts(name), 'none'), '\D+'))
	FROM unnest('{b1,b2,b20,given,most,shares}'::text[]) name;

-- set_cost() charges or refunds the difference once, at commit.
SELECT pass('1 day'), fill('q', '{10,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1}');
SELECT job_id AS job, token FROM jobq.dequeue('q', 5) \gset
BEGIN;
SELECT jobq.set_cost(:job, :token, 0), starts('q');
ROLLBACK;
BEGIN;
SAVEPOINT s;
SELECT jobq.set_cost(:job, :token, 0);
ROLLBACK TO s;
COMMIT;
SELECT starts('q');
SELECT jobq.set_cost(:job, :token, 8);
SELECT jobq.set_cost(:job, :token, 8);
SELECT starts('q');
SELECT jobq.set_cost(:job, :token, 28);
SELECT pass('20 h'), starts('q');
SELECT pass('1 h'), starts('q');
-- A refund cannot raise the available capacity above rate_burst.
SELECT jobq.set_cost(:job, :token, 3);
SELECT starts('q');
SELECT cost FROM jobq.job(:job);
SELECT jobq.complete(:job, :token);
SELECT j.cost, v.cost FROM jobq.job(:job) j JOIN jobq.jobs v USING (job_id);
SELECT outcome(format('SELECT jobq.set_cost(%s, %s, %s)', :job, :token, cost))
	FROM unnest('{1,-1,"NULL"}'::text[]) cost;

-- Every attempt is charged the job's original cost, even after a redrive.
SELECT jobq.create_queue('again', max_attempts => 2, rate_limit => 1, rate_interval => '1 h', rate_burst => 16);
SELECT jobq.enqueue('again', '5', cost => 5) AS job \gset
SELECT jobq.set_cost(job_id, token, 6), jobq.fail(job_id, token, retry_in => '0') FROM jobq.dequeue('again');
SELECT jobq.set_cost(job_id, token, 5), jobq.fail(job_id, token) FROM jobq.dequeue('again');
SELECT jobq.redrive('again');
SELECT starts('again');
SELECT fill('again', '{1}');
SELECT starts('again');

-- A grouped job's cost counts against both the queue's and the group's rate limit.
SELECT jobq.create_queue('g', rate_limit => 1, rate_interval => '1 h', rate_burst => 10);
SELECT fill('g', '{6,7,8}', 'a');
SELECT starts('g');
SELECT jobq.create_queue('each', group_rate_limit => 1, group_rate_interval => '1 h');
SELECT fill('each', '{10,1}', 'a'), fill('each', '{0,2,3}', 'b');
SELECT starts('each');
SELECT starts('each');
-- If a costly job has overdrawn its group's rate limit, alter_group() does not clear the debt.
SELECT jobq.alter_group('each', 'a', weight => 2);
BEGIN;
SELECT jobq.test_settle();
SELECT pass('3 h', local => true), starts('each');
SELECT pass('8 h', local => true), starts('each');
ROLLBACK;

-- Costs and set_cost() apply to shared rates. A multi-queue dequeue honors each queue's rate.
SELECT jobq.create_queue(name, rate_limit => 1, rate_interval => '1 h', rate_burst => 10, limit_name => 'api')
	FROM unnest('{one,two}'::text[]) name;
SELECT jobq.create_queue('free');
SELECT fill('one', '{50}'), fill('two', '{6,6,6}'), fill('free', '{9,9,9}');
SELECT job_id AS job, token FROM jobq.dequeue('one') \gset
SELECT starts('two');
SELECT jobq.set_cost(:job, :token, 1);
SELECT job ->> 8 AS queue, count(*)
	FROM jsonb_array_elements(jobq._dequeue_any('{two,free}', 10, NULL, NULL, NULL, NULL, NULL,
		NULL, 1000, NULL, NULL, protocol => 1)::jsonb - 0) job
	GROUP BY 1 ORDER BY 1;

-- enqueue_many() and schedules also accept costs, and invalid costs are rejected.
SELECT jobq.enqueue('free', unique_key => 'k', cost => 2) AS job \gset
SELECT cost FROM jobq.job(:job);
SELECT status FROM jobq.enqueue_many('free', '[1]', unique_keys => '{k}', on_conflict => 'replace', costs => '{3}');
SELECT cost FROM jobq.job(:job);
SELECT jobq.schedule('s', '@yearly', 'free', cost => 7) IS NOT NULL;
SELECT jobq.run_schedule('s') AS job \gset
SELECT j.cost, s.cost FROM jobq.job(:job) j, jobq.schedules s;
SELECT outcome('SELECT jobq.' || call) FROM unnest(ARRAY[
	$$enqueue('q', cost => -1)$$,
	$$enqueue_many('q', '[1, 2]', costs => '{NULL,-1}')$$,
	$$enqueue_many('q', '[1, 2]', costs => '{1}')$$,
	$$schedule('s', '@yearly', 'q', cost => -1)$$]) call;

-- After test_settle(), set_cost() takes effect immediately, and a rollback leaves no debt.
SELECT jobq.create_queue('tested', rate_limit => 1, rate_interval => '1 h', rate_burst => 10);
BEGIN;
SELECT fill('tested', '{200,300,1}'), jobq.test_settle();
SAVEPOINT test;
SELECT jobq.set_cost(job_id, token, 1) FROM jobq.dequeue('tested');
SELECT starts('tested');
ROLLBACK TO test;
SELECT starts('tested');
ROLLBACK;
SELECT fill('tested', '{5,5,5}');
SELECT starts('tested');

-- However much a job overdraws the rate limit, the debt delays later jobs by at most one day, or
-- one rate_interval if that is longer.
CREATE FUNCTION hours(queue text) RETURNS numeric LANGUAGE sql AS $$
	SELECT coalesce(round(extract(epoch FROM jobq._next_start(ARRAY[queue], jobq.clock(),
			'infinity') - jobq.clock()) / 3600),
		0)$$;
SELECT jobq.create_queue(name, rate_limit => 1, rate_interval => '1 h', rate_burst => 100,
		limit_name => 'bound', lease => '30 days')
	FROM unnest('{huge,beside}'::text[]) name;
SELECT jobq.create_queue('weekly', rate_limit => 7, rate_interval => '7 days');
SELECT fill('huge', '{2147483647,1}'), fill('beside', '{1,1}'), fill('weekly', '{2147483647,1}');
SELECT job_id AS job, token FROM jobq.dequeue('huge') \gset
SELECT starts('weekly'), hours('weekly'), hours('huge'), hours('beside');
-- set_cost() refunds only what was actually charged, and cannot exceed the cap on rate limit debt.
SELECT jobq.set_cost(:job, :token, 104);
SELECT hours('beside');
SELECT jobq.set_cost(:job, :token, 2147483647);
SELECT hours('beside');
-- If the rate limit is overdrawn, resume_queue() clears the debt at commit, but never refills the
-- burst.
BEGIN;
SELECT jobq.resume_queue('huge');
ROLLBACK;
SELECT hours('beside');
SELECT jobq.resume_queue('huge');
SELECT hours('huge'), starts('beside');
SELECT jobq.resume_queue('beside');
SELECT starts('beside');
-- An overdrawn group rate limit also delays jobs by at most one day, and resume_group() clears the
-- debt.
SELECT jobq.create_queue('ordered', group_rate_limit => 100),
	jobq.create_queue('parallel', group_rate_limit => 100, group_concurrency => 2);
SELECT fill(q, '{2147483647,2147483646,1}', 'a') FROM unnest('{ordered,parallel}'::text[]) q;
SELECT starts('ordered'), starts('parallel');
SELECT round(extract(epoch FROM next_at - jobq.clock()) / 3600) FROM jobq_internal.group_rate WHERE cost = 2147483647;
SELECT jobq.resume_group('ordered', 'a'), jobq.resume_group('parallel', 'a');
SELECT starts('ordered'), starts('parallel');
SELECT jobq.pause_group('ordered', 'a'), jobq.pause_group('parallel', 'a');
SELECT jobq.resume_group('ordered', 'a'), jobq.resume_group('parallel', 'a');
SELECT starts('ordered'), starts('parallel');

-- Changing a shared limit requires the manage privilege on every queue that shares it.
CREATE ROLE regress_jobq_sharer;
SELECT jobq.create_queue(queue, limit_name => 'both', concurrency => 5) FROM unnest('{mine,theirs}'::text[]) queue;
SELECT jobq.grant_queue('mine', 'regress_jobq_sharer', '{manage}');
SET ROLE regress_jobq_sharer;
SELECT outcome($$SELECT jobq.alter_queue('mine', rate_limit => 1)$$),
	outcome($$SELECT jobq.alter_queue('mine', max_attempts => 1)$$);
RESET ROLE;
SELECT * FROM jobq.verify();
