"""Checks job order in a few groups with many producers, some of whose commits fail or are killed.

Producers run in waves. The first wave builds a backlog while the workers are blocked, and the
workers catch up during the second. Small waves follow, so that groups repeatedly go idle and become
active again. All jobs must have run before the next small wave starts, so that a later commit can't
rescue a stranded job. The client loops and the oracle are in order.sql.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import pathlib
import random
import re
import sys
import threading
import time

import psycopg2

KINDS = "counter", "plain", "serializable", "plain"
WORKERS = ["ordered"] * 4 + ["p", "p", "s"]
PATIENCE = 30  # give up after this many seconds without progress
STATE = (  # diagnostic queries to print when we give up
    "SELECT * FROM jobq.verify()",
    "SELECT xmin, xmax, to_json(t) FROM jobq_internal.ready t",
    "SELECT xmin, xmax, to_json(t) FROM jobq_internal.delayed t",
    "SELECT backend_type, backend_xid, wait_event, query FROM pg_stat_activity WHERE state <> 'idle'",
)
KILLED, FAILED = "transactions killed", "commits failed at their end"


class Session:
    def __init__(self, name="stress"):
        self.conn = psycopg2.connect(application_name=name)
        self.conn.autocommit = True

    def sql(self, text, *params):
        cur = self.conn.cursor()
        cur.execute(text, params or None)
        return cur.fetchall() if cur.description else None

    def value(self, text, *params):
        return self.sql(text, *params)[0][0]


class Producer:
    def __init__(self, number):
        self.number, self.kind, self.session = number, KINDS[number % len(KINDS)], None

    def connect(self):
        self.session = Session("producer")
        self.session.sql("SET lock_timeout = %s", PATIENCE * 1000)
        if self.kind == "serializable":
            self.session.sql("SET default_transaction_isolation = serializable")

    def produce(self, calls, commits, pause, seed):
        """Runs the producer loop, and returns how many transactions failed at commit."""
        failed = 0
        for i in range(calls):
            try:
                if self.session is None or self.session.conn.closed:
                    self.connect()
                if i == 0:
                    self.session.sql("SELECT setseed(%s)", seed)
                self.session.sql(
                    "CALL stress.produce(%s, %s, %s, %s)", self.number, self.kind, commits, pause
                )
            except psycopg2.Error as error:
                if "commit attempt" in (error.diag.message_detail or ""):
                    failed += 1
                elif not self.session.conn.closed:
                    raise
        return failed


def work(queue):
    session = Session("worker")
    while True:
        session.sql("CALL stress.work(%s)", queue)


class OrderRun:
    def __init__(self, args):
        self.args = args
        self.rng = random.Random(args.seed)
        self.db, self.first = Session(), Session()
        self.producers = [Producer(i) for i in range(args.producers)]
        self.pool = concurrent.futures.ThreadPoolExecutor(args.producers)
        self.counts = collections.Counter({KILLED: 0, FAILED: 0})
        self.last_sent = 0

    @contextlib.contextmanager
    def failing_commits(self):
        """Makes SERIALIZABLE producers fail their commit-time check, after jobq's pre-commit work.

        A random conflict is usually detected earlier, during a write, but a conflict with a
        prepared pivot transaction is only detected at commit.
        """
        begin = "BEGIN ISOLATION LEVEL SERIALIZABLE;"
        self.first.sql(begin + "TABLE stress.read_by_first")
        self.db.sql(
            begin + "INSERT INTO stress.read_by_first DEFAULT VALUES;"
            "TABLE stress.read_by_pivot LIMIT 1; PREPARE TRANSACTION 'pivot'"
        )
        yield
        self.db.sql("ROLLBACK PREPARED 'pivot'")
        self.first.sql("ROLLBACK")

    def kill(self):
        """Terminates a producer that has an XID, preferably one that is waiting during commit."""
        self.counts[KILLED] += self.db.value(
            """SELECT count(*) FILTER (WHERE pg_terminate_backend(pid)) FROM (
            SELECT pid FROM pg_stat_activity WHERE application_name = 'producer'
                AND backend_xid IS NOT NULL
                AND coalesce(wait_event, '') NOT IN ('transactionid', 'tuple')
            ORDER BY wait_event IS NULL, random() LIMIT 1) victim"""
        )

    def await_none(self, what, query, *params):
        """Waits for a count to reach zero, and fails if it stops changing."""
        left = self.db.value(query, *params)
        since = time.monotonic()
        while left:
            if time.monotonic() - since > PATIENCE:
                for state in STATE:
                    print(state, *self.db.sql(state + " LIMIT 50"), sep="\n  ")
                sys.exit("VIOLATION stuck: %d %s" % (left, what))
            time.sleep(0.002 + min(left / 5000, 0.1))
            before, left = left, self.db.value(query, *params)
            if left != before:
                since = time.monotonic()

    def wave(self, producers, calls, commits, pause):
        rng = self.rng
        with self.failing_commits() if self.counts["waves"] % 3 == 0 else contextlib.nullcontext():
            running = [
                self.pool.submit(p.produce, calls, commits, pause, rng.random()) for p in producers
            ]
            until_kill = rng.uniform(0, 0.1)
            while concurrent.futures.wait(running, until_kill).not_done:
                self.kill()
                until_kill = 0.1
        self.counts[FAILED] += sum(future.result() for future in running)
        self.counts["waves"] += 1

    def drain(self):
        """Waits until all new jobs have run, and returns how many there were."""
        self.await_none(
            "committed jobs do not run",
            "SELECT count(*) FROM stress.sent s WHERE sent > %s"
            " AND NOT EXISTS (SELECT FROM stress.ran WHERE job_id = s.job_id OFFSET 0)",
            self.last_sent,
        )
        [(jobs, last)] = self.db.sql(
            "SELECT count(*), max(sent) FROM stress.sent WHERE sent > %s", self.last_sent
        )
        self.last_sent = last or self.last_sent
        self.counts["jobs"] += jobs
        return jobs

    def storm(self):
        while self.counts["jobs"] < self.args.jobs:
            self.db.sql("SELECT pg_advisory_lock(1)")
            self.wave(self.producers, 2, 4, 0)
            self.db.sql("SELECT pg_advisory_unlock(1)")
            self.wave(self.producers, 4, 4, 0)
            left = self.drain() / 2
            while left > 0:
                some = self.rng.sample(self.producers, self.rng.randint(1, len(self.producers)))
                self.wave(some, 1, self.rng.randint(1, 3), self.rng.choice((0, 0.01, 0.03)))
                left -= self.drain()
        self.await_none("jobs are left", "SELECT count(*) FROM jobq_internal.job")
        self.await_none("groups are left", "SELECT count(*) FROM jobq_internal.job_group")

    def violations(self):
        return self.db.sql("SELECT rule, count(*), min(detail) FROM stress.violations GROUP BY 1")

    def blind_rules(self):
        """Shuffles the earliest runs and deletes one. Returns the rules that fail to detect it."""
        self.db.sql(
            """BEGIN; DELETE FROM stress.sent WHERE sent > 3000;
            DELETE FROM stress.ran r
                WHERE ran = 1 OR NOT EXISTS (SELECT FROM stress.sent WHERE job_id = r.job_id);
            UPDATE stress.ran SET ran = hashint8(ran)"""
        )
        seen = {rule for rule, *_ in self.violations()}
        self.db.sql("ROLLBACK")
        return {"once", "counter", "session", "adjacent", "two groups"} - seen

    def run(self):
        # Disable the rescan, which would hide stranded jobs by repairing them.
        self.db.sql("ALTER SYSTEM SET jobq.rescan_interval = 0")
        self.db.sql("SELECT pg_reload_conf(); SET jit = off; SET enable_seqscan = off")
        self.db.sql(pathlib.Path(__file__).with_suffix(".sql").read_text())
        workers = [threading.Thread(target=work, args=(q,), daemon=True) for q in WORKERS]
        for worker in workers:
            worker.start()
        began = time.monotonic()
        self.storm()
        self.counts["seconds"] = round(time.monotonic() - began)
        print(", ".join("%s: %d" % item for item in self.counts.items()), flush=True)
        self.db.sql("RESET enable_seqscan; SET work_mem = '64MB'; ANALYZE stress.sent, stress.ran")
        wrong = ["%s, %d times: %s" % row for row in self.violations()]
        wrong += ["a worker has failed" for worker in workers if not worker.is_alive()]
        with open(self.args.log, errors="replace") as log:
            odd = r"terminated by signal|PANIC:|TRAP:|\] (40P01|XX...) | jobq .*(ERROR|WARNING):"
            wrong += ["in the log: " + line.strip() for line in log if re.search(odd, line)][:10]
        wrong += ["not tested: no " + what for what in (KILLED, FAILED) if not self.counts[what]]
        wrong += ["not tested: the rule '%s' cannot fail" % rule for rule in self.blind_rules()]
        print("\n".join("VIOLATION " + text for text in wrong) or "no violation")
        return not wrong


def main():
    p = argparse.ArgumentParser(prog="test/stress/run.sh --order")
    p.add_argument("--order", action="store_true", help=argparse.SUPPRESS)
    p.add_argument("--seed", type=int, default=random.randrange(1 << 31))
    p.add_argument("--jobs", type=int, default=10000)
    p.add_argument("--producers", type=int, default=32)
    p.add_argument("--journal", help=argparse.SUPPRESS)
    p.add_argument("--log", required=True, help=argparse.SUPPRESS)
    args = p.parse_args()
    print("order of groups: seed %d, %d producers" % (args.seed, args.producers), flush=True)
    sys.exit(0 if OrderRun(args).run() else 1)


if __name__ == "__main__":
    main()
