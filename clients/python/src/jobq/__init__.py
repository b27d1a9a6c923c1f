"""Workers and producers for jobq, the job queue inside PostgreSQL."""

import typing

from ._producer.client import (
    Failure,
    JobCounts,
    JobInfo,
    cancel,
    count_jobs,
    create_queue,
    find_job,
    get_job,
    pause_queue,
    resume_queue,
    retry,
    wait_job,
)
from ._producer.definition import Definition, job, job_many
from ._producer.follow import LogLine, follow
from ._producer.job import Job
from ._producer.middleware import EnqueueMiddleware, JobMiddleware, NewJob
from ._producer.producer import close_batch, signal
from ._producer.subscribe import Event, Subscription, subscribe
from .errors import Child, ChildFailed, Discard, RetryIn, ServerError, Snooze, Stuck

if typing.TYPE_CHECKING:
    from ._worker.worker import Worker
else:

    def __getattr__(name):
        """Loads the worker at its first use, because most programs only enqueue."""
        if name != "Worker":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from ._worker.worker import Worker

        return Worker

    def __dir__():
        return [*globals(), "Worker"]


__all__ = [
    "Child",
    "ChildFailed",
    "Definition",
    "Discard",
    "EnqueueMiddleware",
    "Event",
    "Failure",
    "Job",
    "JobCounts",
    "JobInfo",
    "JobMiddleware",
    "LogLine",
    "NewJob",
    "RetryIn",
    "ServerError",
    "Snooze",
    "Stuck",
    "Subscription",
    "Worker",
    "cancel",
    "close_batch",
    "count_jobs",
    "create_queue",
    "find_job",
    "follow",
    "get_job",
    "job",
    "job_many",
    "pause_queue",
    "resume_queue",
    "retry",
    "signal",
    "subscribe",
    "wait_job",
]
