-- A job never completes by running another function than the one that was meant for it.
\i sql/include/setup.sql
CREATE FUNCTION purge() RETURNS text RETURN 'purge';
CREATE FUNCTION rollup() RETURNS text RETURN 'rollup';
CREATE VIEW registered AS SELECT queue, name, handler, concurrency FROM jobq.handlers ORDER BY 1, 2;
SELECT jobq.create_queue('q'), jobq.create_queue('other');

-- The same function can be registered again, but another function needs on_conflict.
SELECT jobq.set_handler('q', 'purge'), jobq.set_handler('q', 'public.purge()', concurrency => 2);
SELECT jobq.set_handler('q', 'rollup');
\echo :LAST_ERROR_SQLSTATE
SELECT outcome($$SELECT jobq.set_handler('q', 'rollup', on_conflict => NULL)$$);
SELECT outcome($$SELECT jobq.set_handler('q', 'rollup', on_conflict => 'skip')$$);
SELECT jobq.set_handler('q', f, on_conflict => 'keep') FROM unnest('{rollup,purge}'::text[]) f;
TABLE registered;
SELECT jobq.set_handler('q', 'rollup', on_conflict => 'replace');
TABLE registered;

-- A renamed function is still the same. A new function that takes its old name is not.
ALTER FUNCTION rollup RENAME TO summarize;
CREATE FUNCTION rollup() RETURNS text RETURN 'new rollup';
SELECT outcome($$SELECT jobq.set_handler('q', 'summarize')$$);
SELECT outcome($$SELECT jobq.set_handler('q', 'rollup')$$);

-- An overload is another function, until the old one has been dropped. Other names always are.
CREATE FUNCTION summarize(payload jsonb) RETURNS text RETURN 'summarize';
CREATE FUNCTION summ() RETURNS text RETURN 'summ';
SELECT outcome($$SELECT jobq.set_handler('q', 'summarize(jsonb)')$$);
DROP FUNCTION summarize();
SELECT outcome($$SELECT jobq.set_handler('q', 'summ')$$);
SELECT outcome($$SELECT jobq.set_handler('q', 'summarize')$$);
TABLE registered;

-- A schedule that is named after one of its queue's handlers needs a job_name.
SELECT jobq.set_handler('q', 'purge', name => 'purge');
SELECT jobq.schedule('purge', '@yearly', 'q');
\echo :LAST_ERROR_SQLSTATE
SELECT jobq.schedule('purge', '@yearly', 'other') > now();
SELECT jobq.schedule('purge', '@yearly', 'q', job_name => 'purge') > now();
SELECT jobq.schedule('*', '@yearly', 'q') > now();

-- If the schedule comes first, the handler gets a warning.
SELECT jobq.schedule('rollup', '@yearly', 'q') > now();
SELECT jobq.set_handler('q', 'rollup', name => 'rollup');
SELECT jobq.set_handler('other', 'rollup', name => 'rollup');
SELECT jobq.schedule('rollup', '@yearly', 'q', job_name => 'rollup') > now();
SELECT jobq.set_handler('q', 'rollup', name => 'rollup');

-- Earlier releases allowed such a pair. Its handler can be confirmed, but its schedule cannot be
-- redeclared.
UPDATE jobq_internal.schedule SET options = options || '{"name": null}' WHERE name = 'rollup';
SELECT outcome($$SELECT jobq.set_handler('q', 'rollup', name => 'rollup')$$);
SELECT outcome($$SELECT jobq.schedule('rollup', '@yearly', 'q')$$);

SELECT * FROM jobq.verify();
