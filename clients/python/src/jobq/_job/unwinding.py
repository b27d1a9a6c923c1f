"""Raises the errors that unwind a handler, and copes with a handler that swallows them all."""

import asyncio
import time
from typing import NoReturn

MAX_REFUSALS = 3000  # a job cannot have more steps and waits than this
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


async def slow_down(is_async: bool) -> None:
    """Keeps an endless loop that cannot be stopped from using the CPU."""
    if is_async:
        await asyncio.sleep(0)  # works without an event loop, as when the handler is being closed
        await asyncio.sleep(ENDLESS_LOOP_DELAY)
    else:
        time.sleep(ENDLESS_LOOP_DELAY)  # noqa: ASYNC251
