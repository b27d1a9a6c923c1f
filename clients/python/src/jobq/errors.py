"""Exceptions that handlers raise to choose a job's outcome, and those that the library raises."""

import dataclasses
import datetime
from typing import Any, Literal

from ._checks import check_options
from ._literals import ChildState
from ._text import Interval, interval

DROPPED_KEY = "jobq_dropped"  # in a stored result, says why the real one is missing

_TIME_UNITS = ("weeks", "days", "hours", "minutes", "seconds", "milliseconds", "microseconds")


class Snooze(Exception):
    """Raise or return this from a handler to run the job later, without using an attempt.

    Args:
        delay: How long to wait: a `timedelta`, or an interval such as `"5 min"`.
        reason: Shown by `explain_job` while the job waits.
        cool_down: Also keeps other jobs in the `"queue"` or `"group"` from starting during the
            delay, for at most a day. Use it after an HTTP 429 response.
        **parts: `timedelta` arguments to use instead of `delay`, such as `minutes=5`.
    """

    def __init__(
        self,
        delay: Interval | None = None,
        reason: str | None = None,
        *,
        cool_down: Literal["queue", "group"] | None = None,
        **parts: float,
    ) -> None:
        if cool_down not in (None, "queue", "group"):
            raise ValueError(f'cool_down must be "queue" or "group", not {cool_down!r}')
        check_options("Snooze", parts, ("delay", "reason", "cool_down", *_TIME_UNITS))
        if delay is None and not parts:
            raise TypeError("Snooze requires a delay, such as '5 min' or minutes=5")
        if delay is not None and parts:
            raise TypeError("Snooze takes only one delay: pass '5 min' or minutes=5, but not both")
        self.reason = None if reason is None else str(reason)
        self.cool_down = cool_down
        self.delay = interval(datetime.timedelta(**parts) if delay is None else delay)
        super().__init__(f"snoozed for {self.delay}")


class RetryIn(Exception):
    """Raise or return this from a handler to fail the attempt and choose the retry delay.

    It overrides any backoff. If this was the last attempt, the job is marked dead.

    Args:
        delay: A `timedelta`, an interval such as `"5 min"`, or `None` to use the backoff.
        error: The message or exception to store as the attempt's error.
    """

    def __init__(self, delay: Interval | None, error: object = "") -> None:
        self.delay = None if delay is None else interval(delay)
        super().__init__(str(error) or f"the handler requested a retry in {delay}")
        if isinstance(error, BaseException):
            self.__cause__ = error


class Discard(Exception):
    """Raise or return this from a handler to mark the job dead, skipping any remaining attempts.

    The message is stored as the job's error. Like `RetryIn` and `Snooze`, it also works inside an
    `asyncio.TaskGroup`, unless another task raises an ordinary error.

    A backoff function can return or raise it to give up. The job then keeps the handler's error.
    """


class StepFailed(Discard):
    """Raised by `job.step` once a step has failed for good.

    That happens when the step raises `Discard`, when it uses its own or the job's last attempt, or
    when the backoff function gives up on its error. Catch it to undo earlier steps or to fall back,
    with `except*` around a `TaskGroup`. If it leaves the handler, the job is marked dead.

    Once the handler goes on to another step, wait or checkpoint, the failure is saved, and every
    replay gets the same `StepFailed`. It therefore has the message of the step's error, but no
    `__cause__`.

    Attributes:
        step: The name that was passed to `job.step`.
        interrupted: Whether the step's last attempt was cut short, as by a crash or by cancelling
            its task, so that its work may or may not have been done. That can happen only to a step
            with `max_attempts`, or one around it.
    """

    __slots__ = ("_jobq_failure",)  # a slot, so that pickle and vars() leave it out
    _jobq_failure: Any

    def __init__(self, step: str, message: str, interrupted: bool = False) -> None:
        self.step = step
        self.interrupted = interrupted
        super().__init__(step, message)  # pickle calls the constructor with these

    def __str__(self) -> str:
        return str(self.args[1])


class ResultDropped(Discard):
    """Raised when you read the result of a job that completed, but whose result was not stored.

    The result was too large, or was not JSON-serializable. To check without raising, read
    `result_dropped`. A retry would not bring the result back, so if this error leaves a handler,
    the job is marked dead.

    Attributes:
        job_id: The ID of the job whose result is missing.
        reason: Why the result was dropped. It is empty if the queue's size limit left no room.
    """

    def __init__(self, job_id: int, reason: str) -> None:
        self.job_id = job_id
        self.reason = reason
        super().__init__(job_id, reason)  # pickle calls the constructor with these

    def __str__(self) -> str:
        suffix = f": {self.reason}" if self.reason else ""
        return f"job {self.job_id} completed, but its result was dropped{suffix}"


