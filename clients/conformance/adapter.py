"""Runs a library's adapter process: sends commands, and reads responses and events."""

import json
import os
import signal
import subprocess
import tempfile
import threading
import time


def fits(wanted, value):
    """Whether a value is what was wanted. An object may have more members than those wanted."""
    if isinstance(wanted, dict) and isinstance(value, dict):
        return all(key in value and fits(wanted[key], value[key]) for key in wanted)
    if isinstance(wanted, list) and isinstance(value, list):
        return len(wanted) == len(value) and all(map(fits, wanted, value))
    return wanted == value and isinstance(wanted, bool) == isinstance(value, bool)


class Adapter:
    def __init__(self, program, name, url, environment):
        self.name = name
        self.errors = tempfile.TemporaryFile()
        environment = dict(os.environ, **environment)
        environment.update(JOBQ_URL=url, JOBQ_WORKER=name, PGSSLMODE="disable")
        self.process = subprocess.Popen(
            program,
            env=environment,
            start_new_session=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.errors,
        )
        self.messages = []  # every line, in order
        self.times = []  # when each line arrived
        self.used = set()  # places of the events that a step has already found
        self.changed = threading.Condition()
        self.ended = False
        self.commands = 0
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        for line in self.process.stdout:
            try:
                message = json.loads(line)
            except ValueError:
                message = {"event": "no JSON", "line": line.decode(errors="replace")}
            with self.changed:
                self.times.append(time.time())
                self.messages.append(message)
                self.changed.notify_all()
        with self.changed:
            self.ended = True
            self.changed.notify_all()

    def find(self, wanted):
        """The place of the first event that fits and that no step has found before, or None."""
        for place, message in enumerate(self.messages):
            if place not in self.used and fits(wanted, message):
                return place
        return None

    def wait(self, wanted, seconds):
        """Waits for a message. Returns None if the time is over or the process has ended."""
        with self.changed:
            self.changed.wait_for(lambda: self.find(wanted) is not None or self.ended, seconds)
            place = self.find(wanted)
            if place is None:
                return None
            self.used.add(place)
            return self.messages[place]

    def tell(self, command, members):
        """Sends a command and returns its id."""
        self.commands += 1
        line = json.dumps(dict(members, id=self.commands, cmd=command)) + "\n"
        try:
            self.process.stdin.write(line.encode())
            self.process.stdin.flush()
        except OSError:
            pass  # It has ended, so it will not answer either.
        return self.commands

    def send_signal(self, name):
        os.kill(self.process.pid, getattr(signal, "SIG" + name))

    def wait_exit(self, seconds):
        """The exit status, or None if the process still runs after this time."""
        try:
            return self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            return None

    def close(self):
        """Ends the process and all that it has started."""
        try:
            os.killpg(self.process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        self.process.wait()

    def stderr(self):
        # The process writes at the same place of the file, so this must not move it.
        number = self.errors.fileno()
        return os.pread(number, os.fstat(number).st_size, 0).decode(errors="replace")
