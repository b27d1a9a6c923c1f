-- Outdated jobs must not start again. Check their effect on unique keys, groups and dependents.
\i sql/include/setup.sql
\i sql/include/groups.sql
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('q', lease => '1 day');
CREATE FUNCTION put(content text, on_conflict text = 'keep', group_key text = NULL,
		max_delay interval = NULL)
	RETURNS bigint LANGUAGE sql RETURN jobq.enqueue('q', to_jsonb(content), unique_key => 'k',
		on_conflict => on_conflict, group_key => group_key, max_delay => max_delay);
CREATE VIEW unfinished AS
	SELECT string_agg(
		concat_ws(' ', payload #>> '{}', state, CASE WHEN outdated THEN 'outdated' END), ', '
		ORDER BY job_id)
	FROM jobq.jobs WHERE state NOT IN ('completed', 'cancelled');

-- A dead job becomes outdated when another job takes its unique key, and no suggested fix redrives
-- it.
SELECT put('a') AS a \gset
SELECT jobq.enqueue('q', '"dependent"', after => ARRAY[:a]) AS dependent \gset
SELECT take('q'), failed('a', retry => false);
SELECT jobq.find_job('q', 'k') = :a;
SELECT status FROM jobq.enqueue_many('q', '["b"]', unique_keys => '{k}');
SELECT d.outdated, j.outdated, l.outdated, n.outdated
	FROM jobq.dead_letters d JOIN jobq.jobs n USING (job_id), jobq.job(:a) j, jobq.list_jobs('q', 'dead') l;
SELECT kind, fix_function FROM jobq.problems() WHERE kind IN ('dead_jobs', 'stuck_jobs');
SELECT fix_function FROM unnest(ARRAY[:a, :dependent]) id, jobq.explain_job(id) WHERE fix_function IS NOT NULL;
SELECT jobq.cancel(:dependent), take('q'), failed('b', retry => false), jobq.redrive('q', error_kind => 'a is broken');
-- Redriving an outdated job by ID reclaims its key. It stays pending while a cancelled job with
-- that key is still running.
SELECT jobq.redrive('q', ARRAY[:a, id('b')]);
SELECT take('q'), jobq.cancel(:a);
SELECT jobq.find_job('q', 'k') = :a;
SELECT jobq.redrive('q', ARRAY[id('b')]);
TABLE unfinished;
SELECT failed('a');
SELECT take('q'), jobq.cancel(id('b'));

-- If a new job takes the unique key of a cancelled job that is still running, it waits for that job
-- as well as for its own dependencies. run_now() skips only the dependencies.
SELECT jobq.enqueue('q', '"first"') AS first \gset
SELECT jobq.enqueue('q', '"c"', unique_key => 'k', after => ARRAY[:first]) > 0;
SELECT take('q'), done('first');
TABLE unfinished;
SELECT jobq.cancel(id('c')), jobq.open_batch('q', '"d"', unique_key => 'k') > 0;
SELECT status FROM jobq.run_now(ARRAY[id('d')]);
TABLE unfinished;
SELECT * FROM jobq.verify();
SELECT jobq.end_leases(coalesce(worker, '')) FROM jobq.job(id('b'));
SELECT take('q'), done('d');

-- A dead job that blocks its group keeps its key. Replacing or cancelling it unblocks the group.
SELECT put('e', 'keep', 'g') > 0, jobq.enqueue('q', '"f"', group_key => 'g') > 0;
SELECT take('q'), failed('e', retry => false), put('no', 'skip') IS NULL;
SELECT put('no') = id('e'), put('g', 'replace', 'g') > 0;
SELECT take('q'), failed('f', retry => false);
SELECT jobq.cancel(id('f'));
-- When an active job is replaced, the new job joins the backlog immediately if both are in the same
-- group. Otherwise it is pending.
SELECT take('q'), put('h', 'replace', 'other') > 0;
TABLE unfinished;
SELECT put('h', 'replace', 'g') > 0;
TABLE unfinished;
SELECT done('g'), jobq.purge_queue('q', '{dead}');
-- Replaced jobs move to the back of the group in array order, unless their max_delay has elapsed.
SELECT count(*) FROM jobq.enqueue_many('q', '["i", "j", "l"]',
	unique_keys => '{z,k,a}', group_keys => '{g,g,g}', on_conflict => 'replace');
SELECT put('k', 'replace', 'g', '0') > 0;
CALL drain('q', NULL);

-- A job that would expire before its retry dies immediately, without blocking its group.
SELECT count(*) FROM jobq.enqueue_many('q', '["m", "n"]', group_keys => '{g,g}', expires_in => '1 h');
SELECT jobq.fail(job_id, token, 'later', '2 h') FROM jobq.dequeue('q');
SELECT reason, last_error, outdated FROM jobq.dead_letters;
SELECT take('q'), done('n'), jobq.redrive('q');

SELECT jobq.schedule('s', '0 0 * * *', 'q', overlap => 'skip', missed => 'all');

-- purge_queue() deletes jobs that its own transaction has locked.
SELECT jobq.create_queue('purged');
SELECT jobq.enqueue('purged') AS altered, jobq.enqueue('purged') AS cancelled \gset
SELECT count(jobq.fail(job_id, token, retry => false)) FROM jobq.dequeue('purged', 2);
SELECT jobq.alter_job(:altered, '1'), jobq.cancel(:cancelled), jobq.purge_queue('purged', '{dead}');
SELECT * FROM jobq.verify();
