"""Tracks the calls that an async handler has passed to threads.

Cancelling a task doesn't stop the thread that it awaits. So an aborted handler only counts as
finished once those calls have returned, and until then, it is treated like a sync one that hangs.
"""

import asyncio
import contextlib
import contextvars
import functools
from concurrent.futures import Future
from typing import Any


class ThreadCalls:
    """The unfinished calls of one handler, including those of the tasks that it has started."""

    __slots__ = ("futures", "is_aborted")

    def __init__(self) -> None:
        self.futures: set[Future[Any]] = set()
        self.is_aborted = False


# The value must not refer to its run, which would form a cycle through the run's task.
current: contextvars.ContextVar[ThreadCalls | None] = contextvars.ContextVar(
    "jobq thread calls", default=None
)


def start_tracking() -> None:
    """Attributes the current context's calls to a new handler."""
    current.set(ThreadCalls())


def track[T](future: Future[T]) -> Future[T]:
    """Adds a call to the current handler's, if there is one, and returns it."""
    if (calls := current.get()) is not None:
        calls.futures.add(future)
        future.add_done_callback(calls.futures.discard)
    return future


async def wait_after_abort() -> None:
    """Waits for the current handler's unfinished calls, ignoring cancellation.

    Later calls don't count, because a background task that it started may make them forever.
    """
    if (calls := current.get()) is None:
        return
    calls.is_aborted = True
    for future in calls.futures.copy():
        done = asyncio.Event()
        future.add_done_callback(functools.partial(_set_in_loop, asyncio.get_running_loop(), done))
        while not done.is_set():
            with contextlib.suppress(asyncio.CancelledError):
                await done.wait()


def _set_in_loop(loop: asyncio.AbstractEventLoop, event: asyncio.Event, _: object) -> None:
    with contextlib.suppress(RuntimeError):  # the event loop is closed
        loop.call_soon_threadsafe(event.set)
