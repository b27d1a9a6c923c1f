-- Creates cron_import.run(), which moves pg_cron's jobs to jobq. Run this as a superuser in pg_cron's
-- database, and then follow doc/get-started/from-pg-cron.md, which has a copy of this script.

CREATE EXTENSION IF NOT EXISTS jobq;
CREATE EXTENSION IF NOT EXISTS dblink;
CREATE SCHEMA IF NOT EXISTS cron_import;

CREATE TABLE IF NOT EXISTS cron_import.result (
  jobid bigint PRIMARY KEY,
  status text NOT NULL,  -- imported or skipped, and briefly, switching
  schedule text,         -- the name in jobq
  reason text,           -- why the job was skipped
  was_active boolean,
  xid xid8               -- the transaction that creates the schedule
);

-- Returns the value that a setting has when the job's role connects to the job's database.
CREATE OR REPLACE FUNCTION cron_import.setting(job cron.job, setting_name text) RETURNS text
RETURN coalesce(
  (SELECT substr(item, length(setting_name) + 2)
   FROM pg_db_role_setting, unnest(setconfig) AS item
   WHERE starts_with(lower(item), setting_name || '=')
     AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = job.username))
     AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = job.database))
   ORDER BY setrole DESC, setdatabase DESC LIMIT 1),
  (SELECT setting FROM pg_settings WHERE lower(name) = setting_name AND source = 'command line'),
  (SELECT setting FROM pg_file_settings WHERE lower(name) = setting_name
   ORDER BY seqno DESC LIMIT 1),
  (SELECT boot_val FROM pg_settings WHERE lower(name) = setting_name));

-- Creates the job's schedule on the connection "target", and leaves that transaction open.
CREATE OR REPLACE FUNCTION cron_import.copy(job cron.job, conninfo text, OUT copy_name text,
  OUT copy_xid xid8) LANGUAGE plpgsql AS $$
DECLARE
  zone text := coalesce((SELECT setting FROM pg_settings WHERE name = 'cron.timezone'), 'GMT');
  fallback text := 'pg_cron_' || job.jobid;
