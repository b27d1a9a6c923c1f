"""The workload and the checks that the suites share.

Each language has its own database on every server. There, its application records payments for
several accounts, and the payments' jobs copy them to a ledger.
"""

import argparse
import re
import sys
import threading
import time
import traceback
from collections import defaultdict
from contextlib import ExitStack, contextmanager

import pages

from app import COMMANDS, App, CommandFailed, page_code
from servers import TIMEOUT, TMP, becomes

DATABASES = list(COMMANDS)
ACCOUNTS = range(1, 25)
SECONDS_BETWEEN_PAYMENTS = 0.3
# Less than the 30-second timeouts that could end a healthy server's wait for a broken one.
MAX_STALL = TIMEOUT / 6

# A negative payment violates the constraint, and rolls back the job that was enqueued before it.
# The advisory lock lets us hold up handlers in the middle of their transactions.
TABLES = """
    CREATE FUNCTION ledger_time() RETURNS timestamptz LANGUAGE sql
        AS 'SELECT pg_advisory_xact_lock_shared(1); SELECT clock_timestamp()';
    CREATE TABLE payments (account bigint, cents int CHECK (cents > 0),
        PRIMARY KEY (account, cents));
    CREATE TABLE ledger (account bigint, cents int, at timestamptz DEFAULT ledger_time(),
        PRIMARY KEY (account, at));
    GRANT SELECT, INSERT ON payments, ledger TO app"""
# Recover quickly from the faults, which use up attempts.
QUEUE_SETTINGS = """SELECT jobq.alter_queue('ledger', lease => '5 s', max_attempts => 1000,
    backoff => 'fixed', backoff_base => '100 ms')"""

COMPLETED = "SELECT count(*) FROM jobq.jobs WHERE state = 'completed'"
BLOCKED_HANDLERS = """SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND wait_event = 'advisory' AND query ~ 'INTO ledger'"""
SCHEDULE_INVOICE = "SELECT jobq.schedule('invoice:' || %s, 'at 2100-01-01 08:00', 'ledger')"

parser = argparse.ArgumentParser()
parser.add_argument(
    "--jobs", type=int, default=200, help="how many jobs each other server runs during a hang"
)
OPTIONS = parser.parse_args()


def check(ok, name, detail=""):
    if pages.report(ok, name, str(detail)):
        print(f"ok - {name}")


def require(ok, name):
    """Like check(), but ends the test after a failure."""
    check(ok, name)
    if not ok:
        raise RuntimeError("cannot continue")


def set_up_shard(server, number):
    """Creates each language's database, with the page's SQL."""
    for database in DATABASES:
        server.sql("postgres", f"CREATE DATABASE {database}")
        setup = page_code("text=jobq.set_shard(1)")
        server.sql(database, setup.replace("set_shard(1)", f"set_shard({number})"))
        server.sql(database, f"{TABLES}; {QUEUE_SETTINGS}")


class Load:
    """Records payments through the applications, and remembers which ones they acknowledged."""

    def __init__(self):
        self.apps = {}
        self.last_cents = defaultdict(int)  # by (database, account)
        self.acknowledged = {database: {} for database in DATABASES}  # job ID: (account, cents)
        self.failures = []  # of payments that were meant to commit
        self.stopping = threading.Event()
        self.producers = []

    def start(self, urls, env=lambda database: {}):
        """Starts the applications. urls(database) and env(database) return their settings."""
        self.apps = {
            database: App(database, urls(database), env(database)) for database in DATABASES
        }
        self.stopping.clear()
        self.producers = [
            threading.Thread(target=self.produce, args=(database, account), daemon=True)
            for database in DATABASES
            for account in ACCOUNTS
        ]
        for producer in self.producers:
            producer.start()

    def produce(self, database, account):
        """Pays 1 cent, 2 cents and so on, so that the amounts show the order."""
        while not self.stopping.wait(SECONDS_BETWEEN_PAYMENTS):
            self.last_cents[database, account] += 1
            cents = self.last_cents[database, account]
            if cents % 5 == 0:
                cents = -cents
            try:
                job_id = int(self.apps[database].call("pay", account, cents))
                self.acknowledged[database][job_id] = (account, cents)
            except CommandFailed as error:
                # The payments table will show whether it committed.
                if cents > 0:
                    self.failures.append((database, account, error))
            except Exception as error:
                check(False, f"{database}: the client responds", repr(error))
                return

    def drain(self, shards):
        """Stops the producers, deletes the schedules and waits for the jobs, as the page says."""
        self.stopping.set()
        for producer in self.producers:
            producer.join()
        for server in shards.values():
            for database in DATABASES:
                server.sql(database, page_code("text=SELECT jobq.unschedule"))
        unfinished = page_code("text=SELECT count(*) FROM jobq.jobs")
        require(
            becomes(
                lambda: (
                    not any(
                        server.value(database, unfinished)
                        for server in shards.values()
                        for database in DATABASES
                    )
                )
            ),
            "all jobs finish",
        )

    def stop(self):
        for database, app in self.apps.items():
            check(app.stop(), f"{database}: the workers are still running, and stop on SIGTERM")

    def check_effects(self, shards, data_servers):
        """Checks the drained jobs. data_servers together have each row of the tables once."""
        for database in DATABASES:
            payments = by_account(data_servers, database, "payments", "cents")
            ledger = by_account(data_servers, database, "ledger", "at")
            acknowledged = self.acknowledged[database]
            wrong = {a: (payments[a], ledger[a]) for a in ACCOUNTS if payments[a] != ledger[a]}
            check(
                not wrong,
                f"{database}: every committed job takes effect exactly once, in order",
                f"payments and ledger by account: {wrong}",
            )
            lost = [(a, cents) for a, cents in acknowledged.values() if cents not in payments[a]]
            check(not lost, f"{database}: every acknowledged payment is committed", lost)

            jobs = {
                job_id: (number, in_sql)
                for number, server in shards.items()
                for job_id, in_sql in server.sql(
                    database, "SELECT job_id, job_id >> 45 FROM jobq.jobs WHERE queue = 'ledger'"
                )
            }
            check(
                len(jobs) == sum(map(len, payments.values()))
                and acknowledged.keys() <= jobs.keys(),
                f"{database}: there is one job per committed payment, and none for a rollback",
            )
            check(
                all(number == in_sql for number, in_sql in jobs.values()),
                f"{database}: job IDs contain their server's shard number",
            )
            one_per_shard = {number: job_id for job_id, (number, _) in jobs.items()}
            states = [self.apps[database].call("state", i) for i in one_per_shard.values()]
            check(
                states == ["completed"] * len(shards),
                f"{database}: a job on each server is found by its ID",
                states,
            )
            check(
                self.apps[database].call("state", (200 << 45) + 256) == "unknown",
                f"{database}: an ID from an unknown shard is not found",
            )
            damage = [r for s in shards.values() for r in s.sql(database, "SELECT jobq.verify()")]
            check(not damage, f"{database}: verify() finds nothing", damage)


