"""Builds the names under which the server stores a job's steps and waits.

Names must be the same on every run, even though completed steps are skipped. Anything nested in a
step is therefore prefixed with that step's name, as in "round 1/vote".
"""

from __future__ import annotations

import threading

from .._checks import check_type
from .lifecycle import Lifecycle

# The server allows 256 bytes, of which the prefixes of a failed child call take 26.
MAX_NAME_BYTES = 230

_lock = threading.Lock()


class UsedNames:
    def __init__(self, run: Lifecycle) -> None:
        self._run = run
        self._steps: set[str] = set()  # steps that are running, or have returned during this run
        self.finished_waits: set[str] = set()  # waits that have returned during this run
        self._wait_numbers: dict[str, int] = {}  # the latest number for each wait name

    def qualify_name(self, name: str) -> str:
        check_type("the step name", name, str, "a str")
        step = self._run.current_step
        return name if step is None else f"{step}/{name}"

    def use(self, name: str) -> None:
        """Takes a qualified name for a step or child call.

        It is a fatal mistake to use a name twice, because the second step would get the first
        one's saved result instead of running.
        """
        with _lock:
            is_used = name in self._steps
            self._steps.add(name)
        if is_used:
            self._run.fail_fatally(
                f'step name "{name}" is used twice: step names must be unique, so in a loop,'
                " include the index"
            )
        if not 0 < len(name.encode(errors="replace")) <= MAX_NAME_BYTES or name.startswith("jobq."):
            self._run.fail_fatally(
                f'invalid step name "{name}": it must have 1 to {MAX_NAME_BYTES} bytes, including'
                ' the names of enclosing steps, and must not start with "jobq."'
            )

    def release(self, name: str) -> None:
        """Frees the name of a step that has failed, so that the handler can retry it."""
        self._steps.discard(name)

    def next_wait_name(self, name: str) -> str:
        """Numbers repeated waits ("vote", "vote#2"), so that each consumes a separate signal."""
        name = self.qualify_name(name)
        number = self._wait_numbers.get(name, 1)
        while (wait := name if number == 1 else f"{name}#{number}") in self.finished_waits:
            number += 1
        self._wait_numbers[name] = number
        return wait
