"""Functions for tests, with unittest or pytest. The database must be marked as a test for jobq."""

from __future__ import annotations

from django.db import connections

from .._text import Interval
from .._worker.inline import run_inline
from ._handler import handler_of
from ._interface import task_backends
from .apps import reset

__all__ = ["reset_tasks", "run_tasks"]


def run_tasks(ahead: Interval | None = None, *, backend: str = "default") -> None:
    """Runs all tasks that are ready, and those that they enqueue, one after the other.

    As in a worker, each task has a thread of its own. But it uses the connections of the test, and
    so its transaction. The error of a task is in its result.

    With `ahead`, it moves the clock of jobq forward by this time, and runs what becomes due.
    """
    chosen = task_backends[backend]
    handlers = {("*", "*"): handler_of(chosen)}
    run_inline(connections[chosen.database], handlers, sorted(chosen.queues) or ["*"], ahead)


def reset_tasks(*, backend: str = "default") -> None:
    """Deletes all jobs in the database of the backend, and sets the clock of jobq back.

    Django's flush after a test does the same, except with `available_apps` or
    `serialized_rollback`.
    """
    reset(connections[task_backends[backend].database])
