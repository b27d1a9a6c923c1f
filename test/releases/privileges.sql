-- An administrator's changes to the extension's privileges. We also apply them to the fresh
-- installation that an updated database is compared with.
SELECT jobq.create_queue('app'), jobq.create_queue('received');
SELECT jobq.grant_queue('app', 'app', '{enqueue,consume}');
SELECT jobq.grant_queue('received', 'sender', '{enqueue}');

-- An update has added an argument to release(), and columns to metric_values().
REVOKE EXECUTE ON FUNCTION jobq.release, jobq.metric_values FROM PUBLIC;
GRANT EXECUTE ON FUNCTION jobq.release, jobq.metric_values TO app;

-- The objects that an update creates must not get these privileges.
ALTER DEFAULT PRIVILEGES GRANT ALL ON FUNCTIONS TO stranger;
ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO stranger;
ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO stranger;
ALTER DEFAULT PRIVILEGES GRANT ALL ON TYPES TO stranger;
