-- Leaves jobs in every state, using only the SQL interface. This must run on every release. Each
-- payload is a distinct string, and a job's result is its payload.

-- The leases of the jobs that are left running.
CREATE TABLE held (position serial, queue text, job_id bigint, token bigint, payload jsonb);
CREATE PROCEDURE hold(queue text, jobs int) LANGUAGE sql AS $$
	INSERT INTO held (queue, job_id, token, payload)
	SELECT queue, job_id, token, payload
	FROM jobq.dequeue(queue, jobs, lease => '1 hour', group_batch => jobs)
$$;
CREATE PROCEDURE kill_next(queue text) LANGUAGE sql AS $$
	SELECT jobq.fail(job_id, token, 'boom', retry => false) FROM jobq.dequeue(queue)
$$;

SELECT jobq.create_queue('sql_plain');
SELECT jobq.enqueue('sql_plain', '"completed"');
SELECT jobq.complete(job_id, token, payload) FROM jobq.dequeue('sql_plain');
SELECT jobq.enqueue('sql_plain', '"cancelled"') AS id \gset
SELECT jobq.cancel(:id);
SELECT jobq.enqueue('sql_plain', '"dead"');
CALL kill_next('sql_plain');
SELECT jobq.enqueue('sql_plain', '"retrying"');
SELECT jobq.fail(job_id, token, 'boom', retry_in => '1 day') FROM jobq.dequeue('sql_plain');
SELECT jobq.enqueue('sql_plain', '"running"');
CALL hold('sql_plain', 1);
SELECT jobq.enqueue('sql_plain', '"ready"', priority => 1, headers => '{"trace": 1}');
SELECT jobq.enqueue('sql_plain', '"delayed"', delay => '1 day', expires_in => '2 days');
SELECT jobq.enqueue('sql_plain', '"unique"', unique_key => 'unique');
SELECT jobq.enqueue('sql_plain', '"reserved"', unique_key => 'reserved', unique_for => '1 day');

-- Put redriven jobs in each place that stores a row address: a lease, a delayed ticket, a ready
-- ticket, a group lease and a FIFO backlog. An update that reorders the job table's last columns
-- has to rewrite their rows, which moves them.
SELECT jobq.create_queue('sql_redriven');
SELECT jobq.enqueue_many('sql_redriven', '["redriven running", "redriven delayed", "redriven ready"]');
SELECT jobq.fail(job_id, token, 'boom', retry => false) FROM jobq.dequeue('sql_redriven', 3);
SELECT jobq.redrive('sql_redriven');
CALL hold('sql_redriven', 1);
SELECT jobq.release(job_id, token, '1 day', 'busy', no_handler => true) FROM jobq.dequeue('sql_redriven');

SELECT jobq.create_queue('sql_fifo', on_dead => 'skip');
SELECT jobq.enqueue('sql_fifo', to_jsonb('fifo ' || n), group_key => 'fifo') FROM generate_series(1, 4) n;
SELECT $$CALL kill_next('sql_fifo')$$ FROM generate_series(1, 4) \gexec
SELECT jobq.redrive('sql_fifo');
CALL hold('sql_fifo', 2);

SELECT jobq.create_queue('sql_groups');
SELECT jobq.enqueue('sql_groups', to_jsonb('blocked ' || n), group_key => 'blocked') FROM generate_series(1, 2) n;
CALL kill_next('sql_groups');
SELECT jobq.enqueue('sql_groups', to_jsonb('paused ' || n), group_key => 'paused') FROM generate_series(1, 2) n;
SELECT jobq.pause_group('sql_groups', 'paused');
SELECT jobq.alter_group('sql_groups', 'paused', weight => 2);

-- A batch with one finished member, and a job that depends on the batch.
SELECT jobq.create_queue('sql_batch');
SELECT jobq.open_batch('sql_batch', '"batch 3"') AS batch \gset
SELECT jobq.enqueue_many('sql_batch', '["batch 1", "batch 2"]', batch => :batch);
SELECT jobq.close_batch(:batch);
SELECT jobq.enqueue('sql_batch', '"batch 4"', after => ARRAY[:batch]);
SELECT jobq.complete(job_id, token, payload) FROM jobq.dequeue('sql_batch');

-- A SQL worker's parent job, which is waiting for its children.
SELECT jobq.create_queue('parents'), jobq.create_queue('sql_children');
SELECT jobq.enqueue('parents');
SELECT job_id, token FROM jobq.dequeue('parents') \gset
SELECT jobq.await(:job_id, :token, jobq.spawn(:job_id, :token, 'children',
	'[{"queue": "sql_children", "payload": "child 1"}, {"queue": "sql_children", "payload": "child 2"}]'));

SELECT jobq.create_queue('scheduled');
SELECT jobq.schedule('leap day', '0 3 29 2 *', 'scheduled', '"scheduled"', timezone => 'Europe/Paris');
SELECT jobq.run_schedule('leap day');

CREATE TABLE handled (payload jsonb);
CREATE FUNCTION handle(payload jsonb) RETURNS jsonb LANGUAGE sql
	AS 'INSERT INTO handled VALUES (payload) RETURNING payload';
SELECT jobq.create_queue('handled');
SELECT jobq.set_handler('handled', 'handle');
SELECT jobq.pause_queue('handled', 'maintenance');
SELECT jobq.enqueue('handled', '"handled"');

-- An application's own objects, which keep an update from dropping the ones that they depend on.
CREATE VIEW my_jobs AS SELECT * FROM jobq.jobs;
CREATE VIEW my_status AS SELECT * FROM jobq.status;
CREATE VIEW my_metrics AS SELECT * FROM jobq.metric_values();
CREATE FUNCTION my_release(job_id bigint, token bigint) RETURNS text LANGUAGE sql
BEGIN ATOMIC
	SELECT jobq.release(job_id, token, reason => 'busy');
END;
GRANT SELECT ON my_jobs, my_status, my_metrics TO app;
