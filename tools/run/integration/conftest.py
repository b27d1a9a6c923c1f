"""Fixtures that give each test its own queue and processes, and run jobq.verify() afterward."""

import contextlib
import os
import signal
import socket
import subprocess
import time
import urllib.error
import urllib.request
import uuid

import psycopg
import pytest
from psycopg.rows import namedtuple_row
from psycopg.types.json import Jsonb


def until(condition):
    """Polls until condition returns a truthy value, and returns that value."""
    deadline = time.monotonic() + 60
    while not (value := condition()):
        assert time.monotonic() < deadline, "timed out waiting for the condition"
        time.sleep(0.05)
    return value


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


class Process(subprocess.Popen):
    """A subprocess that runs in its own process group and may listen on a port."""

    def __init__(self, command, log, port, env):
        self.log, self.port, self.url = log, port, f"http://127.0.0.1:{port}"
        with log.open("w") as output:
            super().__init__(
                [str(word) for word in command],
                cwd=log.parent,
                env=os.environ | env,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def output(self):
        return self.log.read_text(errors="replace")

    def listens(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def complaint(self):
        """Returns the health check's response body if the worker is unhealthy, otherwise None."""
        try:
            urllib.request.urlopen(self.url + "/health", timeout=60).close()
        except urllib.error.HTTPError as error:
            assert error.code == 503
            return error.read().decode()

    def kill_group(self):
        if self.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.pid, signal.SIGKILL)
            self.wait()
            # Child processes can still accept connections briefly before they exit.
            until(lambda: not self.listens())


class Queue:
    """A queue that allows two attempts per job, with no backoff."""

    def __init__(self, db, start):
        self.db, self.start, self.name = db, start, f"q{uuid.uuid4().hex}"
        self.call("create_queue", max_attempts=2, backoff="fixed", backoff_base="0")

    def call(self, function, **arguments):
        named = "".join(f", {name} => %s" for name in arguments)
        query = f"SELECT jobq.{function}(%s{named})"
        return self.db.execute(query, [self.name, *arguments.values()]).fetchone()[0]

    def enqueue(self, payload=None, **options):
        return self.call("enqueue", payload=Jsonb({} if payload is None else payload), **options)

    def job(self, job_id):
        return self.db.execute(
            "SELECT *, payload::text AS text FROM jobq.job(%s)", [job_id]
        ).fetchone()

    def ended(self, job_id):
        """Waits for the job to finish, and returns it."""
        until(lambda: self.job(job_id).state in ("completed", "dead", "cancelled"))
        return self.job(job_id)

    def run(self, payload=None, **options):
        return self.ended(self.enqueue(payload, **options))

    def worker(self, *arguments, **env):
        port = free_port()
        command = ["jobq-run", self.name, "--health", port, *arguments]
        return self.start(command, port, **env)


@pytest.fixture
def db():
    with psycopg.connect(autocommit=True, row_factory=namedtuple_row) as connection:
        yield connection
        assert connection.execute("SELECT * FROM jobq.verify()").fetchall() == []


@pytest.fixture
def start(db, tmp_path):
    """Starts a program and waits for it to listen. Its output is shown if the test fails."""
    processes = []

    def start(command, port, **env):
        process = Process(command, tmp_path / f"{len(processes)}.log", port, env)
        processes.append(process)
        until(lambda: process.listens() or process.poll() is not None)
        assert process.returncode is None, "the program exited during startup"
        return process

    yield start
    for process in reversed(processes):
        process.kill_group()
        print("$", *process.args, "\n" + process.output()[-3000:])


@pytest.fixture
def queue(db, start):
    return Queue(db, start)
