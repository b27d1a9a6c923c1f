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

PAUSE = 0.1  # seconds between two queries
PATIENCE = 30  # seconds that the server may be away
IDLE = 10  # seconds until the connection is closed, if there is no more request

Row = tuple[str | None, ...]


class _Request(NamedTuple):
    sql: str
    subject: int | str
    start_after: int
    row: concurrent.futures.Future[Row]


class _Readers:
    """A thread with a connection for each database that a process asks."""

    def __init__(self) -> None:
        self._inboxes: dict[Url, queue.SimpleQueue[_Request]] = {}
        self._lock = threading.Lock()

    def put(self, url: Url, request: _Request) -> None:
        with self._lock:
            if url not in self._inboxes:
                reader = threading.Thread(target=self._serve, args=(url,), name="jobq reader")
                reader.daemon = True
                reader.start()
                self._inboxes[url] = queue.SimpleQueue()
            self._inboxes[url].put(request)

    def _serve(self, url: Url) -> None:
        with self._lock:
            inbox = self._inboxes[url]
        connection = Connection(url, "log and event")
        while True:
            try:
                first = inbox.get(timeout=IDLE)
            except queue.Empty:
                with self._lock:
                    if inbox.empty():
                        del self._inboxes[url]
                        connection.close()
                        return
                continue
            requests = [first, *(inbox.get() for _ in range(inbox.qsize()))]
            for sql in {request.sql for request in requests}:
                _answer(connection, sql, [one for one in requests if one.sql == sql])
            time.sleep(PAUSE)


@functools.cache
def _readers_of(pid: int) -> _Readers:
    """The callers have only a URL in common, so the process must remember their connection.

    A fork must not use the threads, the lock or the connections of its parent. The process id
    ensures that, also under uWSGI, which does not call the hooks of `os.register_at_fork`.
    """
    return _Readers()


def _answer(connection: Connection, sql: str, requests: list[_Request]) -> None:
    """A request that the server refuses, such as one for a dropped queue, fails no other."""
    subjects = _text.array(request.subject for request in requests)
    starts = _text.array(request.start_after for request in requests)
    limit = time.monotonic() + PATIENCE

    def pause(seconds: float) -> bool:
        time.sleep(seconds)
        return time.monotonic() < limit

    try:
        rows = connection.insist(lambda: connection.query(sql, subjects, starts, timeout=10), pause)
    except Exception as error:
        refused = isinstance(error, ServerError) and not error.transient
        for request in requests:
            if refused and len(requests) > 1:
                _answer(connection, sql, [request])
            else:
                request.row.set_exception(error)
    else:
        for request, row in zip(requests, rows, strict=True):
            request.row.set_result(row)


def ask(url: Url, sql: str, subject: int | str, start_after: int) -> concurrent.futures.Future[Row]:
    """The row for this request, from the next round.

    The statement gets an array of subjects and one of positions, and returns a row for each pair,
    in their order.
    """
    row: concurrent.futures.Future[Row] = concurrent.futures.Future()
    row.set_running_or_notify_cancel()  # so that a task that is cancelled does not cancel it
    _readers_of(os.getpid()).put(url, _Request(sql, subject, start_after, row))
    return row
