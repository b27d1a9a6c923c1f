-- set_shard() puts a shard number in the high bits of the database's job IDs.
\i sql/include/setup.sql
SELECT jobq.set_shard(NULL);
SELECT jobq.set_shard(-1);
SELECT jobq.set_shard(256);

-- The number can change until the first job exists, even if there are queues.
SELECT jobq.create_queue('mail');
SELECT jobq.set_shard(2), jobq.set_shard(255), jobq.set_shard(0), jobq.set_shard(3);
BEGIN;
SELECT jobq.set_shard(4);
ROLLBACK;
SELECT jobq.enqueue('mail') >> 45 AS shard;

-- After that, only repeating the call is allowed, and doesn't block producers.
BEGIN;
SELECT jobq.set_shard(3);
SELECT mode FROM pg_locks
	WHERE relation = 'jobq_internal.job_block_seq'::regclass AND mode LIKE 'Share%';
COMMIT;
SELECT jobq.set_shard(2);
SELECT jobq.enqueue('mail') >> 45 AS shard;

-- A job cannot depend on a job in a lower or higher shard.
SELECT jobq.enqueue('mail', after => ARRAY[(2::bigint << 45) + 256]);
SELECT jobq.enqueue('mail', after => ARRAY[(4::bigint << 45) + 256]);
SELECT * FROM jobq.verify();
