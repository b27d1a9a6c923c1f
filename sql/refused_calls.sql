\i sql/include/setup.sql
-- A call that cannot do what was asked either fails or reports what it skipped.
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('q', max_attempts => 1, max_payload_bytes => 100);

-- One invalid element fails the whole enqueue_many() call, even if it would be skipped as a
-- duplicate.
SELECT count(*) FROM jobq.enqueue_many('q', jsonb_build_array(1, repeat('x', 200)));
SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2]', headers => '[{}, 7]', unique_keys => '{k,k}');
SELECT count(*) FROM jobq.jobs;

-- on_conflict and unique_for require a unique key, and "after" cannot contain NULL.
SELECT jobq.enqueue('q', '1', unique_for => '1 hour');
SELECT jobq.enqueue('q', '1', on_conflict => 'replace');
SELECT count(*) FROM jobq.enqueue_many('q', '[1]', on_conflict => 'skip');
SELECT jobq.enqueue('q', '1', after => ARRAY[jobq.find_job('q', 'no such key')]);

-- A later create_queue() applies its settings to a queue that was created on demand.
SELECT jobq.create_queue('on_demand');
SELECT jobq.create_queue('on_demand', concurrency => 2, dead_letter_queue => 'q');
SELECT jobq.create_queue('on_demand', concurrency => 2, dead_letter_queue => 'q');
SELECT jobq.create_queue('on_demand', concurrency => 3, on_conflict => 'keep');
SELECT concurrency FROM jobq_internal.queue WHERE name = 'on_demand';

-- Settings that would have no effect are rejected.
SELECT jobq.alter_queue('on_demand', concurrency => NULL);
SELECT jobq.alter_queue('on_demand', group_rate_interval => '1 min');
SELECT jobq.create_queue('slow', rate_interval => '1 min');

-- A job cannot be rescheduled past its TTL.
SELECT jobq.enqueue('q', '1', expires_in => '1 hour', unique_key => 'k') AS id \gset
SELECT jobq.alter_job(:id, run_at => now() + interval '2 hours');

-- delete_jobs() and redrive() report the jobs that they skip.
SELECT token FROM jobq.dequeue('q', lease => '1 hour') \gset
\set VERBOSITY sqlstate
SELECT status FROM jobq.delete_jobs(ARRAY[:id]);
\set VERBOSITY default
SELECT jobq.fail(:id, :token, 'no');
SELECT jobq.enqueue('q', '2', unique_key => 'k') > 0;
SELECT jobq.redrive('q', ARRAY[:id]);
SELECT jobq.purge_queue('q', '{ready,dead}');

-- Given explicit IDs, redrive() handles all of them, even more than 1,000.
SELECT count(*) FROM jobq.enqueue_many('q', (SELECT jsonb_agg(i) FROM generate_series(1, 1001) i));
SELECT count(jobq.fail(job_id, token, 'no')) FROM jobq.dequeue('q', 1000, lease => '1 hour');
SELECT count(jobq.fail(job_id, token, 'no')) FROM jobq.dequeue('q', 1000, lease => '1 hour');
SELECT jobq.redrive('q', ARRAY(SELECT job_id FROM jobq.dead_letters));

-- revoke_queue() warns if the role still has the privilege through PUBLIC.
CREATE ROLE regress_jobq_producer;
SELECT jobq.grant_queue('q', r, '{enqueue}') FROM unnest('{public,regress_jobq_producer}'::text[]) r;
SELECT jobq.revoke_queue('q', 'regress_jobq_producer', '{enqueue}');
SELECT jobq.revoke_queue('q', 'public', '{enqueue}');

DROP OWNED BY regress_jobq_producer;
DROP ROLE regress_jobq_producer;
SELECT * FROM jobq.verify();
