#!/usr/bin/python3 -B
"""Runs the scenarios in scenarios.txt against the worker libraries.

    run.py node                 the default scenarios, with one library
    run.py node python go       several libraries in turn
    run.py threads              Python with synchronous handlers, in one connection mode only
    run.py node+python          two-process scenarios, with A in Node.js and B in Python
    run.py node 'a lost*'       only the scenarios whose names match one of the patterns
    run.py --chaos node         include the slow scenarios, and use both connection modes
    run.py --sample python threads    each scenario only once per language

Scenarios run through PgBouncer, and those that inject a fault also run on a direct connection. Use
--direct, --pooled or both to choose the modes. --list prints the scenario names, and --jobs N sets
how many run concurrently. You can pass the path to any adapter in place of a library name. The last
line of output is `N passed, N failed`.
"""

import argparse
import concurrent.futures
import fnmatch
import functools
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
import zlib

import scenarios
from play import Play

from servers import Servers

HERE = os.path.dirname(os.path.abspath(__file__))
LIBRARIES = ("node", "python", "go", "threads")
os.environ.setdefault("PYTHON", sys.executable)  # for install.sh and server.sh


@functools.cache
def adapter_of(library, directory):
    """Installs a library's adapter into the directory, and returns the command to start it."""
    if library == "threads":
        return ["env", "JOBQ_THREADS=1", *adapter_of("python", directory)]
    place = os.path.join(directory, library)
    if subprocess.call(["bash", os.path.join(HERE, "install.sh"), library, place]):
        raise SystemExit("could not install the %s adapter" % library)
    return [os.path.join(place, "adapter")]


def programs(word, directory):
    """Returns the adapter commands for an argument like `node+python`, or None for a pattern."""
    commands = []
    for part in word.split("+"):
        if part in LIBRARIES:
            commands.append(adapter_of(part, directory))
        elif "/" not in part:
            return None
        elif os.path.isfile(part):
            commands.append(["bash", part] if part.endswith(".sh") else [part])
        else:
            raise SystemExit("adapter not found: " + part)
    return commands


def starts(program):
    """Checks that an adapter starts, so that a broken one fails once, not in every scenario."""
    environment = dict(os.environ, JOBQ_URL="postgresql://app@127.0.0.1:1/none", JOBQ_WORKER="A")
    done = subprocess.run(
        program,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )
    if '"up"' in done.stdout:
        return True
    print("not ok - adapter %s starts\n%s" % (program[-1], done.stderr[-3000:]))
    return False


class Runner:
    def __init__(self, private):
        self.servers = Servers(private)
        self.lock = threading.Lock()
        self.count = self.passed = self.failed = 0

    def play(self, scenario, program, way):
        with self.lock:
            self.count += 1
            database = "scenario_%d" % self.count
        server = self.servers.take(scenario.uses("server", "pooler"))
        try:
            return Play(scenario, server, database, program, way).run()
        finally:
            self.servers.release(server)

    def look_for_crashes(self):
        """Checks the PostgreSQL and PgBouncer logs for crashes, and reports that as a test."""
        crashes = [line.strip() for server in self.servers.all for line in server.crashes()]
        self.passed += not crashes
        self.failed += bool(crashes)
        print("%s - no server crashed" % ("not ok" if crashes else "ok"))
        for line in crashes:
            print("#   " + line)

    def run(self, title, scenario, program, way):
        """Runs a scenario and prints the result."""
        if reason := scenario.exempt.get(title.partition(",")[0]):
            with self.lock:
                print("# %s: %s: cannot occur, because %s" % (title, scenario.name, reason))
            return
        start = time.monotonic()
        failure = self.play(scenario, program, way)
        with self.lock:
            self.passed += failure is None
            self.failed += failure is not None
            print(
                "%s - %s: %s (%.1f s)"
                % ("not ok" if failure else "ok", title, scenario.name, time.monotonic() - start)
            )
            for text in failure or ():
                print("#   " + text.replace("\n", "\n#   "))
            sys.stdout.flush()


def modes_for(library, scenario, requested):
    """Returns the connection modes in which a library runs a scenario."""
    if library == "threads":  # threads change how handlers run, not how the worker connects
        modes = requested[:1] or ["direct"]
    elif requested:
        modes = requested
    elif scenario.injects_faults() or "pooled" not in scenario.modes:
        modes = scenario.modes
    else:  # while nothing breaks, a pooler only takes features away from a direct connection
        modes = ["pooled"]
    return [mode for mode in modes if mode in scenario.modes]


def plan(chosen, played, requested):
    """Yields the Runner.run() arguments for each library, scenario and connection mode."""
    for title, program in chosen:
        for scenario in played:
            if len(program) == 1 or scenario.has_two_programs():
                for mode in modes_for(title, scenario, requested):
                    yield "%s, %s" % (title, mode), scenario, program, mode


def sample(runs: list[tuple]) -> list[tuple]:
    """Keeps one run of each scenario per language. Its name decides which, so CI is repeatable."""
    choices: dict[tuple[str, str], list[tuple]] = {}
    for run in runs:
        library, scenario = run[0].partition(",")[0], run[1]
        if library not in scenario.exempt:
            language = "python" if library == "threads" else library
            choices.setdefault((language, scenario.name), []).append(run)
    return [same[zlib.crc32(name.encode()) % len(same)] for (_, name), same in choices.items()]


def main(directory):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("words", nargs="*", metavar="LIBRARY|PATTERN")
    parser.add_argument("--direct", action="store_true")
    parser.add_argument("--pooled", action="store_true")
    parser.add_argument("--chaos", action="store_true")
    parser.add_argument("--sample", action="store_true")
    parser.add_argument("--list", action="store_true")
    parser.add_argument("--jobs", type=int, default=8)
    options = parser.parse_intermixed_args()

    chosen, patterns = [], []
    for word in options.words:
        found = programs(word, directory)
        if found:
            chosen.append((re.sub(r".*/", "", word), found))
        else:
            patterns.append(word)
    everything = scenarios.read(os.path.join(HERE, "scenarios.txt"))
    played = [
        s
        for s in everything
        if any(fnmatch.fnmatch(s.name, p) for p in patterns)
        or not patterns
        and (options.chaos or not s.chaos)
    ]
    if options.list:
        for s in played:
            print(s.name)
        return 0
    if not played:
        parser.error("no scenario matches the given patterns")
    if not chosen:
        parser.error("specify at least one library: " + ", ".join(LIBRARIES))

    modes = [mode for mode in scenarios.MODES if getattr(options, mode)]
    if options.chaos and not modes:
        modes = scenarios.MODES
    if not all([starts(program) for _, programs in chosen for program in programs]):
        print("0 passed, 1 failed")
        return 1
    runner = Runner(private=2)
    try:
        runs = list(plan(chosen, played, modes))
        if options.sample:
            runs = sample(runs)
        with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
            for done in [pool.submit(runner.run, *run) for run in runs]:
                done.result()
        runner.look_for_crashes()
    finally:
        runner.servers.close()
    print("%d passed, %d failed" % (runner.passed, runner.failed))
    return 1 if runner.failed or not runner.passed else 0


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="jobq-adapters.") as temporary:
        sys.exit(main(temporary))
