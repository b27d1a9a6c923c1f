"""Builds the names under which the server stores a job's steps and waits.

Names must be the same on every run, even though completed steps are skipped. Anything nested in a
step is therefore prefixed with that step's name, as in "round 1/vote".
"""

from __future__ import annotations

import contextlib
import contextvars
from collections.abc import Iterator

from .._checks import check_type

_step: contextvars.ContextVar[tuple[Names | None, str]] = contextvars.ContextVar(
    "jobq step", default=(None, "")
)


class Names:
    def __init__(self) -> None:
        self._finished: set[str] = set()  # the steps that have given this run a result
        self._running: list[str] = []  # the steps whose functions are running
        self.answered: set[str] = set()  # the waits that have given this run an answer

    def full(self, name: str) -> str:
        check_type("the step name", name, str, "a str")
        owner, step = _step.get()
        return f"{step}/{name}" if owner is self else name

    @contextlib.contextmanager
    def inside(self, step: str) -> Iterator[None]:
        before = _step.set((self, step))
        self._running.append(step)
        try:
            yield
        finally:
            self._running.remove(step)
            _step.reset(before)

    def check_unused(self, step: str) -> None:
        """A second step of this name would get the first one's result, and never do its work."""
        if step in self._finished:
            raise ValueError(
                f'step name "{step}" is used twice: step names must be unique, so in a loop,'
                " include the index"
            )

    def finish(self, step: str) -> None:
        self.check_unused(step)
        self._finished.add(step)

    def check_thread(self) -> None:
        """A new thread has no context, so it is not known whether a step has started it."""
        if self._running and _step.get()[0] is not self:
            raise RuntimeError(
                "a job cannot wait while a step is running in another thread: wait in that step's"
                " thread, or after the step has finished"
            )

    def next_wait(self, name: str) -> str:
        """Numbers the waits of a name, so that each one gets another signal: "vote", "vote#2"."""
        wait = name = self.full(name)
        number = 1
        while wait in self.answered:
            number += 1
            wait = f"{name}#{number}"
        return wait
