"""The programs of a peer: one that works and one that produces, and what all of them cost."""

import os
import pathlib
import selectors
import signal
import subprocess
import time

HERE = pathlib.Path(__file__).parent
PEERS_DIR = pathlib.Path(os.environ["PEERS_DIR"])
COMMANDS = {
    "node": [PEERS_DIR / "new-node/node_modules/node/bin/node", HERE / "node/main.js"],
    "python": [PEERS_DIR / "python/bin/python", HERE / "python/main.py"],
    "go": [PEERS_DIR / "go/peers"],
}
TICK = os.sysconf("SC_CLK_TCK")


class Failed(Exception):
    """A program of a peer has ended, or does not answer."""


def cpu_seconds(pid, children=False):
    """The processor time that a process has used; with children also that of those that live and those that have ended."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    ticks = sum(map(int, fields[11:15] if children else fields[11:13]))
    if children:
        for child in pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            try:
                ticks += cpu_seconds(child) * TICK
            except FileNotFoundError:
                pass
    return ticks / TICK


class Program:
    """One process. It says a line for each thing that has happened."""

    def __init__(self, language, peer, variant, role, environment):
        command = [*map(str, COMMANDS[language]), peer, variant, role]
        self.name = " ".join([peer, variant, role])
        self.log = open(PEERS_DIR / "last-errors.log", "a+")  # noqa: SIM115
        self.process = subprocess.Popen(
            command,
            env={**os.environ, **environment},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.log,
        )
        self.rest = b""

    def say(self, *words):
        self.process.stdin.write((" ".join(map(str, words)) + "\n").encode())
        self.process.stdin.flush()

    def lines(self):
        """What has come by now. Call it when there is something to read."""
        data = os.read(self.process.stdout.fileno(), 1 << 16)
        if not data:
            raise Failed(f"{self.name} has ended; see {self.log.name}")
        *lines, self.rest = (self.rest + data).split(b"\n")
        return [line.decode().split() for line in lines]

    def end(self):
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGKILL)
        self.process.wait()
        self.process.stdin.close()
        self.process.stdout.close()
        self.log.close()


class Pair:
    """A worker and its producer: what they have said so far is in their counters."""

    def __init__(self, language, peer, variant, environment):
        self.added = self.done = self.disorder = self.next = 0
        self.busy = True  # the producer has not yet answered
        self.sent, self.started = {}, {}
        self.selector = selectors.DefaultSelector()
        self.programs = []
        for role in "work", "produce":
            program = Program(language, peer, variant, role, environment)
            self.programs.append(program)
            self.selector.register(program.process.stdout, selectors.EVENT_READ, program)
        self.worker, self.producer = self.programs
        self.ready = 0
        self.until(lambda: self.ready == 2, 30)

    def listen(self, seconds):
        """Waits for news, at most this long."""
        for key, _ in self.selector.select(max(0, seconds)):
            for word, *numbers in key.data.lines():
                if word == "done":
                    self.done, self.disorder = map(int, numbers)
                elif word == "added":
                    self.added += int(numbers[0])
                    self.busy = False
                elif word == "one":
                    self.sent[int(numbers[0])] = int(numbers[1]), int(numbers[2])
                elif word == "job":
                    self.started[int(numbers[0])] = int(numbers[1])
                elif word == "ready":
                    self.ready += 1
                    self.busy = self.ready < 2

    def until(self, true, seconds):
        end = time.monotonic() + seconds
        while not true():
            if time.monotonic() > end:
                raise Failed(f"{self.worker.name}: no progress in {seconds} s")
            self.listen(end - time.monotonic())

    def add(self, count, groups=0, command="add"):
        self.busy = True
        self.producer.say(command, self.next + 1, count, groups)
        self.next += count

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for program in self.programs:
            program.end()
        self.selector.close()
