"""Polls for follow() and subscribe(), combining all readers of a database into shared queries."""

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

POLL_INTERVAL = 0.1  # seconds between two queries
OUTAGE_TIMEOUT = 30  # seconds that the server may be away
IDLE_TIMEOUT = 10  # seconds until the connection is closed, if there is no more request

Row = tuple[str | None, ...]


class _PollRequest(NamedTuple):
    sql: str
    subject: int | str
    start_after: int
    row: concurrent.futures.Future[Row]


class _SharedPollers:
    """A thread with a connection for each database that a process asks."""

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
        connection = Connection(url, "log and event")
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
    """The callers have only a URL in common, so the process must remember their connection.

    A fork must not use the threads, the lock or the connections of its parent. The process id
    ensures that, also under uWSGI, which does not call the hooks of `os.register_at_fork`.
    """
    return _SharedPollers()


def _resolve_requests(connection: Connection, sql: str, requests: list[_PollRequest]) -> None:
    """A request that the server refuses, such as one for a dropped queue, fails no other."""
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
    """The row for this request, from the next round.

    The statement gets an array of subjects and one of positions, and returns a row for each pair,
    in their order.
    """
    row: concurrent.futures.Future[Row] = concurrent.futures.Future()
    row.set_running_or_notify_cancel()  # so that a task that is cancelled does not cancel it
    _pollers_for_process(os.getpid()).put(url, _PollRequest(sql, subject, start_after, row))
    return row
