#!/usr/bin/python3 -B
"""Injects one fault at a time into a busy worker, and counts repeated jobs and used-up attempts.

    repeats.py node python go threads    every fault with these libraries
    repeats.py go deploy 'kill*'         only the faults that match one of the patterns

README.md describes the faults, their limits and the counts. The last line is `N passed, N failed`.
"""

import argparse
import collections
import dataclasses
import fnmatch
import json
import sys
import tempfile
import time

import psycopg2
from adapter import Adapter
from play import LIMIT, START, Failure
from proxy import Link, Messages, Proxy
from run import LIBRARIES, adapter_of

from servers import Database, Server

ROUND_TRIP = 0.002  # seconds
LEASE = 5  # seconds
BACKLOG = 30  # ready jobs per slot

WORK = {"sleep": 10}
# Maps a queue to its slots, payload and enqueue arguments. Each kind of job has its own queue, so
# that all kinds are running at the fault, and those that wait for the server don't slow the others.
MIX = {
    "plain": (2, [WORK], "'do'"),
    "progress": (6, [{"progress": 1}, WORK], "'do'"),
    "logging": (2, [{"logs": 3}, WORK], "'do'"),
    # This job can be aborted while its last step is being saved. If it had used the abort signal,
    # as "sleep" does, Node.js would have to discard its result.
    "step": (2, [{"step": ["a", 1]}, {"deaf": 10}, {"step": ["b", 2]}], "'do'"),
    "parent": (2, [{"run": ["child", "child", [WORK], {}]}, WORK], "'do'"),
    "tx": (2, [{"sql": "INSERT INTO ledger DEFAULT VALUES"}, WORK], "'tx'"),
    "fifo": (2, [WORK], "'do', group_key => 'g' || n % 5"),
    "once": (2, [WORK], "'do', max_attempts => 1"),
}
SLOTS = {queue: slots for queue, (slots, _, _) in MIX.items()} | {"child": 2, "long": 4}


class SlowLink(Link):
    """A connection that adds latency, and records the server's responses to dequeues."""

    def __init__(self, proxy, client):
        self.responses = Messages(typed=True)
        super().__init__(proxy, client)

    def receive(self, sock):
        data = super().receive(sock)
        if sock is self.server:
            for kind, message in self.responses.feed(data[1:] if self.plain else data):
                self.record(kind, message)
        time.sleep(ROUND_TRIP / 2)
        return data

    def record(self, kind, message):
        is_dequeue = b"_dequeue_any" in self.statement
        if kind == b"E" and b"\0C53100\0" in message:
            self.proxy.disk_errors["dequeue" if is_dequeue else "other"] += 1
        # The row has one column, which is NULL or a JSON array of a duration and the jobs.
        if kind == b"D" and is_dequeue and (value := message[11:]):
            for job_id, _, _, _, attempt, *_ in json.loads(value)[1:]:
                self.proxy.dequeued.add((int(job_id), attempt))


class SlowProxy(Proxy):
    link_class = SlowLink

    def __init__(self, target):
        self.dequeued = set()  # (job ID, attempt)
        self.disk_errors = collections.Counter()
        super().__init__(target)


@dataclasses.dataclass
class Run:
    """One call of a handler."""

    job: int
    attempt: int
    started: float
    how: str = "unfinished"  # or "returned" or "raised"


