"""Finds the caller's checkpoint, which belongs to the innermost running step or to the handler.

A checkpoint is stored as a step with a reserved name, which each save replaces.
"""

import threading
from typing import Any, Literal, NoReturn

from .._db.json import as_stored
from .lifecycle import Lifecycle
from .step_scopes import Scope, enclosing_scopes

CHECKPOINT_STEP = "jobq.checkpoint"
_STEP_PREFIX = CHECKPOINT_STEP + ":"

type Use = Literal["read", "save"]


def is_checkpoint_name(name: str) -> bool:
    return name == CHECKPOINT_STEP or name.startswith(_STEP_PREFIX)


class Checkpoint:
    """One checkpoint, as a call of a handler sees it."""

    def __init__(self, run: Lifecycle, name: str, stored: Any) -> None:
        self.name = name
        self.lock = threading.Lock()
        self.uses: set[Use] = set()
        self.saves_sent = 0
        self.latest_save = 0  # which save the value is from, counting from 1
        self._run = run
        self._value = as_stored(stored)  # a copy, since the handler may change it
        self._readers: tuple[Scope | None, ...] = ()  # None is the handler itself
        self._first_read: object = None
        self._has_advanced = False  # a different value has been saved since the first read

    def read(self) -> Any:
        with self.lock:
            if not self._readers:
                self._first_read = as_stored(self._value)
            if (reader := self._run.scopes.current) not in self._readers:
                self._readers += (reader,)
            return self._value

    def on_saved(self, stored: Any) -> None:
        """Requires the lock."""
        self._value = as_stored(stored)
        if self._readers and stored != self._first_read:
            self._has_advanced = True

    @property
    def has_moved_on(self) -> bool:
        """Whether the caller has read the checkpoint, and this run has then saved another.

        A step that doesn't enclose the caller may do that, because replays skip that step.
        """
        if not self._has_advanced:
            return False
        callers = [None, *enclosing_scopes(self._run.scopes.current)]
        return any(reader in callers for reader in self._readers)


def _is_split(a: Checkpoint, b: Checkpoint) -> bool:
    """Whether one of two nested steps has only read its checkpoint, and the other only saved."""
    are_nested = a.name.startswith(b.name + "/") or b.name.startswith(a.name + "/")
    return are_nested and a.uses.isdisjoint(b.uses)


class Checkpoints:
    """A job's checkpoints, as one call of its handler sees them."""

    def __init__(self, run: Lifecycle, steps: dict[str, Any]) -> None:
        self._run = run
        self._earlier = {name: steps[name] for name in list(steps) if is_checkpoint_name(name)}
        self._used: dict[str, Checkpoint] = {}
        self._lock = threading.Lock()

    def use(self, how: Use) -> Checkpoint:
        """Returns the caller's checkpoint, and records that the caller reads or saves it."""
        step = self._run.scopes.current_step
        if self._run.caller_may_be_in_step and any(s.step for s in self._run.scopes.running):
            self._run.fail_fatally(
                "each step has its own checkpoint, and this thread cannot tell whether it belongs"
                " to the running step. Start its function with contextvars.copy_context().run, or"
                " with asyncio.to_thread()"
            )
        name = CHECKPOINT_STEP if step is None else _STEP_PREFIX + step
        with self._lock:
            if name not in self._used:
                self._used[name] = self._open(name)
            checkpoint = self._used[name]
            if how not in checkpoint.uses:
                checkpoint.uses.add(how)
                if any(_is_split(checkpoint, other) for other in self._used.values()):
                    self._refuse_mixed()
            return checkpoint

    def _refuse_mixed(self) -> NoReturn:
        self._run.fail_fatally(
            "each step has its own checkpoint, so a job cannot use checkpoints both inside and"
            " outside steps, or read one in a step and save it in another. Read and save it in the"
            " same step, and return the cursor from it"
        )

    def _open(self, name: str) -> Checkpoint:
        used = [name, *self._used]
        of_steps = [other for other in (*used, *self._earlier) if other != CHECKPOINT_STEP]
        if of_steps and CHECKPOINT_STEP in used:
            self._refuse_mixed()
        # In 1.0.0-rc3, steps saved under the handler's name. So does perform()'s option.
        source = CHECKPOINT_STEP if of_steps == [name] else name
        return Checkpoint(self._run, name, self._earlier.get(source))

    @property
    def has_moved_on(self) -> bool:
        return any(checkpoint.has_moved_on for checkpoint in list(self._used.values()))

    def check_replayed_wait(self, name: str) -> None:
        """A loop that has moved on means a new wait, but would get the old one's result again."""
        if self.has_moved_on:
            self.refuse_replay(name)

    def refuse_replay(self, name: str) -> NoReturn:
        self._run.fail_fatally(
            f'wait "{name}" already finished in an earlier run, and the checkpoint has changed'
            " since. If this is a new wait, start each round of the loop with it, put the cursor in"
            " its name and in the steps' names, and name its signal in any_of. If it follows a loop"
            " that saves checkpoints, put that loop inside a step"
        )
