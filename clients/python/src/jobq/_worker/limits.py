"""Stops a worker when its queues are empty, or it reaches its job or memory limit."""

import sys

from .._job.run import JobRun
from .._log import log


def resident_bytes() -> int:
    """Returns the process's resident set size, or its peak size on systems without /proc."""
    import resource  # imported lazily so that jobq.testing still loads on Windows

    try:
        with open("/proc/self/statm") as statm:
            return int(statm.read().split()[1]) * resource.getpagesize()
    except OSError:
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return peak if sys.platform == "darwin" else peak * 1024


class WorkerLimits:
    """Decides when the worker should stop claiming and exit. Owned by the claims thread."""

    def __init__(self, until_empty: bool, max_jobs: int | None, max_memory: int | None) -> None:
        if any(limit is not None and limit < 1 for limit in (max_jobs, max_memory)):
            raise ValueError("max_jobs and max_memory must be at least 1")
        self.until_empty = until_empty
        self.max_jobs = max_jobs or sys.maxsize
        self.claimed_jobs = 0  # excludes jobs that have no handler
        self.stop_reason: str | None = None  # set once a limit is reached
        self._max_memory = max_memory
        self._stop_reason_logged = False

    def can_claim(self, is_idle: bool) -> bool:
        """`is_idle` says that the worker holds no jobs, so none can be discounted any more."""
        if self.claimed_jobs >= self.max_jobs and is_idle:
            self.mark_reached(f"reached the limit of {self.claimed_jobs} jobs")
        # Always run at least one job, so that a worker that starts over the limit makes progress.
        elif self._max_memory and self.claimed_jobs and resident_bytes() > self._max_memory:
            self.mark_reached(f"memory usage exceeds the limit of {self._max_memory} bytes")
        return self.stop_reason is None and self.claimed_jobs < self.max_jobs

    def count_job(self, run: JobRun) -> None:
        run.counts_toward_limit = True
        self.claimed_jobs += 1

    def discount_job(self, run: JobRun) -> None:
        """Stops counting a job that was claimed but never ran.

        Otherwise, a worker could keep reaching its limit without running a single job.
        """
        if run.counts_toward_limit:
            run.counts_toward_limit = False
            self.claimed_jobs -= 1
            self.stop_reason = None

    def mark_reached(self, reason: str) -> None:
        if not self._stop_reason_logged:
            log.info("the worker is no longer claiming jobs: %s", reason)
        self._stop_reason_logged = True
        self.stop_reason = self.stop_reason or reason