class Workload:
    """The job mix and its workers, in a new database."""

    def __init__(self, server, program):
        self.server, self.program = server, program
        self.database = Database(server, "repeats")
        self.proxy = SlowProxy(int(server.port))
        self.workers = []  # the last one is the current worker
        self.database.run("CREATE TABLE ledger ()")
        for queue in SLOTS:
            self.database.run(f"""
                SELECT jobq.create_queue('{queue}', lease => '{LEASE} s', backoff => 'fixed');
                SELECT jobq.grant_queue('{queue}', 'app', '{{enqueue,consume}}')""")
        self.refill()

    def close(self):
        for worker in self.workers:
            worker.close()
        self.proxy.close()
        self.database.drop()

    def start_worker(self, queues=SLOTS):
        url = self.server.url(self.database.name, self.proxy.port)
        worker = Adapter(self.program, chr(ord("A") + len(self.workers)), url, {})
        self.workers.append(worker)
        number = worker.tell("start", {"queues": queues, "options": {"session_liveness": False}})
        if worker.wait({"id": number, "result": None}, START) is None:
            raise Failure("the worker did not start")

    def enqueue(self, queue, count, payload, arguments):
        rows = self.database.run(f"""
            SELECT jobq.enqueue('{queue}', '{json.dumps(payload)}', {arguments})
            FROM generate_series(1, {count}) n""")
        return {job for (job,) in rows}

    def refill(self):
        ready = dict(self.database.run("SELECT queue, ready FROM jobq.queues"))
        self.database.run("BEGIN")
        for queue, (slots, payload, arguments) in MIX.items():
            self.enqueue(queue, slots * BACKLOG - (ready[queue] or 0), payload, arguments)
        self.database.run("COMMIT")

    def wait_until(self, description, condition, refill=True):
        """Waits for the condition, while keeping the worker busy unless refill is false."""
        deadline = time.monotonic() + LIMIT
        while not condition():
            if (status := self.workers[-1].process.poll()) is not None:
                raise Failure(f"the worker exited with status {status}")
            if time.monotonic() > deadline:
                raise Failure(f"timed out waiting until {description}")
            if refill:
                self.refill()
            time.sleep(0.1)

    def work(self, seconds):
        end = time.monotonic() + seconds
        self.wait_until(f"{seconds} s have passed", lambda: time.monotonic() > end)

    def warm_up(self, long_job_seconds=2):
        """Starts a worker and lets it reach full speed. Then starts four jobs that will be running
        at the fault: with one attempt or many, and obeying or ignoring an abort."""
        self.start_worker()
        self.wait_until_busy()
        self.work(2)
        jobs = set()
        for action in ("sleep", "deaf"):
            for arguments in ("'do'", "'do', max_attempts => 1"):
                jobs |= self.enqueue("long", 1, [{action: long_job_seconds * 1000}], arguments)
        self.wait_until("the long jobs start", lambda: jobs <= {run.job for run in self.runs()})

    def wait_until_busy(self):
        """Waits until the worker has started more jobs than it can have prefetched."""
        target = len(self.runs()) + 200
        self.wait_until("the worker is busy", lambda: len(self.runs()) >= target)

    def drain(self):
        query = "SELECT count(*) = 0 FROM jobq_internal.job"
        self.wait_until("all jobs finish", lambda: self.database.run(query)[0][0], refill=False)
        self.stop_worker(self.workers[-1])

    def stop_worker(self, worker):
        worker.send_signal("TERM")
        if worker.wait_exit(LIMIT) != 0 or worker.wait({"event": "exit"}, LIMIT) is None:
            raise Failure(f"worker {worker.name} did not shut down cleanly")

    def runs(self):
        """Returns all handler calls so far, in the order in which they started."""
        runs = []
        for worker in self.workers:
            running = collections.defaultdict(list)
            for at, message in zip(worker.times, worker.messages):
                if message.get("event") == "started":
                    runs.append(Run(int(message["job"]), message["attempt"], at))
                    running[message["job"]].append(runs[-1])
                elif message.get("event") == "ended":
                    running[message["job"]].pop(0).how = message["how"]
        return sorted(runs, key=lambda run: run.started)

    def throughput(self):
        """Returns the jobs per second that handlers finished in the last two seconds."""
        since = time.time() - 2
        return sum(run.how == "returned" and run.started > since for run in self.runs()) / 2


# Each fault returns its limits, as a dictionary with the keys of count().

NO_REPEATS = {"successes repeated": 0, "crashes while running": 0, "crashes before starting": 0}
NO_BLAME = {"charges without a dequeue": 0}


def deploy(load):
    load.warm_up()
    load.start_worker()
    load.refill()
    load.stop_worker(load.workers[0])
    return NO_REPEATS


def disconnect(load):
    load.warm_up()
    for _ in range(8):
        load.proxy.cut("all", LIMIT)
        load.wait_until_busy()
    return NO_REPEATS


def restart(load, downtime=0):
    # In a long outage, the long jobs outlast their leases and return while the server is down.
    load.warm_up(long_job_seconds=max(2, downtime - 1))
    load.database.close()
    load.server.tell("stop fast")
    time.sleep(downtime)
    load.server.tell("start")
    return NO_REPEATS


def outage(load):
    return restart(load, downtime=LEASE + 3)


def kill(load, backpressure=False):
    load.warm_up()
    limit = sum(SLOTS.values()) + load.throughput() * (2 if backpressure else 0.25)
    if backpressure:
        # A worker that keeps claiming for this long will exceed the limit.
        if not load.proxy.stall("results", LIMIT):
            raise Failure("the worker has no connection for results")
        load.work(4)
    load.workers[0].close()  # SIGKILL
    load.proxy.cut("all", 0)
    load.start_worker()
    return {"repeats": int(limit)}


def kill_backpressure(load):
    return kill(load, backpressure=True)


def full_disk(load):
    load.warm_up()
    with load.server.full_disk():
        load.wait_until("a write fails", lambda: load.proxy.disk_errors, refill=False)
        time.sleep(4)
    return NO_BLAME


