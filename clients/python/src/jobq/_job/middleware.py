"""Runs application middleware around handlers and enqueue calls.

Middleware is either a generator function that yields once or a function that returns a context
manager. Both forms work with sync and async code. The first in a list is the outermost.
"""

import asyncio
import contextlib
import dataclasses
import inspect
import marshal
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from ..errors import raise_if_outcome
from .job import Job
from .outcomes import CUT_SHORT
from .run import JobRun

AnyContextManager = contextlib.AbstractContextManager[Any]
MiddlewareResult = Iterator[None] | AnyContextManager


@dataclasses.dataclass
class NewJob:
    """A job that is about to be enqueued, as seen by enqueue middleware."""

    name: str
    """The job name, which selects the handler."""
    queue: str
    """The queue name."""
    payload: Any
    """The payload to store as JSON values. Middleware can replace it, for example to encrypt it."""
    headers: dict[str, Any]
    """The headers to store. Middleware can change them."""
    scheduled: bool = False
    """Whether this is a schedule's template.

    If so, all of its future jobs get this payload and these headers.
    """


def fingerprint(payload: Any) -> bytes | None:
    """Returns bytes that change whenever a payload does, or None if it has a custom type.

    This is much faster than serializing it again. Unlike ==, it tells 1 from 1.0 and True.
    """
    try:
        return marshal.dumps(payload, 2)  # later versions also depend on reference counts
    except ValueError:
        return None


JobMiddleware = Callable[[Job], MiddlewareResult]
"""Wraps a handler, for example to report errors or set up a per-job context.

Write a generator function that takes the `Job` and yields once, or return a context manager. Both
work for sync and async handlers. The `yield` raises if the attempt fails (`TimeoutError` if a
timeout interrupted the handler), but not when the job is snoozed, suspended, cancelled or
released by a shutdown. Afterwards, `job.outcome` tells these apart. Middleware can replace the
payload or fail the attempt, but cannot turn a failure into a success.

Each job starts with empty context variables, so set the ones you need here.
"""
EnqueueMiddleware = Callable[[list[NewJob]], MiddlewareResult]
"""Wraps an enqueue or schedule call, and can change payloads and headers.

It receives one `NewJob` per payload, and yields once to store them. If you encrypt payloads here,
note that keys, steps, signals and results are still stored unencrypted.
"""
MiddlewareChain = tuple[Callable[[Any], AnyContextManager], ...]


def check_middleware(middleware: object) -> None:
    """Raises TypeError unless `middleware` is a synchronous callable."""
    is_async = inspect.iscoroutinefunction(middleware) or inspect.isasyncgenfunction(middleware)
    if is_async or not callable(middleware):
        raise TypeError(
            "middleware must be a regular (not async) function with one yield, even for async jobs"
        )


def build_chain(middleware: Sequence[Callable[[Any], Any]]) -> MiddlewareChain:
    """Normalizes a middleware list to functions that return context managers."""
    if not isinstance(middleware, Sequence):
        raise TypeError("around_job and around_enqueue must be lists of middleware")
    return tuple(map(_to_context_manager, middleware))


def _to_context_manager(middleware: Callable[[Any], Any]) -> Callable[[Any], AnyContextManager]:
    check_middleware(middleware)

    @contextlib.contextmanager
    def from_generator(argument: object) -> Iterator[None]:
        raise_if_outcome((yield from middleware(argument)))

    def from_function(argument: object) -> AnyContextManager:
        manager = middleware(argument)
        raise_if_outcome(manager)
        if not isinstance(manager, contextlib.AbstractContextManager):
            raise TypeError(
                "middleware must yield once or return a context manager, but it returned"
                f" {type(manager).__name__}"
            )
        return manager

    return from_generator if inspect.isgeneratorfunction(middleware) else from_function


class _EnteredChain:
    """Starts the middleware at once, and resumes it when a `with` block on this object exits.

    Middleware can replace the block's error but not suppress it. `is_failure` is called with each
    error before the next middleware is resumed. The block's own error is raised in the middleware
    only if `is_failure` returns True.

    This does the work of an ExitStack, which would cost about as much as the rest of a short job.
    """

    def __init__(
        self, chain: MiddlewareChain, argument: object, is_failure: Callable[[BaseException], bool]
    ) -> None:
        self._is_failure = is_failure
        self._entered: list[AnyContextManager] = []
        try:
            for middleware in chain:
                manager = middleware(argument)
                manager.__enter__()
                self._entered.append(manager)
        except BaseException as error:
            is_failure(error)
            self.resume(error)
            raise

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self.resume(error if error is not None and self._is_failure(error) else None)

    def resume(self, error: BaseException | None) -> bool:
        """Resumes the middleware, innermost first. Returns True if no error is left."""
        while self._entered:
            manager = self._entered.pop()
            try:
                if error is None:
                    manager.__exit__(None, None, None)
                elif manager.__exit__(type(error), error, error.__traceback__):
                    error = None
            except BaseException as replacement:
                self._is_failure(replacement)
                if self.resume(replacement):
                    return True
                raise
        return error is None


@contextlib.contextmanager
def run_job_middleware(run: JobRun) -> Iterator[None]:
    """Runs a handler inside its job middleware, and keeps `run.outcome` up to date for it.

    Snoozes, suspensions, cancellations and shutdowns are not reported to middleware as failures.
    """

    def is_failure(error: BaseException) -> bool:
        return run.settle(error) in ("failed", "timeout")

    run.in_middleware = True
    entered = _EnteredChain(run.definition.around_job, Job(run), is_failure)
    run.in_middleware = False
    try:
        yield
    except BaseException as error:
        run.in_middleware = True
        with run.scopes.outside_handler(), entered:
            if isinstance(error, asyncio.CancelledError) and run.fails_if_stopped:
                # Otherwise, middleware that catches Exception would miss this failure.
                raise RuntimeError(CUT_SHORT).with_traceback(error.__traceback__) from None
            if run.outcome != "timeout":
                raise
            # Report the abort as a timeout, but keep the traceback to show where the handler was.
            message = f"{run.name} timed out"
            raise TimeoutError(message).with_traceback(error.__traceback__) from None
    run.in_middleware = True
    entered.resume(None)


@contextlib.contextmanager
def run_enqueue_middleware(chain: MiddlewareChain, jobs: list[NewJob]) -> Iterator[None]:
    exposed_jobs = list(jobs)
    with _EnteredChain(chain, exposed_jobs, lambda error: True):
        # We only store the original job objects. If middleware replaced one with an encrypted copy
        # and we ignored that, the payload would be stored as plaintext.
        if list(map(id, exposed_jobs)) != list(map(id, jobs)):
            raise TypeError(
                "middleware must not add, remove or replace jobs: to change a payload, set"
                " job.payload"
            )
        yield
