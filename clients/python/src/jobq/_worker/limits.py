"""Stops a worker when its queues are empty, or it reaches its job or memory limit."""

from __future__ import annotations

import logging
import sys

log = logging.getLogger("jobq")


def resident_bytes() -> int:
    """The memory of this process. Without /proc it is the most that the process has had."""
    import resource  # Windows lacks it, but must be able to import jobq.testing

    try:
        with open("/proc/self/statm") as numbers:
            return int(numbers.read().split()[1]) * resource.getpagesize()
    except OSError:
        most = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return most if sys.platform == "darwin" else most * 1024


class Limits:
    """Belongs to the thread of the claims. A worker at a limit lets its jobs end, and stops."""

    def __init__(self, until_empty: bool, max_jobs: int | None, max_memory: int | None) -> None:
        if any(limit is not None and limit < 1 for limit in (max_jobs, max_memory)):
            raise ValueError("max_jobs and max_memory must be at least 1")
        self.until_empty = until_empty
        self.max_jobs = max_jobs or sys.maxsize
        self.taken = 0  # jobs that were claimed, and have a handler
        self.reached: str | None = None  # why the worker takes no more jobs
        self._max_memory = max_memory

    def allow_claim(self) -> bool:
        if self.taken >= self.max_jobs:
            self.reach(f"reached the limit of {self.taken} jobs")
        # A worker that is too large from its start still runs a job, so that the queue moves.
        elif self._max_memory and self.taken and resident_bytes() > self._max_memory:
            self.reach(f"memory usage exceeds the limit of {self._max_memory} bytes")
        return self.reached is None

    def reach(self, why: str) -> None:
        if self.reached is None:
            self.reached = why
            log.info("the worker is no longer claiming jobs: %s", why)
