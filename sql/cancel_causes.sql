\i sql/include/setup.sql
-- explain_job() says why a job was cancelled, and which job has a replaced job's unique key.
\pset tuples_only on
\pset format unaligned
SET DateStyle = ISO;
SET TimeZone = UTC;
SELECT jobq.create_queue('q', lease => '1 day'), jobq.create_queue('next');
CREATE FUNCTION put(key text) RETURNS bigint LANGUAGE sql AS $$
	SELECT jobq.enqueue('q', unique_key => key, on_conflict => 'replace')
$$;
-- Lists a job's explanation, with names in place of the given IDs.
CREATE FUNCTION why(job bigint, old bigint DEFAULT 0, new bigint DEFAULT 0) RETURNS text
LANGUAGE sql AS $$
	SELECT masked(regexp_replace(regexp_replace(explanation(job), '\m' || old || '\M', 'OLD', 'g'),
		'\m' || new || '\M', 'NEW', 'g'))
$$;

-- cancel() needs no explanation, whether the job was waiting or active.
SELECT put('a') AS job \gset
SELECT jobq.cancel(:job);
SELECT why(:job);
SELECT put('a') AS job \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT jobq.cancel(:job);
SELECT jobq.release(:job, :token);
SELECT why(:job);

-- A dependency that did not complete.
SELECT jobq.enqueue('q') AS old \gset
SELECT jobq.enqueue('next', after => ARRAY[:old], after_dead => 'cancel') AS job \gset
SELECT jobq.fail(job_id, token, 'no', retry => false) FROM jobq.dequeue('q');
SELECT why(:job, :old);

-- A waiting job that has been dequeued is replaced. One dependent is stranded, and one cancelled.
SELECT put('b') AS old \gset
SELECT jobq.enqueue('next', after => ARRAY[:old]) AS stranded \gset
SELECT jobq.enqueue('next', after => ARRAY[:stranded]) AS indirect \gset
SELECT jobq.enqueue('next', after => ARRAY[:old], after_dead => 'cancel') AS job \gset
SELECT jobq.release(job_id, token) FROM jobq.dequeue('q');
SELECT put('b') AS new \gset
SELECT why(:old, :old, :new);
SELECT why(:stranded, :old, :new);
SELECT why(:job, :old, :new);
SELECT kind FROM jobq.explain_job(:indirect) WHERE message LIKE '%now belongs to job ' || :new || ',%';

-- The owner is named only to a role that can read it.
CREATE ROLE regress_jobq_reader;
SELECT jobq.grant_queue('next', 'regress_jobq_reader', '{read}');
SET ROLE regress_jobq_reader;
SELECT why(:stranded, :old, :new), why(:job, :old, :new);
RESET ROLE;

SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q');
SELECT why(:stranded, :old, :new);

-- An active job is replaced, and cancelled when its attempt fails.
SELECT put('c') AS old \gset
SELECT token FROM jobq.dequeue('q') \gset
SELECT put('c') AS new \gset
SELECT why(:old, :old, :new);
SELECT jobq.fail(:old, :token, 'no');
SELECT why(:old, :old, :new);

SELECT * FROM jobq.verify();
