"""Keeps the final failures of steps and child jobs the same on every replay.

A failure is saved when the handler goes on from it, not when it happens. If nothing follows,
nothing is saved, so retrying the dead job runs the failed step again.
"""

import dataclasses
import threading
from collections.abc import Awaitable, Callable
from typing import Any

from ..errors import ChildFailed, StepFailed, sqlstate
from .error_text import error_message, join_truncated
from .unwinding import raise_unchained

# A failure is saved as a step of its own, which also restores the job's attempts.
FAILURE_PREFIX = "jobq.failed:"

MAX_MESSAGE_BYTES = 2000
_IN_FAILED_TRANSACTION = "25P02"


@dataclasses.dataclass
class FinalFailure:
    """What jobq keeps on an error that a retry may not change, hidden from the handler."""

    original: BaseException | None  # replaces a StepFailed that leaves the handler
    unsaved: Any  # the value to save, or None once it is saved
    may_repeat: bool  # whether the step runs again if the handler retries it at once
    is_final: bool  # whether the job dies if this error leaves the handler
    hint: str | None = None  # what to do about the dead job
    step: str | None = None  # the step's qualified name, unless an earlier run saved its failure
    is_handled: bool = False  # the handler has gone on from it, which also makes it final


def failure_of(error: BaseException | None) -> FinalFailure | None:
    return getattr(error, "_jobq_failure", None)


def set_failure(error: Any, failure: FinalFailure) -> None:
    error._jobq_failure = failure


def is_handled(error: BaseException) -> bool:
    return (failure := failure_of(error)) is not None and failure.is_handled


def failure_message(error: BaseException) -> str:
    """Returns the message of a step's error, in a form that can be stored without change."""
    return join_truncated([error_message(error) or "the step failed"], MAX_MESSAGE_BYTES)


def to_saved_failure(message: str, interrupted: bool) -> Any:
    """A step's failure is saved as its message, or as an object if it was interrupted."""
    return {"message": message, "interrupted": True} if interrupted else message


def from_saved_failure(step: str, saved: Any) -> StepFailed:
    if isinstance(saved, str):
        return StepFailed(step, saved)
    return StepFailed(step, saved["message"], saved["interrupted"])


class FinalFailures:
    def __init__(self, store_step: Callable[[str, Any], Awaitable[Any]]) -> None:
        self._store_step = store_step
        self._errors: dict[str, StepFailed | ChildFailed] = {}  # by step name
        self._lock = threading.Lock()

    @property
    def has_recent(self) -> bool:
        """Whether there is a failure that the handler has not gone on from."""
        with self._lock:
            return not all(map(is_handled, self._errors.values()))

    def add(self, name: str, error: StepFailed | ChildFailed, failure: FinalFailure) -> None:
        """Records a failure that the handler is about to receive."""
        set_failure(error, failure)
        with self._lock:
            self._errors[name] = error

    def check_retry(self, name: str) -> None:
        """Call this before a step starts. Raises its earlier failure, unless it may be retried."""
        with self._lock:
            failure = failure_of(self._errors.get(name))
            if failure is not None and (failure.is_handled or not failure.may_repeat):
                raise self._errors[name]
            self._errors.pop(name, None)

    async def save(self) -> None:
        """Call this before the handler goes on with a new step, a wait or a checkpoint.

        Concurrent callers may each send the same failure, which is harmless. If they waited for
        one another instead, cancelling one would affect the others.
        """
        with self._lock:
            errors = self._errors.copy()
            for error in errors.values():
                error._jobq_failure.is_handled = error._jobq_failure.is_final = True
        for name, error in errors.items():
            failure = error._jobq_failure
            if failure.unsaved is None:
                continue
            try:
                await self._store_step(FAILURE_PREFIX + name, failure.unsaved)
            except Exception as save_error:
                # If the step's own SQL error has aborted the transaction, report that error.
                if sqlstate(save_error) == _IN_FAILED_TRANSACTION:
                    raise_unchained(error if failure.original is None else failure.original)
                raise
            failure.unsaved = None
