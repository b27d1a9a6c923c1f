\i sql/include/setup.sql
-- Unsupported changes to jobq's tables are rejected, and damaged rows are reported.
SELECT jobq.create_queue('q');
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS
	$$BEGIN RAISE NOTICE '% %', TG_OP, TG_TABLE_NAME; RETURN NULL; END$$;
CREATE TABLE orders (job_id bigint);
CREATE TABLE alike (LIKE jobq_internal.job);
CREATE TABLE parted (LIKE jobq_internal.job) PARTITION BY LIST (queue_id);
SET timezone = 'UTC';
SET datestyle = ISO;
\pset format unaligned

SELECT outcome('CREATE TRIGGER audit AFTER INSERT ON jobq_internal.job FOR EACH ROW EXECUTE FUNCTION audit()');
SELECT outcome('ALTER TABLE orders ADD FOREIGN KEY (job_id) REFERENCES jobq_internal.job');
SELECT outcome('ALTER TABLE jobq_internal.job ADD CHECK (priority > 0)');
SELECT split_part(outcome(statement), ' | ', 1) FROM unnest(ARRAY[
	'CREATE TRIGGER audit BEFORE DELETE ON jobq_internal.history_7 EXECUTE FUNCTION audit()',
	'CREATE CONSTRAINT TRIGGER audit AFTER UPDATE ON jobq_internal.lease FOR EACH ROW EXECUTE FUNCTION audit()',
	'CREATE TRIGGER audit AFTER UPDATE ON jobq_internal.queue EXECUTE FUNCTION audit()',
	'CREATE TRIGGER audit AFTER TRUNCATE ON jobq_internal.history_0 EXECUTE FUNCTION audit()',
	'CREATE TABLE t (id bigint REFERENCES jobq_internal.dead_letter ON DELETE CASCADE)',
	'ALTER TABLE jobq_internal.job ADD FOREIGN KEY (queue_id) REFERENCES jobq_internal.queue',
	'ALTER TABLE jobq_internal.job SET (fillfactor = 90), ENABLE ROW LEVEL SECURITY',
	'CREATE POLICY p ON jobq_internal.job USING (false)',
	'CREATE RULE r AS ON INSERT TO jobq_internal.job DO INSTEAD NOTHING',
	'ALTER TABLE jobq_internal.job ADD tenant text DEFAULT current_user',
	'ALTER TABLE jobq_internal.job ALTER name SET NOT NULL',
	'ALTER TABLE jobq_internal.job ALTER priority TYPE bigint',
	'ALTER TABLE jobq_internal.job DROP returned',
	'ALTER TABLE jobq_internal.job DROP CONSTRAINT job_pkey',
	'ALTER TABLE jobq_internal.job SET UNLOGGED',
	'ALTER SEQUENCE jobq_internal.job_block_seq SET UNLOGGED',
	'ALTER TABLE jobq_internal.ready REPLICA IDENTITY NOTHING',
	'ALTER TABLE jobq_internal.job RENAME TO work',
	'ALTER TABLE jobq_internal.job RENAME payload TO data',
	'ALTER INDEX jobq_internal.ready_scan RENAME TO other',
	'DROP INDEX jobq_internal.job_expires',
	'CREATE UNIQUE INDEX ON jobq_internal.job (name)',
	'ALTER TABLE jobq_internal.job SET SCHEMA public',
	'ALTER SCHEMA jobq RENAME TO queues',
	'ALTER SCHEMA jobq_internal RENAME TO queues',
	'CREATE TABLE child () INHERITS (jobq_internal.job)',
	'ALTER TABLE alike INHERIT jobq_internal.job',
	'ALTER TABLE jobq_internal.job INHERIT alike',
	'ALTER TABLE parted ATTACH PARTITION jobq_internal.job DEFAULT']) statement;
SET session_replication_role = replica;
SELECT split_part(
	outcome('CREATE TRIGGER audit AFTER INSERT ON jobq_internal.ready EXECUTE FUNCTION audit()'),
	' | ', 1);
RESET session_replication_role;

-- Storage settings, extra indexes and maintenance commands are allowed.
ALTER TABLE jobq_internal.job SET (fillfactor = 90), ALTER payload
	SET STORAGE MAIN, REPLICA IDENTITY FULL, CLUSTER ON job_pkey;
CREATE INDEX own ON jobq_internal.job (name);
ALTER INDEX jobq_internal.own RENAME TO mine;
DROP INDEX jobq_internal.mine;
VACUUM FULL jobq_internal.job;
REINDEX TABLE CONCURRENTLY jobq_internal.ready;
-- A restore cannot insert a queue with an invalid ID or name.
SELECT left(outcome(format('INSERT INTO jobq_internal.queue (id, name, owner)
				VALUES (%s, %L, current_user::text::jobq_internal.role) RETURNING id',
			id, name)),
		5)
	FROM (VALUES (0, 'zero'), (100, repeat('x', 129))) v (id, name);

-- After pg_restore --disable-triggers, jobq's triggers are still ENABLE ALWAYS, as logical
-- replication requires.
ALTER TABLE jobq.outbox DISABLE TRIGGER ALL;
ALTER TABLE jobq.outbox ENABLE TRIGGER ALL;
SELECT DISTINCT tgenabled FROM pg_trigger WHERE tgrelid::regclass::text ~ '^jobq' AND NOT tgisinternal;

-- Jobs whose rows were deleted manually are reported as lost, even after their tickets are removed.
SELECT count(jobq.enqueue('q', '"lost"', group_key => g, delay => d))
	FROM unnest('{NULL,g}'::text[]) g, unnest('{NULL,1 min}'::interval[]) d;
SELECT jobq.enqueue('q', '"kept"') > 0 AS enqueued;
DELETE FROM jobq_internal.job WHERE payload = '"lost"';
SELECT jobq.test_clock('2 min') > now() AS later;
CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq_internal.delayed)');
SET client_min_messages = error;
SELECT payload, jobq.complete(job_id, token) FROM jobq.dequeue('q', 10);
RESET client_min_messages;
SELECT kind, queue, jobs, message, fix FROM jobq.problems();
SELECT rule, count(*) FROM jobq.verify() GROUP BY 1;
-- A lost dependency is treated as deleted, not as completed.
SELECT jobq.enqueue('q', '"charge"') AS charge \gset
SELECT jobq.enqueue('q', '"ship"', after => ARRAY[:charge]::bigint[]) > 0 AS enqueued;
SET client_min_messages = error;
BEGIN;
DELETE FROM jobq_internal.job WHERE id = :charge;
SELECT count(*) AS taken FROM jobq.dequeue('q');
COMMIT;
RESET client_min_messages;
SELECT state, waits FROM jobq.dependencies;
SELECT jobq.purge_queue('q', '{lost,pending}');
SELECT count(*) AS problems FROM jobq.problems();

-- problems() reports corruption that made a call fail.
SELECT jobq.enqueue('q') AS id \gset
BEGIN;
DELETE FROM jobq_internal.ready;
SELECT outcome(format('SELECT jobq.cancel(%s)', :id));
ROLLBACK;
SELECT kind, masked(message) FROM jobq.problems('1 day');
SELECT * FROM jobq.verify();
