-- once() keys and fence() resources are shared only by roles that have a queue in common.
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
CREATE ROLE regress_jobq_shop;
CREATE ROLE regress_jobq_march IN ROLE regress_jobq_shop;
CREATE ROLE regress_jobq_april IN ROLE regress_jobq_shop;
CREATE ROLE regress_jobq_mailer;
CREATE ROLE regress_jobq_other;
SELECT count(jobq.create_queue(q)) FROM unnest('{orders,other,mail}'::text[]) q;
SELECT count(jobq.grant_queue(q, 'regress_jobq_' || r, p::text[])) FROM (VALUES ('orders', 'shop', '{consume}'),
	('mail', 'shop', '{consume}'), ('mail', 'mailer', '{consume}'), ('other', 'other', '{consume}'),
	('orders', 'other', '{enqueue,read}')) v (q, r, p);
CREATE VIEW calls AS SELECT outcome(call) FROM (VALUES ($$SELECT jobq.once('k')$$),
	($$SELECT jobq.once_done('k', '"mine"')$$), ($$SELECT jobq.fence('r', 4)$$),
	($$SELECT jobq.fence('r', 5)$$)) v (call);
GRANT SELECT ON calls TO PUBLIC;

SET ROLE regress_jobq_march;
SELECT jobq.once('k', '1 h'), jobq.once_done('k', '"secret"'), jobq.fence('r', 5);
RESET ROLE;
DROP ROLE regress_jobq_march;

-- Another tenant can neither read nor change them.
SET ROLE regress_jobq_other;
TABLE calls;
SELECT outcome($$SELECT jobq.fence('r', 6)$$);

-- The next login, a worker of one of the queues, and an administrator can.
SET ROLE regress_jobq_april;
TABLE calls;
SET ROLE regress_jobq_mailer;
TABLE calls;
RESET ROLE;
TABLE calls;

-- A new grant takes effect in an open session.
SELECT jobq.grant_queue('mail', 'regress_jobq_other', '{consume}');
SET ROLE regress_jobq_other;
SELECT jobq.once('k');
RESET ROLE;
SELECT jobq.revoke_queue('mail', 'regress_jobq_other', '{consume}');

-- An expired key passes to its next caller. So does a resource from before roles were recorded.
SELECT jobq.test_clock('2 h') > now();
UPDATE jobq_internal.resource_fence SET role = NULL, queues = NULL;
SET ROLE regress_jobq_other;
TABLE calls;
SET ROLE regress_jobq_april;
SELECT left(outcome, 5) FROM calls;
RESET ROLE;
SELECT * FROM jobq.verify();