BEGIN
  IF job.nodeport <> current_setting('port')::int
      OR job.nodename !~ '^(localhost|127\.0\.0\.1|::1|/.*|)$' THEN
    RAISE 'it may run on another server, %:%', job.nodename, job.nodeport;
  ELSIF job.command ~* '\mcron"?\."?(job|runid|schedule|unschedule|alter_job)' THEN
    RAISE 'its command uses pg_cron';
  ELSIF (SELECT status NOT IN ('succeeded', 'failed') FROM cron.job_run_details
      WHERE jobid = job.jobid ORDER BY runid DESC LIMIT 1) THEN
    RAISE 'it is running, and deactivating it would cancel the run';
  ELSIF job.schedule ~* '^\s*(\S+\s+){4}\S*\m(?!(sun|0+)-)\w+-(sun|0+)\M' THEN
    RAISE 'pg_cron ignores a range that ends in Sunday, such as sat-sun, but jobq would run it';
  ELSIF zone ~ '^\d|^[^/]*[-+]' THEN
    RAISE 'cron.timezone is an offset, which jobq would read with the opposite sign';
  ELSIF EXISTS (SELECT FROM pg_settings
      WHERE name = 'cron.launch_active_jobs' AND setting = 'off') THEN
    RAISE 'cron.launch_active_jobs is off';
  ELSIF job.schedule ~ '^\s*(\S+\s+){2}[^*\s]\S*\s+\S+\s+[^*\s]' AND EXISTS (
      SELECT FROM pg_settings WHERE name = 'cron.match_dom_and_dow' AND setting = 'on') THEN
    RAISE 'it relies on cron.match_dom_and_dow';
  END IF;
  IF job.command ~* '\mcurrent_date\M' THEN
    job.command := format('SET TimeZone = %L; %s', cron_import.setting(job, 'timezone'),
      job.command);
  END IF;

  PERFORM dblink_connect('target', format($c$%s dbname='%s' options=-csearch_path=pg_catalog$c$,
    conninfo, regexp_replace(job.database, $r$['\\]$r$, '\\\&', 'g')));
  PERFORM FROM dblink('target', $q$SELECT 1 FROM pg_extension WHERE extname = 'jobq'$q$) t(n int);
  IF NOT FOUND THEN
    RAISE 'its database lacks the jobq extension';
  END IF;
  PERFORM FROM dblink('target', $q$SELECT 1 FROM jobq.problems() WHERE kind = 'not_adopted'$q$)
    t(n int);
  IF FOUND THEN
    RAISE 'its database is a copy, and runs no jobs until you call jobq.adopt()';
  END IF;

  FOREACH copy_name IN ARRAY
    array_remove(ARRAY[job.jobname::text, nullif(job.jobname, '') || '_' || job.jobid, fallback],
      NULL)
  LOOP
    BEGIN
      SELECT t.xid INTO copy_xid FROM dblink('target', format($q$
        BEGIN;
        SET LOCAL ROLE %I;
        SELECT set_config('search_path', %L, true);
        SELECT jobq.schedule_sql(%L, %L, %L, timezone => %L, enabled => %L, missed => 'skip',
          on_conflict => 'error');
        SELECT pg_catalog.pg_current_xact_id()$q$,
        coalesce(nullif(cron_import.setting(job, 'role'), 'none'), job.username),
        cron_import.setting(job, 'search_path'),
        copy_name, job.schedule, job.command, zone, job.active)) t(xid xid8);
      RETURN;
    EXCEPTION WHEN OTHERS THEN
      IF copy_name = fallback THEN RAISE; END IF;
      PERFORM dblink_exec('target', 'ROLLBACK');
    END;
  END LOOP;
END $$;

CREATE OR REPLACE PROCEDURE cron_import.run(conninfo text DEFAULT '') LANGUAGE plpgsql AS $$
DECLARE
  id bigint;
  job cron.job;
  entry cron_import.result;
  detail text;
BEGIN
  PERFORM pg_advisory_lock(hashtext('cron_import'));
  conninfo := format('port=%s user=%L host=%L %s', current_setting('port'), current_user,
    split_part(current_setting('unix_socket_directories'), ',', 1), conninfo);

  -- If an earlier attempt stopped between its two commits, reactivate the original.
  FOR entry IN SELECT * FROM cron_import.result WHERE status = 'switching' LOOP
    CASE pg_xact_status(entry.xid)
      WHEN 'committed' THEN
        UPDATE cron_import.result SET status = 'imported' WHERE jobid = entry.jobid;
      WHEN 'aborted' THEN
        UPDATE cron.job SET active = entry.was_active WHERE jobid = entry.jobid;
        DELETE FROM cron_import.result WHERE jobid = entry.jobid;
      ELSE RAISE 'cannot tell yet whether job % was imported', entry.jobid;
    END CASE;
  END LOOP;
  DELETE FROM cron_import.result WHERE status = 'skipped';

  FOR id IN SELECT jobid FROM cron.job EXCEPT SELECT jobid FROM cron_import.result ORDER BY 1 LOOP
    SELECT * INTO job FROM cron.job WHERE jobid = id FOR UPDATE;
    CONTINUE WHEN NOT FOUND;
    BEGIN
      INSERT INTO cron_import.result
        SELECT id, 'switching', copy_name, NULL, job.active, copy_xid
        FROM cron_import.copy(job, conninfo);
      UPDATE cron.job SET active = false WHERE jobid = id;
    EXCEPTION WHEN OTHERS THEN
      GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
      INSERT INTO cron_import.result (jobid, status, reason)
        VALUES (id, 'skipped', concat_ws(': ', SQLERRM, nullif(detail, '')));
    END;
    COMMIT;
    IF EXISTS (SELECT FROM cron_import.result WHERE jobid = id AND status = 'switching') THEN
      PERFORM dblink_exec('target', 'COMMIT');
      UPDATE cron_import.result SET status = 'imported' WHERE jobid = id;
    END IF;
    PERFORM dblink_disconnect('target') WHERE 'target' = ANY (dblink_get_connections());
  END LOOP;
END $$;
