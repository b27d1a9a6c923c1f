-- The high bits of an ID hold the shard number, which must not affect priorities or group turns.
\i sql/include/setup.sql
SELECT jobq.set_shard(255);
SELECT jobq.create_queue('ordered'), jobq.create_queue('parallel', group_concurrency => 5);
SELECT count(jobq.alter_group(name, 'A', weight => 3)) FROM jobq_internal.queue;
SELECT count(jobq.enqueue(q.name, group_key => key))
FROM jobq_internal.queue q, unnest('{A,b}'::text[]) key, generate_series(1, 8);
SELECT jobq.enqueue('parallel', group_key => 'c', priority => 1) > 0;
SELECT * FROM jobq.verify();

CREATE PROCEDURE turns(queue text, INOUT keys text = '') LANGUAGE plpgsql AS $$
DECLARE
	job record;
BEGIN
	FOR i IN 1..9 LOOP
		SELECT * INTO job FROM jobq.dequeue(queue);
		keys := keys || job.group_key;
		COMMIT;
		PERFORM jobq.complete(job.job_id, job.token);
		COMMIT;
	END LOOP;
END $$;
CALL turns('ordered');
CALL turns('parallel');

-- oldest_ready_age finds the oldest job when it is in a leased group and a newer group is ready.
SELECT jobq.create_queue('age', lease => '1 day');
SELECT count(jobq.enqueue('age', group_key => 'old')) FROM generate_series(1, 2);
SELECT count(*) FROM jobq.dequeue('age');
SELECT FROM jobq.test_clock('1 h');
SELECT jobq.enqueue('age', group_key => 'young') > 0;
SELECT oldest_ready_age > '30 min' FROM jobq.queues WHERE queue = 'age';
SELECT * FROM jobq.verify();
