"""What all tests use: a database, a queue of their own, a worker in a thread, and `until`.

The PG environment variables select the server. `verify()` must pass after each test.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import psycopg
import pytest

import jobq

DATABASE = f"jobq_python_{os.getpid()}"
numbers = itertools.count(1)


@pytest.fixture(scope="session", autouse=True)
def database() -> Iterator[None]:
    """Makes the database of the tests, and lets PGDATABASE name it."""
    drop = f"DROP DATABASE IF EXISTS {DATABASE} WITH (FORCE)"
    with contextlib.ExitStack() as at_end:
        try:
            admin = psycopg.connect(dbname=os.getenv("PGDATABASE", "postgres"), autocommit=True)
            at_end.enter_context(admin)
            admin.execute(drop)
            admin.execute(f"CREATE DATABASE {DATABASE} TEMPLATE template0 ENCODING 'UTF8'")
            at_end.callback(admin.execute, drop)
            # The setting comes first, so that the scheduler that comes with the extension has it.
            admin.execute(f"ALTER DATABASE {DATABASE} SET jobq.test = on")
            with psycopg.connect(dbname=DATABASE) as connection:
                connection.execute("CREATE EXTENSION jobq")
        except psycopg.Error as error:
            pytest.exit(
                "The tests need a server that preloads jobq, and a superuser: set PGHOST, PGPORT"
                f" and PGUSER. {error}",
                returncode=1,
            )
        os.environ["PGDATABASE"] = DATABASE
        os.environ.pop("DATABASE_URL", None)  # python -m jobq would prefer it
        yield


def free_port() -> int:
    with socket.socket() as listener:
        listener.bind(("", 0))
        return listener.getsockname()[1]


def until(condition: Callable[[], Any], seconds: float = 60) -> Any:
    """Polls until the condition is true, and returns its value."""
    limit = time.monotonic() + seconds
    while not (value := condition()):
        assert time.monotonic() < limit, "this did not become true in time"
        time.sleep(0.005)
    return value


@contextlib.contextmanager
def working(*jobs: Any, url: str = "", **options: Any) -> Iterator[jobq.Worker]:
    """A worker in a thread, which is stopped at the end."""
    worker = jobq.Worker(url, jobs=jobs, **options)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        yield worker
    finally:
        worker.stop()
        thread.join(40)
        assert not thread.is_alive()


@pytest.fixture
def db() -> Iterator[psycopg.Connection[Any]]:
    with psycopg.connect(autocommit=True) as connection:
        yield connection
        until(lambda: connection.execute("SELECT sum(active) = 0 FROM jobq.queues").fetchone()[0])
        assert connection.execute("SELECT * FROM jobq.verify()").fetchall() == []


@pytest.fixture
def queue(db: psycopg.Connection[Any]) -> str:
    name = f"q{next(numbers)}-{time.time_ns()}"
    sql = "SELECT jobq.create_queue(%s, max_attempts => 3, backoff => 'fixed', backoff_base => '0')"
    db.execute(sql, (name,))
    return name


class Jobs:
    """What the server knows about the jobs of a queue."""

    def __init__(self, db: psycopg.Connection[Any], queue: str) -> None:
        self.db = db
        self.queue = queue

    def column(self, expression: str, condition: str = "true") -> list[Any]:
        sql = f"SELECT {expression} FROM jobq.jobs WHERE queue = %s AND {condition} ORDER BY job_id"
        return [row[0] for row in self.db.execute(sql, (self.queue,))]

    def ended(self) -> bool:
        return not self.column("job_id", "state IN ('ready', 'active', 'delayed', 'pending')")

    def states(self) -> list[str]:
        """How all jobs have ended."""
        until(self.ended)
        return self.column("state")


@pytest.fixture
def jobs(db: psycopg.Connection[Any], queue: str) -> Jobs:
    return Jobs(db, queue)
