"""Classifies errors from a batch of operations, to decide whether and how to retry it."""

import enum

from ..errors import sqlstate
from .connection import ConnectionLost


class ErrorClass(enum.Enum):
    # The server is temporarily unable to accept writes. Retry the same batch after a backoff.
    UNAVAILABLE = enum.auto()
    # Another transaction has locked one of the jobs. Postpone that job.
    LOCKED = enum.auto()
    # A deadlock, statement timeout or resource limit, possibly caused by one job or by the batch
    # size. A retry may succeed, but must not hold up the other jobs.
    TRANSIENT = enum.auto()
    # The server will always reject one of the operations. This is the default, so that an
    # unforeseen error cannot block the worker.
    REJECTED = enum.auto()


def classify_error(error: Exception) -> ErrorClass:
    if isinstance(error, ConnectionLost):
        return ErrorClass.UNAVAILABLE
    state = sqlstate(error) or ""
    if state == "55P03":
        return ErrorClass.LOCKED
    if state.startswith(("40", "53200", "53400", "57014")):
        return ErrorClass.TRANSIENT
    return ErrorClass.UNAVAILABLE if state.startswith(("53", "57", "58")) else ErrorClass.REJECTED