def by_account(servers, database, table, order):
    """Returns each account's list of amounts."""
    amounts = defaultdict(list)
    for server in servers:
        query = f"SELECT account, cents FROM {table} ORDER BY {order}"
        for account, cents in server.sql(database, query):
            amounts[account].append(cents)
    return amounts


def schedule_invoices(server_for):
    """Creates a schedule for each account, on the server that server_for(account) returns."""
    for account in ACCOUNTS:
        server_for(account).sql(DATABASES[0], SCHEDULE_INVOICE, account)


def check_invoices(servers):
    query = "SELECT name FROM jobq.schedules"
    names = sorted(name for server in servers for (name,) in server.sql(DATABASES[0], query))
    expected = sorted(f"invoice:{account}" for account in ACCOUNTS)
    check(names == expected, "each account has one schedule", names)


def check_progress(servers, when, jobs=20, max_stall=TIMEOUT):
    """Requires each language's workers to complete this many more jobs on each of the servers.

    They fail if they complete no job for max_stall seconds.
    """
    counts = {(s, db): s.value(db, COMPLETED) for s in servers for db in DATABASES}
    targets = {key: count + jobs for key, count in counts.items()}
    progress_at = dict.fromkeys(counts, time.monotonic())
    while targets:
        time.sleep(0.2)
        for key in list(targets):
            server, database = key
            if (count := server.value(database, COMPLETED)) > counts[key]:
                counts[key], progress_at[key] = count, time.monotonic()
            is_done = count >= targets[key]
            if is_done or time.monotonic() > progress_at[key] + max_stall:
                require(is_done, f"{database}: {server.name} runs jobs {when}")
                del targets[key]


@contextmanager
def handlers_blocked(server):
    """Keeps each language's handlers on this server in the middle of their transactions."""
    with ExitStack() as connections:
        for database in DATABASES:
            db = server.connect(database)
            connections.callback(db.close)
            db.execute("SELECT pg_advisory_lock(1)")
        require(
            becomes(lambda: all(server.value(db, BLOCKED_HANDLERS) for db in DATABASES)),
            f"{server.name} has running handlers",
        )
        yield


def stop_and_hang(victim, others):
    """Stops a server and later freezes it, and checks that the others keep running jobs."""
    check_progress([victim, *others], "at first")
    with handlers_blocked(victim):
        victim.crash()
    check_progress(others, f"while {victim.name} is stopped", jobs=60, max_stall=MAX_STALL)
    victim.start()
    check_progress([victim], "after its restart")

    with handlers_blocked(victim):
        victim.hang()
    check_progress(others, f"while {victim.name} hangs", jobs=OPTIONS.jobs, max_stall=MAX_STALL)
    victim.resume()
    check_progress([victim], "after it resumes")


def run_suite(*tests):
    """Calls each test(load) with a new Load, prints the logs if anything failed, and exits."""
    try:
        for test in tests:
            test(Load())
    except Exception:
        check(False, "the test runs to its end", traceback.format_exc())
    logs = {log.name: log.read_text(errors="replace") for log in sorted(TMP.glob("*.log"))}
    crashes = re.findall(r".*(?:terminated by signal|TRAP:|PANIC:).*", "".join(logs.values()))
    check(not crashes, "no server process crashed", crashes)
    if not all(pages.results):
        for name, text in logs.items():
            print(f"--- {name}", *text.splitlines()[-15:], sep="\n", file=sys.stderr)
    pages.finish()
