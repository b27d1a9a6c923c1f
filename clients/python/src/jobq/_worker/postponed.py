"""Defers updates to jobs that another transaction has locked.

All of a worker's jobs share one connection for updates, so no call may wait long for a lock.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable
from typing import Generic, TypeVar

from .._producer.run import Run

T = TypeVar("T")

LOCKED = "55P03"
FIRST_WAIT = 250  # milliseconds for a lock, when something is sent for the first time
NO_WAIT = 1
FIRST_TRY = 0  # leaves the choice to `lock_timeout`


def limited(sql: str, wait: int) -> str:
    """The statement with a lock timeout. The server evaluates the condition first."""
    return (
        f"SELECT * FROM ({sql}) limited"
        f" WHERE (SELECT set_config('lock_timeout', '{wait}', true)) <> ''"
    )


def lease_of(run: Run) -> Hashable:
    """The same for all jobs whose results must keep their order."""
    return run.id if run.group_key is None else (run.token, run.group_key)


class Tries(Generic[T]):
    """What is postponed under one key, and when to try it again."""

    def __init__(self) -> None:
        self.items: list[T] = []
        self.round = self.patient_round = 1
        self.plan()

    def plan(self) -> None:
        self.due = time.monotonic() + min(0.1 * self.round, 1)


class Postponed(Generic[T]):
    """Belongs to the thread of the results. Other threads only read `count`."""

    def __init__(self) -> None:
        self.count = 0
        self.locked_at = float("-inf")  # when a call has last met a lock
        self._leases: dict[Hashable, Tries[T]] = {}
        self._patient_at = 0.0

    def lock_timeout(self, wait: int) -> int:
        """How long the next call waits for a lock.

        One transaction can lock many jobs, so first tries do not wait for a second after a call
        has met a lock.
        """
        if wait != FIRST_TRY:
            return wait
        return NO_WAIT if time.monotonic() - self.locked_at < 1 else FIRST_WAIT

    def add(self, key: Hashable, item: T) -> None:
        self._leases.setdefault(key, Tries()).items.append(item)
        self.count += 1

    def has(self, key: Hashable) -> bool:
        return key in self._leases and bool(self._leases[key].items)

    def pause(self) -> float:
        """Seconds until `resend` has something to do, provided that something is postponed."""
        return max(min(tries.due for tries in self._leases.values()) - time.monotonic(), 0)

    def resend(self, send: Callable[[list[T], int], object]) -> None:
        """Passes the items of one lease that is due to `send`, which can postpone them again.

        Most tries do not wait for a lock. But short transactions can keep a job locked all the
        time, so the rounds 1, 2, 4 and so on are patient. However many jobs are locked, patient
        tries take at most a fifth of the time.
        """
        key, tries = min(self._leases.items(), key=lambda pair: pair[1].due)
        start = time.monotonic()
        if start < tries.due:
            return
        items, tries.items = tries.items, []
        self.count -= len(items)
        if tries.round < tries.patient_round or start < self._patient_at:
            send(items, NO_WAIT)
        else:
            tries.patient_round = 2 * tries.round
            wait = min(125 * tries.round, 5000)
            send(items, wait)
            self._patient_at = start + 5 * min(time.monotonic() - start, wait / 1000)
        tries.round += 1
        tries.plan()
        if not tries.items:
            del self._leases[key]
