"""Middleware: the application's code around each job and around each enqueue.

A middleware is a generator function that yields once, or a function that returns a context manager.
So the same one serves `def` and `async def`. The one that was added first is the outermost.
"""

from __future__ import annotations

import contextlib
import dataclasses
import inspect
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from ._job import Job
from ._run import Run
from .errors import Snooze, ungrouped

Manager = contextlib.AbstractContextManager[Any]
Around = Iterator[None] | Manager


@dataclasses.dataclass
class NewJob:
    """A job that is about to be enqueued. A middleware can change `payload` and `headers`."""

    name: str
    queue: str
    payload: Any  # as JSON values
    headers: dict[str, Any]


J = TypeVar("J", bound=Callable[[Job], Around])
E = TypeVar("E", bound=Callable[[list[NewJob]], Around])

of_jobs: list[Callable[[Any], Manager]] = []
of_enqueues: list[Callable[[Any], Manager]] = []


def around_job(middleware: J) -> J:
    """Runs `middleware(job)` around each handler in this process. Use it as a decorator.

    The handler runs at the `yield`, which raises its error if the attempt has failed. The
    middleware can replace `job.payload` before that, and can raise an error of its own. It cannot
    turn a failure into a success.
    """
    of_jobs.append(_manager(middleware))
    return middleware


def around_enqueue(middleware: E) -> E:
    """Runs `middleware(jobs)` around each call that enqueues or schedules. Use it as a decorator.

    `jobs` has a `NewJob` for each payload. The statement runs at the `yield`.
    """
    of_enqueues.append(_manager(middleware))
    return middleware


def remove_middleware(middleware: Callable[..., Around]) -> None:
    """Undoes `around_job` and `around_enqueue`, for example at the end of a test."""
    for added in (of_jobs, of_enqueues):
        added[:] = [one for one in added if inspect.unwrap(one) != inspect.unwrap(middleware)]


def _manager(middleware: Callable[[Any], Any]) -> Callable[[Any], Manager]:
    if inspect.iscoroutinefunction(middleware) or inspect.isasyncgenfunction(middleware):
        raise TypeError("a middleware is a def with one yield, also for jobs that are async")
    if inspect.isgeneratorfunction(middleware):
        return contextlib.contextmanager(middleware)
    return middleware


@contextlib.contextmanager
def _inside(
    added: list[Callable[[Any], Manager]], argument: object, fails: Callable[[BaseException], bool]
) -> Iterator[None]:
    """An error of the block is raised whatever the middleware does, unless it raises another."""
    raised = None
    with contextlib.ExitStack() as stack:
        for middleware in added:
            stack.enter_context(middleware(argument))
        try:
            yield
        except BaseException as error:
            raised = error
            if fails(error):
                raise
    if raised is not None:
        raise raised


_NOTHING = contextlib.nullcontext()


def around_run(run: Run) -> Manager:
    """To snooze, to suspend, to be cancelled and to be stopped are no failures."""
    return _around_run(run) if of_jobs else _NOTHING


@contextlib.contextmanager
def _around_run(run: Run) -> Iterator[None]:
    def fails(error: BaseException) -> bool:
        interrupted = run.gone or run.reason in ("stop", "cancelled")
        return run.reason == "timeout" or not (interrupted or isinstance(ungrouped(error), Snooze))

    with _inside(of_jobs, Job(run), fails):
        try:
            yield
        except BaseException as error:
            if run.reason != "timeout":
                raise
            # The handler's error only tells of the abort, but its stack shows where it was.
            timeout = TimeoutError(f"{run.name} has timed out")
            raise timeout.with_traceback(error.__traceback__) from None


def around_statement(jobs: list[NewJob]) -> Manager:
    return _inside(of_enqueues, jobs, lambda error: True)
