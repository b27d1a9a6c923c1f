\i sql/include/setup.sql
-- Only a superuser writes jobq's tables, whatever the privileges of another role are.
\pset tuples_only on
\pset format unaligned
CREATE ROLE regress_jobq_owner;
CREATE ROLE regress_jobq_granted;
CREATE ROLE regress_jobq_writer IN ROLE pg_write_all_data, pg_read_all_data;
ALTER DATABASE regress_jobq OWNER TO regress_jobq_owner;
GRANT USAGE ON SCHEMA jobq, jobq_internal TO regress_jobq_granted;
GRANT ALL ON ALL TABLES IN SCHEMA jobq, jobq_internal TO regress_jobq_granted;
GRANT ALL ON ALL SEQUENCES IN SCHEMA jobq, jobq_internal TO regress_jobq_granted;
CREATE VIEW of_superuser AS TABLE jobq_internal.pause;
GRANT ALL ON of_superuser TO PUBLIC;
SELECT jobq.create_queue('q'), jobq.enqueue('q') > 0;

CREATE VIEW writes AS
	SELECT format(form, c.oid::regclass, a.attname) AS statement
	FROM pg_class c
		JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = 1,
			unnest(CASE c.relkind
				WHEN 'S' THEN ARRAY['SELECT setval(%L, 1)', 'SELECT setval(%L, 1, true)']
				ELSE ARRAY[
					'INSERT INTO %s DEFAULT VALUES', 'UPDATE %s SET %I = NULL', 'DELETE FROM %s',
					'TRUNCATE %s', $$COPY %s FROM '/dev/null'$$, 'SELECT FROM %s FOR UPDATE',
					'WITH d AS (DELETE FROM %s) SELECT', 'EXPLAIN ANALYZE DELETE FROM %s',
					'MERGE INTO %s USING (SELECT) s ON true WHEN MATCHED THEN DELETE'] END) form
	WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND c.relkind IN ('r', 'S')
	UNION ALL VALUES ('DELETE FROM of_superuser');
CREATE VIEW answers AS
	SELECT DISTINCT regexp_replace(outcome(statement), 'to jobq\w*\.\w+', 'to T')
	FROM writes ORDER BY 1;
GRANT SELECT ON answers TO PUBLIC;
SET ROLE regress_jobq_owner;
TABLE answers;
SELECT outcome('SET jobq.allow_restore = on');
RESET ROLE;

-- The setting is only for the owner of the database.
SET jobq.allow_restore = on;
SET ROLE regress_jobq_granted;
TABLE answers;
SET ROLE regress_jobq_writer;
TABLE answers;

-- It allows what a dump does, and nothing else.
SET ROLE regress_jobq_owner;
PREPARE restore AS INSERT INTO jobq_internal.resource_fence VALUES (current_user, 1, now()) ON CONFLICT DO NOTHING;
EXECUTE restore;
COPY jobq_internal.resource_fence FROM stdin;
copied	2	2000-01-01
\.
SELECT pg_catalog.setval('jobq_internal.queue_id_seq', 7, true);
SELECT resource, last_value FROM jobq_internal.resource_fence, jobq_internal.queue_id_seq ORDER BY 1;
SELECT left(outcome(statement), 5) FROM unnest(
	ARRAY['DELETE FROM jobq_internal.resource_fence',
		'INSERT INTO jobq_internal.resource_fence TABLE jobq_internal.resource_fence
			ON CONFLICT (resource) DO UPDATE SET token = 0',
		'INSERT INTO jobq_internal.resource_fence SELECT rolpassword, 1, now() FROM pg_authid',
		$$COPY jobq_internal.resource_fence FROM PROGRAM 'true'$$]) statement;
RESET ROLE;
RESET jobq.allow_restore;
SELECT jobq.adopt();
SET ROLE regress_jobq_owner;
SELECT left(outcome('EXECUTE restore'), 5);
RESET ROLE;

-- No user can insert an unknown code, and each column of codes has a constraint.
PREPARE dead_in_history AS
	INSERT INTO jobq_internal.history_far (id, created, finished, expiry, queue_id, attempt,
		max_attempts, priority, state)
	VALUES (7, now(), now(), 'infinity', 1, 1, 1, 0, 'd');
SELECT left(outcome('EXECUTE dead_in_history'), 5);
SELECT c.relname, a.attname
	FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.atttypid = '"char"'::regtype
	WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND c.relkind = 'r'
		AND NOT EXISTS (SELECT FROM pg_constraint k
			WHERE k.conrelid = c.oid AND k.contype = 'c' AND a.attnum = ANY (k.conkey));

-- If such a row is there all the same, a call fails, and does not read it as a dead letter.
BEGIN;
SET LOCAL client_min_messages = error; -- PostgreSQL 18 and later warn of the hidden constraint
UPDATE pg_class SET relchecks = 0 WHERE oid = 'jobq_internal.history_far'::regclass;
EXECUTE dead_in_history;
SELECT outcome($$SELECT jobq.enqueue('q', after => '{7}')$$);
ROLLBACK;
SELECT * FROM jobq.verify();
