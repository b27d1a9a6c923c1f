-- A statement that writes a view fails, and the error names the function to call.
\i sql/include/setup.sql
\pset format unaligned
\pset tuples_only on

CREATE VIEW errors AS
	SELECT c.relname, s.n, outcome(format(s.statement, c.relname, a.attname)) AS error
	FROM pg_class c
		JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = 1,
			unnest(ARRAY['INSERT INTO jobq.%I DEFAULT VALUES', 'UPDATE jobq.%I SET %I = NULL',
				'DELETE FROM jobq.%I']) WITH ORDINALITY s (statement, n)
	WHERE c.relnamespace = 'jobq'::regnamespace AND c.relkind = 'v';
SELECT error FROM errors ORDER BY relname, n;

-- Each view has its advice, and each function in it exists.
SELECT error FROM errors WHERE error !~ 'Call jobq\.';
SELECT m[1] FROM errors, regexp_matches(error, '(jobq\.\w+)\(', 'g') m WHERE to_regproc(m[1]) IS NULL;

-- The same goes for a role without the privilege, and for other forms of a write.
CREATE ROLE regress_jobq_clerk;
GRANT USAGE ON SCHEMA jobq TO regress_jobq_clerk;
SET ROLE regress_jobq_clerk;
DELETE FROM jobq.jobs WHERE job_id = 1 RETURNING *;
WITH gone AS (DELETE FROM jobq.dead_letters RETURNING job_id) SELECT count(*) FROM gone;
COPY jobq.queues FROM '/dev/null';
RESET ROLE;

-- The views of an application are left alone.
CREATE TABLE orders (id int);
CREATE VIEW jobs AS TABLE orders;
INSERT INTO jobs VALUES (1) RETURNING id;

SELECT * FROM jobq.verify();
