"""Enqueue and run jobs with jobq, the job queue inside PostgreSQL.

Define a job with the `job` decorator, enqueue it with `Definition.enqueue`, and run it with a
`Worker` or `python -m jobq`.

Functions with a `db` parameter run on your connection and in its transaction. Pass a psycopg 3 or
asyncpg connection, a SQLAlchemy or SQLModel session or connection, or `django.db.connection`. With
an async connection, await the result. Database errors are raised as your driver's exceptions.

An `Interval` is a `timedelta` or a PostgreSQL interval such as `"5 minutes"`.
"""

import typing

from ._client.adopt import adopt
from ._client.batches import BatchInfo, BatchMember, close_batch, get_batch, list_batch_members
from ._client.definition import Definition, job, job_many
from ._client.enqueue import signal
from ._client.follow import LogLine, follow
from ._client.groups import pause_group, resume_group, unblock_group
from ._client.list_workers import WorkerInfo, list_workers
from ._client.manage_jobs import (
    Explanation,
    Failure,
    JobInfo,
    JobPage,
    alter_job,
    cancel,
    delete_jobs,
    explain_job,
    find_job,
    get_job,
    list_jobs,
    list_jobs_page,
    rerun,
    retry,
    retry_dead_jobs,
    wait_job,
)
from ._client.query_jobs import JobQueryResult, query_jobs
from ._client.queues import (
    JobCounts,
    QueueInfo,
    count_jobs,
    create_queue,
    drop_queue,
    get_queue,
    list_queues,
    pause_queue,
    purge_queue,
    resume_queue,
)
from ._client.schedules import ScheduleInfo, list_schedules, unschedule
from ._client.shards import shard_of
from ._client.subscribe import Event, Subscription, subscribe
from ._dashboard.asgi import dashboard
from ._dashboard.mount import DashboardUser
from ._db.queue_settings import QueueOptions
from ._job.job import ChildHandle, Job
from ._job.middleware import EnqueueMiddleware, JobMiddleware, NewJob
from ._literals import (
    AbortReason,
    AfterDead,
    BackoffStrategy,
    CancelStatus,
    ChildState,
    DeleteStatus,
    EventName,
    JobOrder,
    JobState,
    ListState,
    MemberState,
    Missed,
    OnConflict,
    OnCrash,
    OnDead,
    OnExisting,
    OnRetry,
    Overlap,
    PurgeState,
    QueueEvent,
    RunOutcome,
    ScheduleState,
    SignalStatus,
    WorkerState,
)
from .errors import (
    Child,
    ChildFailed,
    Discard,
    ResultDropped,
    RetryIn,
    ServerError,
    Snooze,
    StepFailed,
    Stuck,
    Suspended,
)

if typing.TYPE_CHECKING:
    from ._worker.worker import Worker
else:

    def __getattr__(name):
        """Imports `Worker` lazily, because most programs only enqueue jobs."""
        if name != "Worker":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from ._worker.worker import Worker

        return Worker

    def __dir__():
        return [*globals(), "Worker"]


__all__ = [
    "AbortReason",
    "AfterDead",
    "BackoffStrategy",
    "BatchInfo",
    "BatchMember",
    "CancelStatus",
    "Child",
    "ChildFailed",
    "ChildHandle",
    "ChildState",
    "DashboardUser",
    "Definition",
    "DeleteStatus",
    "Discard",
    "EnqueueMiddleware",
    "Event",
    "EventName",
    "Explanation",
    "Failure",
    "Job",
    "JobCounts",
    "JobInfo",
    "JobMiddleware",
    "JobOrder",
    "JobPage",
    "JobQueryResult",
    "JobState",
    "ListState",
    "LogLine",
    "MemberState",
    "Missed",
    "NewJob",
    "OnConflict",
    "OnCrash",
    "OnDead",
    "OnExisting",
    "OnRetry",
    "Overlap",
    "PurgeState",
    "QueueEvent",
    "QueueInfo",
    "QueueOptions",
    "ResultDropped",
    "RetryIn",
    "RunOutcome",
    "ScheduleInfo",
    "ScheduleState",
    "ServerError",
    "SignalStatus",
    "Snooze",
    "StepFailed",
    "Stuck",
    "Subscription",
    "Suspended",
    "Worker",
    "WorkerInfo",
    "WorkerState",
    "adopt",
    "alter_job",
    "cancel",
    "close_batch",
    "count_jobs",
    "create_queue",
    "dashboard",
    "delete_jobs",
    "drop_queue",
    "explain_job",
    "find_job",
    "follow",
    "get_batch",
    "get_job",
    "get_queue",
    "job",
    "job_many",
    "list_batch_members",
    "list_jobs",
    "list_jobs_page",
    "list_queues",
    "list_schedules",
    "list_workers",
    "pause_group",
    "pause_queue",
    "purge_queue",
    "query_jobs",
    "rerun",
    "resume_group",
    "resume_queue",
    "retry",
    "retry_dead_jobs",
    "shard_of",
    "signal",
    "subscribe",
    "unblock_group",
    "unschedule",
    "wait_job",
]
