"""Tracks the running steps of one run, and whose code is calling.

That is a step's, middleware's or the handler's own.
"""

import asyncio
import contextlib
import contextvars
import threading
from collections.abc import Iterator
from typing import Any


class Scope:
    """Whose code is running: a step's, or without a step, middleware's. Handlers have no scope."""

    __slots__ = (
        "has_own_attempts",
        "interrupted",
        "may_repeat",
        "owner",
        "parent",
        "step",
        "task",
        "thread",
    )

    def __init__(self, owner: StepScopes, step: str | None, parent: Scope | None) -> None:
        self.owner = owner
        self.step = step
        self.parent = parent
        self.interrupted = False  # see interrupt_caller(); also set once the step has finished
        self.has_own_attempts = False  # the step has max_attempts
        self.may_repeat = True  # see may_repeat_step
        self.task: asyncio.Task[Any] | None = None
        self.thread = threading.get_ident()


current_scope: contextvars.ContextVar[Scope | None] = contextvars.ContextVar(
    "jobq scope", default=None
)


def enclosing_scopes(scope: Scope | None) -> Iterator[Scope]:
    while scope is not None:
        yield scope
        scope = scope.parent


class StepScopes:
    __slots__ = ("blocked", "handler_interrupted", "running")

    def __init__(self) -> None:
        self.handler_interrupted = False  # see interrupt_caller()
        # Includes checkpoints that are being saved. Change it only under the lifecycle's lock.
        self.running: tuple[Scope, ...] = ()
        self.blocked: tuple[Scope | None, ...] = ()  # the callers that are waiting for other steps

    @property
    def current(self) -> Scope | None:
        scope = current_scope.get()
        return scope if scope is not None and scope.owner is self else None

    @property
    def current_step(self) -> str | None:
        """The name of the innermost step whose function is running the caller."""
        scope = self.current
        return None if scope is None else scope.step

    def steps_outside(self, scope: Scope | None) -> list[Scope]:
        """Returns the running steps that do not enclose this scope."""
        enclosing = set(enclosing_scopes(scope))
        return [step for step in self.running if step not in enclosing]

    def are_all_blocked(self) -> bool:
        """Whether every running step is blocked, or encloses one that is."""
        blocked = {step for scope in self.blocked for step in enclosing_scopes(scope)}
        return blocked.issuperset(self.running)

    @contextlib.contextmanager
    def outside_handler(self) -> Iterator[None]:
        """Runs middleware, which may start steps even after the handler has failed."""
        token = current_scope.set(Scope(self, None, None))
        try:
            yield
        finally:
            current_scope.reset(token)

    def interrupt_caller(self) -> None:
        """Records that a call has raised because the run is stopping.

        The code around it must not react with steps of its own, such as a refund, or return as if
        the work had been done.
        """
        self.handler_interrupted = True
        for scope in enclosing_scopes(self.current):
            scope.interrupted = True

    @property
    def caller_interrupted(self) -> bool:
        scope = self.current
        return self.handler_interrupted if scope is None else scope.interrupted

    @property
    def may_repeat_step(self) -> bool:
        """Whether the current step can run again in this run.

        If it has nested steps or waits, it cannot, because only a replay would skip them.
        """
        return self.current is not None and self.current.may_repeat

    def forbid_repeat(self) -> None:
        """Makes `may_repeat_step` false for the current step and those that enclose it."""
        for scope in enclosing_scopes(self.current):
            scope.may_repeat = False

    def cancel_steps(self, reason: str | None) -> None:
        """Cancels the tasks that are running steps, without interrupting any task's cleanup."""
        for task in {scope.task for scope in self.running}:
            if task is not None and not task.cancelling():
                task.get_loop().call_soon_threadsafe(task.cancel, reason)
