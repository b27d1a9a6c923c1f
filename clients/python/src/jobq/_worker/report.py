"""Reports the worker's status to the jobq.workers view, so that idle workers are visible too."""

import contextlib
import os
import time
from collections.abc import Mapping

from .. import _text
from .._db.connection import Connection, ConnectionLost
from ..errors import ServerError

LIBRARY_VERSION = "1.0.0-rc4"
REPORT_INTERVAL = 10.0  # seconds
FINAL_REPORT_TIMEOUT = 1.0  # seconds to wait for the final report during shutdown

_REPORT_WORKER_SQL = (
    "SELECT FROM jobq.report_worker($1::text, $2::text::text[], $3::text::int[], $4::text,"
    " $5::text, $6::text::interval, $7::text::boolean)"
)


class WorkerReporter:
    """Sends status reports. `version` is the app's version, and defaults to JOBQ_APP_VERSION."""

    def __init__(self, worker: str, library: str, version: str | None = None) -> None:
        self._worker = worker
        self._library = f"{library} {LIBRARY_VERSION}"
        self._version = version or os.environ.get("JOBQ_APP_VERSION") or None
        self._started_at = time.monotonic()
        self._sent_at = 0.0
        self._queues: Mapping[str, int | None] = {}  # as last reported

    def send_if_due(self, connection: Connection, queues: Mapping[str, int | None]) -> None:
        """Sends a report if one is due or the queues have changed. May raise `ConnectionLost`.

        `queues` maps names to slot counts, which are all None if unknown. We don't report while the
        connection has an error, because a successful report would be mistaken for a recovery.
        """
        now = time.monotonic()
        due = queues != self._queues or (queues and now - self._sent_at >= REPORT_INTERVAL)
        if due and connection.last_error is None:
            self._sent_at, self._queues = now, queues or self._queues
            self._send(connection, stopped=not queues)
            self._queues = queues

    def send_stopped(self, connection: Connection) -> None:
        """Makes a best-effort attempt to remove the worker from jobq.workers."""
        if self._queues and connection.connected:
            with contextlib.suppress(ConnectionLost):
                self._send(connection, stopped=True, timeout=FINAL_REPORT_TIMEOUT)

    def _send(self, connection: Connection, stopped: bool, timeout: float | None = None) -> None:
        slots = [number for number in self._queues.values() if number is not None]
        values = (
            self._worker,
            _text.array_literal(self._queues),
            _text.array_literal(slots) if slots else None,
            self._library,
            self._version,
            f"{time.monotonic() - self._started_at:.3f} s",
            str(stopped),
        )
        with contextlib.suppress(ServerError):  # the next claim will surface the problem
            connection.query(_REPORT_WORKER_SQL, *values, timeout=timeout)
