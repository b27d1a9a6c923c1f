"""Simulates a DBA who runs maintenance and DDL, changes settings, and interrupts sessions."""

import time

from session import Session

OTHERS = "FROM pg_stat_activity WHERE usename LIKE 'fuzz%' AND datname = current_database() AND pid <> pg_backend_pid() ORDER BY random() LIMIT 1"
TABLES = (
    "job",
    "ready",
    "delayed",
    "lease",
    "job_group",
    "group_backlog",
    "dependency",
    "unresolved",
    "member",
    "outcome",
    "queue",
    "dead_letter",
    "failure",
    "step",
    "unique_window",
    "history_0",
    "schedule",
    "group_rate",
    "cool_down",
    "queue_rate",
    "once_record",
    "resource_fence",
    "queue_acl",
    "blocked_group",
    "group_use",
    "job_command",
)
ON_TABLE = (
    "REINDEX TABLE CONCURRENTLY jobq_internal.%s",
    "REINDEX TABLE CONCURRENTLY jobq_internal.%s",
    "REINDEX TABLE jobq_internal.%s",
    "VACUUM FULL jobq_internal.%s",
    "VACUUM (FREEZE) jobq_internal.%s",
    "VACUUM jobq_internal.%s",
    "ANALYZE jobq_internal.%s",
    "ALTER TABLE jobq_internal.%s SET (fillfactor = 70)",
)
PLAIN = (
    "CREATE INDEX CONCURRENTLY fuzz_id ON jobq_internal.job (id, created)",
    "CREATE INDEX fuzz_f ON jobq_internal.group_backlog (fuzz.indexed(job_id))",
    "CREATE INDEX fuzz_j ON jobq_internal.job (fuzz.indexed(id))",
    "DROP INDEX IF EXISTS jobq_internal.fuzz_id, jobq_internal.fuzz_f, jobq_internal.fuzz_j",
    "CHECKPOINT",
    "SELECT pg_reload_conf()",
    "SELECT jobq.start_handlers()",
    "SELECT jobq.resume_queue('a')",
    "SELECT jobq.drop_handler('a')",
    "SELECT jobq.alter_queue('a', reset => '{concurrency,limit_name,rate_limit,rate_interval,rate_burst,max_payload_bytes,group_rate_limit,lease}')",
)
EXTENSION = (
    ("DROP EXTENSION jobq CASCADE",)
    + 4 * ("CREATE EXTENSION jobq",)
    + 2 * ("SELECT jobq.create_queue('a')", "SELECT jobq.create_queue('b')")
)


class Dba(Session):
    def step(self):
        rng, r = self.rng, self.rng.random()
        if not self.world.strict:
            sql = rng.choice(EXTENSION)
        elif r < 0.2:
            sql = "SELECT pg_cancel_backend(pid) " + OTHERS
        elif r < 0.25:
            sql = "SELECT pg_terminate_backend(pid) " + OTHERS
        elif r < 0.4:
            sql = self.setting()
        elif r < 0.55:
            sql = rng.choice(PLAIN)
        else:
            sql = rng.choice(ON_TABLE) % rng.choice(TABLES)
        self.run_sql(sql)
        time.sleep(rng.random() * 0.5)

    def setting(self):
        """Returns a statement that changes a random jobq setting, or resets all settings."""
        cur = self.conn.cursor()
        cur.execute(
            "SELECT name, vartype, min_val, max_val FROM pg_settings WHERE name LIKE 'jobq.%' AND context IN ('sighup', 'user') ORDER BY 1"
        )
        name, kind, low, high = self.rng.choice(cur.fetchall())
        if self.rng.random() < 0.5:
            return "ALTER SYSTEM RESET ALL"
        value = (
            self.rng.choice(("on", "off"))
            if kind == "bool"
            else self.rng.choice((low, "1", "5", high))
        )
        return "ALTER SYSTEM SET %s = '%s'" % (name, value)
