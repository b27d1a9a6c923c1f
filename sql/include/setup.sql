\set ECHO none
-- Every regression and isolation test begins with this file. It gives the test a new database with
-- jobq in it, so that each test can run alone, and removes what an earlier test has left.
SET client_min_messages = warning;
DROP DATABASE IF EXISTS regress_jobq WITH (FORCE);
SELECT format('DROP ROLE %I', rolname) FROM pg_roles WHERE rolname LIKE 'regress\_jobq\_%' \gexec
CREATE DATABASE regress_jobq TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C' LOCALE_PROVIDER libc;
ALTER DATABASE regress_jobq SET lc_messages = 'C';
ALTER DATABASE regress_jobq SET jobq.test = on;
\connect regress_jobq
CREATE EXTENSION jobq;
\ir common.sql
\set ECHO all
