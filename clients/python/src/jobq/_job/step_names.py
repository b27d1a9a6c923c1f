"""Builds the names under which the server stores a job's steps and waits.

Names must be the same on every run, even though completed steps are skipped. Anything nested in a
step is therefore prefixed with that step's name, as in "round 1/vote".
"""

from __future__ import annotations

import contextlib
import contextvars
from collections.abc import Iterator

from .._checks import check_type

_running_step: contextvars.ContextVar[tuple[UsedNames | None, str]] = contextvars.ContextVar(
    "jobq step", default=(None, "")
)


class UsedNames:
    def __init__(self) -> None:
        self._finished_steps: set[str] = set()  # steps that have returned during this run
        self._running_steps: list[str] = []
        self.finished_waits: set[str] = set()  # waits that have returned during this run

    def qualify_name(self, name: str) -> str:
        check_type("the step name", name, str, "a str")
        owner, step = _running_step.get()
        return f"{step}/{name}" if owner is self else name

    @contextlib.contextmanager
    def in_step(self, step: str) -> Iterator[None]:
        token = _running_step.set((self, step))
        self._running_steps.append(step)
        try:
            yield
        finally:
            self._running_steps.remove(step)
            _running_step.reset(token)

    def check_unused(self, step: str) -> None:
        """Rejects a duplicate step name, which would return the earlier result without running."""
        if step in self._finished_steps:
            raise ValueError(
                f'step name "{step}" is used twice: step names must be unique, so in a loop,'
                " include the index"
            )

    def mark_finished(self, step: str) -> None:
        self.check_unused(step)
        self._finished_steps.add(step)

    def check_thread(self) -> None:
        """Rejects a wait from another thread while a step is running.

        New threads don't inherit context variables, so we can't tell if the wait is nested in the
        step.
        """
        if self._running_steps and _running_step.get()[0] is not self:
            raise RuntimeError(
                "a job cannot wait while a step is running in another thread: wait in that step's"
                " thread, or after the step has finished"
            )

    def next_wait_name(self, name: str) -> str:
        """Numbers repeated waits ("vote", "vote#2"), so that each consumes a separate signal."""
        wait = name = self.qualify_name(name)
        number = 1
        while wait in self.finished_waits:
            number += 1
            wait = f"{name}#{number}"
        return wait
