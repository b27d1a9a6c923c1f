"""What a handler raises to say how its job continues, and what the library raises itself."""

from __future__ import annotations

import datetime
from typing import Any, Literal, NamedTuple

from ._text import Interval, interval

_UNITS = {"weeks", "days", "hours", "minutes", "seconds", "milliseconds", "microseconds"}


class Snooze(Exception):
    """Releases the job for some time. The attempt is not counted.

    `raise jobq.Snooze("5 min")` or `raise jobq.Snooze(minutes=5)`

    While the job waits, the SQL function `explain_job` shows the `reason`.

    With `cool_down`, no other job of the "queue", or of the job's "group", starts in this time
    either, for at most a day. That is for a service that says "too many requests".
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
            raise ValueError(f'cool_down is "queue" or "group", not {cool_down!r}')
        for option in parts.keys() - _UNITS:
            raise TypeError(
                f"Snooze has no option {option}; it has reason, cool_down, minutes, ..."
            )
        if (delay is None) == (not parts):
            raise TypeError("Snooze needs one delay, such as '5 min' or minutes=5, and not None")
        self.reason = None if reason is None else str(reason)
        self.cool_down = cool_down
        self.delay = interval(datetime.timedelta(**parts) if delay is None else delay)
        super().__init__(f"again in {self.delay}")


class RetryIn(Exception):
    """Fails the attempt, and says when the next one begins, overriding any backoff.

    With the delay None, the backoff applies, and only the text of the error is the caller's.
    """

    def __init__(self, delay: Interval | None, error: object = "") -> None:
        self.delay = None if delay is None else interval(delay)
        super().__init__(str(error) or f"again in {delay}")
        if isinstance(error, BaseException):
            self.__cause__ = error


class Discard(Exception):
    """Fails the job for good: it becomes a dead letter, whatever attempts it has left."""


class Child(NamedTuple):
    """How a child has ended. `state` is completed, dead, cancelled, expired or deleted."""

    id: int
    state: str
    result: Any
    error: str | None


class ChildFailed(Exception):
    """Raised by `job.run` and `job.run_many` if a child has ended without completing.

    `children` has a `Child` for each payload, so also the results of those that have completed.
    """

    def __init__(self, name: str, children: list[Child]) -> None:
        self.children = children
        first, *others = (child for child in children if child.state != "completed")
        why = ": " + first.error.partition("\n")[0] if first.error else ""
        more = f" (and {len(others)} more)" if others else ""
        super().__init__(f"child {first.id} ({name}) is {first.state}{why}{more}")


def ungrouped(error: BaseException) -> BaseException:
    """The error that decides how a job continues, since a `TaskGroup` wraps what its tasks raise.

    Of a group that has only `Discard`, `RetryIn` and `Snooze`, it is the first in this order. Every
    other error stands for itself.
    """
    if not isinstance(error, BaseExceptionGroup):
        return error
    members = [ungrouped(member) for member in error.exceptions]
    kinds = (Discard, RetryIn, Snooze)
    if not all(isinstance(member, kinds) for member in members):
        return error
    return next(member for kind in kinds for member in members if isinstance(member, kind))


class Stuck(RuntimeError):
    """The worker has ended, because handlers that ignore their abort had all slots of a queue.

    They still run. End the process, so that it is restarted. If handlers use the threads of an
    executor, that needs `os._exit`, because Python waits for these threads at its exit.
    """


# The server is busy or full: another try may succeed.
TRANSIENT = ("53", "57", "40001", "40P01", "55P03")


class ServerError(Exception):
    """PostgreSQL has refused a request of the library."""

    def __init__(self, sqlstate: str, message: str) -> None:
        self.sqlstate = sqlstate
        # Errors of PL/Proxy mean that a router does not reach a shard.
        self.transient = sqlstate.startswith(TRANSIENT) or message.startswith("PL/Proxy")
        super().__init__(message)


def sqlstate(error: BaseException | None) -> str | None:
    """The SQLSTATE of an error of any driver, also where an ORM has wrapped it."""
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
