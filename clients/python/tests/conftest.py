"""Shared fixtures and helpers: the test database, per-test queues and a threaded worker.

The PG* environment variables select the server. `jobq.verify()` must pass after each test.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest

import jobq

DATABASE = f"jobq_python_{os.getpid()}"
CACHED_VERIFY = Path(__file__).parents[3] / "sql/include/cached_verify.sql"
numbers = itertools.count(1)


@pytest.fixture(scope="session", autouse=True)
def database() -> Iterator[None]:
    """Creates the test database, and points PGDATABASE at it."""
    drop = f"DROP DATABASE IF EXISTS {DATABASE} WITH (FORCE)"
    with contextlib.ExitStack() as at_end:
        try:
            admin = psycopg.connect(dbname=os.getenv("PGDATABASE", "postgres"), autocommit=True)
            at_end.enter_context(admin)
            admin.execute(drop)
            admin.execute(f"CREATE DATABASE {DATABASE} TEMPLATE template0 ENCODING 'UTF8'")
            at_end.callback(admin.execute, drop)
            # Set this before creating the extension, so that its scheduler starts in test mode.
            admin.execute(f"ALTER DATABASE {DATABASE} SET jobq.test = on")
            with psycopg.connect(dbname=DATABASE) as connection:
                connection.execute("CREATE EXTENSION jobq")
                connection.execute(CACHED_VERIFY.read_bytes())
        except psycopg.Error as error:
            pytest.exit(
                "The tests need a server that preloads jobq, and a superuser: set PGHOST, PGPORT"
                f" and PGUSER. {error}",
                returncode=1,
            )
        os.environ["PGDATABASE"] = DATABASE
        os.environ.pop("DATABASE_URL", None)  # would override PGDATABASE in python -m jobq
        yield


def free_port() -> int:
    with socket.socket() as listener:
        listener.bind(("", 0))
        return listener.getsockname()[1]


def until(condition: Callable[[], Any], seconds: float = 60) -> Any:
    """Polls until the condition is true, and returns its value."""
    limit = time.monotonic() + seconds
    while not (value := condition()):
        assert time.monotonic() < limit, "timed out waiting for the condition"
        time.sleep(0.005)
    return value


@contextlib.contextmanager
def working(*jobs: Any, url: str = "", **options: Any) -> Iterator[jobq.Worker]:
    """Runs a worker in a background thread for the duration of the block."""
    worker = jobq.Worker(url, jobs=jobs, **options)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        yield worker
    finally:
        worker.stop()
        thread.join(40)
        assert not thread.is_alive()


@pytest.fixture(scope="session")
def verifier() -> Iterator[psycopg.Connection[Any]]:
    """A connection that lasts for all tests, so that it only plans verify() once."""
    with psycopg.connect(autocommit=True) as connection:
        yield connection


@pytest.fixture
def db(verifier: psycopg.Connection[Any]) -> Iterator[psycopg.Connection[Any]]:
    # Many tests poll a view, which takes far longer to plan than to read.
    options = "-c plan_cache_mode=force_generic_plan"
    with psycopg.connect(autocommit=True, options=options) as connection:
        yield connection
        until(lambda: connection.execute("SELECT sum(active) = 0 FROM jobq.queues").fetchone()[0])
        assert verifier.execute("SELECT * FROM jobq.verify()").fetchall() == []


@pytest.fixture
def queue(db: psycopg.Connection[Any]) -> str:
    name = f"q{next(numbers)}-{time.time_ns()}"
    sql = "SELECT jobq.create_queue(%s, max_attempts => 3, backoff => 'fixed', backoff_base => '0')"
    db.execute(sql, (name,))
    return name


class Jobs:
    """Helpers for inspecting a queue's jobs in the database."""

    def __init__(self, db: psycopg.Connection[Any], queue: str) -> None:
        self.db = db
        self.queue = queue

    def column(self, expression: str, condition: str = "true") -> list[Any]:
        sql = f"SELECT {expression} FROM jobq.jobs WHERE queue = %s AND {condition} ORDER BY job_id"
        return [row[0] for row in self.db.execute(sql, (self.queue,), prepare=True)]

    def ended(self) -> bool:
        unfinished = "state IN ('ready', 'active', 'delayed', 'pending')"
        about_to_wake = "state = 'suspended' AND run_at < now() + '1 s'"
        return not self.column("job_id", f"({unfinished} OR {about_to_wake})")

    def states(self) -> list[str]:
        """Waits for all jobs to finish or begin a long wait, and returns their states."""
        until(self.ended)
        return self.column("state")


@pytest.fixture
def jobs(db: psycopg.Connection[Any], queue: str) -> Jobs:
    return Jobs(db, queue)
