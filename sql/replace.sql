\i sql/include/setup.sql
-- After on_conflict => 'replace', a job runs with the new content, or with content that replaced it
-- later.
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('q', lease => '1 day');
CREATE FUNCTION put(payload jsonb, delay interval DEFAULT NULL, max_delay interval DEFAULT NULL,
	unique_for interval DEFAULT NULL) RETURNS bigint LANGUAGE sql AS $$
	SELECT jobq.enqueue('q', payload, unique_key => 'k', on_conflict => 'replace', delay => delay,
		max_delay => max_delay, unique_for => unique_for)
$$;
CREATE FUNCTION work() RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(payload::text, ' ') FROM jobq.dequeue('q', 10) WHERE jobq.complete(job_id, token)
$$;
-- The unfinished jobs, with the number of hours until each is due.
CREATE VIEW live AS
SELECT payload, state, round(extract(epoch FROM run_at - jobq.clock()) / 3600) AS hours
FROM jobq.jobs WHERE finished_at IS NULL ORDER BY job_id;

-- Replacing an active job creates a new job with the key. The old attempt continues, but is not
-- retried.
SELECT put('1') AS old \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT put('2') AS new \gset
SELECT put('3', '1 h') = :new AS replaced, jobq.find_job('q', 'k') = :new,
	jobq.extend(:old, :token), run_now(ARRAY[:new]);
TABLE live;
SELECT regexp_replace(message, '\d+', 'N') FROM unnest(ARRAY[:old, :new]) id, jobq.explain_job(id)
	WHERE kind IN ('outdated', 'behind_outdated');
SELECT work() AS beside_the_old_job;
SELECT jobq.fail(:old, :token, 'once more', retry_in => '0');
SELECT state, outdated, last_error FROM jobq.job(:old);
SELECT work();

-- A job that has saved a step, waited for a signal or awaited other jobs is cancelled instead of
-- being updated in place.
SELECT put('4') AS old \gset
SELECT jobq.release(job_id, token) FROM jobq.dequeue('q') WHERE jobq.step(job_id, token, 'charged');
SELECT put('5') > 0;
SELECT jobq.suspend(job_id, token, 'paid') FROM jobq.dequeue('q');
SELECT run_now(ARRAY[jobq.find_job('q', 'k')]), put('6') > 0;
SELECT jobq.fail(d.job_id, token, retry => false) FROM jobq.dequeue('q') d, jobq.await(d.job_id, token, ARRAY[:old]);
SELECT jobq.redrive('q'), put('7') > 0;
-- An unread signal is preserved for the new content.
SELECT jobq.signal(jobq.find_job('q', 'k'), 'paid', '30') IS NOT NULL, put('8') > 0;
SELECT jobq.suspend(job_id, token, 'paid'), jobq.complete(job_id, token) FROM jobq.dequeue('q');
SELECT payload, state FROM jobq.jobs WHERE job_id >= :old ORDER BY job_id;

-- max_delay caps a debounce, measured from the first call.
SELECT put('1', '3 h', max_delay => '4 h') > 0;
SELECT jobq.test_clock('2 h') > now();
SELECT put('2', '3 h', max_delay => '4 h') > 0;
TABLE live;
SELECT jobq.cancel(jobq.find_job('q', 'k'));
SELECT jobq.enqueue('q', unique_key => 'k', max_delay => '1 min');

-- With unique_for, one job starts per interval, with the latest content.
SELECT put('1', unique_for => '5 h') > 0;
SELECT work();
SELECT put(to_jsonb(n), unique_for => '5 h') > 0 FROM generate_series(2, 3) n;
TABLE live;
SELECT jobq.test_clock('7 h') > now();
SELECT job_id, token FROM jobq.dequeue('q', wait => '1 min') \gset
SELECT put(to_jsonb(n), unique_for => '5 h') > 0 FROM generate_series(4, 5) n;
SELECT jobq.complete(:job_id, :token);
TABLE live;
SELECT jobq.enqueue('q', unique_key => 'k', on_conflict => 'replace', unique_for => '5 h', expires_in => '1 h');

-- Deleting a job frees its key immediately, but the previous job's unique_for reservation remains.
SELECT jobq.purge_queue('q'), jobq.enqueue('q', unique_key => 'k') = :job_id;
SELECT jobq.test_clock('12 h') > now();
SELECT jobq.enqueue('q', '6', unique_key => 'k', on_conflict => 'error') > 0;

-- In enqueue_many(), the last element with each key wins.
SELECT job_id, token FROM jobq.dequeue('q') \gset
SELECT jobq.enqueue('q', '0', unique_key => 'waits') > 0;
SELECT ord, status, job_id = first_value(job_id) OVER (PARTITION BY ord % 3)
FROM jobq.enqueue_many('q', '[1, 2, 3, 4, 5, 6]', unique_keys => '{k,waits,free,k,waits,free}',
	on_conflict => 'replace') ORDER BY ord;
TABLE live;
SELECT jobq.complete(:job_id, :token);
SELECT count(*) FROM jobq.dequeue('q', 10) WHERE jobq.complete(job_id, token);

-- A new job is not deduplicated against an active job that is being cancelled.
SELECT jobq.enqueue('q', '1', unique_key => 'k') AS old \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.cancel(:old);
SELECT jobq.enqueue('q', '2', unique_key => 'k') <> :old AS added;
SELECT jobq.release(:old, :token);

-- A new job is not deduplicated against an expired job, even before the scheduler has noticed the
-- expiry.
SELECT jobq.create_queue('stale');
BEGIN;
SELECT count(*) FROM jobq.enqueue_many('stale', '[1, 2]', unique_keys => '{a,b}', expires_in => '1 min');
SELECT jobq.test_clock(jobq.clock() - now() + '1 hour') IS NOT NULL;
SELECT jobq.enqueue('stale', '3', unique_key => 'a', on_conflict => 'error') > 0;
SELECT status FROM jobq.enqueue_many('stale', '[4]', unique_keys => '{b}');
SELECT payload, state FROM jobq.jobs WHERE queue = 'stale' ORDER BY 1;
COMMIT;
SELECT jobq.drop_queue('stale', force => true);

-- With on_conflict => 'skip', a duplicate returns NULL, so the caller knows that nothing was added.
SELECT jobq.enqueue('q', unique_key => 'k', on_conflict => 'skip') IS NULL;
SELECT job_id IS NULL, status FROM jobq.enqueue_many('q', '[1, 2]', unique_keys => '{k,other}', on_conflict => 'skip');

-- open_batch() rejects a duplicate key by default, so that a resubmitted workflow cannot add its
-- members twice.
\set VERBOSITY sqlstate
SELECT jobq.open_batch('q', unique_key => 'flow') AS batch \gset
SELECT jobq.open_batch('q', unique_key => 'flow');
SELECT jobq.open_batch('q', unique_key => 'flow', on_conflict => 'skip') IS NULL;

-- Adding a member fails if a job outside the batch has its key, unless on_conflict is 'skip'.
SELECT jobq.enqueue('q', unique_key => 'k', batch => :batch);
SELECT status FROM jobq.enqueue_many('q', '[1]', unique_keys => '{k}', batch => :batch);
SELECT jobq.enqueue('q', unique_key => 'k', batch => :batch, on_conflict => 'skip') IS NULL;
SELECT count(DISTINCT jobq.enqueue('q', unique_key => 'member', batch => :batch)) FROM generate_series(1, 2);
SELECT * FROM jobq.verify();
