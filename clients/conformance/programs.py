#!/usr/bin/python3 -B
"""Checks that random workflows have the same effects on a worker as in a plain function call.

    programs.py node python threads go    a fixed sample, for each kind of handler
    programs.py --soak go                 2,000 programs for each kind of handler
    programs.py node tx cancel --seed 81 --count 1    one program again

The other words select kinds of handlers (perform, inline, plain, tx, subprocess) and kinds of runs
(fail, replace, cancel, graceful, deploy, crash). README.md describes them. The last line is
`N passed, N failed`.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import dataclasses
import itertools
import json
import math
import os
import re
import sys
import tempfile
import time

import psycopg2.errors
from adapter import Adapter
from play import LIMIT, START, Failure
from program_trees import (
    GRACE_MS,
    MAX_ATTEMPTS,
    Generator,
    PlainRun,
    attempts_for_transaction,
    contains,
    reductions,
    signals_for,
    walk,
)
from run import LIBRARIES, adapter_of

from servers import Database, Server

HANDLERS = ("perform", "inline", "plain", "tx", "subprocess")
# Each kind of run, and how many programs it gets for every 100 of the first kind.
RUNS = {"fail": 100, "replace": 20, "cancel": 15, "graceful": 12, "deploy": 8, "crash": 12}
BATCH_SIZE = 250
CONCURRENT_SETUPS = 2  # each spends most of its time waiting
KEY = "KEY"  # stands for the prefix that makes a program's labels unique within its batch
UNKNOWN = object()  # a result that has been rolled back


@dataclasses.dataclass(frozen=True)
class Setup:
    library: str
    handler: str
    run: str

    def __str__(self):
        return f"{self.library} {self.handler} {self.run}"

    def is_possible(self):
        if self.handler == "subprocess" and self.library == "go":
            return False
        if self.run == "replace":  # the server decides, so one kind of handler is enough
            return self.handler == "plain"
        if self.run == "graceful":  # a transaction has no steps with their own attempts
            return self.handler in ("plain", "subprocess")
        return self.run == "fail" or self.handler not in ("perform", "inline")

    def generate(self, seed):
        return Generator(
            seed,
            KEY,
            retries=self.handler != "perform",
            rolls_back=self.handler == "tx",
            signals=self.handler != "inline",
            run=self.run,
        ).program


class Batch:
    """Runs programs together in a new database, and collects what they did."""

    numbers = itertools.count()

    def __init__(self, server, command, setup, programs):
        self.server, self.command, self.setup = server, command, setup
        self.programs = [
            json.loads(json.dumps(program).replace(KEY, f"p{n}"))
            for n, program in enumerate(programs)
        ]
        self.jobs = []
        self.outcomes = []  # each program's final state, result and error
        self.expected = [None] * len(programs)  # each program's latest PlainRun
        self.adapters = []
        self.outdated_adapters = []  # those that ran the jobs before they were replaced
        self.deploys = 0
        self.slots = 50 if setup.handler == "plain" else 4  # the adapters' pools have 4 connections

    def problems(self):
        """Runs the batch, and returns a list of problems for each program."""
        self.database = Database(self.server, f"programs_{next(self.numbers)}")
        with tempfile.TemporaryDirectory() as self.scratch:
            try:
                self.database.run(f"""
                    CREATE TABLE effect (name text, value json);
                    SELECT jobq.create_queue('q', backoff_base => '0', on_crash => 'retry',
                        max_attempts => {MAX_ATTEMPTS});
                    SELECT jobq.grant_queue('q', 'app', '{{enqueue,consume}}')""")
                getattr(self, "run_" + self.setup.handler, self.run_on_worker)()
                problems = self.compare()
                if self.jobs and self.setup.run == "fail":
                    self.redrive()
                    later = [[f"after a redrive, {p}" for p in each] for each in self.compare()]
                    problems = [first or second for first, second in zip(problems, later)]
                return problems
            except Failure as failure:
                raise Failure(f"{failure}\n{self.adapters[-1].stderr()[-3000:]}") from None
            finally:
                for adapter in self.outdated_adapters + self.adapters:
                    adapter.close()
                self.database.drop()

    def boot(self):
        url = self.server.url(self.database.name, self.server.port)
        self.adapters.append(Adapter(self.command, "A", url, {"JOBQ_SCRATCH": self.scratch}))

    def call(self, command, **members):
        return self.response(self.adapters[-1].tell(command, members))

    def response(self, number):
        if (response := self.adapters[-1].wait({"id": number}, START)) is None:
            raise Failure("the adapter did not respond")
        return response

    def payloads(self):
        return [[{"program": [program, ""]}] for program in self.programs]

    def run_perform(self):
        self.boot()
        commands = [
            self.adapters[-1].tell("perform", {"payload": payload, "signals": signals_for(program)})
            for payload, program in zip(self.payloads(), self.programs)
        ]
        for response in map(self.response, commands):
            error = response.get("error", {}).get("message")
            self.outcomes.append(("dead" if error else "completed", response.get("result"), error))

    def run_inline(self):
        self.boot()
        jobs = [{"name": "do", "payload": payload, "options": {}} for payload in self.payloads()]
        # A transaction runs one job at a time, so use several.
        size = math.ceil(len(jobs) / self.slots)
        parts = [jobs[i : i + size] for i in range(0, len(jobs), size)]
        commands = [
            self.adapters[-1].tell("run_all", {"queue": "q", "jobs": part, "ahead": "1 hour"})
            for part in parts
        ]
        for part, response in zip(parts, map(self.response, commands)):
            states = response.get("result") or [response["error"]] * len(part)
            self.outcomes += [(state, UNKNOWN, None) for state in states]

    def run_on_worker(self):
        if self.setup.run == "replace":
            self.run_outdated_jobs()
        self.jobs = [self.enqueue(n) for n in range(len(self.programs))]
        self.start_worker()
        self.finish()

    def enqueue(self, n: int, is_due: bool = True) -> int:
        """Enqueues a program. In a `replace` run, that replaces its earlier job."""
        program, is_tx = self.programs[n], self.setup.handler == "tx"
        key, policy = (str(n), "replace") if self.setup.run == "replace" else (None, None)
        cursor = self.database.connection.cursor()
        cursor.execute(
            """SELECT jobq.enqueue('q', %s, %s, max_attempts => %s, delay => %s, unique_key => %s,
                on_conflict => %s)""",
            (
                json.dumps([{"program": [program, ""]}]),
                "tx" if is_tx else "do",
                attempts_for_transaction(program) if is_tx else None,
                None if is_due else "1 hour",
                key,
                policy,
            ),
        )
        [job] = cursor.fetchone()
        for signal, value in signals_for(program) if is_due else ():
            cursor.execute("SELECT jobq.signal(%s, %s, %s)", (job, signal, json.dumps(value)))
        return job

    def run_outdated_jobs(self) -> None:
        """Leaves each program a job that has failed, is suspended, has finished or has not started.

        Its replacement has the same steps, but counts as new content that the provider must get.
        """
        self.database.run("SELECT jobq.alter_queue('q', backoff_base => '1 hour')")
        for n in range(len(self.programs)):
            self.enqueue(n, is_due=n % 8 != 7)
        self.start_worker()
        if self.database.poll("SELECT ready + active = 0 FROM jobq.queues", LIMIT) is not None:
            raise Failure("the jobs to be replaced did not run")
        self.stop_worker()
        # Replacing a parent doesn't cancel a child that it has left behind.
        self.database.run("""SELECT jobq.alter_queue('q', backoff_base => '0');
            SELECT jobq.cancel(job_id) FROM jobq.jobs
            WHERE unique_key IS NULL AND finished_at IS NULL""")
        self.outdated_adapters, self.adapters = self.adapters, []
        self.scratch = tempfile.mkdtemp(dir=self.scratch)  # so that the same failures happen again

    def redrive(self):
        """Retries the dead child jobs, and then the dead parents."""
        self.start_worker()
        for is_parent in (False, True):
            self.wait_until_finished()
            self.database.run(f"""
                SELECT jobq.redrive('q', array_agg(job_id)) FROM jobq.dead_letters
                WHERE (job_id = ANY (ARRAY{self.jobs})) = {is_parent} HAVING count(*) > 0""")
        self.finish()

    def finish(self):
        self.wait_until_finished()
        self.stop_worker()
        rows = self.database.run("SELECT job_id, state, result, last_error FROM jobq.jobs")
        outcomes = {job: outcome for job, *outcome in rows}
        self.outcomes = [outcomes[job] for job in self.jobs]

    def start_worker(self):
        self.boot()
        options = {"heartbeat_interval": 50} if self.setup.run == "cancel" else {}
        options |= {"prefetch": 0} if self.setup.run == "crash" else {}
        options |= {"processes": self.slots} if self.setup.handler == "subprocess" else {}
        self.call("start", queues={"q": self.slots}, options=options)

    def stop_worker(self, grace=0):
        self.adapters[-1].tell("stop", {"grace": grace})
        if self.adapters[-1].wait({"event": "exit"}, LIMIT) is None:
            raise Failure("the worker did not stop")
        for name in os.listdir(self.scratch):
            if name.startswith("aborted-"):
                os.remove(os.path.join(self.scratch, name))

    def wait_until_finished(self):
        """Cancels each job that is holding, or replaces the worker once every slot or job is."""
        deadline = time.monotonic() + 3 * LIMIT
        cancelled = set()
        query = (
            "SELECT count(*), count(*) FILTER (WHERE state IN ('ready', 'active')) FROM jobq.jobs"
        )
        while True:
            [(unfinished, runnable)] = self.database.run(query + " WHERE finished_at IS NULL")
            if unfinished == 0 or time.monotonic() > deadline:
                return
            if self.adapters[-1].process.poll() is not None:
                raise Failure("the worker exited")
            holding = {event["job"] for event in events(self.adapters[-1], "holding")}
            if self.setup.run == "cancel":
                for job in holding - cancelled:
                    # After a slow heartbeat, cancel() may wait for the handler's transaction.
                    with contextlib.suppress(psycopg2.errors.LockNotAvailable):
                        self.database.run(f"SET lock_timeout = 500; SELECT jobq.cancel({job})")
                        cancelled.add(job)
            elif holding and len(holding) >= min(self.slots, runnable):
                (self.kill_worker if self.setup.run == "crash" else self.stop_worker)()
                self.start_worker()
            elif self.is_deploy_due():
                self.deploys += 1
                self.stop_worker(GRACE_MS)
                self.start_worker()
            time.sleep(0.03)

    def is_deploy_due(self) -> bool:
        """Spreads the graceful deploys over the batch, so that most programs meet one."""
        if self.setup.run != "graceful" or self.deploys > 1 + len(self.programs) // self.slots:
            return False
        steps = len(events(self.adapters[-1], "step"))
        return steps >= min(self.slots, len(self.programs)) * min(1 + 4 * self.deploys, 12)

    def kill_worker(self):
        """Kills the worker once it is running only jobs that hold, whose effects we can predict."""
        self.database.run("SELECT jobq.pause_queue('q')")
        deadline = time.monotonic() + LIMIT
        while time.monotonic() < deadline:
            time.sleep(0.1)  # for a claim that began before the pause
            [(active,)] = self.database.run("SELECT active FROM jobq.queues")
            if len(events(self.adapters[-1], "holding")) >= min(self.slots, active):
                break
        self.adapters[-1].close()
        while self.database.run("SELECT jobq.end_leases('A'), active FROM jobq.queues")[0][1]:
            time.sleep(0.01)  # a transaction of the dead worker still has a job locked
        self.database.run("SELECT jobq.resume_queue('q')")

    def count_events(self, kind):
        return collections.Counter(e["name"] for each in self.adapters for e in events(each, kind))

    def is_predictable(self, program):
        """Otherwise, a final failure may be lost before it is saved, and its step runs again."""
        is_undisturbed = self.setup.run in ("fail", "replace") and self.setup.handler != "tx"
        return is_undisturbed and not contains(program, "parallel")

    def expect(self, program, before, runs, returned):
        """Returns the plain call to compare with. After a redrive, `before` is the previous one."""
        failed_calls = before.failed_calls if before else set()
        if self.is_predictable(program):
            retried = before.retriable if before else set()
            return PlainRun(program, lambda name, _: name not in retried, failed_calls - retried)
        # A step has failed finally if it threw the last time that it ran.
        return PlainRun(
            program,
            lambda name, options: 0 < runs[name] <= options["fail"],
            {name for name in failed_calls if not returned[name]},
        )

    def run_provider(self) -> tuple[dict[str, list], collections.Counter]:
        """Returns the values that each effect has sent, and how often it has happened.

        Like a payment provider, we ignore a request if we have seen its idempotency key and name.
        A transaction's rows all count.
        """
        seen = {
            (event["key"], event["name"])
            for adapter in self.outdated_adapters
            for event in events(adapter, "effect")
        }
        requests, effects = collections.defaultdict(list), collections.Counter()
        for adapter in self.adapters:
            for event in events(adapter, "effect"):
                name = event["name"]
                requests[name].append(event["value"])
                effects[name] += (event["key"], name) not in seen
                seen.add((event["key"], name))
        for name, value in self.database.run("SELECT name, value FROM effect"):
            requests[name].append(value)
            effects[name] += 1
        return requests, effects

    def compare(self):
        runs, returned = self.count_events("step"), self.count_events("stepped")
        self.expected = [
            self.expect(program, before, runs, returned)
            for program, before in zip(self.programs, self.expected)
        ]
        requests, effects = self.run_provider()
        interrupted = collections.Counter(
            name for adapter in self.adapters for name in steps_running_at_abort(adapter)
        )

        problems = [[] for _ in self.programs]
        for name in requests.keys() | {name for run in self.expected for name in run.effects}:
            n = program_of(name)
            # If a step doesn't run beside others, the handler is waiting for it, so it is saved.
            is_replaced = self.setup.run in ("deploy", "crash")
            may_repeat = is_replaced and contains(self.programs[n], "parallel")
            repeats = interrupted[name] if may_repeat and self.setup.handler != "tx" else 0
            problems[n] += self.effect_problems(
                name, requests[name], effects[name], self.expected[n], repeats
            )
        for adapter in self.adapters:
            for event in events(adapter, "step"):
                if event["late"]:
                    problems[program_of(event["name"])].append(
                        f"{event['name']} started after the abort"
                    )
        for n, expected in enumerate(self.expected):
            problems[n] += self.outcome_problems(*self.outcomes[n], expected)
            if self.is_predictable(self.programs[n]) and self.setup.handler != "perform":
                problems[n] += [
                    f"{name} ran {runs[name]} times instead of {options['fail']}"
                    for name, options in expected.failed_steps.items()
                    if runs[name] != options["fail"]
                ]
        return problems

    def outcome_problems(self, state, result, error, expected):
        if (state, self.setup.run) == ("cancelled", "cancel"):
            return
        if state != expected.state:
            yield f"the job is {state} instead of {expected.state}: {error}"
        elif state == "completed" and result not in (expected.result, UNKNOWN):
            yield f"the result is {result}, not {expected.result}"
        elif state == "dead" and error and not re.search("injected failure|was interrupted", error):
            yield f"the job died of an unexpected error: {error}"

    def effect_problems(self, name, values, count, expected, repeats):
        if name not in expected.effects:
            yield f"{name} happened, but does not in a plain call"
            return
        is_rolled_back = self.setup.handler == "tx" and expected.state == "dead"
        is_optional = self.setup.run == "cancel" or is_rolled_back or name in expected.optional
        if values and count == 0:
            yield f"the provider skipped {name}, because the replaced job had used its key"
        elif not (not is_optional) <= count <= 1:
            yield f"{name} happened {count} times"
        elif len(values) > 1 + repeats + expected.lost_responses[name]:
            yield f"{name} was sent {len(values)} times"
        wanted = json.dumps(expected.effects[name])  # as text, so that key order counts
        for value in {json.dumps(value) for value in values} - {wanted}:
            yield f"{name} received {value} instead of {wanted}"


def events(adapter, kind):
    return [message for message in adapter.messages if message.get("event") == kind]


def program_of(label):
    return int(re.match(r"p(\d+)", label)[1])


def steps_running_at_abort(adapter):
    """Returns the steps that had started but were unsaved when their job was aborted or killed."""
    aborted, held, running = set(), set(), {}
    for message in adapter.messages:
        if message.get("event") == "aborted":
            aborted.add(message["job"])
        elif message.get("event") == "holding":
            held.add(message["job"])
        elif message.get("event") == "step":
            running[message["name"]] = message["job"]
        elif message.get("event") == "stepped" and message["job"] not in aborted:
            running.pop(message["name"], None)
    return [name for name, job in running.items() if job in aborted | held]


def size(program):
    return sum(1 for _ in walk(program))


def shrink(run, program, problems):
    """Returns the smallest failing program that removing nodes leads to, and its problems."""
    while candidates := sorted(reductions(program), key=size)[:BATCH_SIZE]:
        failing = [pair for pair in zip(candidates, run(candidates)) if pair[1]]
        if not failing:
            break
        program, problems = failing[0]
    return program, problems


def check(server, command, setup, seeds):
    """Runs the programs with these seeds. Returns the lines of a report if any of them fails."""

    def run(programs):
        batches = [programs[i : i + BATCH_SIZE] for i in range(0, len(programs), BATCH_SIZE)]
        return [each for part in batches for each in Batch(server, command, setup, part).problems()]

    try:
        programs = [setup.generate(seed) for seed in seeds]
        failing = [case for case in zip(seeds, programs, run(programs)) if case[2]]
        if not failing:
            return []
        seed, program, problems = min(failing, key=lambda case: size(case[1]))
        program, problems = shrink(run, program, problems)
    except Failure as failure:
        return str(failure).splitlines()
    return [
        f"{len(failing)} programs failed. Repeat one with: {setup} --seed {seed} --count 1",
        "the smallest failing program: " + json.dumps(program).replace(KEY, ""),
        *(re.sub(r"\bp\d+n", "n", problem) for problem in problems),
    ]


def main(directory):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("words", nargs="+", metavar="WORD", choices=(*LIBRARIES, *HANDLERS, *RUNS))
    parser.add_argument("--seed", type=int, default=1, help="the first program's seed (default: 1)")
    parser.add_argument(
        "--count", type=int, default=100, help="programs per handler (default: 100)"
    )
    parser.add_argument("--soak", dest="count", action="store_const", const=2000)
    parser.add_argument("--sample", action="store_true", help="run every third combination")
    options = parser.parse_intermixed_args()
    libraries, handlers, runs = (
        [word for word in choices if word in options.words]
        for choices in (LIBRARIES, HANDLERS, RUNS)
    )
    if not libraries:
        parser.error("specify at least one library: " + ", ".join(LIBRARIES))

    results = []
    commands = {library: adapter_of(library, directory) for library in libraries}
    server = Server()

    def report(setup: Setup) -> tuple[str, list[str]]:
        start, count = time.monotonic(), max(options.count * RUNS[setup.run] // 100, 1)
        seeds = range(options.seed, options.seed + count)
        lines = check(server, commands[setup.library], setup, seeds)
        return f"{setup}: {count} programs ({time.monotonic() - start:.1f} s)", lines

    try:
        setups = itertools.starmap(
            Setup, itertools.product(libraries, handlers or HANDLERS, runs or RUNS)
        )
        chosen = list(filter(Setup.is_possible, setups))[:: 3 if options.sample else 1]
        with concurrent.futures.ThreadPoolExecutor(CONCURRENT_SETUPS) as pool:
            for title, lines in pool.map(report, chosen):
                results.append(not lines)
                print(f"{'not ok' if lines else 'ok'} - {title}", *lines, sep="\n#   ", flush=True)
        crashes = server.crashes()
        results.append(not crashes)
        print(f"{'not ok' if crashes else 'ok'} - no server crashed", *crashes, sep="\n#   ")
    finally:
        server.close()
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="jobq-adapters.") as temporary:
        sys.exit(main(temporary))
