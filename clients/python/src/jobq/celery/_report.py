"""Reports all of a Celery worker's channels to jobq.workers together.

Celery consumes tasks, remote control and events on separate channels, and some pools use several
connections. The server keeps one report per worker name, so separate reports would overwrite each
other.
"""

import contextlib
import os

from .._db.connection import Connection, ConnectionLost
from .._worker.report import WorkerReporter
from . import _threads

LOCK_TIMEOUT = 0.5  # seconds; another channel's hung connection must not hold up heartbeats


class SharedReporter:
    """A worker's report, which any of its receiver threads can send on its own connection."""

    def __init__(self, worker: str) -> None:
        self._reporter = WorkerReporter(worker, "Celery")
        self._queues: dict[Connection, frozenset[str]] = {}
        self._send_lock = _threads.RLock()  # keeps an older report from overtaking a newer one

    def update(self, connection: Connection, queues: frozenset[str]) -> None:
        """Sets a connection's queues, and sends a report if due. May raise `ConnectionLost`."""
        if queues:
            self._queues[connection] = queues
        elif not self._queues.pop(connection, None) or not connection.connected:
            return
        if not self._send_lock.acquire(timeout=LOCK_TIMEOUT):
            return
        try:
            names = sorted(name for group in self._queues.copy().values() for name in group)
            # Celery does not tell its transport how many tasks it runs at a time.
            self._reporter.send_if_due(connection, dict.fromkeys(names))
        finally:
            self._send_lock.release()

    def remove(self, connection: Connection) -> None:
        """Removes a connection's queues, and unregisters the worker if none are left."""
        with contextlib.suppress(ConnectionLost):
            self.update(connection, frozenset())


# Reporters outlive their channels, because a new one would reset the uptime and end a drain.
_reporters: dict[tuple[int, str, str], SharedReporter] = {}


def get_shared_reporter(url: str, worker: str) -> SharedReporter:
    """Returns this process's reporter for the given database and worker name."""
    return _reporters.setdefault((os.getpid(), url, worker), SharedReporter(worker))
