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
        self._finished_steps: set[str] = set()  # the steps that have given this run a result
        self._running_steps: list[str] = []  # the steps whose functions are running
        self.finished_waits: set[str] = set()  # the waits that have given this run an answer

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
        """A second step of this name would get the first one's result, and never do its work."""
        if step in self._finished_steps:
            raise ValueError(
                f'step name "{step}" is used twice: step names must be unique, so in a loop,'
                " include the index"
            )

    def mark_finished(self, step: str) -> None:
        self.check_unused(step)
        self._finished_steps.add(step)

    def check_thread(self) -> None:
        """A new thread has no context, so it is not known whether a step has started it."""
        if self._running_steps and _running_step.get()[0] is not self:
            raise RuntimeError(
                "a job cannot wait while a step is running in another thread: wait in that step's"
                " thread, or after the step has finished"
            )

    def next_wait_name(self, name: str) -> str:
        """Numbers the waits of a name, so that each one gets another signal: "vote", "vote#2"."""
        wait = name = self.qualify_name(name)
        number = 1
        while wait in self.finished_waits:
            number += 1
            wait = f"{name}#{number}"
        return wait
