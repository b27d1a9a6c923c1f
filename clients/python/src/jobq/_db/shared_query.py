"""Polls the server on behalf of follow() and subscribe().

Requests for the same database share one connection and are batched into as few queries as possible.
"""

from __future__ import annotations

import concurrent.futures
import functools
import os
import queue
import threading
import time
from typing import NamedTuple

from .. import _text
from ..errors import ServerError
from .connection import Connection, Url

POLL_INTERVAL = 0.1  # seconds between polls
OUTAGE_TIMEOUT = 30  # seconds to keep retrying while the server is unreachable
IDLE_TIMEOUT = 10  # seconds until an idle connection is closed

Row = tuple[str | None, ...]


class _PollRequest(NamedTuple):
    sql: str
    subject: int | str
    start_after: int
    row: concurrent.futures.Future[Row]


class _SharedPollers:
    """Maintains one polling thread and connection per database URL."""

    def __init__(self) -> None:
        self._inboxes: dict[Url, queue.SimpleQueue[_PollRequest]] = {}
        self._lock = threading.Lock()

    def put(self, url: Url, request: _PollRequest) -> None:
        with self._lock:
            if url not in self._inboxes:
                reader = threading.Thread(target=self._poll_loop, args=(url,), name="jobq reader")
                reader.daemon = True
                reader.start()
                self._inboxes[url] = queue.SimpleQueue()
            self._inboxes[url].put(request)

    def _poll_loop(self, url: Url) -> None:
        with self._lock:
            inbox = self._inboxes[url]
        connection = Connection(url, "reading logs and events")
        while True:
            try:
                first = inbox.get(timeout=IDLE_TIMEOUT)
            except queue.Empty:
                with self._lock:
                    if inbox.empty():
                        del self._inboxes[url]
                        connection.close()
                        return
                continue
            requests = [first, *(inbox.get() for _ in range(inbox.qsize()))]
            for sql in {request.sql for request in requests}:
                _resolve_requests(
                    connection, sql, [request for request in requests if request.sql == sql]
                )
            time.sleep(POLL_INTERVAL)


@functools.cache
def _pollers_for_process(pid: int) -> _SharedPollers:
    """Returns the process-wide pollers, through which callers with the same URL share a connection.

    The cache is keyed by PID so that a forked child never uses its parent's threads, lock or
    connections. `os.register_at_fork` isn't enough, because uWSGI doesn't run those hooks.
    """
    return _SharedPollers()


def _resolve_requests(connection: Connection, sql: str, requests: list[_PollRequest]) -> None:
    """Runs one query for all the requests and resolves their futures.

    If the server rejects the query, we retry the requests individually, so that a bad one (for a
    dropped queue, say) doesn't fail the rest.
    """
    subjects = _text.array_literal(request.subject for request in requests)
    starts = _text.array_literal(request.start_after for request in requests)
    deadline = time.monotonic() + OUTAGE_TIMEOUT

    def back_off(seconds: float) -> bool:
        time.sleep(seconds)
        return time.monotonic() < deadline

    try:
        rows = connection.call_with_retry(
            lambda: connection.query(sql, subjects, starts, timeout=10), back_off
        )
    except Exception as error:
        is_permanent = isinstance(error, ServerError) and not error.transient
        for request in requests:
            if is_permanent and len(requests) > 1:
                _resolve_requests(connection, sql, [request])
            else:
                request.row.set_exception(error)
    else:
        for request, row in zip(requests, rows, strict=True):
            request.row.set_result(row)


def poll_shared(
    url: Url, sql: str, subject: int | str, start_after: int
) -> concurrent.futures.Future[Row]:
    """Adds a request to the next poll, and returns a future for its result row.

    `sql` takes an array of subjects (job IDs or queue names) and an array of positions, and must
    return one row per pair, in order.
    """
    row: concurrent.futures.Future[Row] = concurrent.futures.Future()
    row.set_running_or_notify_cancel()  # cancelling the awaiting task must not cancel the future
    _pollers_for_process(os.getpid()).put(url, _PollRequest(sql, subject, start_after, row))
    return row
