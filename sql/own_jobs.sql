-- A role with only the enqueue privilege can see, wait for and cancel its own jobs, but no others.
\i sql/include/setup.sql

\pset null -
SET client_min_messages = warning;
SELECT jobq.create_queue('orders', max_attempts => 1), jobq.create_queue('later');
CREATE ROLE regress_jobq_shop;
CREATE ROLE regress_jobq_rival;
CREATE ROLE regress_jobq_clerk IN ROLE regress_jobq_shop;
CREATE ROLE regress_jobq_guest NOINHERIT IN ROLE regress_jobq_shop;
SELECT jobq.grant_queue('orders', role, '{enqueue}')
	FROM unnest('{regress_jobq_shop,regress_jobq_rival,regress_jobq_guest}'::text[]) role;
CREATE FUNCTION refusal(id bigint) RETURNS text LANGUAGE sql AS
	$$SELECT left(outcome(format('SELECT jobq.cancel(%s)', id)), 5)$$;

SET ROLE regress_jobq_shop;
SELECT jobq.enqueue('orders', '"shop 1"', unique_key => 'order 1') AS a \gset
SELECT min(job_id) AS b, max(job_id) AS c FROM jobq.enqueue_many('orders', '["shop 2", "shop 3"]') \gset
SELECT jobq.enqueue('orders', '"shop, in a group"', group_key => 'g', delay => '1 day') AS g \gset
SET ROLE regress_jobq_rival;
SELECT jobq.enqueue('orders', '"rival"', delay => '1 day') AS r \gset
RESET ROLE;
SELECT jobq.enqueue('orders', '"manager"', delay => '1 day') AS m \gset

-- Each role sees only the jobs that it enqueued.
SET ROLE regress_jobq_shop;
SELECT state, payload FROM jobq.jobs ORDER BY job_id;
SELECT payload FROM unnest(ARRAY[:a, :r, :m]) id, jobq.job(id);
SELECT explanation(:r) LIKE 'Job % was not found.%' AS of_another, explanation(:b) LIKE 'Job % was not found.%' AS own;
CALL jobq.wait_job(:a, '0');
CALL jobq.wait_job(:r, '0');
SET ROLE regress_jobq_rival;
SELECT state, payload FROM jobq.jobs ORDER BY job_id;
SELECT refusal(:a), refusal(:m), refusal(jobq.find_job('orders', 'order 1'));
-- Reusing the unique key of another role's job reveals only that job's ID.
SELECT jobq.enqueue('orders', unique_key => 'order 1') = :a AS same;
SELECT count(*) FROM jobq.job(:a);

-- A role's members can see its jobs, unless they are NOINHERIT.
SET ROLE regress_jobq_clerk;
SELECT payload FROM jobq.jobs ORDER BY job_id;
SELECT jobq.enqueue('orders', '"clerk"') AS k \gset
SET ROLE regress_jobq_guest;
SELECT refusal(:a), count(*) FROM jobq.jobs;
-- A role has no access to its members' jobs.
SET ROLE regress_jobq_shop;
SELECT refusal(:k);
SET ROLE regress_jobq_clerk;
SELECT jobq.cancel(:k);

-- A SECURITY DEFINER function enqueues as its owner.
RESET ROLE;
CREATE FUNCTION order_by_shop() RETURNS bigint LANGUAGE sql SECURITY DEFINER AS
	$$SELECT jobq.enqueue('orders', '"by function"')$$;
ALTER FUNCTION order_by_shop() OWNER TO regress_jobq_shop;
SET ROLE regress_jobq_rival;
SELECT order_by_shop() AS f \gset
SELECT refusal(:f);
SET ROLE regress_jobq_shop;
SELECT jobq.cancel(:f);

-- The same rules apply to active and finished jobs.
RESET ROLE;
CREATE TEMP TABLE taken AS SELECT * FROM jobq.dequeue('orders', 3);
SET ROLE regress_jobq_shop;
SELECT jobq.cancel(:b);
SELECT state, payload FROM jobq.jobs WHERE state = 'active' ORDER BY job_id;
RESET ROLE;
SELECT jobq.complete(job_id, token, '"done"') FROM taken WHERE job_id = :a;
SELECT jobq.fail(job_id, token, 'sold out') FROM taken WHERE job_id <> :a ORDER BY job_id;
SET ROLE regress_jobq_shop;
CALL jobq.wait_job(:a);
CALL jobq.wait_job(:c);
SELECT state, last_error, result FROM unnest(ARRAY[:a, :b, :c]) id, jobq.job(id);
SELECT jobq.cancel(:a), jobq.cancel(:b), jobq.cancel(:c);
SET ROLE regress_jobq_rival;
CALL jobq.wait_job(:a);
CALL jobq.wait_job(:c);
SELECT count(*) FROM unnest(ARRAY[:a, :b, :c]) id, jobq.job(id);
SELECT refusal(:a), refusal(:b), refusal(:c);

-- A redriven job still belongs to the role.
RESET ROLE;
SELECT jobq.redrive('orders', ARRAY[:c]);
SET ROLE regress_jobq_shop;
SELECT state FROM jobq.job(:c);
SELECT jobq.cancel(:c);

-- A replaced job belongs to the role that replaced it.
SELECT jobq.enqueue('orders', '"shop"', unique_key => 'shared') AS s \gset
SET ROLE regress_jobq_rival;
SELECT jobq.enqueue('orders', '"rival again"', unique_key => 'shared', on_conflict => 'replace') = :s AS same;
SELECT payload FROM jobq.job(:s);
SET ROLE regress_jobq_shop;
SELECT payload FROM jobq.job(:s);

-- run_now(), delete_jobs() and alter_job() require the manage privilege, even for the role's own
-- jobs.
RESET ROLE;
SET ROLE regress_jobq_shop;
SELECT outcome(format('SELECT jobq.%s(ARRAY[%s])', call, :g)) FROM unnest('{run_now,delete_jobs}'::text[]) call;
SELECT outcome('SELECT jobq.alter_job(' || :g || ', priority => 1)');

-- Revoking the enqueue privilege also removes access to the role's own jobs.
RESET ROLE;
SELECT jobq.revoke_queue(queue, 'regress_jobq_shop', '{enqueue}') FROM unnest('{orders,later}'::text[]) queue;
SET ROLE regress_jobq_clerk;
SELECT outcome('SELECT jobq.cancel(' || :g || ')');
RESET ROLE;

-- enqueued_by is not recorded for roles that manage the queue.
SELECT payload, enqueued_by FROM jobq_internal.job ORDER BY id;
SELECT jobq.cancel(:g), jobq.cancel(:r), jobq.cancel(:m), jobq.cancel(:s);
SELECT * FROM jobq.verify();
DROP OWNED BY regress_jobq_clerk, regress_jobq_guest, regress_jobq_rival, regress_jobq_shop;
DROP ROLE regress_jobq_clerk, regress_jobq_guest, regress_jobq_rival, regress_jobq_shop;
