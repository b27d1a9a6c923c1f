"""Monitors the server: its log, hung statements, role privileges, and verify()."""

import contextlib
import re
import time

import psycopg2

CRASH = re.compile(r"terminated by signal|PANIC: |TRAP: |ERROR: AddressSanitizer|runtime error: ")
# Matches internal errors and resource leaks in background workers.
WORKER = re.compile(r"\] XX\w{3} jobq|\] \w{5} jobq.*WARNING: .*(leak|was not closed)")
# Finds hung statements: those that ignore statement_timeout, or are slow even though they are
# neither waiting for a lock nor calling a blocking function.
SLOW = """SELECT pid, format('%%s, waiting for %%s: %%s', application_name, wait_event, left(query, 500)) FROM pg_stat_activity
	WHERE usename LIKE 'fuzz%%' AND state = 'active' AND (now() - query_start > %(scale)s * interval '40 s'
		OR now() - query_start > %(scale)s * interval '15 s' AND wait_event_type IS DISTINCT FROM 'Lock' AND query !~ 'jobq\\.(complete_and_)?(dequeue|wait|wait_job|stop_handlers)\\(')"""
PRIVILEGES = """SELECT format('%s has %s', rolname, ARRAY[rolsuper, rolcreaterole, rolcreatedb, rolreplication, rolbypassrls]) FROM pg_roles WHERE rolname LIKE 'fuzz%'
UNION ALL SELECT format('%s is a member of %s', member::regrole, roleid::regrole) FROM pg_auth_members
UNION ALL SELECT format('%s owns %s', relowner::regrole, oid::regclass) FROM pg_class WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relowner NOT IN (10, 'fuzz_root'::regrole)
UNION ALL SELECT format('%s owns the queue %s', owner, name) FROM jobq_internal.queue WHERE owner::text NOT IN ('fuzz_root', 'fuzz_owner', 'fuzz_vault')
UNION ALL SELECT format('%s may %s on the queue with the id %s', role, p, queue_id) FROM jobq_internal.queue_acl, unnest(privileges) p
	WHERE role::text NOT IN ('fuzz_spare', 'fuzz_root', 'fuzz_owner', 'fuzz_vault')
UNION ALL TABLE fuzz.escapes
UNION ALL SELECT format('%s may execute %s', r.rolname, p.oid::regprocedure) FROM pg_roles r, pg_proc p
	WHERE r.rolname IN ('fuzz_enqueue', 'fuzz_consume', 'fuzz_manage', 'fuzz_nobody') AND p.pronamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
		AND has_function_privilege(r.oid, p.oid, 'EXECUTE')
"""


def news(log):
    """Yields (kind, text) for each crash or error added to the open log since the last call."""
    for line in log:
        if CRASH.search(line) or WORKER.search(line):
            yield (
                "crash" if CRASH.search(line) else "error",
                re.sub(r"^\S+ \S+ \S+ \[\d+\] ", "", line.strip()),
            )


def connect(db, user="postgres", name="observer"):
    deadline = time.monotonic() + 60
    while True:  # the server may be restarting after a crash
        try:
            conn = psycopg2.connect(dbname=db, user=user, application_name=name)
            conn.autocommit = True
            return conn
        except psycopg2.OperationalError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def query(db, sql, params=None):
    with contextlib.closing(connect(db)) as conn:
        cur = conn.cursor()
        cur.execute(sql, params)
        return cur.fetchall() if cur.description else []


def drop_database(db):
    """Drops the database. Raises AssertionError if any of its backends survives SIGTERM."""
    if not query("postgres", "SELECT 1 FROM pg_database WHERE datname = %s", (db,)):
        return
    query("postgres", "ALTER DATABASE %s ALLOW_CONNECTIONS false" % db)
    stay = query(
        "postgres",
        """WITH here AS MATERIALIZED (SELECT * FROM pg_stat_activity WHERE datname = %s)
		SELECT pid, backend_type, application_name, state, wait_event, left(query, 200) FROM here WHERE NOT pg_terminate_backend(pid, 60000)""",
        (db,),
    )
    # pg_terminate_backend() also returns false if the process has already exited.
    alive = query("postgres", "SELECT pid FROM pg_stat_activity") if stay else []
    stay = [process for process in stay if process[:1] in alive]
    if stay:
        raise AssertionError("processes still running after SIGTERM: %s" % stay)
    query("postgres", "DROP DATABASE %s WITH (FORCE)" % db)


def new_database(db, setup):
    drop_database(db)
    query("postgres", "CREATE DATABASE " + db)
    query(db, setup)


def calm(db):
    """Resets the settings, and cleans up sessions, subscriptions and prepared transactions."""
    query(db, "ALTER SYSTEM RESET ALL")
    query(
        db,
        "SELECT pg_reload_conf(), pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename LIKE 'fuzz%' AND pid <> pg_backend_pid()",
    )
    for (name,) in query(
        db,
        "SELECT quote_ident(subname) FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()",
    ):
        for change in (
            "ALTER SUBSCRIPTION %s DISABLE",
            "ALTER SUBSCRIPTION %s SET (slot_name = NONE)",
            "DROP SUBSCRIPTION %s",
        ):
            query(db, change % name)
    for (gid,) in query(
        db, "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"
    ):
        query(db, "ROLLBACK PREPARED %s", (gid,))


def verify(db):
    """Returns verify()'s findings. Retries because a busy worker can briefly skew the counters."""
    deadline = time.monotonic() + 30
    while (
        rows := query(db, "SELECT rule, detail FROM jobq.verify()")
    ) and time.monotonic() < deadline:
        time.sleep(0.5)
    return [("verify", "%s: %s" % row) for row in rows]
