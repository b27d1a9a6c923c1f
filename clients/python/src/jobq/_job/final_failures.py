"""Keeps the final failures of steps and child jobs the same on every replay.

A failure is saved when the handler goes on from it, not when it happens. If nothing follows,
nothing is saved, so retrying the dead job runs the failed step again.
"""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from ..errors import ChildFailed, StepFailed, sqlstate
from .error_text import error_message, join_truncated
from .lifecycle import Lifecycle
from .unwinding import raise_unchained

# A failure is saved as a step of its own, which also restores the job's attempts.
FAILURE_PREFIX = "jobq.failed:"

MAX_MESSAGE_BYTES = 2000
_IN_FAILED_TRANSACTION = "25P02"


class FinalFailure(NamedTuple):
    error: StepFailed | ChildFailed  # what the handler receives
    original: BaseException  # what the job's error will be if that leaves the handler
    unsaved: Any  # the value to save, or None if an earlier run has saved it
    may_repeat: bool  # whether the step runs again if the handler retries it at once


def failure_message(error: BaseException) -> str:
    """Returns the message of a step's error, in a form that can be stored without change."""
    return join_truncated([error_message(error) or "the step failed"], MAX_MESSAGE_BYTES)


class FinalFailures:
    def __init__(self, run: Lifecycle, store_step: Callable[[str, Any], Awaitable[Any]]) -> None:
        self._run = run
        self._store_step = store_step
        self._recent: dict[str, FinalFailure] = {}  # those that the handler has not gone on from
        self._handled: dict[str, Exception] = {}  # all others
        self._unsaved: dict[str, FinalFailure] = {}  # handled, but not yet stored
        self._lock = threading.Lock()

    @property
    def has_recent(self) -> bool:
        return bool(self._recent)

    def add(self, name: str, failure: FinalFailure) -> None:
        """Records a failure that the handler is about to receive."""
        with self._lock:
            self._recent[name] = failure

    def check_retry(self, name: str) -> None:
        """Call this before a step starts. Raises its earlier failure, unless it may be retried."""
        with self._lock:
            if name in self._handled:
                raise self._handled[name]
            if name in self._recent and not self._recent[name].may_repeat:
                raise self._recent[name].error
            self._recent.pop(name, None)

    async def save(self) -> None:
        """Call this before the handler goes on with a new step, a wait or a checkpoint.

        Concurrent callers may each send the same failure, which is harmless. If they waited for
        one another instead, cancelling one would affect the others.
        """
        with self._lock:
            for name, failure in self._recent.items():
                self._run.mark_handled(failure.error, failure.original)
                self._handled[name] = failure.error
                if failure.unsaved is not None:
                    self._unsaved[name] = failure
            self._recent.clear()
            unsaved = self._unsaved.copy()
        for name, failure in unsaved.items():
            try:
                await self._store_step(FAILURE_PREFIX + name, failure.unsaved)
            except Exception as error:
                # If the step's own SQL error has aborted the transaction, report that error.
                if sqlstate(error) == _IN_FAILED_TRANSACTION:
                    raise_unchained(failure.original)
                raise
            self._unsaved.pop(name, None)
