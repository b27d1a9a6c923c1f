"""Defers updates to jobs that another transaction has locked.

All of a worker's jobs share one connection for updates, so no call may wait long for a lock.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Hashable

from .._producer.actions import Action
from .._producer.run import Run
from .operations import Operation

FIRST_WAIT = 250  # milliseconds for a lock, when something is sent for the first time
NO_WAIT = 1
FIRST_TRY = 0  # leaves the choice to `lock_timeout`


def lease_of(run: Run) -> Hashable:
    """The same for all jobs whose results must keep their order."""
    return run.id if run.group_key is None else (run.token, run.group_key)


class Tries:
    """What is postponed under one key, and when to try it again."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.round = self.patient_round = 1
        self.plan()

    def plan(self) -> None:
        self.due = time.monotonic() + min(0.1 * self.round, 1)


class Postponed:
    """Belongs to the thread of the results. Other threads only read `count`."""

    def __init__(self) -> None:
        self.count = 0
        self.locked_at = float("-inf")  # when a call has last met a lock
        self._leases: dict[Hashable, Tries] = {}
        self._patient_at = 0.0

    def lock_timeout(self, wait: int) -> int:
        """How long the next call waits for a lock.

        One transaction can lock many jobs, so first tries do not wait for a second after a call
        has met a lock.
        """
        if wait != FIRST_TRY:
            return wait
        return NO_WAIT if time.monotonic() - self.locked_at < 1 else FIRST_WAIT

    def add(self, operation: Operation) -> None:
        self._leases.setdefault(lease_of(operation.run), Tries()).operations.append(operation)
        self.count += 1

    def has(self, run: Run) -> bool:
        """Whether any operation of the job's lease is postponed."""
        tries = self._leases.get(lease_of(run))
        return tries is not None and bool(tries.operations)

    def take_notes(self, run: Run) -> list[Operation]:
        """Removes the job's postponed log lines and costs, and returns those operations."""
        if (tries := self._leases.get(lease_of(run))) is None:
            return []
        notes = [op for op in tries.operations if op.run is run and op.action is Action.NOTE]
        tries.operations = [op for op in tries.operations if op not in notes]
        self.count -= len(notes)
        if not tries.operations:
            del self._leases[lease_of(run)]
        return notes

    def pause(self) -> float:
        """The seconds until `resend` has something to do."""
        if not self._leases:
            return math.inf
        return max(min(tries.due for tries in self._leases.values()) - time.monotonic(), 0)

    def resend(self, send: Callable[[list[Operation], int], object]) -> None:
        """Passes one due lease's operations to `send`, which can postpone them again.

        Most tries do not wait for a lock. But short transactions can keep a job locked all the
        time, so the rounds 1, 2, 4 and so on are patient. However many jobs are locked, patient
        tries take at most a fifth of the time.
        """
        key, tries = min(self._leases.items(), key=lambda pair: pair[1].due)
        start = time.monotonic()
        if start < tries.due:
            return
        operations, tries.operations = tries.operations, []
        self.count -= len(operations)
        if tries.round < tries.patient_round or start < self._patient_at:
            send(operations, NO_WAIT)
        else:
            tries.patient_round = 2 * tries.round
            wait = min(125 * tries.round, 5000)
            send(operations, wait)
            self._patient_at = start + 5 * min(time.monotonic() - start, wait / 1000)
        tries.round += 1
        tries.plan()
        if not tries.operations:
            del self._leases[key]
