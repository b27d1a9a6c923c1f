-- step() saves a job's completed steps, so that later attempts can skip them.
\i sql/include/setup.sql
\set VERBOSITY sqlstate
SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '0', max_attempts => 2, max_payload_bytes => 1000);
SELECT jobq.create_queue('other');
SELECT jobq.enqueue('work', '"order"') AS job \gset

-- The first attempt starts with no steps. Saving a step twice follows on_conflict.
SELECT token, steps = '{}' AS none FROM jobq.dequeue('work') \gset
SELECT :'none' AS none;
SELECT jobq.step(:job, :token, 'charge', '{"charge": 17}');
SELECT jobq.step(:job, :token, 'charge', '{"charge": 18}');
SELECT jobq.step(:job, :token, 'charge', on_conflict => 'error');
SELECT jobq.step(:job, :token, 'page', '1', 'replace');
SELECT jobq.step(:job, :token, 'page', '2', 'replace');
SELECT jobq.step(:job, :token, 'mail');
SELECT jobq.progress(:job, :token, '"half"');
SELECT job_id = :job AS this, queue, name, result FROM jobq.steps ORDER BY name;
BEGIN;
SELECT jobq.step(:job, :token, 'undone');
ROLLBACK;

-- Later attempts receive the committed steps.
SELECT jobq.fail(:job, :token, 'broken');
SELECT attempt, token, steps FROM jobq.dequeue('work') \gset
SELECT :attempt AS attempt, :'steps' AS steps;
SELECT jobq.step(:job, :token - 1, 'late');
SELECT jobq.release(:job, :token);
SELECT token, steps FROM jobq.dequeue_any('{other,work}') \gset
SELECT :'steps' AS steps;

-- A redrive restores a dead job's steps, unless keep_steps is false.
SELECT jobq.fail(:job, :token, 'broken');
SELECT count(*) FROM jobq.steps;
SELECT jobq.redrive('work');
SELECT token, steps FROM jobq.dequeue('work') \gset
SELECT :'steps' AS steps;
SELECT jobq.fail(:job, :token, 'broken', retry => false);
SELECT jobq.redrive('work', keep_steps => false);
SELECT token, steps = '{}' AS none FROM jobq.dequeue('work') \gset
SELECT :'none' AS none;

-- The number of steps, their individual size and their total size are limited.
SELECT jobq.step(:job, :token, 'one', '[1]');
SELECT jobq.step(:job, :token, 'big', to_jsonb(repeat('x', 1000)));
SELECT count(jobq.step(:job, :token, 'b' || n, to_jsonb(repeat('x', 900)))) FROM generate_series(1, 17) n;
SELECT jobq.step(:job, :token, 'b', to_jsonb(repeat('x', 900)));
SELECT jobq.step(:job, :token, 'one', to_jsonb(repeat('x', 900)), 'replace');
SELECT count(jobq.step(:job, :token, 's' || n)) FROM generate_series(1, 982) n;
SELECT jobq.step(:job, :token, 'one more');
SELECT jobq.step(:job, :token, 'b1', '1', 'replace');
SELECT jobq.step(:job, :token, NULL);
SELECT jobq.step(:job, :token, '');
SELECT jobq.step(:job, :token, 'x', '1', 'other');
SELECT jobq.step(NULL, :token, 'x');

-- After completion, the history keeps only the steps' names and timestamps.
SELECT jobq.complete(:job, :token);
SELECT count(*) FROM jobq.steps;
SELECT count(*), min(finished_at) > now() - interval '1 hour' AS times FROM jobq._timeline(:job) WHERE kind = 'step';
SELECT count(*) FROM jobq_internal.step;

-- Replacing a job that has steps cancels it, and the new job starts with none.
SELECT jobq.enqueue('work', '"a"', unique_key => 'k') AS job \gset
SELECT token FROM jobq.dequeue('work') \gset
SELECT jobq.step(:job, :token, 'one'), jobq.release(:job, :token);
SELECT jobq.enqueue('work', '"b"', unique_key => 'k', on_conflict => 'replace') = :job AS same;
SELECT payload, steps FROM jobq.dequeue('work');
SELECT * FROM jobq.verify();
