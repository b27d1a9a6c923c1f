#!/usr/bin/python3 -B
"""Checks that one slow or broken thing harms nothing else, and that someone gets paged.

    stalls.py node python threads go      every condition
    stalls.py --sample node go            three of them
    stalls.py go '*commits*'              only the conditions that match one of the patterns

README.md describes the conditions and the checks. The last line is `N passed, N failed`.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import fnmatch
import json
import re
import struct
import sys
import tempfile
import time

import psycopg2
from adapter import Adapter
from alerts import fired_alerts, scrape
from play import LIMIT, SCALE, START, Failure
from proxy import Link, Messages, Proxy
from run import LIBRARIES, adapter_of

from servers import Database, Server

HOLD = 40  # seconds; the default lease is 30
CATCH_UP = 15 * SCALE  # seconds for the unaffected jobs to finish, once we stop adding more
SLOTS = 6
MAX_BACKENDS = 2 + 3  # a worker's usual connections, and the extra ones that we allow
POOL_SIZE = 60  # enough for all workers' own connections and transactional slots
UNHEALTHY = "an unhealthy worker"

# What each worker gets every second: a count, a payload, and enqueue() arguments.
MIX = [
    (3, [{"sleep": 200}], "'do', timeout => {timeout}"),
    (1, [{"fail_until": 2}], "'do', group_key => 'retried'"),
    (2, [{"sleep": 100}], "'do', group_key => 'fifo'"),
    (2, [{"sql": "INSERT INTO ledger VALUES ('{worker}')"}], "'tx'"),
]
LONG_JOB = [{"first": {"sleep": (HOLD + 2) * 1000}}]


class RewritingLink(Link):
    """A connection on which the condition can change the worker's own messages."""

    is_workers = False

    def requests(self):
        messages = Messages(typed=False)
        while data := self.receive(self.client):
            output = b""
            for kind, message in messages.feed(data):
                self.look_at(kind, message)
                self.is_workers |= kind is None and b"application_name\0jobq " in message
                if kind is not None and self.is_workers:
                    body = self.proxy.condition.rewrite(kind, message[5:], self.purpose)
                    message = kind + struct.pack("!i", len(body) + 4) + body
                output += message
            time.sleep(self.proxy.condition.latency)
            self.server.sendall(output)


class RewritingProxy(Proxy):
    link_class = RewritingLink

    def __init__(self, target, condition):
        self.condition = condition
        super().__init__(target)


class Condition:
    """Something that goes wrong for a while. This base class is the healthy control."""

    name = "nothing is wrong"
    pages = None  # the alert that must fire, or UNHEALTHY
    whole_server = False
    in_sample = False
    pooled = False
    latency = 0  # seconds that the proxy adds to each request
    timeout = "NULL"  # of the plain jobs
    restarts_long_jobs = False

    def __init__(self, trial):
        self.trial, self.sql = trial, trial.database.run
        self.is_on = False

    def extra_queues(self, queue):
        """Returns the queues to serve besides this one, after any setup that they need."""
        return []

    def rewrite(self, kind, body, purpose):
        return body

    def begin(self):
        pass

    def end(self):
        pass


class CommitsHang(Condition):
    name, pages, whole_server, in_sample = "commits hang", "JobqCriticalProblem", True, True
    timeout = "'20 s'"

    def begin(self):
        self.sql("ALTER SYSTEM SET synchronous_standby_names = absent")
        self.sql("SELECT pg_reload_conf()")

    def end(self):
        self.sql("ALTER SYSTEM RESET synchronous_standby_names")
        self.sql("SELECT pg_reload_conf()")


class PooledCommitsHang(CommitsHang):
    name, pooled, in_sample = "commits hang behind PgBouncer", True, False


class SlowStatements(Condition):
    name, pages, whole_server = "every statement takes six seconds", UNHEALTHY, True

    def __init__(self, trial):
        super().__init__(trial)
        self.sql("""CREATE TABLE delay AS SELECT 0 AS seconds;
            CREATE FUNCTION slow() RETURNS boolean LANGUAGE sql
                AS 'SELECT pg_sleep(seconds) FROM delay; SELECT true'""")

    def rewrite(self, kind, body, purpose):
        parse = rb"^([^\0]*\0(?:/\*.*?\*/ )?)(SELECT[^\0]*)"
        wrapped = rb"\1SELECT * FROM (\2) original WHERE (SELECT slow())"
        return re.sub(parse, wrapped, body) if kind == b"P" else body

    def begin(self):
        self.sql("UPDATE delay SET seconds = 6")

    def end(self):
        self.sql("UPDATE delay SET seconds = 0")