def full_disk_at_start(load):
    """The lease table has no pages yet, so every dequeue fails. The worker starts with a single
    queue, so that the same jobs are rolled back more than three times in a row."""
    errors = load.proxy.disk_errors
    with load.server.full_disk():
        load.start_worker({"once": 2})
        load.wait_until("dequeues fail", lambda: errors["dequeue"] >= 5, refill=False)
    load.workers[0].tell("set_queues", {"queues": SLOTS})
    return NO_BLAME


FAULTS = {
    "deploy": deploy,
    "disconnect": disconnect,
    "restart": restart,
    "outage": outage,
    "kill": kill,
    "kill-backpressure": kill_backpressure,
    "full-disk": full_disk,
    "full-disk-at-start": full_disk_at_start,
}


def count(load):
    """Compares the handler calls with the server's history. Returns a dictionary that maps the name
    of each count to a list with the queue, and any error, of each occurrence."""
    found = collections.defaultdict(list)
    runs = collections.defaultdict(list)
    for run in load.runs():
        runs[run.job].append(run)

    for job, queue, state in load.database.run("SELECT job_id, queue, state FROM jobq.jobs"):
        found[state].append(queue)
        for run in runs[job][:-1]:
            if run.how != "raised":  # a suspension raises, too
                found["repeats"].append(queue)
            if run.how == "returned" and queue != "tx":
                found["successes repeated"].append(queue)

    for job, queue, attempt, leased, error in load.database.run("""
            SELECT j.job_id, j.queue, f.attempt, date_part('epoch', f.started_at), f.error
            FROM jobq_internal.job_full j, jsonb_to_recordset(j.failures)
                AS f(attempt int, started_at timestamptz, error text)"""):
        label = f"{queue} ({error.splitlines()[0][:70]})"
        if (job, attempt) not in load.proxy.dequeued:
            found["charges without a dequeue"].append(label)
        if not error.startswith(("lease expired", "claim rolled back")):
            found["failed attempts"].append(label)
        # A job keeps its attempt number after a release or suspension, so compare the time as well.
        elif leased and any(run.attempt == attempt and run.started > leased for run in runs[job]):
            found["crashes while running"].append(queue)
        else:
            found["crashes before starting"].append(queue)
    return found


def check_integrity(load, found):
    [(writes,)] = load.database.run("SELECT count(*) FROM ledger")
    if writes != (jobs := found["completed"].count("tx")):
        raise Failure(f"{jobs} transactional jobs committed {writes} writes")
    if problems := load.database.run("SELECT * FROM jobq.verify()") + load.server.crashes():
        raise Failure(f"the server reports problems: {problems}")


def describe(name, labels, limit):
    line = f"{name}: {len(labels)}" + ("" if limit is None else f" (limit {limit})")
    parts = [f"{n} {label}" for label, n in collections.Counter(labels).most_common()]
    return line + (" = " + ", ".join(parts) if parts else "")


def measure(server, program, fault):
    """Runs one fault. Returns whether its limits held, and the lines of a report."""
    load = Workload(server, program)
    try:
        limits = fault(load)
        load.wait_until_busy()
        load.drain()
        found = count(load)
        check_integrity(load, found)
        passed = all(len(found[name]) <= limit for name, limit in limits.items())
        return passed, [describe(name, found[name], limits.get(name)) for name in limits | found]
    except (Failure, psycopg2.Error) as failure:
        lines = str(failure).splitlines()
        for worker in load.workers:
            lines += [f"{worker.name}: {line}" for line in worker.stderr().splitlines()[-20:]]
        return False, lines
    finally:
        load.close()


def main(directory):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("words", nargs="+", metavar="LIBRARY|FAULT")
    words = parser.parse_args().words
    libraries = [word for word in words if word in LIBRARIES]
    if not libraries:
        parser.error("specify at least one library: " + ", ".join(LIBRARIES))
    faults = []
    for pattern in [word for word in words if word not in LIBRARIES] or ["*"]:
        if not (matches := fnmatch.filter(FAULTS, pattern)):
            parser.error(f'unrecognized fault "{pattern}": choose from {", ".join(FAULTS)}')
        faults += matches

    results = []
    server = Server(slow_disk=True)
    try:
        # One at a time, because the limits depend on timing.
        for library in libraries:
            program = adapter_of(library, directory)
            for name in faults:
                title, start = f"{library}: repeats after {name}", time.monotonic()
                if name.startswith("full-disk") and not server.has_small_disk():
                    print(f"# skipped {title}: mounting a small disk requires root")
                    continue
                passed, lines = measure(server, program, FAULTS[name])
                results.append(passed)
                status = f"{'ok' if passed else 'not ok'} - {title}"
                print(f"{status} ({time.monotonic() - start:.1f} s)", *lines, sep="\n#   ")
                sys.stdout.flush()
    finally:
        server.close()
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if results and all(results) else 1


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="jobq-adapters.") as temporary:
        sys.exit(main(temporary))
