"""Lists the workers that the server knows about."""

import dataclasses
import datetime
import json
from collections.abc import Awaitable

from .._db import drivers
from .._db.values import to_sql_param
from .._literals import WorkerState
from .calls import from_row, sync_or_async


@dataclasses.dataclass(frozen=True)
class WorkerInfo:
    """A worker's activity in one queue. Fields that the worker does not report are `None`."""

    name: str | None
    """The worker's name."""
    queue: str | None
    """The queue name."""
    state: WorkerState
    """`"busy"`, `"idle"`, `"draining"` (it gets no new jobs) or `"silent"` (no heartbeats)."""
    jobs: int
    """The number of jobs the worker holds. Prefetched jobs count, so this can exceed `slots`."""
    slots: int | None
    """The worker's concurrency for this queue. Queues matched by one pattern share their slots."""
    total_slots: int | None
    """The worker's concurrency across all queues."""
    library: str | None
    """The client library that the worker uses."""
    version: str | None
    """The application version."""
    started_at: datetime.datetime | None
    """When the worker started."""
    last_heartbeat_at: datetime.datetime | None
    """When the server last heard from the worker."""
    oldest_started_at: datetime.datetime | None
    """When the worker claimed the oldest job that it still holds."""


@sync_or_async
def list_workers(
    db: object, queue: str | None = None
) -> list[WorkerInfo] | Awaitable[list[WorkerInfo]]:
    """Returns one entry per worker and queue, sorted by worker name and then by queue.

    A worker that has crashed stays in the list as `"silent"` for an hour.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        queue: Only list this queue's workers. Defaults to all queues that your role can monitor.
    """
    values = [] if queue is None else [to_sql_param("queue", queue, "text")]
    queue_filter = "" if queue is None else "WHERE queue = {}"
    sql = (
        "SELECT to_json(w)::text FROM (SELECT worker AS name, * FROM jobq.workers) w"
        f" {queue_filter} ORDER BY name, queue"
    )
    return drivers.run_query(
        db, sql, values, lambda rows: [from_row(WorkerInfo, json.loads(row)) for (row,) in rows]
    )
