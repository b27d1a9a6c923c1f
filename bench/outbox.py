"""Times how long a jobq server takes to catch up with an outbox. See outbox.sh."""

import statistics
from pathlib import Path

from servers import TMP, PlainServer, becomes, run_as_server

RUNS = 3
TRANSACTIONS = 2000

managed = PlainServer(0, shared_preload_libraries="", wal_level="logical")
server = PlainServer(1, fsync="on", commit_delay=3000, commit_siblings=0)
managed.sql("postgres", Path("tools/jobq-outbox.sql").read_text())
server.sql(
    "postgres",
    "CREATE EXTENSION jobq;"
    " SELECT jobq.create_queue('q'), jobq.grant_queue('q', 'app', '{enqueue}')",
)
server.sql("postgres", "SELECT jobq.receive_outbox(%s, 'app')", managed.url("postgres", "postgres"))
managed.sql("postgres", "SELECT jobq.publish_outbox()")


def start_standby():
    data = TMP / "standby"
    url = server.url("postgres", "postgres")
    run_as_server("pg_basebackup", "-d", url, "-D", data, "-R", "-c", "fast")
    options = "-p 5434 -c commit_delay=0"
    run_as_server("pg_ctl", "-D", data, "-l", TMP / "standby.log", "-o", options, "-w", "start")
    server.sql("postgres", "ALTER SYSTEM SET synchronous_standby_names = '*'")
    server.sql("postgres", "SELECT pg_reload_conf()")
    is_synchronous = "SELECT pid FROM pg_stat_replication WHERE sync_state = 'sync'"
    assert becomes(lambda: server.sql("postgres", is_synchronous))


def measure(jobs_per_transaction):
    """Returns the jobs received per second, from a backlog that builds up behind a table lock."""
    with server.connect("postgres") as db, managed.connect("postgres") as app:
        with db.transaction():
            db.execute("DELETE FROM jobq.outbox; LOCK jobq.outbox")
            for _ in range(TRANSACTIONS):
                app.execute(
                    "SELECT jobq.enqueue('q') FROM generate_series(1, %s)", [jobs_per_transaction]
                )
        jobs = TRANSACTIONS * jobs_per_transaction
        assert becomes(lambda: db.execute("SELECT count(*) FROM jobq.outbox").fetchone() == (jobs,))
        elapsed = db.execute("SELECT max(received_at) - min(received_at) FROM jobq.outbox")
        return jobs / elapsed.fetchone()[0].total_seconds()


def report(label):
    rates = [statistics.median(measure(size) for _ in range(RUNS)) for size in (1, 10)]
    print(f"| {label} | {rates[0]:,.0f} | {rates[1]:,.0f} |")


print("| Jobs received per second | 1 job per transaction | 10 jobs per transaction |")
print("|---|---:|---:|")
report("No synchronous standby")
start_standby()
report("Synchronous standby")
