-- create_queue() fails if another role already owns a queue with that name.
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
CREATE ROLE regress_jobq_shop;
CREATE ROLE regress_jobq_other;
CREATE ROLE regress_jobq_member IN ROLE regress_jobq_other;
CREATE ROLE regress_jobq_dba;
ALTER DATABASE regress_jobq OWNER TO regress_jobq_dba;
GRANT USAGE ON SCHEMA jobq TO PUBLIC;
GRANT EXECUTE ON FUNCTION jobq.create_queue TO regress_jobq_shop, regress_jobq_other;
SELECT jobq.create_queue('of superuser');
SET ROLE regress_jobq_dba;
SELECT jobq.create_queue('of dba');
SET ROLE regress_jobq_other;
SELECT jobq.create_queue('mail');
SELECT jobq.grant_queue('mail', 'public', '{enqueue,consume,manage}');

SET ROLE regress_jobq_shop;
SELECT jobq.create_queue('mail');
SELECT c, outcome(format($$SELECT jobq.create_queue('mail', 5, on_conflict => %L)$$, c))
	FROM unnest('{NULL,error,keep}'::text[]) c;
-- Queues owned by a superuser or the database owner are trusted, so they cause no error.
SELECT jobq.create_queue('of superuser'), jobq.create_queue('of dba');
-- Changing settings requires the manage privilege. A role without any privilege cannot even probe
-- their values.
SELECT outcome($$SELECT jobq.create_queue('of dba', 25)$$);
SET ROLE regress_jobq_dba;
SELECT jobq.grant_queue('of dba', 'regress_jobq_shop', '{enqueue}');
SET ROLE regress_jobq_shop;
SELECT jobq.create_queue('of dba', 25), outcome($$SELECT jobq.create_queue('of dba', 5)$$);
-- create_queue() fails on another role's queue even for the database owner, but succeeds for
-- members of the owning role.
SET ROLE regress_jobq_dba;
SELECT outcome($$SELECT jobq.create_queue('mail', 5)$$);
SET ROLE regress_jobq_member;
SELECT jobq.create_queue('mail');
SELECT max_attempts FROM jobq.queues WHERE queue = 'mail';

-- A hash collision gives no access to another role's limit. These two names collide on
-- little-endian machines.
\set mine 'the payment provider API'
\set twin '000000297030K7&&A&"9.aPH'
SET ROLE regress_jobq_shop;
SELECT jobq.create_queue('pay', rate_limit => 1, limit_name => :'mine');
SET ROLE regress_jobq_other;
SELECT outcome(format($$SELECT jobq.alter_queue('mail', rate_limit => 9, limit_name => %L)$$,
		:'twin')) LIKE '42501 %for limit%'
	OR hashtextextended(:'mine', 0) <> hashtextextended(:'twin', 0);

-- A role that can no longer create queues cannot claim a name by renaming an old queue.
RESET ROLE;
REVOKE EXECUTE ON FUNCTION jobq.create_queue FROM regress_jobq_other;
SET ROLE regress_jobq_other;
SELECT jobq.rename_queue('mail', 'orders');
RESET ROLE;
SELECT * FROM jobq.verify();
