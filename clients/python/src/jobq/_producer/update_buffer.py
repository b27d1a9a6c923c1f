"""Buffers a job's notes: its log lines, cost and progress, which handlers don't wait for."""

from __future__ import annotations

import collections
import threading
from collections.abc import Iterable

MAX_BUFFERED_LINES = 100_000  # like the server, the buffer keeps the newest


class UpdateBuffer:
    """Any thread can add notes while the worker takes them. Lines and progress are JSON text."""

    def __init__(self) -> None:
        self.seq = 0  # the number of lines that have become operations
        self.next_progress_at = 0.0  # the earliest time for the next periodic update
        self._lines: collections.deque[str] = collections.deque(maxlen=MAX_BUFFERED_LINES)
        self._cost: int | None = None
        self._progress: str | None = None
        self._lock = threading.Lock()

    def is_empty(self) -> bool:
        return not self._lines and self._cost is None and self._progress is None

    def add(self, lines: Iterable[str], cost: int | None, progress: str | None) -> None:
        with self._lock:
            self._lines.extend(lines)
            if cost is not None:
                self._cost = cost
            if progress is not None:
                self._progress = progress

    def take_log(self) -> tuple[list[str], int | None]:
        """Removes and returns the lines and the cost."""
        with self._lock:
            taken = list(self._lines), self._cost
            self._lines.clear()
            self._cost = None
        return taken

    def take_progress(self) -> str | None:
        with self._lock:
            progress, self._progress = self._progress, None
        return progress
