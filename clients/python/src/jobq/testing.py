"""Helpers for the tests of an application."""

from __future__ import annotations

import threading
import types
from collections.abc import Awaitable, Iterable
from typing import Any, TypeVar, overload

import psycopg

from . import _drivers, _text
from ._definition import Definition
from ._producer import AsyncConnection
from ._text import Interval
from ._worker import Worker, find_jobs

P = TypeVar("P")

# When something happens next: a delayed job, a retry or a schedule.
_NEXT = """
SELECT min(at)::text FROM (SELECT next_due AS at FROM jobq.queues WHERE queue = ANY (%(queues)s)
  UNION ALL SELECT next_run FROM jobq.schedules WHERE queue = ANY (%(queues)s)) due
WHERE at > jobq.clock() AND at <= %(end)s::text::timestamptz
"""
_SET_CLOCK = """
SELECT jobq.test_clock(greatest(%s::text::timestamptz, jobq.clock()) - clock_timestamp())
"""


@overload
def enqueued(  # type: ignore[overload-overlap]
    db: AsyncConnection, job: Definition[P], queue: str | None = None
) -> Awaitable[list[P]]: ...
@overload
def enqueued(db: object, job: Definition[P], queue: str | None = None) -> list[P]: ...
def enqueued(db: object, job: Definition[P], queue: str | None = None) -> Any:
    """The payloads of the jobs that wait, in the order in which they were enqueued.

    A transaction also sees the jobs that it has enqueued itself, before it commits.
    """

    def read(rows: _drivers.Rows) -> list[P]:
        return [job.codec.read(_text.from_json(row[0])) for row in rows]

    sql = (
        "SELECT payload::text FROM jobq.jobs WHERE queue = {} AND name = {}"
        " AND state IN ('ready', 'delayed', 'suspended', 'pending') ORDER BY job_id"
    )
    return _drivers.run(db, sql, [queue or job.queue, job.name], read)


def run_all(
    url: str, jobs: Iterable[types.ModuleType | Definition[Any]], ahead: Interval | None = None
) -> None:
    """Runs all jobs that are ready, and those that they enqueue, and returns when none is left.

    With `ahead`, it also moves the clock of jobq forward by this time, and runs what becomes due:
    delayed jobs, retries and schedules, each at its time. This needs a database that is marked as
    a test: `ALTER DATABASE .. SET jobq.test = on`.
    """
    found = find_jobs(jobs)
    queues = sorted({definition.queue for definition in found.values()})
    worker = Worker(url, jobs=found.values())
    thread = threading.Thread(target=worker.run, daemon=True)
    thread.start()
    try:
        with psycopg.connect(_text.libpq_url(url), autocommit=True) as db:
            sql = "SELECT (jobq.clock() + %s::text::interval)::text"
            (end,) = db.execute(sql, [_text.interval(ahead or "0")]).fetchone() or ("",)
            _wait_idle(db, queues)
            if ahead is None:
                return
            limits = {"queues": queues, "end": end}
            while (due := db.execute(_NEXT, limits).fetchone()) and due[0]:
                db.execute(_SET_CLOCK, due)
                _wait_idle(db, queues)
            db.execute(_SET_CLOCK, [end])
    finally:
        worker.stop()
        thread.join()


def _wait_idle(db: psycopg.Connection[Any], queues: list[str]) -> None:
    row = db.execute("CALL jobq.wait_idle(%s, '60 s')", (queues,)).fetchone()
    if row is None or not row[0]:
        raise TimeoutError("after a minute, there are still jobs to run")
