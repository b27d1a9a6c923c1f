"""Represents a handler's outcome, as reported to the server."""

from typing import NamedTuple


class Complete(NamedTuple):
    result: str | None


class Fail(NamedTuple):
    error: str
    retry_in: str | None = None
    retry: bool = True


class Release(NamedTuple):
    delay: str = "0"
    reason: str | None = None
    unhandled: bool = False  # the worker cannot run the job; the delay is chosen later
    cool_down: tuple[str, str | None] | None = None  # (queue, group key) to cool down for `delay`
    pool_error: str | None = None  # why the job could not get its transaction


class NoHandler(Exception):
    """Raised by a framework adapter that has no handler for a job."""


Outcome = Complete | Fail | Release
# If we have no handler for a job, we release it, since a newer worker may be able to run it.
RELEASE_UNHANDLED = Release(unhandled=True)
NOT_STARTED = Release()  # the handler was never called
LEASE_NOT_RENEWED = Release(reason="its lease could not be renewed in time")
NO_FREE_CONNECTION = "the pool had no free connection within half of the job's timeout"
CUT_SHORT = (
    "the worker's shutdown grace period ended while the job was running, and it has no attempts"
    " left. Check whether it took effect before you retry. To prevent this, raise stop_after"
    " (--stop-after), or allow more attempts"
)
COMPLETED = Complete(None)
COMMITTED = Complete(None)  # already completed in the handler's transaction
