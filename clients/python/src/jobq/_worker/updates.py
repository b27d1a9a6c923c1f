"""Turns buffered log lines, costs and progress values into operations.

Updates are flushed periodically, and along with any other operation on the job. During an outage,
they stay in the job's bounded buffer.
"""

import bisect
import itertools
import math
import time
from collections.abc import Callable, Sequence
from typing import Any

from .._job.actions import Action
from .._job.run import JobRun
from .operations import Operation

FLUSH_INTERVAL = 0.1  # seconds between periodic flushes
PROGRESS_INTERVAL = 1.0  # seconds between a job's progress updates
MAX_UPDATE_CHARS = 100_000  # characters of log lines per operation
MAX_BATCH_CHARS = 1_000_000  # characters of log lines per statement


def _log_update(run: JobRun, lines: Sequence[str], seq: int) -> Operation:
    """Builds an operation that appends log lines.

    `seq` is the last line's sequence number, which lets the server skip duplicates.
    """
    update = Operation(Action.UPDATE, run, (f"[{','.join(lines)}]", seq, None))
    update.lines = lines
    return update


def split_update(update: Operation) -> list[Operation]:
    """Splits a rejected update in half. Returns an empty list for a single line or a cost."""
    if len(update.lines) < 2:
        return []
    half, (_, seq, _) = len(update.lines) // 2, update.values
    first, second = update.lines[:half], update.lines[half:]
    return [_log_update(update.run, first, seq - len(second)), _log_update(update.run, second, seq)]


def _split_by_size[T](items: list[T], size_of: Callable[[T], int], limit: int) -> list[list[T]]:
    """Splits items into consecutive slices, starting a new slice whenever one reaches `limit`."""
    offsets = list(itertools.accumulate(map(size_of, items), initial=0))
    slices, start = [], 0
    while start < len(items):
        stop = bisect.bisect_left(offsets, offsets[start] + limit, start + 1)
        slices.append(items[start:stop])
        start = stop
    return slices


def batch_by_size(updates: list[Operation]) -> list[list[Operation]]:
    """Splits updates into batches, since a statement needs several times its size in memory."""
    return _split_by_size(updates, lambda update: len(update.values[0] or ""), MAX_BATCH_CHARS)


def take_log(run: JobRun) -> list[Operation]:
    """Removes the job's buffered lines and cost, and returns them as operations."""
    if run.updates is None:
        return []
    lines, cost = run.updates.take_log()
    updates = []
    for part in _split_by_size(lines, len, MAX_UPDATE_CHARS):
        run.updates.seq += len(part)
        updates.append(_log_update(run, part, run.updates.seq))
    if cost is not None:
        updates.append(Operation(Action.UPDATE, run, (None, None, cost)))
    return updates


def take_progress(run: JobRun) -> list[Operation]:
    """Like `take_log`, but for the buffered progress value. Returns at most one operation."""
    if run.updates is None or (value := run.updates.take_progress()) is None:
        return []
    run.updates.next_progress_at = time.monotonic() + PROGRESS_INTERVAL
    return [Operation(Action.PROGRESS, run, (value,))]


def as_rows(updates: list[Operation]) -> list[tuple[Any, ...]]:
    """Returns the response to an Action.HAND_OVER that leaves these updates to the handler."""
    return [(update.action, *update.values) for update in updates]


class UpdateScheduler:
    """Tracks the jobs that have buffered updates. Other threads may only add to `runs`."""

    def __init__(self) -> None:
        self.runs: set[JobRun] = set()
        self._next_flush_at = 0.0

    def time_until_due(self) -> float:
        """Returns the number of seconds until the next periodic flush."""
        return max(0, self._next_flush_at - time.monotonic()) if self.runs else math.inf

    def take(self, run: JobRun, with_progress: bool) -> list[Operation]:
        """Removes and returns the job's buffered updates.

        Log lines and costs stay in the buffer while the handler's transaction has the job locked.
        """
        self.runs.discard(run)  # do this first, so that a concurrent update re-adds the job
        is_running = run.stage != "settled" and run.has_lease
        operations = [] if run.locked_by_tx and is_running else take_log(run)
        if with_progress and run.has_lease:
            operations += take_progress(run)
        if is_running and run.updates is not None and not run.updates.is_empty():
            self.runs.add(run)
        return operations

    def take_due(self, is_postponed: Callable[[JobRun], bool]) -> list[Operation]:
        """Returns the operations for a periodic flush if one is due, skipping postponed jobs."""
        now = time.monotonic()
        if now < self._next_flush_at:
            return []
        self._next_flush_at = now + FLUSH_INTERVAL
        operations = []
        for run in self.runs.copy():
            if run.updates is not None and not is_postponed(run):
                operations += self.take(
                    run, now >= run.updates.next_progress_at and not run.finishing_in_tx
                )
        return operations
