"""Finds the steps, waits and checkpoints that an async handler has forgotten to await.

Such a call is a coroutine that never starts. One that has not started yet may also be waiting for
its task, its turn in a loop or a semaphore, so it usually has until its step or handler returns.
"""

import asyncio
import inspect
import sys
from collections.abc import Coroutine
from typing import Any

from .step_scopes import Scope

MAX_LOOP_ITERATIONS = 10  # for a call to start through nested tasks

_WAIT_METHODS = ("suspend", "run", "run_many", "result", "continue_as_new")


class PendingCall:
    """A call of a `Job` method that has returned a coroutine."""

    __slots__ = ("coroutine", "method", "scope")

    coroutine: Coroutine[Any, Any, Any]

    def __init__(self, method: str, scope: Scope | None) -> None:
        self.method = method
        self.scope = scope


def cannot_be_overtaken(calls: list[PendingCall]) -> list[PendingCall]:
    """Returns the calls that must start before a later one does.

    These are waits, which guard what follows them, and calls that nobody can await any more.
    """
    # The two references are the PendingCall's and the argument. A weak reference could not tell a
    # dropped coroutine from one whose task was cancelled before it started.
    return [c for c in calls if c.method in _WAIT_METHODS or sys.getrefcount(c.coroutine) <= 2]


def made_in_step(calls: list[PendingCall], step: Scope | None) -> list[PendingCall]:
    return [call for call in calls if call.scope is step]


async def find_forgotten(calls: list[PendingCall]) -> list[PendingCall]:
    """Gives any tasks time to start these calls, and returns the ones that nothing has started."""
    for _ in range(MAX_LOOP_ITERATIONS):
        await asyncio.sleep(0)
        calls = [c for c in calls if inspect.getcoroutinestate(c.coroutine) == inspect.CORO_CREATED]
        if not calls:
            break
    return calls
