"""What all tests use: a queue of their own, a worker in a thread, and `until`.

The server is the one of the PG variables; run.sh starts a private one. After each test, `verify()`
must find nothing.
"""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import psycopg
import pytest

import jobq

numbers = itertools.count(1)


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
    db.execute("SELECT jobq.create_queue(%s, backoff => 'fixed', backoff_base => '0')", (name,))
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
