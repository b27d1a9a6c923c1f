"""Finds the steps, waits and checkpoints that an async handler has forgotten to await.

Such a call is a coroutine that never starts. One that has not started yet may also be waiting for
its task, its turn in a loop or a semaphore, so the rules here leave room for those.
"""

import asyncio
import inspect
from collections.abc import Coroutine
from typing import Any

from .step_scopes import Scope

MAX_LOOP_ITERATIONS = 10  # for a call to start through nested tasks

_WAIT_METHODS = ("suspend", "run", "run_many", "result", "continue_as_new")


class PendingCall:
    """A call of a `Job` method that has returned a coroutine."""

    __slots__ = ("coroutine", "method", "scope", "task")

    coroutine: Coroutine[Any, Any, Any]

    def __init__(self, method: str, scope: Scope | None) -> None:
        self.method = method
        self.scope = scope
        try:
            self.task = asyncio.current_task()
        except RuntimeError:  # the handler has made the call in a thread
            self.task = None


def overtaken_by(call: PendingCall, earlier: list[PendingCall]) -> list[PendingCall]:
    """Returns the earlier calls that should have started before this one, which is starting.

    A wait always should. Other calls should if the same task made them, unless it has left the
    order to code in another task, such as a concurrency limiter.
    """
    task = asyncio.current_task()
    if task and call.task and (task is call.task or task.get_coro() is call.coroutine):
        return [each for each in earlier if each.method in _WAIT_METHODS or each.task is call.task]
    return [each for each in earlier if each.method in _WAIT_METHODS]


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