class LockedTable(Condition):
    name, pages, whole_server = "the job table is locked", UNHEALTHY, True
    restarts_long_jobs = True

    def begin(self):
        self.session = self.trial.server.connect(self.trial.database.name)
        self.session.cursor().execute("BEGIN; LOCK TABLE jobq_internal.job")

    def end(self):
        self.session.close()


class BadJobs(Condition):
    """Adds jobs that can't complete. They have a header, which exempts them from the checks."""

    pages = "JobqCriticalProblem"

    def add(self, queue, count, payload, arguments):
        self.trial.enqueue(queue, count, payload, arguments + ", headers => '{\"bad\": true}'")

    def end(self):
        self.sql("SELECT jobq.cancel(job_id) FROM jobq.jobs WHERE headers ? 'bad'")


class NoTransaction(BadJobs):
    name, in_sample = "a job cannot get its transaction", True

    def begin(self):
        for queue in self.trial.workers:
            self.add(queue, 3, [], "'refused', priority => 1")
            self.add(queue, 100, [], "'refused'")


class NoHandler(BadJobs):
    name = "a handler is missing"

    def begin(self):
        for queue in self.trial.workers:
            self.add(queue, 50, [], "'removed', priority => 1")


class FailingGroup(BadJobs):
    name = "a group's first job keeps failing"

    def begin(self):
        for queue in self.trial.workers:
            self.add(queue, 5, [{"fail": "down"}], "'do', group_key => 'g', max_attempts => 1000")


class FailingQueue(BadJobs):
    name, pages, in_sample = "a queue's claims fail", "JobqQueueLatency", True

    def extra_queues(self, queue):
        self.trial.create_queue(f"broken_{queue}")
        return [f"broken_{queue}"]

    def rewrite(self, kind, body, purpose):
        """Makes the name invalid UTF-8, for an error that is not about privileges or existence."""
        is_claim = kind == b"B" and purpose == "claims"
        return body.replace(b"broken_", b"broken\xff") if is_claim and self.is_on else body

    def begin(self):
        for queue in self.trial.workers:  # delayed until the waiting claims have returned
            self.add(f"broken_{queue}", 1, [], "'do', delay => '5 s'")


class MissingQueues(Condition):
    name, pages, latency = "100 named queues are missing", UNHEALTHY, 0.005

    def extra_queues(self, queue):
        return [f"missing_{n}" for n in range(100)]


CONDITIONS = [
    SlowStatements,
    CommitsHang,
    PooledCommitsHang,
    LockedTable,
    NoTransaction,
    FailingQueue,
    MissingQueues,
    NoHandler,
    FailingGroup,
    Condition,
]


