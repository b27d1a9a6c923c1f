"""Raises the errors that unwind a handler, and copes with a handler that swallows them all."""

from __future__ import annotations

import asyncio
import math
import time
import types
from collections.abc import Awaitable, Callable, Generator
from typing import Any, NoReturn, Protocol, TypeVar

T = TypeVar("T")

MAX_REFUSALS = 3000  # a job cannot have more steps and waits than this
# A loop that sleeps between its calls would occupy its slot for a long time before it got there.
MAX_LATE_REFUSALS = 10
LATE_REFUSAL_TIME = 5.0  # seconds after the first refusal
BURST_TIME = 0.1  # late refusals that are this close together count as one
ENDLESS_LOOP_DELAY = 1.0  # seconds


class WorkflowError(RuntimeError):
    """A mistake in a workflow that no retry can fix."""


def raise_unchained(error: BaseException) -> NoReturn:
    """Raises an earlier error again, without making the current exception its context."""
    context = error.__context__
    try:
        raise error
    finally:
        error.__context__ = context
        del error  # break the reference cycle through the traceback


class RefusalCounter:
    """Detects a handler that swallows jobq's errors in an endless loop."""

    def __init__(self) -> None:
        self._count = self._late_count = 0
        self._late_after = math.inf

    def is_endless(self, is_refusal: bool, is_alone: bool) -> bool:
        """Counts a refusal or a final failure that is about to be raised.

        Unless the caller is alone, a late one just means that a parallel branch had a slow step.
        """
        now = time.monotonic()
        if is_refusal:
            self._late_after = min(self._late_after, now + LATE_REFUSAL_TIME)
        self._count += 1
        if is_alone and now > self._late_after:
            self._late_count, self._late_after = self._late_count + 1, now + BURST_TIME
        return self._count > MAX_REFUSALS or self._late_count > MAX_LATE_REFUSALS


async def slow_down(is_async: bool) -> None:
    """Keeps an endless loop that cannot be stopped from using the CPU."""
    if is_async:
        await asyncio.sleep(0)  # works without an event loop, as when the handler is being closed
        await asyncio.sleep(ENDLESS_LOOP_DELAY)
    else:
        time.sleep(ENDLESS_LOOP_DELAY)  # noqa: ASYNC251


class _Run(Protocol):
    is_abandoned: bool


@types.coroutine
def until_abandoned(
    run: _Run, handler: Callable[..., Awaitable[T]], *args: Any
) -> Generator[Any, None, T]:
    """Like `await handler(*args)`, but stops resuming the handler once it is abandoned.

    Cancelling would not stop a handler that catches everything. A separate task could be left
    behind, but would slow down every job.
    """
    coroutine = handler(*args).__await__()
    error: BaseException | None = None
    try:
        while True:
            awaited = coroutine.send(None) if error is None else coroutine.throw(error)
            if run.is_abandoned:
                raise asyncio.CancelledError("failed")
            try:
                error = yield awaited
            except BaseException as thrown:
                error = thrown
    except StopIteration as stop:
        return stop.value  # type: ignore[no-any-return]
    finally:
        # Tracebacks keep this frame alive. Python must close an abandoned handler now, in its loop.
        coroutine = error = awaited = None  # type: ignore[assignment]
