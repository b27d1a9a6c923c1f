"""Sends the log lines and costs of all running jobs to the server in one call.

Each job's updates have sequence numbers, so the server can ignore duplicates after a reconnect.
"""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

from .. import _text
from .._db.connection import Lost, Rows
from .._db.drivers import Steps
from .._producer.run import Run
from ..errors import ServerError, sqlstate
from .postponed import FIRST_TRY, LOCKED, NO_WAIT

PAUSE = 0.1  # seconds between two calls, unless a job ends
MAX_TEXT = 100_000  # characters of a job's lines in one call

WRITE = """
SELECT
  CASE WHEN lines IS NOT NULL THEN jobq.log(job, token, lines::jsonb, seq)::text END,
  CASE WHEN cost IS NOT NULL THEN jobq.set_cost(job, token, cost)::text END
FROM unnest($1::text::bigint[], $2::text::bigint[], $3::text::text[], $4::text::int[],
  $5::text::int[]) x (job, token, lines, seq, cost)
"""
_WRITE_OWN = re.sub(r"\$\d::text", "CAST({} AS text)", WRITE)


class Note(NamedTuple):
    run: Run
    lines: list[str]
    cost: int | None
    seq: int


def _numbered(run: Run, lines: list[str], cost: int | None) -> Note:
    run.seq += 1
    return Note(run, lines, cost, run.seq)


def take(run: Run, max_text: float = MAX_TEXT) -> Note:
    """Removes the first lines from a run, and its cost. Its handler can add more meanwhile."""
    lines: list[str] = []
    size = 0
    while run.lines and size < max_text:
        lines.append(run.lines.popleft())
        size += len(lines[-1])
    cost = None
    while run.costs:
        cost = run.costs.popleft()
    return _numbered(run, lines, cost)


def arguments(notes: list[Note]) -> list[str]:
    """The values of the statement."""
    return [
        _text.array(note.run.id for note in notes),
        _text.array(note.run.token for note in notes),
        _text.array(f"[{','.join(note.lines)}]" if note.lines else None for note in notes),
        _text.array(note.seq for note in notes),
        _text.array(note.cost for note in notes),
    ]


def take_all(run: Run) -> Rows:
    """Removes all that a run has not sent. Each row has the values of one statement."""
    rows: Rows = []
    while run.lines is not None and ((note := take(run)).lines or note.cost is not None):
        rows.append(tuple(arguments([note])))
    return rows


def write_in_transaction(run: Run, rows: Rows) -> Steps[None]:
    """Stores the rows of `take_all` in the transaction of the handler, which has locked the job.

    After its commit, the server would take no more lines. Lines that it refuses fail no job.
    """
    for values in rows:
        yield "SAVEPOINT jobq_notes", ()
        try:
            yield _WRITE_OWN, values
        except Exception as error:
            if not (sqlstate(error) or "").startswith(("22", "54", "JQ004")):
                raise
            yield "ROLLBACK TO jobq_notes", ()
            run.log(logging.ERROR, "could not store a part of its log: %s", error)
        yield "RELEASE jobq_notes", ()


class Notes:
    """Belongs to the thread of the results. `query` repeats a statement until it is answered."""

    def __init__(self, query: Callable[..., object], postpone: Callable[[Note], None]) -> None:
        self.runs: set[Run] = set()  # that may have something to send; any thread adds to it
        self._query = query
        self._postpone = postpone
        self._due = 0.0

    def pause(self) -> float:
        """The seconds until `send_if_due` sends."""
        return max(0, self._due - time.monotonic())

    def send_if_due(self) -> None:
        if self.runs and self.pause() == 0:
            self._due = time.monotonic() + PAUSE
            self.send(self.runs.copy())

    def resend(self, runs: list[Run], wait: int) -> None:
        """Tries the postponed notes of these jobs again."""
        for run in runs:
            run.notes_postponed = False
        self.send(runs, wait)

    def send(self, runs: Iterable[Run], wait: int = FIRST_TRY) -> None:
        """Sends what these jobs have now, but not what they add meanwhile."""
        runs = [run for run in runs if not run.handed_over or run.outcome or run.gone]
        left = {run: len(run.lines or ()) for run in runs if not run.notes_postponed}
        self.runs.difference_update(left)
        while notes := [note for run in left if (note := take(run)).lines or note.cost is not None]:
            self._write(notes, wait)
            for note in notes:
                left[note.run] -= len(note.lines)
            left = {run: n for run, n in left.items() if n > 0 and not run.notes_postponed}

    def _write(self, notes: list[Note], wait: int = FIRST_TRY) -> None:
        """If the server refuses the notes, halves them to find the culprit."""
        try:
            self._query(WRITE, arguments(notes), wait)
        except Lost:  # given up at the end of the worker
            return
        except ServerError as error:
            if len(notes) == 1:
                self._refused(notes[0], error)
                return
            for some in notes[: len(notes) // 2], notes[len(notes) // 2 :]:
                self._write(some, NO_WAIT if error.sqlstate == LOCKED else wait)

    def _refused(self, note: Note, error: ServerError) -> None:
        run, lines, cost, _ = note
        if error.sqlstate == LOCKED:
            if run.outcome or not run.gone:  # a stop does not wait for the notes of a lost job
                self._put_back(note)
        elif error.sqlstate == "JQ001":
            pass  # the heartbeat or the result will tell that the lease is lost
        elif len(lines) + (cost is not None) > 1:
            half = max(1, len(lines) // 2)
            self._write([_numbered(run, lines[:half], None)])
            self._write([_numbered(run, lines[half:], cost)])
        else:
            what = "a part of its log" if lines else "its cost"
            run.log(logging.ERROR, "could not store %s: %s", what, error)

    def _put_back(self, note: Note) -> None:
        """Postponed notes stay with the run, where the transaction of its handler can take them."""
        run = note.run
        assert run.lines is not None
        run.lines.extendleft(reversed(note.lines))
        if note.cost is not None:
            run.costs.appendleft(note.cost)
        run.notes_postponed = True
        self.runs.add(run)
        self._postpone(note)
