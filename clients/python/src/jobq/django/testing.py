"""Helpers for testing Django tasks with unittest or pytest.

They require a test database, in which the `jobq.test` setting is on.
"""

from django.db import connections
from django.tasks import task_backends

from .._text import Interval
from .._worker.inline import run_inline
from ._handler import make_handler
from .apps import reset

__all__ = ["reset_tasks", "run_tasks"]


def run_tasks(ahead: Interval | None = None, *, backend: str = "default") -> None:
    """Runs all ready tasks one at a time, including the tasks that they enqueue.

    Each task gets its own thread, even with `reuse_threads`, but shares the test's connections and
    transaction. A task's error is stored in its result instead of being raised.

    Args:
        ahead: How far to advance jobq's clock, such as `"2 days"`. By default, the clock does not
            move.
        backend: The backend's alias in the `TASKS` setting.
    """
    task_backend = task_backends[backend]
    handlers = {("*", "*"): make_handler(task_backend)}
    run_inline(
        connections[task_backend.database], handlers, sorted(task_backend.queues) or ["*"], ahead
    )


def reset_tasks(*, backend: str = "default") -> None:
    """Deletes all jobs in the backend's database, and resets jobq's clock.

    Django's flush after a test does this for you, unless the test uses `available_apps` or
    `serialized_rollback`.

    Args:
        backend: The backend's alias in the `TASKS` setting.
    """
    reset(connections[task_backends[backend].database])
