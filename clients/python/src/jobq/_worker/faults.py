"""Classifies the errors of a batch of operations, to decide whether and how to retry it."""

from __future__ import annotations

import enum

from .._db.connection import Lost
from ..errors import sqlstate


class Fault(enum.Enum):
    # The server can take no writes for now. Retry the same batch after a backoff.
    UNAVAILABLE = enum.auto()
    # Another transaction has locked one of the jobs. Postpone that job.
    LOCKED = enum.auto()
    # A deadlock, a statement timeout or a resource limit, for which one job or the size of the
    # batch may be responsible. A later try can succeed, but must not hold up the other jobs.
    INTERRUPTED = enum.auto()
    # The server will always reject one of the operations. This is the default, so that an
    # unforeseen error cannot block the worker.
    REJECTED = enum.auto()


def fault_of(error: Exception) -> Fault:
    # PL/Proxy's own errors mean that a router cannot reach a shard.
    if isinstance(error, Lost) or str(error).startswith("PL/Proxy"):
        return Fault.UNAVAILABLE
    state = sqlstate(error) or ""
    if state == "55P03":
        return Fault.LOCKED
    if state.startswith(("40", "53200", "53400", "57014")):
        return Fault.INTERRUPTED
    return Fault.UNAVAILABLE if state.startswith(("53", "57", "58")) else Fault.REJECTED
