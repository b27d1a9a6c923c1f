"""Runs a peer's worker and producer processes, and measures their resource usage."""

import contextlib
import os
import pathlib
import selectors
import signal
import subprocess
import sys
import time

HERE = pathlib.Path(__file__).parent
PEERS_DIR = pathlib.Path(os.environ["PEERS_DIR"])
COMMANDS = {
    "node": ["node", HERE / "node/main.js"],
    "python": [PEERS_DIR / "python/bin/python", HERE / "python/main.py"],
    "asyncio": [PEERS_DIR / "asyncio/bin/python", HERE / "asyncio_queues/main.py"],
    "django": [PEERS_DIR / "python/bin/python", HERE / "python/main.py"],
    "go": [PEERS_DIR / "go/peers"],
}
TICK = os.sysconf("SC_CLK_TCK")


def note(*words):
    print("#", *words, file=sys.stderr, flush=True)


class Failed(Exception):
    """A measurement failed, for example because a process exited or stopped responding."""


def cpu_seconds(pid, children=False):
    """Returns a process's CPU time, optionally including its running and exited children."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    ticks = sum(map(int, fields[11:15] if children else fields[11:13]))
    if children:
        for child in pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            try:
                ticks += cpu_seconds(child) * TICK
            except (FileNotFoundError, ProcessLookupError):
                pass
    return ticks / TICK


class Program:
    """A peer's child process, which reports events on stdout, one per line."""

    def __init__(self, peer, role, environment):
        arguments = [peer.module, peer.variant, role]
        command = [*COMMANDS[peer.language], *arguments]
        self.name = " ".join(arguments)
        self.log = open(PEERS_DIR / "last-errors.log", "a+")  # noqa: SIM115
        self.process = subprocess.Popen(
            command,
            env={**os.environ, **peer.environment, **environment},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.log,
            process_group=0,
        )
        self.rest = b""
        self.busy = True  # still starting up, or executing a command
        self.done = self.disorder = 0

    def say(self, *words):
        self.process.stdin.write((" ".join(map(str, words)) + "\n").encode())
        self.process.stdin.flush()

    def lines(self):
        """Returns the newly received lines, split into words. Blocks unless stdout is readable."""
        data = os.read(self.process.stdout.fileno(), 1 << 16)
        if not data:
            raise Failed(f"{self.name} exited unexpectedly")
        *lines, self.rest = (self.rest + data).split(b"\n")
        return [line.decode().split() for line in lines]

    def signal(self, number):
        """Sends a signal to the process and its children."""
        if self.process.returncode is None:
            os.killpg(self.process.pid, number)

    def end(self):
        self.signal(signal.SIGKILL)
        self.process.wait()
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.close()
        self.process.stdout.close()
        self.log.close()


class Fleet:
    """A peer's workers and producers, with counters for the events they have reported."""

    def __init__(self, peer):
        self.peer = peer
        self.added = self.next = 0
        self.sent, self.started = {}, {}
        self.selector = selectors.DefaultSelector()
        self.workers, self.producers = [], []

    def start(self, role, count=1, **environment):
        """Starts more workers or producers."""
        programs = self.workers if role == "work" else self.producers
        for _ in range(count):
            program = Program(self.peer, role, environment)
            programs.append(program)
            self.selector.register(program.process.stdout, selectors.EVENT_READ, program)

    def wait_until_ready(self):
        self.until(lambda: not any(one.busy for one in self.workers + self.producers), 60)

    @property
    def done(self):
        """The number of jobs run. Without workers, a job is done as soon as it is enqueued."""
        return sum(worker.done for worker in self.workers) if self.workers else self.added

    @property
    def busy(self):
        return any(producer.busy for producer in self.producers)

    def free_producers(self):
        return [producer for producer in self.producers if not producer.busy]

    def listen(self, seconds):
        """Waits up to `seconds` for output from the processes, and updates the counters."""
        for key, _ in self.selector.select(max(0, seconds)):
            program = key.data
            for word, *numbers in program.lines():
                if word == "done":
                    program.done, program.disorder = map(int, numbers)
                elif word == "added":
                    self.added += int(numbers[0])
                    program.busy = False
                elif word == "one":
                    self.sent[int(numbers[0])] = int(numbers[1]), int(numbers[2])
                elif word == "job":
                    self.started[int(numbers[0])] = int(numbers[1])
                elif word == "ready":
                    program.busy = False

    def until(self, true, seconds):
        end = time.monotonic() + seconds
        while not true():
            if time.monotonic() > end:
                raise Failed(f"timed out after {seconds} seconds")
            self.listen(end - time.monotonic())

    def add(self, count, groups=0, command="add"):
        """Tells an idle producer to enqueue jobs. At least one producer must be idle."""
        producer = self.free_producers()[0]
        producer.busy = True
        producer.say(command, self.next + 1, count, groups)
        self.next += count

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for program in self.workers + self.producers:
            program.end()
        self.selector.close()
