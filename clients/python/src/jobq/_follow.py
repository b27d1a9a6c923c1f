"""Follows the logs of jobs. All followers of one database share a connection and a query."""

from __future__ import annotations

import asyncio
import concurrent.futures
import dataclasses
import datetime
import json
import operator
import os
import queue
import threading
import time
from collections.abc import AsyncIterator, Iterator
from typing import Any, NamedTuple

from . import _text
from ._connection import Connection, Url

PAUSE = 0.1  # seconds between two queries
PAGE = 1000  # lines of a job in one answer
PATIENCE = 30  # seconds that the server may be away
IDLE = 10  # seconds until the connection is closed, if no follower is left

# The state is read before the log. If the job had ended then, the log has its last lines.
_READ = f"""
SELECT j.state,
  CASE WHEN j.state IS NOT NULL THEN (SELECT json_agg(l ORDER BY l.line_no)::text
    FROM jobq.job_log(f.job, f.start_after, {PAGE}) l) END
FROM unnest($1::text::bigint[], $2::text::bigint[]) WITH ORDINALITY f (job, start_after, n)
  LEFT JOIN LATERAL jobq.job(f.job) j ON true
ORDER BY f.n
"""
_ENDED = (None, "completed", "dead", "cancelled", "expired")


@dataclasses.dataclass(frozen=True)
class LogLine:
    """A line of the log of a job. `line` is the value that the handler has passed to `job.log`."""

    line_no: int
    attempt: int
    at: datetime.datetime
    line: Any
    run: int  # rises whenever the job begins again, also without a new attempt


Page = concurrent.futures.Future[tuple[str | None, ...]]  # a row of _READ


class _Request(NamedTuple):
    job_id: int
    start_after: int
    page: Page


_requests: dict[Url, queue.SimpleQueue[_Request]] = {}  # of each database that has a thread
_lock = threading.Lock()
os.register_at_fork(after_in_child=_requests.clear)


def _ask(url: Url, job_id: int, start_after: int) -> Page:
    page: Page = concurrent.futures.Future()
    page.set_running_or_notify_cancel()  # so that a task that is cancelled does not cancel it
    with _lock:
        if url not in _requests:
            inbox = _requests[url] = queue.SimpleQueue()
            threading.Thread(
                target=_serve, args=(url, inbox), name="jobq logs", daemon=True
            ).start()
        _requests[url].put(_Request(job_id, start_after, page))
    return page


def _serve(url: Url, inbox: queue.SimpleQueue[_Request]) -> None:
    connection = Connection(url, "logs")
    while True:
        try:
            first = inbox.get(timeout=IDLE)
        except queue.Empty:
            with _lock:
                if inbox.empty():
                    del _requests[url]
                    connection.close()
                    return
            continue
        _answer(connection, [first, *(inbox.get() for _ in range(inbox.qsize()))])
        time.sleep(PAUSE)


def _answer(connection: Connection, requests: list[_Request]) -> None:
    ids = _text.array(request.job_id for request in requests)
    starts = _text.array(request.start_after for request in requests)
    limit = time.monotonic() + PATIENCE

    def pause(seconds: float) -> bool:
        time.sleep(seconds)
        return time.monotonic() < limit

    try:
        rows = connection.insist(lambda: connection.query(_READ, ids, starts, timeout=10), pause)
    except Exception as error:
        for request in requests:
            request.page.set_exception(error)
    else:
        for request, row in zip(requests, rows, strict=True):
            request.page.set_result(row)


def _number(name: str, value: int) -> int:
    """A value that the server refuses would fail the query of all followers."""
    if not 0 <= operator.index(value) < 2**63:
        raise ValueError(f"{name} is out of range: {value}")
    return int(value)


class Follower:
    """The lines of a job, for `for` or `async for`."""

    def __init__(self, url: Url, job_id: int, start_after: int) -> None:
        self._url = url
        self._job_id = _number("job_id", job_id)
        self._start_after = _number("start_after", start_after)
        self._ended = False

    def __iter__(self) -> Iterator[LogLine]:
        while not self._ended:
            yield from self._lines(_ask(self._url, self._job_id, self._start_after).result())

    async def __aiter__(self) -> AsyncIterator[LogLine]:
        while not self._ended:
            page = await asyncio.wrap_future(_ask(self._url, self._job_id, self._start_after))
            for line in self._lines(page):
                yield line

    def _lines(self, page: tuple[str | None, ...]) -> Iterator[LogLine]:
        state, text = page
        rows = json.loads(text or "[]")
        for row in rows:
            self._start_after = row["line_no"]
            at = datetime.datetime.fromisoformat(row["at"])
            yield LogLine(row["line_no"], row["attempt"], at, row["line"], row["run"])
        self._ended = state in _ENDED and len(rows) < PAGE


def follow(url: Url, job_id: int, start_after: int = 0) -> Follower:
    """Yields the lines of a job's log with numbers above `start_after`, until the job has ended.

    Use it with `for` or with `async for`. It ends at once if there is no such job. It raises an
    error if the server is away for 30 seconds.

    `url` is as for a `Worker`. All followers with the same one share a connection, on which they
    ask ten times a second.
    """
    return Follower(url, job_id, start_after)
