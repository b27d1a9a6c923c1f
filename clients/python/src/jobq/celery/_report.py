"""Reports all of a Celery worker's channels to jobq.workers together.

Celery consumes tasks, remote control and events on separate channels, and some pools use several
connections. The server keeps one report per worker name, so separate reports would overwrite each
other.
"""

from __future__ import annotations

import contextlib
import os
import weakref

from .._db.connection import Connection, Lost
from .._worker.report import Report
from . import _threads

LOCK_TIMEOUT = 0.5  # seconds; another channel's hung connection must not hold up heartbeats


class SharedReport:
    """A worker's report, which any of its receiver threads can send on its own connection."""

    def __init__(self, worker: str) -> None:
        self._report = Report(worker, "Celery")
        self._queues: dict[Connection, frozenset[str]] = {}
        self._sending = _threads.RLock()  # keeps an older report from overtaking a newer one

    def update(self, connection: Connection, queues: frozenset[str]) -> None:
        """Sets the queues that a connection consumes, and reports if due. Can raise `Lost`."""
        if queues:
            self._queues[connection] = queues
        elif not self._queues.pop(connection, None) or not connection.connected:
            return
        if not self._sending.acquire(timeout=LOCK_TIMEOUT):
            return
        try:
            names = sorted(name for each in self._queues.copy().values() for name in each)
            # Celery does not tell its transport how many tasks it runs at a time.
            self._report.send_if_due(connection, dict.fromkeys(names))
        finally:
            self._sending.release()

    def remove(self, connection: Connection) -> None:
        """Withdraws a connection's queues. Once none are left, the worker leaves the view."""
        with contextlib.suppress(Lost):
            self.update(connection, frozenset())


_reports: weakref.WeakValueDictionary[tuple[int, str, str], SharedReport]
_reports = weakref.WeakValueDictionary()


def shared_report(url: str, worker: str) -> SharedReport:
    """Returns this process's report for a worker name and database."""
    return _reports.setdefault((os.getpid(), url, worker), SharedReport(worker))
