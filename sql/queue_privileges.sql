-- The queues view shows the current role's privileges on each queue.
\i sql/include/setup.sql
SET client_min_messages = warning;
SELECT jobq.create_queue('a'), jobq.create_queue('b');
GRANT USAGE ON SCHEMA jobq_internal TO PUBLIC; -- security must not depend on schema privileges
CREATE ROLE regress_jobq_one;
CREATE ROLE regress_jobq_two;
CREATE ROLE regress_jobq_both IN ROLE regress_jobq_one, regress_jobq_two;
SELECT jobq.grant_queue('a', 'regress_jobq_one', '{enqueue}'),
	jobq.grant_queue('a', 'regress_jobq_two', '{consume,manage}'),
	jobq.grant_queue('b', 'regress_jobq_two', '{consume}');
SELECT queue, privileges FROM jobq.queues ORDER BY 1;
SET ROLE regress_jobq_one;
SELECT queue, privileges FROM jobq.queues ORDER BY 1;
SET ROLE regress_jobq_both;
SELECT queue, privileges FROM jobq.queues ORDER BY 1;
-- pg_monitor sees all queues, but has no privileges on them.
SET ROLE pg_monitor;
SELECT queue, privileges FROM jobq.queues ORDER BY 1;
RESET ROLE;
-- Revoking a privilege takes effect immediately.
SELECT jobq.revoke_queue('a', 'regress_jobq_two', '{manage}');
SET ROLE regress_jobq_both;
SELECT queue, privileges FROM jobq.queues ORDER BY 1;
SELECT jobq_internal.queue_privileges(id) FROM unnest(ARRAY[0, 2000000000, NULL]) id;
RESET ROLE;
SELECT jobq.drop_queue('a'), jobq.drop_queue('b');
SELECT * FROM jobq.verify();
DROP ROLE regress_jobq_one, regress_jobq_two, regress_jobq_both;
