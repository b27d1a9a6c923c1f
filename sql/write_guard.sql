\i sql/include/setup.sql
-- Only superusers can write to jobq's tables directly, regardless of other roles' privileges.
\pset tuples_only on
\pset format unaligned
CREATE ROLE regress_jobq_owner;
CREATE ROLE regress_jobq_granted;
CREATE ROLE regress_jobq_writer IN ROLE pg_write_all_data, pg_read_all_data;
ALTER DATABASE regress_jobq OWNER TO regress_jobq_owner;
GRANT USAGE ON SCHEMA jobq, jobq_internal TO regress_jobq_granted;
GRANT ALL ON ALL TABLES IN SCHEMA jobq, jobq_internal TO regress_jobq_granted;
CREATE VIEW of_superuser AS TABLE jobq_internal.pause;
GRANT ALL ON of_superuser TO PUBLIC;
SELECT jobq.create_queue('q'), jobq.enqueue('q') > 0;

CREATE VIEW writes AS
	SELECT format(form, c.oid::regclass, a.attname) AS statement
	FROM pg_class c
		JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = 1,
		unnest(ARRAY[
			'INSERT INTO %s DEFAULT VALUES', 'INSERT INTO %s DEFAULT VALUES ON CONFLICT DO NOTHING',
			'UPDATE %s SET %I = NULL', 'DELETE FROM %s', 'TRUNCATE %s', $$COPY %s FROM '/dev/null'$$,
			'WITH d AS (DELETE FROM %s) SELECT', 'EXPLAIN ANALYZE DELETE FROM %s',
			'MERGE INTO %s USING (SELECT) s ON true WHEN MATCHED THEN DELETE']) form
	WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND c.relkind = 'r'
	UNION ALL VALUES ('DELETE FROM of_superuser');
CREATE VIEW answers AS
	SELECT DISTINCT regexp_replace(outcome(statement), '(write to|for table) [\w.]+', '\1 T')
	FROM writes ORDER BY 1;
GRANT SELECT ON answers TO PUBLIC;
SET ROLE regress_jobq_owner;
TABLE answers;
SET ROLE regress_jobq_granted;
TABLE answers;
RESET ROLE;
SET session_replication_role = replica;
SET ROLE regress_jobq_writer;
TABLE answers;
RESET ROLE;
RESET session_replication_role;

-- Not even a role with the TRIGGER privilege can remove the trigger that rejects direct writes.
SET ROLE regress_jobq_granted;
SELECT split_part(outcome(statement), ' | ', 1) FROM unnest(ARRAY[
	'CREATE OR REPLACE TRIGGER write_guard BEFORE UPDATE ON jobq_internal.handler
		FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()',
	'ALTER TABLE jobq_internal.handler DISABLE TRIGGER write_guard',
	'DROP TRIGGER write_guard ON jobq_internal.handler',
	'DROP FUNCTION jobq_internal.write_guard CASCADE']) statement;
RESET ROLE;

-- No public view is updatable, even for a superuser.
SELECT relname FROM pg_class
	WHERE relnamespace = 'jobq'::regnamespace AND relkind = 'v' AND pg_relation_is_updatable(oid, true) <> 0;

-- Every "char" code column has a CHECK constraint, so even a superuser cannot insert an unknown
-- code.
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

-- If a history row has an invalid state anyway, calls raise an error instead of treating the job as
-- dead.
BEGIN;
SET LOCAL client_min_messages = error; -- PostgreSQL 18 and later warn about the hidden constraint
UPDATE pg_class SET relchecks = 0 WHERE oid = 'jobq_internal.history_far'::regclass;
EXECUTE dead_in_history;
SELECT outcome($$SELECT jobq.enqueue('q', after => '{7}')$$);
ROLLBACK;
SELECT * FROM jobq.verify();
