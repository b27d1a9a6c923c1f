-- The dependency graph, and explain_job() for a job that is several levels behind a dead one.
\i sql/include/setup.sql
\i sql/include/groups.sql
\i sql/include/dependencies.sql

CREATE TABLE labels (label text, job bigint PRIMARY KEY);
GRANT SELECT ON labels TO PUBLIC;
CREATE FUNCTION job(text) RETURNS bigint LANGUAGE sql STABLE AS
	'SELECT job FROM labels WHERE label = $1';
CREATE FUNCTION labels(bigint[]) RETURNS text LANGUAGE sql AS
	$$SELECT string_agg(label, ' ' ORDER BY job) FROM labels WHERE job = ANY ($1)$$;
CREATE PROCEDURE add(label text, after text[] = '{}', queue text = 'work', batch text = NULL)
LANGUAGE sql AS $$
	INSERT INTO labels SELECT label, jobq.enqueue(queue, to_jsonb(label), name => label,
		after => (SELECT array_agg(job(a)) FROM unnest(after) a), batch => job(batch))
$$;
CREATE FUNCTION graph(text) RETURNS TABLE (name text, state text, retained boolean, after text,
	members text, more_dependencies jsonb, more_dependents jsonb, partial boolean)
LANGUAGE sql AS $$
	SELECT name, state, retained, labels(dependencies), labels(members), more_dependencies,
		more_dependents, partial
	FROM jobq._graph(job($1)) ORDER BY job_id
$$;
CREATE FUNCTION why(text) RETURNS TABLE (message text, job text, fix text) LANGUAGE sql AS $$
	SELECT regexp_replace(message, '([Jj]ob) \d+', '\1 N', 'g'),
		labels(ARRAY[substring(message FROM '[Jj]ob (\d+)')::bigint]), fix_function
	FROM jobq.explain_job(job($1)) WHERE kind LIKE '%dependenc%'
$$;
SELECT count(jobq.create_queue(q, max_attempts => 1)) FROM unnest('{work,secret,bulk}'::text[]) q;
SELECT jobq.create_queue('brief', keep_completed => '0');

-- Graph a diamond that depends on a dead job. The first job is no longer in the history.
CALL add('first', queue => 'brief');
CALL add('top', '{first}');
CALL add('left', '{top}');
CALL add('right', '{top}');
CALL add('bottom', '{left,right}');
CALL add('last', '{bottom}');
SELECT take('brief'), done('first');
SELECT take('work'), failed('top');
SELECT * FROM graph('left');
SELECT * FROM why('last');
SELECT count(*) FROM unnest('{NULL,0,-1}'::bigint[]) id, jobq._graph(id);

-- Once the dead dependency is redriven, it is no longer reported as blocking. If it is then
-- cancelled or deleted, it is reported again.
SELECT jobq.redrive('work');
SELECT * FROM why('last');
SELECT jobq.cancel(job('top'));
SELECT * FROM why('last');
SELECT status FROM jobq.delete_jobs(ARRAY[job('top')]);
SELECT * FROM why('last');
SELECT * FROM graph('last');

-- If the role cannot read a job, the graph neither shows nor counts it, and does not follow its
-- edges in either direction.
CALL add('source');
CALL add('hidden', '{source}', 'secret');
CALL add('near', '{hidden}');
CALL add('sink', '{near}');
SELECT count(jobq.enqueue('secret', after => ARRAY[job('sink')])) FROM generate_series(1, 1200);
SELECT take('work'), failed('source');
SELECT * FROM graph('sink');
SELECT * FROM why('sink');
CREATE ROLE regress_graph_reader;
SELECT jobq.grant_queue('work', 'regress_graph_reader', '{read}');
SET ROLE regress_graph_reader;
SELECT * FROM graph('sink');
SELECT * FROM graph('source');
SELECT * FROM graph('hidden');
SELECT * FROM why('sink');
RESET ROLE;
DROP OWNED BY regress_graph_reader;
DROP ROLE regress_graph_reader;

-- Even when a batch is too large to read in full, a dead member in the middle of it is found.
INSERT INTO labels SELECT 'batch', jobq.open_batch('work', name => 'batch');
CALL add('report', '{batch}');
SELECT count(jobq.enqueue('bulk', batch => job('batch'))) FROM generate_series(1, 2000);
CALL add('needle', batch => 'batch');
SELECT count(jobq.enqueue('bulk', batch => job('batch'))) FROM generate_series(1, 2000);
SELECT * FROM why('report');
SELECT take('work'), failed('needle');
SELECT * FROM graph('report');
SELECT * FROM why('report');
SELECT * FROM why('batch');

-- When a dependency chain is long, the graph is truncated, but explain_job() still finds the dead
-- job at the start of the chain.
CALL add('0');
DO $$BEGIN FOR i IN 1..300 LOOP CALL add(i::text, ARRAY[(i - 1)::text]); END LOOP; END$$;
SELECT take('work'), failed('0');
SELECT count(*), bool_and(partial) AS partial, bool_or(state = 'dead') AS dead FROM graph('150');
SELECT * FROM why('300');

SELECT * FROM jobq.verify();