def dropped_reason(result: object) -> str | None:
    """Returns why a result was dropped, given what is stored for it, or None if it was not."""
    reason = result.get(DROPPED_KEY) if isinstance(result, dict) else None
    return reason if isinstance(reason, str) else None


class Suspended(BaseException):
    """Raised to exit a handler that has to wait for a signal, its child jobs or its next round.

    Every later step or wait in that run raises it too. Like `asyncio.CancelledError`, it is not an
    `Exception`, so `except Exception` lets it through. If you do catch it, re-raise it.
    """

    def __str__(self) -> str:
        return (
            "the job is waiting for a signal, its child jobs or its next round. If you catch this"
            " error, re-raise it"
        )


@dataclasses.dataclass(frozen=True)
class Child:
    """A child job's outcome, as listed in `ChildFailed`."""

    id: int
    """The job ID."""
    state: ChildState
    """One of `"completed"`, `"dead"`, `"cancelled"`, `"expired"` or `"deleted"`."""
    result: Any
    """The handler's return value, if the job has completed. May raise `ResultDropped`."""
    error: str | None
    """The error message, if the child is dead. It is shortened if many children have failed."""
    result_dropped: str | None = None
    """Why the result could not be stored, or `None`."""


class ChildFailed(Exception):
    """Raised by `job.run`, `job.run_many` and `ChildHandle.result` if a child did not complete.

    Once the handler goes on to another step, wait or checkpoint, the failure is saved. Every replay
    then gets the same `ChildFailed`, even if someone retries the child. If the error leaves the
    handler before that, the parent is retried, unless a child was discarded.

    Attributes:
        children: A `Child` for each payload, in order, including those that completed.
    """

    __slots__ = ("_jobq_failure",)
    _jobq_failure: Any

    def __init__(self, name: str, children: list[Child]) -> None:
        self.children = children
        first, *others = (child for child in children if child.state != "completed")
        reason = ": " + first.error.partition("\n")[0] if first.error else ""
        suffix = f" (and {len(others)} more)" if others else ""
        super().__init__(f"child {first.id} ({name}) is {first.state}{reason}{suffix}")


_OUTCOME_TYPES = (Discard, RetryIn, Snooze)


def raise_if_outcome(value: object) -> None:
    """Raises `value` if it is a `Discard`, `RetryIn` or `Snooze`, or one of those classes."""
    if isinstance(value, _OUTCOME_TYPES) or (
        isinstance(value, type) and issubclass(value, _OUTCOME_TYPES)
    ):
        raise value


def unwrap_exception_group(error: BaseException) -> BaseException:
    """Returns the exception that determines the job's outcome, unwrapping `TaskGroup` errors.

    If a group contains only `Discard`, `RetryIn` and `Snooze`, we pick one in that order of
    precedence. Any other exception is returned unchanged.
    """
    if not isinstance(error, BaseExceptionGroup):
        return error
    members = [unwrap_exception_group(member) for member in error.exceptions]
    if not all(isinstance(member, _OUTCOME_TYPES) for member in members):
        return error
    return next(member for kind in _OUTCOME_TYPES for member in members if isinstance(member, kind))


class Stuck(RuntimeError):
    """The worker stopped because handlers that ignored an abort filled its slots.

    That happens once all slots of all its queues are stuck, or all of one queue's slots are stuck
    past their jobs' timeouts.

    Those handlers are still running, so exit the process and let your supervisor restart it. If
    they use executor threads, exit with `os._exit`, because Python would wait for those threads.
    """


# Resource shortages, shutdowns, cancellations and lock conflicts, after which a retry may succeed.
TRANSIENT_SQLSTATES = ("53", "57", "40001", "40P01", "55P03")


class ServerError(Exception):
    """PostgreSQL rejected a request from the library.

    Statements that fail on your own connection raise your driver's exceptions instead.

    Attributes:
        sqlstate: The five-character SQLSTATE code.
        transient: Whether trying again may succeed, as after a deadlock or server shutdown.
    """

    def __init__(self, sqlstate: str, message: str) -> None:
        self.sqlstate = sqlstate
        self.transient = sqlstate.startswith(TRANSIENT_SQLSTATES)
        super().__init__(message)


def sqlstate(error: BaseException | None) -> str | None:
    """Returns the SQLSTATE from any driver's exception, even if an ORM has wrapped it."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        for name in ("sqlstate", "pgcode"):
            value: Any = getattr(error, name, None)
            if isinstance(value, str):
                return value
        inner: Any = getattr(error, "orig", None)
        error = inner if isinstance(inner, BaseException) else error.__cause__
    return None
