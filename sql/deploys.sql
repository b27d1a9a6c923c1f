-- _queue_flow() infers deploys from the application versions that workers report.
\i sql/include/setup.sql

SET client_min_messages = warning;
SELECT count(jobq.create_queue(q)) FROM unnest('{mail,other}'::text[]) q;
CREATE TABLE start AS SELECT now() + interval '1 hour' AS at;
CREATE PROCEDURE report(minute int, version text, uptime interval = '0') LANGUAGE sql AS $$
	SELECT jobq.test_clock(at + minute * interval '1 min' - clock_timestamp()) FROM start;
	SELECT jobq.report_worker('w', '{mail}', version => version, uptime => uptime);
$$;
CREATE VIEW deploys AS
SELECT f.queue, d.version, round(extract(epoch FROM d.at - s.at) / 60) AS minute
FROM jobq._queue_flow(true) f, unnest(f.versions, f.deployed_at) d (version, at), start s;

-- No deploy is recorded for the first version reported, for a restart, for a worker without a
-- version, or when a worker with an old version first uses the queue.
CALL report(0, 'v1');
CALL report(10, 'v1');
CALL report(11, NULL);
CALL report(11, 'v0', '1 day');
TABLE deploys;

-- A rolling deploy is recorded once, even if an old worker restarts or briefly loses contact.
CALL report(12, 'v1');
CALL report(13, 'v2');
CALL report(13, 'v1');
CALL report(14, 'v2');
CALL report(14, 'v1');
CALL report(20, 'v2');
CALL report(21, 'v1', '7 min');
TABLE deploys;

-- Rolling back to an earlier version is also recorded as one deploy.
CALL report(30, 'v2');
CALL report(31, 'v1');
CALL report(31, 'v2');
CALL report(32, 'v1');
TABLE deploys;

-- A producer can neither see nor report versions.
CREATE ROLE regress_jobq_app;
SELECT jobq.grant_queue('mail', 'regress_jobq_app', '{enqueue}');
SET ROLE regress_jobq_app;
SELECT jobq.report_worker('fake', '{mail}', version => 'fake');
SELECT queue, versions FROM jobq._queue_flow();
RESET ROLE;
SELECT versions FROM jobq._queue_flow(only_queue => 'mail');

-- Only the latest versions are kept, and they are returned for either period.
DO $$BEGIN FOR i IN 3 .. 12 LOOP CALL report(i * 25, 'v' || i); END LOOP; END$$;
SELECT hours, versions FROM unnest('{t,f}'::bool[]) hours, jobq._queue_flow(hours, 'mail');

-- A recreated queue does not inherit the old queue's deploys.
SELECT jobq.drop_queue('mail');
SELECT jobq.create_queue('mail');
TABLE deploys;
SELECT * FROM jobq.verify();
