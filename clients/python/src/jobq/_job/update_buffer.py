"""Buffers a job's log lines, cost and progress until the worker sends them in the background."""

import collections
import threading
from collections.abc import Sequence

MAX_BUFFERED_LINES = 100_000  # on overflow, drop the oldest lines, as the server does


class UpdateBuffer:
    """A thread-safe buffer of unsent updates. Log lines and progress are stored as JSON text."""

    def __init__(self) -> None:
        self.seq = 0  # number of log lines queued for sending so far
        self.next_progress_at = 0.0  # the earliest time for the next periodic update
        self._lines: collections.deque[str] = collections.deque(maxlen=MAX_BUFFERED_LINES)
        self._dropped_lines = 0
        self._cost: int | None = None
        self._progress: str | None = None
        self._lock = threading.Lock()

    def is_empty(self) -> bool:
        return not self._lines and self._cost is None and self._progress is None

    def add(self, lines: Sequence[str], cost: int | None, progress: str | None) -> None:
        with self._lock:
            self._dropped_lines += max(0, len(self._lines) + len(lines) - MAX_BUFFERED_LINES)
            self._lines.extend(lines)
            if cost is not None:
                self._cost = cost
            if progress is not None:
                self._progress = progress

    def add_line(self, line: str) -> None:
        with self._lock:
            if len(self._lines) == MAX_BUFFERED_LINES:
                self._dropped_lines += 1
            self._lines.append(line)

    def take_log(self) -> tuple[list[str], int | None]:
        """Removes and returns the lines and the cost."""
        with self._lock:
            lines, cost, dropped = list(self._lines), self._cost, self._dropped_lines
            self._lines.clear()
            self._cost, self._dropped_lines = None, 0
        if dropped:
            # This comes last, or the server might drop it too.
            lines.append(f'"jobq: dropped {dropped} earlier log lines: the buffer was full"')
        return lines, cost

    def take_progress(self) -> str | None:
        with self._lock:
            progress, self._progress = self._progress, None
        return progress
