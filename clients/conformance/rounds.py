#!/usr/bin/python3 -B
"""Checks that a workflow that continues as new loses no signal while its worker is being killed.

    rounds.py node python threads go    200 rounds for each library
    rounds.py --rounds 2000 go          20,000 signals

README.md describes the checks. The last line is `N passed, N failed`.
"""

import argparse
import concurrent.futures
import json
import random
import sys
import tempfile
import time

import psycopg2
from adapter import Adapter
from play import LIMIT, START, Failure
from run import LIBRARIES, adapter_of

from servers import Database, Server

SENDERS = 4
SIGNALS_PER_ROUND = 10  # what the adapters' tally action consumes
INBOX_FULL = "JQ003"
# A job has at most 1,000 signals, 1,000 remembered keys, a round's waits and its inbox.
MAX_ROWS = 2001 + SIGNALS_PER_ROUND
ROWS = """SELECT count(*) FROM (SELECT job_id FROM jobq_internal.step
    UNION ALL SELECT job_id FROM jobq_internal.failure WHERE attempt > 5) r WHERE job_id = {}"""


class Check:
    def __init__(self, server, command, name):
        self.database = Database(server, f"rounds_{name}")
        self.url, self.command = server.url(self.database.name, server.port), command
        self.adapter, self.kills, self.is_over, self.cancelled_in = None, 0, False, None
        self.database.run("""
            SELECT jobq.create_queue('q');
            SELECT jobq.grant_queue('q', 'app', '{enqueue,consume}')""")

    def value(self, query):
        return self.database.run(query)[0][0]

    def enqueue(self, rounds):
        payload = json.dumps([{"tally": [[0] * SENDERS, rounds]}])
        return self.value(f"SELECT jobq.enqueue('q', '{payload}', 'do')")

    def send(self, job, sender, count):
        """Sends numbered signals, and repeats some of them as a webhook would."""
        connection = self.database.server.connect(self.database.name)
        cursor, n = connection.cursor(), 0
        while n < count and not self.is_over:
            values = job, json.dumps([sender, n]), f"{sender}:{n}"
            try:
                for _ in range(1 + (n % 7 == 0)):
                    cursor.execute("SELECT jobq.signal(%s, 'm', %s, %s)", values)
            except psycopg2.Error as error:
                if error.pgcode != INBOX_FULL:
                    raise
                time.sleep(0.05)
                continue
            n = count if cursor.fetchone()[0] == "not_found" else n + 1
        connection.close()

    def replace_worker(self):
        if self.adapter:
            self.adapter.close()
            self.kills += 1
            self.database.run("SELECT jobq.end_leases('A')")
        self.adapter = Adapter(self.command, "A", self.url, {})
        self.adapter.tell("start", {"queues": {"q": 1}, "options": {}})
        self.adapter.wait({"event": "up"}, START)

    def run_job(self, rounds, cancel_at=None):
        """Runs a workflow until it ends, and returns its state, round and result or error."""
        job, kill_at, last = self.enqueue(rounds), 0, (0, time.monotonic())
        count = rounds * SIGNALS_PER_ROUND // SENDERS
        self.is_over = False
        with concurrent.futures.ThreadPoolExecutor(SENDERS) as pool:
            senders = [pool.submit(self.send, job, n, count) for n in range(SENDERS)]
            try:
                while True:
                    [(state, now, outcome)] = self.database.run(f"""
                        SELECT state, round, coalesce(result, to_jsonb(last_error))
                        FROM jobq.job({job})""")
                    if state in ("completed", "dead", "cancelled"):
                        return state, now, outcome
                    last = (now, time.monotonic()) if now > last[0] else last
                    if time.monotonic() > last[1] + LIMIT:
                        raise Failure(f"the job is stuck, {state} in round {now}")
                    if (rows := self.value(ROWS.format(job))) > MAX_ROWS:
                        raise Failure(f"the job has {rows} rows in round {now}")
                    if cancel_at and now >= cancel_at:
                        self.database.run(f"SELECT jobq.cancel({job})")
                        self.cancelled_in, cancel_at = self.round_of(job), None
                    elif now >= kill_at:
                        self.replace_worker()
                        kill_at = self.round_of(job) + random.randint(2, max(rounds // 10, 20))
                    time.sleep(random.random() / 100)
            finally:
                self.is_over = True
                for sender in senders:
                    sender.result()

    def round_of(self, job):
        return self.value(f"SELECT round FROM jobq.job({job})")

    def run(self, rounds):
        expected = "completed", rounds, [rounds * SIGNALS_PER_ROUND // SENDERS] * SENDERS
        if (outcome := self.run_job(rounds)) != expected:
            raise Failure(f"the job ended as {outcome} instead of {expected}")
        for _ in range(max(rounds // 50, 2)):
            state, last, _ = self.run_job(10**6, cancel_at=random.randint(2, 10))
            if (state, last) != ("cancelled", self.cancelled_in):
                raise Failure(f"cancelled in round {self.cancelled_in}, but {state} in {last}")
        if problems := self.database.run("SELECT * FROM jobq.verify()"):
            raise Failure(f"verify() found {problems}")


def main(directory):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("libraries", nargs="+", metavar="LIBRARY", choices=LIBRARIES)
    parser.add_argument("--rounds", type=int, default=200, help="an even number (default: 200)")
    options = parser.parse_args()
    server, failed = Server(), 0
    try:
        for library in options.libraries:
            check, began = Check(server, adapter_of(library, directory), library), time.monotonic()
            try:
                check.run(options.rounds)
                summary = f"{check.kills} kills, {time.monotonic() - began:.1f} s"
                print(f"ok - {library}: {options.rounds} rounds ({summary})", flush=True)
            except Failure as failure:
                failed += 1
                print(f"not ok - {library}: {failure}\n# {check.adapter.stderr()[-2000:]!r}")
            finally:
                check.adapter.close()
    finally:
        server.close()
    print(f"{len(options.libraries) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="jobq-adapters.") as temporary:
        sys.exit(main(temporary))
