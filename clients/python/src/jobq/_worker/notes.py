"""Turns buffered log lines, costs and progress values into operations.

That happens periodically, and before any other operation of their job. During an outage, notes stay
in the job's buffer, whose size is limited.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Sequence
from typing import TypeVar

from .._producer.actions import Action
from .._producer.run import Run
from .operations import Operation

T = TypeVar("T")

INTERVAL = 0.1  # seconds between periodic sends
PROGRESS_INTERVAL = 1.0  # seconds between a job's progress updates
MAX_NOTE = 100_000  # characters of log lines per operation
MAX_BATCH = 1_000_000  # and per statement


def _note(run: Run, lines: Sequence[str], seq: int) -> Operation:
    """`seq` is the number of the last line, which lets the server ignore a resend."""
    note = Operation(Action.NOTE, run, (f"[{','.join(lines)}]", seq, None))
    note.lines = lines
    return note


def split_note(note: Operation) -> list[Operation]:
    """Bisects a rejected note. Returns no operations if it is a single line or a cost."""
    if len(note.lines) < 2:
        return []
    half, (_, seq, _) = len(note.lines) // 2, note.values
    first, second = note.lines[:half], note.lines[half:]
    return [_note(note.run, first, seq - len(second)), _note(note.run, second, seq)]


def _slices(items: Iterable[T], size_of: Callable[[T], int], limit: int) -> list[list[T]]:
    """Cuts a list into consecutive slices, each of which ends once its size reaches the limit."""
    slices: list[list[T]] = []
    size = limit
    for item in items:
        if size >= limit:
            slices.append([])
            size = 0
        slices[-1].append(item)
        size += size_of(item)
    return slices


def in_small_batches(notes: list[Operation]) -> list[list[Operation]]:
    """A statement needs several times its size in memory."""
    return _slices(notes, lambda note: len(note.values[0] or ""), MAX_BATCH)


def take_log(run: Run) -> list[Operation]:
    """Removes the job's buffered lines and cost, and returns them as operations."""
    if run.notes is None:
        return []
    lines, cost = run.notes.take_log()
    notes = []
    for some in _slices(lines, len, MAX_NOTE):
        run.notes.seq += len(some)
        notes.append(_note(run, some, run.notes.seq))
    if cost is not None:
        notes.append(Operation(Action.NOTE, run, (None, None, cost)))
    return notes


def take_progress(run: Run) -> list[Operation]:
    """Like `take_log`, but for the progress."""
    if run.notes is None or (value := run.notes.take_progress()) is None:
        return []
    run.notes.progress_due = time.monotonic() + PROGRESS_INTERVAL
    return [Operation(Action.PROGRESS, run, (value,))]


class Notes:
    """Tracks the jobs that have buffered notes. Other threads only add to `runs`."""

    def __init__(self) -> None:
        self.runs: set[Run] = set()
        self._due = 0.0

    def pause(self) -> float:
        """The seconds until `take_due` has something to do."""
        return max(0, self._due - time.monotonic()) if self.runs else math.inf

    def take(self, run: Run, with_progress: bool) -> list[Operation]:
        """Returns the job's notes, except those that would wait for its own transaction."""
        self.runs.discard(run)  # first, so that a concurrent note adds the job again
        is_running = run.outcome is None and not run.gone
        operations = [] if run.handed_over and is_running else take_log(run)
        if with_progress and not run.gone:
            operations += take_progress(run)
        if is_running and run.notes is not None and not run.notes.is_empty():
            self.runs.add(run)
        return operations

    def take_due(self, is_postponed: Callable[[Run], bool]) -> list[Operation]:
        """Returns the operations of the periodic send, if that is due. Skips postponed jobs."""
        now = time.monotonic()
        if now < self._due:
            return []
        self._due = now + INTERVAL
        operations = []
        for run in self.runs.copy():
            if run.notes is not None and not is_postponed(run):
                operations += self.take(run, now >= run.notes.progress_due and not run.ending)
        return operations
