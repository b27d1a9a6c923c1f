\set ECHO none
-- Every regression and isolation test starts with this file. It cleans up after the previous test
-- and creates a fresh database with jobq installed, so that each test can run alone.
SET client_min_messages = warning;
DROP DATABASE IF EXISTS regress_jobq WITH (FORCE);
SELECT format('DROP ROLE %I', rolname) FROM pg_roles WHERE rolname LIKE 'regress\_jobq\_%' \gexec

-- Copying a database is much faster than CREATE EXTENSION, so the first test builds a template. The
-- marker table is in pg_regress's own database, which is recreated for each run.
SELECT to_regclass('template_is_ready') IS NULL AS needs_template, current_database() AS main \gset
\if :needs_template
	DROP DATABASE IF EXISTS regress_jobq_template WITH (FORCE);
	CREATE DATABASE regress_jobq_template
		TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C' LOCALE_PROVIDER libc;
	\connect regress_jobq_template
	CREATE EXTENSION jobq;
	\ir common.sql
	\connect :main
	CREATE TABLE template_is_ready ();
\endif

CREATE DATABASE regress_jobq TEMPLATE regress_jobq_template;
ALTER DATABASE regress_jobq SET lc_messages = 'C';
ALTER DATABASE regress_jobq SET jobq.test = on;
\connect regress_jobq
\ir new_identity.sql
\set ECHO all
