"""Builds the names under which the server stores a job's steps and waits.

Names must be the same on every run, even though completed steps are skipped. Anything nested in a
step is therefore prefixed with that step's name, as in "round 1/vote".
"""

import json
import threading

from .._checks import check_type
from .lifecycle import Lifecycle

# The children's IDs are saved as a step with this prefix, so that no other step can read them.
CHILDREN_PREFIX = "jobq.children:"
# The server allows 256 bytes, of which the prefixes of a failed child call take 26.
MAX_NAME_BYTES = 230

_lock = threading.Lock()


class UsedNames:
    def __init__(self, run: Lifecycle) -> None:
        self._run = run
        self._steps: set[str] = set()  # steps that are running, or have returned during this run
        self._finished_waits: set[str] = set()  # waits that have returned during this run
        self._wait_numbers: dict[str, int] = {}  # the latest number for each wait name
        self._returned_waits: set[str] = set()  # unnumbered names, since the last checkpoint
        self._waits_before_checkpoint: set[str] = set()

    def qualify_name(self, name: str) -> str:
        check_type("the step name", name, str, "a str")
        step = self._run.scopes.current_step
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
        number = self._wait_numbers.get(name, 1)
        while (wait := name if number == 1 else f"{name}#{number}") in self._finished_waits:
            number += 1
        self._wait_numbers[name] = number
        return wait

    def on_wait_returned(self, name: str, numbered_name: str) -> None:
        with _lock:
            self._finished_waits.add(numbered_name)
            self._returned_waits.add(name)

    def on_checkpoint_saved(self) -> None:
        with _lock:
            self._waits_before_checkpoint |= self._returned_waits
            self._returned_waits.clear()

    def check_wait(self, name: str, signals: list[str]) -> None:
        """It is a fatal mistake to repeat a wait's qualified name after a checkpoint.

        A run that starts from the checkpoint would number its waits from 1 again, and so would get
        the first signals again.
        """
        if name in self._waits_before_checkpoint:
            label = name.rpartition("/")[2]
            self._run.fail_fatally(
                f'wait name "{name}" is used again after a checkpoint, so a later run would get its'
                " first signal again: put the cursor in the name, as in"
                f' job.suspend(f"{label} {{cursor}}", any_of={json.dumps(signals)})'
            )
