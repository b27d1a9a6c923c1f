"""Keeps a blocked logger from holding up the threads that send heartbeats and results.

A logging handler blocks if nobody reads its pipe.
"""

import contextlib
import logging
import queue
import threading
from collections.abc import Iterator

from ._log import log

MAX_RECORDS = 10_000
FLUSH_TIMEOUT = 1.0  # seconds

_current = threading.local()


class _Buffer:
    """One thread's records, and another thread that writes them, once there are any."""

    def __init__(self) -> None:
        self._records: queue.SimpleQueue[logging.LogRecord | None] = queue.SimpleQueue()
        self._dropped = 0
        self._writer = threading.Thread(target=self._write, name="jobq log", daemon=True)

    def add(self, record: logging.LogRecord) -> None:
        if self._writer.ident is None:
            self._writer.start()
        if self._records.qsize() < MAX_RECORDS:
            self._records.put(record)
        else:
            self._dropped += 1

    def close(self) -> None:
        if self._writer.ident is not None:
            self._records.put(None)
            self._writer.join(FLUSH_TIMEOUT)

    def _write(self) -> None:
        reported = 0
        while (record := self._records.get()) is not None:
            log.handle(record)
            if self._records.qsize() <= 1 and (count := self._dropped - reported):
                reported += count
                log.warning("dropped %d log messages because the logger could not keep up", count)


def _divert(record: logging.LogRecord) -> bool:
    """A logging filter that moves the record to this thread's buffer, if it has one."""
    if (buffer := getattr(_current, "buffer", None)) is not None:
        buffer.add(record)
    return buffer is None


log.addFilter(_divert)


@contextlib.contextmanager
def buffered_log() -> Iterator[None]:
    """Makes this thread log through a bounded buffer, which is flushed briefly at the end."""
    buffer = _current.buffer = _Buffer()
    try:
        yield
    finally:
        _current.buffer = None
        buffer.close()