class Trial:
    """One condition on a server of its own. Each library has one worker, named like its queue."""

    def __init__(self, server, programs, condition_class):
        self.server = server
        self.database = Database(server, "stalls")
        self.database.run("SET synchronous_commit = local; SET lock_timeout = '200 ms'")
        self.condition = condition_class(self)
        port = server.pooler_port if self.condition.pooled else server.port
        self.proxy = RewritingProxy(int(port), self.condition)
        url = server.url("stalls", self.proxy.port)
        if not self.condition.pooled:  # switching roles hides a session's own statements from it
            self.database.run(f"""CREATE ROLE login LOGIN PASSWORD '{server.password}' IN ROLE app;
                ALTER ROLE login SET role = app""")
            url = url.replace("//app:", "//login:")
        self.workers = {name: Adapter(program, name, url, {}) for name, program in programs.items()}
        self.peak_backends = collections.Counter()
        self.unhealthy = {}  # the problems that each worker has reported itself unhealthy for
        self.scrapes = []
        self.left_behind = {}  # by queue, the good jobs that waited for the condition to end

    def close(self):
        for worker in self.workers.values():
            worker.close()
        self.proxy.close()
        self.database.close()

    def create_queue(self, queue):
        self.database.run(f"""
            SELECT jobq.create_queue('{queue}', backoff => 'fixed', backoff_base => '200 ms');
            SELECT jobq.grant_queue('{queue}', 'app', '{{enqueue,consume}}')""")

    def enqueue(self, queue, count, payload, arguments):
        self.database.run(f"""SELECT jobq.enqueue('{queue}', $${json.dumps(payload)}$$, {arguments})
            FROM generate_series(1, {count})""")

    def run(self):
        self.start_workers()
        self.scrapes.append(scrape(self.database))
        self.condition.is_on = True
        self.condition.begin()
        self.hold()
        if not self.condition.whole_server:
            self.left_behind = self.drain(CATCH_UP)
            self.skip_ahead()
        self.condition.is_on = False
        self.condition.end()
        if unfinished := self.drain(2 * LIMIT):
            raise Failure(f"jobs did not finish afterwards: {unfinished}")

    def start_workers(self):
        self.database.run("CREATE TABLE ledger (worker text)")
        commands = {}
        for queue, worker in self.workers.items():
            self.create_queue(queue)
            self.enqueue(queue, 1, [], "'do'")
            queues = dict.fromkeys(self.condition.extra_queues(queue), 1) | {queue: SLOTS}
            commands[worker] = worker.tell("start", {"queues": queues, "options": {}})
        for worker, command in commands.items():
            if not (worker.wait({"id": command}, START) and worker.wait({"event": "ended"}, LIMIT)):
                raise Failure(f"{worker.name} did not run its first job")
        for queue, worker in self.workers.items():
            self.enqueue(queue, 1, LONG_JOB, "'do', group_key => 'long'")
            if not worker.wait({"event": "started", "group": "long"}, LIMIT):
                raise Failure(f"{queue} did not start its long job")

    def hold(self):
        """Adds jobs and watches the workers once a second, for as long as the condition lasts."""
        start = time.monotonic()
        for second in range(1, HOLD + 1):
            with contextlib.suppress(psycopg2.errors.LockNotAvailable):
                for queue in self.workers:
                    for count, payload, arguments in MIX:
                        arguments = arguments.format(timeout=self.condition.timeout)
                        self.enqueue(queue, count, payload, arguments)
                self.scrapes.append(scrape(self.database))
            self.observe_workers()
            time.sleep(max(0, start + second - time.monotonic()))

    def observe_workers(self):
        # PgBouncer's idle server connections belong to no one, but keep their last client's name.
        state = "state <> 'idle'" if self.condition.pooled else "true"
        for name, worker in self.workers.items():
            [(backends,)] = self.database.run(f"""SELECT count(*) FROM pg_stat_activity
                WHERE application_name = 'jobq {name}' AND {state}""")
            self.peak_backends[name] = max(self.peak_backends[name], backends)
            answer = worker.wait({"id": worker.tell("health", {})}, LIMIT)
            if answer is None:
                raise Failure(f"{name} has exited, or does not respond")
            if not answer["result"]["healthy"]:
                self.unhealthy[name] = answer["result"]["problems"]

    def skip_ahead(self):
        """Lets the condition last for a simulated quarter of an hour, and keeps scraping."""
        self.database.run("SELECT jobq.test_clock('15 min')")
        for _ in range(16):
            time.sleep(0.25)
            self.scrapes.append(scrape(self.database))

    def drain(self, seconds):
        """Waits for the good jobs to finish. Returns how many are left in each queue."""
        query = """SELECT queue, count(*) FROM jobq.jobs
            WHERE finished_at IS NULL AND NOT coalesce(headers ? 'bad', false) GROUP BY queue"""
        self.database.poll(f"SELECT NOT EXISTS ({query})", seconds)
        return dict(self.database.run(query))

    def worker_problems(self, name):
        """Yields the ways in which the condition has spread to this worker and its jobs."""
        if self.peak_backends[name] > MAX_BACKENDS:
            yield f"held {self.peak_backends[name]} backends"
        if name in self.left_behind:
            yield f"did not finish {self.left_behind[name]} good jobs while the condition lasted"
        if self.condition.pages == UNHEALTHY and name not in self.unhealthy:
            yield "never reported itself unhealthy"
        if self.condition.pages is None and name in self.unhealthy:
            yield f"reported itself unhealthy: {self.unhealthy[name]}"
        events = collections.defaultdict(list)
        for event in self.workers[name].messages:
            events[event.get("job")].append(event.get("how", event.get("event")))
        jobs = self.database.records(f"""SELECT job_id::text, name, state, group_key FROM jobq.jobs
            WHERE queue = '{name}' AND NOT coalesce(headers ? 'bad', false)""")
        for job in jobs:
            if problem := self.job_problem(job, events[job["job_id"]]):
                yield f"job {job['job_id']} {problem}: {events[job['job_id']]}"
        [(writes,)] = self.database.run(f"SELECT count(*) FROM ledger WHERE worker = '{name}'")
        if writes != (expected := sum(job["name"] == "tx" for job in jobs)):
            yield f"committed {writes} writes for {expected} transactional jobs"

    def job_problem(self, job, events):
        if job["state"] != "completed":
            return f"is {job['state']}"
        if job["group_key"] == "long" and not self.condition.restarts_long_jobs:
            return events.count("started") > 1 and "was restarted"
        before, _, after = " ".join(events).partition("returned")
        repeated = "started" in after and "aborted" not in before
        # A transactional job has not succeeded until it commits, so the ledger covers it.
        return repeated and job["name"] != "tx" and "ran again after its handler had returned"

    def server_problems(self):
        alerts, expected = fired_alerts(self.scrapes), self.condition.pages
        if expected is None and alerts:
            yield f"these alerts fired: {', '.join(alerts)}"
        if expected not in (None, UNHEALTHY, *alerts):
            yield f"{expected} did not fire"
        for row in self.database.run("SELECT * FROM jobq.verify()"):
            yield f"verify() reports {row}"
        yield from self.server.crashes()


