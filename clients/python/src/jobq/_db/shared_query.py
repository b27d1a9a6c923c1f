"""Polls the server on behalf of follow() and subscribe().

Requests for the same database share one connection and are batched into as few queries as possible.
"""

import concurrent.futures
import functools
import math
import os
import queue
import threading
import time
from typing import NamedTuple

from .. import _text
from ..errors import ServerError
from .connection import Connection, ConnectionLost
from .url import Url

POLL_INTERVAL = 0.1  # seconds between polls
START_TIMEOUT = 30  # seconds to keep retrying a stream's first request
IDLE_TIMEOUT = 10  # seconds until an idle connection is closed

Row = tuple[str | None, ...]


class _PollRequest(NamedTuple):
    sql: str
    subject: int | str
    start_after: int
    deadline: float  # when to stop retrying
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
                batch = [request for request in requests if request.sql == sql]
                for request in _resolve_requests(connection, sql, batch):
                    inbox.put(request)
            time.sleep(POLL_INTERVAL)


@functools.cache
def _pollers_for_process(pid: int) -> _SharedPollers:
    """Returns the process-wide pollers, through which callers with the same URL share a connection.

    The cache is keyed by PID so that a forked child never uses its parent's threads, lock or
    connections. `os.register_at_fork` isn't enough, because uWSGI doesn't run those hooks.
    """
    return _SharedPollers()


def _resolve_requests(
    connection: Connection, sql: str, requests: list[_PollRequest]
) -> list[_PollRequest]:
    """Runs one query for all the requests and resolves their futures. Returns those to retry.

    If the server rejects the query, we run the requests individually, so that a bad one (for a
    dropped queue, say) doesn't fail the rest.
    """
    subjects = _text.array_literal(request.subject for request in requests)
    starts = _text.array_literal(request.start_after for request in requests)
    to_retry = []
    try:
        rows = connection.query(sql, subjects, starts, timeout=10)
    except Exception as error:
        is_outage = isinstance(error, ConnectionLost) or (
            isinstance(error, ServerError) and error.transient
        )
        if is_outage:
            time.sleep(connection.record_failure(error))
        for request in requests:
            if not is_outage and len(requests) > 1:
                to_retry += _resolve_requests(connection, sql, [request])
            elif is_outage and time.monotonic() < request.deadline and not request.row.cancelled():
                to_retry.append(request)
            elif request.row.set_running_or_notify_cancel():
                request.row.set_exception(error)
    else:
        for request, row in zip(requests, rows, strict=True):
            if request.row.set_running_or_notify_cancel():
                request.row.set_result(row)
    return to_retry


def poll_shared(
    url: Url, sql: str, subject: int | str, start_after: int, *, established: bool
) -> concurrent.futures.Future[Row]:
    """Adds a request to the next poll, and returns a future for its result row.

    `sql` takes an array of subjects (job IDs or queue names) and an array of positions, and must
    return one row per pair, in order.

    During an outage, an established stream's request is retried until its future is cancelled. A
    new stream gives up after START_TIMEOUT, since its URL may be wrong.
    """
    row: concurrent.futures.Future[Row] = concurrent.futures.Future()
    deadline = math.inf if established else time.monotonic() + START_TIMEOUT
    request = _PollRequest(sql, subject, start_after, deadline, row)
    _pollers_for_process(os.getpid()).put(url, request)
    return row
