"""Defers updates to jobs that another transaction has locked.

All of a worker's jobs share one connection for updates, so no call may wait long for a lock.
"""

import math
import time
from collections.abc import Callable, Hashable

from .._job.actions import Action
from .._job.run import JobRun
from .operations import Operation

INITIAL_LOCK_TIMEOUT = 250  # milliseconds, for an operation's first attempt
MIN_LOCK_TIMEOUT = 1
AUTO_LOCK_TIMEOUT = 0  # let PostponedOperations.lock_timeout() choose


def lease_key(run: JobRun) -> Hashable:
    """Returns a key that is shared by all jobs whose outcomes must be sent in order."""
    return run.id if run.group_key is None else (run.token, run.group_key)


class PostponedLease:
    """One lease's postponed operations and their retry schedule."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.round = self.next_blocking_round = 1
        self.schedule_retry()

    def schedule_retry(self) -> None:
        self.retry_at = time.monotonic() + min(0.1 * self.round, 1)


class PostponedOperations:
    """All postponed operations. Owned by the results thread; others may only read `count`."""

    def __init__(self) -> None:
        self.count = 0
        self.last_lock_conflict_at = float("-inf")
        self._leases: dict[Hashable, PostponedLease] = {}
        self._next_blocking_at = 0.0

    def lock_timeout(self, requested: int) -> int:
        """Returns the lock timeout for the next statement, in milliseconds.

        One transaction can lock many jobs. To avoid waiting for each in turn, first attempts use
        the minimum timeout for one second after any lock conflict.
        """
        if requested != AUTO_LOCK_TIMEOUT:
            return requested
        return (
            MIN_LOCK_TIMEOUT
            if time.monotonic() - self.last_lock_conflict_at < 1
            else INITIAL_LOCK_TIMEOUT
        )

    def add(self, operation: Operation) -> None:
        self._leases.setdefault(lease_key(operation.run), PostponedLease()).operations.append(
            operation
        )
        self.count += 1

    def has(self, run: JobRun) -> bool:
        """Whether the job's lease has any postponed operations."""
        lease = self._leases.get(lease_key(run))
        return lease is not None and bool(lease.operations)

    def take_updates(self, run: JobRun) -> list[Operation]:
        """Removes the job's postponed log lines and costs, and returns those operations."""
        if (lease := self._leases.get(lease_key(run))) is None:
            return []
        updates = [op for op in lease.operations if op.run is run and op.action is Action.UPDATE]
        lease.operations = [op for op in lease.operations if op not in updates]
        self.count -= len(updates)
        if not lease.operations:
            del self._leases[lease_key(run)]
        return updates

    def time_until_due(self) -> float:
        """Returns the number of seconds until the next retry is due."""
        if not self._leases:
            return math.inf
        return max(min(lease.retry_at for lease in self._leases.values()) - time.monotonic(), 0)

    def retry(self, send: Callable[[list[Operation], int], object]) -> None:
        """Retries the postponed operations of the next lease that is due.

        `send` may postpone them again. Most retries fail immediately if the job is locked, so a
        steady stream of short transactions could starve them. Rounds 1, 2, 4 and so on therefore
        wait for the lock. These blocking retries are limited to a fifth of the thread's time,
        however many jobs are locked.
        """
        key, lease = min(self._leases.items(), key=lambda pair: pair[1].retry_at)
        start = time.monotonic()
        if start < lease.retry_at:
            return
        operations, lease.operations = lease.operations, []
        self.count -= len(operations)
        if lease.round < lease.next_blocking_round or start < self._next_blocking_at:
            send(operations, MIN_LOCK_TIMEOUT)
        else:
            lease.next_blocking_round = 2 * lease.round
            lock_timeout = min(125 * lease.round, 5000)
            send(operations, lock_timeout)
            self._next_blocking_at = start + 5 * min(time.monotonic() - start, lock_timeout / 1000)
        lease.round += 1
        lease.schedule_retry()
        if not lease.operations:
            del self._leases[key]