def run_condition(built, programs, condition_class):
    """Returns a list of test titles, each with its problems."""
    name = condition_class.name
    with (
        contextlib.closing(Server(built, pool_size=POOL_SIZE)) as server,
        contextlib.closing(Trial(server, programs, condition_class)) as trial,
    ):
        try:
            trial.run()
            results = [(f"{name}: alerts and consistency", list(trial.server_problems()))]
        except (Failure, psycopg2.Error) as failure:
            results = [(name, str(failure).splitlines())]
        for library, worker in trial.workers.items():
            problems = list(trial.worker_problems(library))[:10]
            log = worker.stderr().splitlines()[-10:] if problems else []
            title = f"{name}: {library} (at most {trial.peak_backends[library]} backends)"
            results.append((title, problems + log))
        return results


def main(directory):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("words", nargs="+", metavar="LIBRARY|PATTERN")
    parser.add_argument("--sample", action="store_true", help="run three of the conditions")
    parser.add_argument("--jobs", type=int, default=3, help="conditions at once (default: 3)")
    options = parser.parse_intermixed_args()
    libraries = [word for word in options.words if word in LIBRARIES]
    patterns = [word for word in options.words if word not in LIBRARIES] or ["*"]
    conditions = [
        condition
        for condition in CONDITIONS
        if any(fnmatch.fnmatch(condition.name, pattern) for pattern in patterns)
        and (condition.in_sample or not options.sample)
    ]
    if not libraries:
        parser.error("specify at least one library: " + ", ".join(LIBRARIES))
    if not conditions:
        parser.error("no condition matches the given patterns")

    programs = {library: adapter_of(library, directory) for library in libraries}
    passed = []
    with (
        contextlib.closing(Server()) as builder,
        concurrent.futures.ThreadPoolExecutor(options.jobs) as pool,
    ):
        for results in pool.map(lambda c: run_condition(builder.built, programs, c), conditions):
            for title, problems in results:
                passed.append(not problems)
                verdict = "not ok" if problems else "ok"
                print(f"{verdict} - {title}", *problems, sep="\n#   ", flush=True)
    print(f"{passed.count(True)} passed, {passed.count(False)} failed")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="jobq-adapters.") as temporary:
        sys.exit(main(temporary))
