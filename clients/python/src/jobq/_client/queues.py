"""Creates, reads and manages queues."""

import dataclasses
import datetime
from collections.abc import Awaitable, Iterable
from typing import Any, TypedDict, Unpack, cast

from .._db import drivers
from .._db.drivers import QueryPlan
from .._db.queue_settings import SETTING_NAMES, QueueOptions, create_queue_plan, ensure_queue
from .._db.sql_arguments import non_null_arguments
from .._db.values import to_sql_param
from .._literals import PurgeState
from ..errors import ServerError
from .calls import (
    IF_QUEUE_EXISTS,
    UNSET,
    Unset,
    call_if_queue_exists,
    from_row,
    parse_row,
    select_list,
    sync_or_async,
)


class JobCounts(TypedDict):
    """The number of jobs in each state, for one queue."""

    ready: int
    """Jobs waiting for a worker, or for their turn in a group."""
    delayed: int
    """Jobs waiting for their start time or next retry."""
    suspended: int
    """Jobs waiting for a signal or for child jobs."""
    pending: int
    """Jobs waiting for dependencies or batch members."""
    active: int
    """Jobs that a worker has claimed."""
    dead: int
    """Jobs that have failed permanently."""


@dataclasses.dataclass(frozen=True)
class QueueInfo:
    """A snapshot of a queue's state, job counts and settings."""

    name: str
    """The queue name."""
    paused: bool
    """Whether the queue is paused."""
    pause_reason: str | None
    """The reason given to `pause_queue`, if any."""
    counts: JobCounts
    """The number of jobs in each state."""
    completed_total: int
    """The number of jobs completed since PostgreSQL started."""
    oldest_ready_age: datetime.timedelta | None
    """How long the oldest ready job has waited, rounded down to whole seconds.

    `None` if no job is ready.
    """
    settings: QueueOptions
    """The queue's settings, which you can pass to `create_queue`.

    Durations are `timedelta` objects, and an unset limit is `None`.
    """


_COUNTED_STATES = list(JobCounts.__annotations__)
_QUEUE_INFO_COLUMNS = [
    "queue",
    "paused",
    "pause_reason",
    "oldest_ready_age",
    "completed_total",
    *_COUNTED_STATES,
    *SETTING_NAMES,
]


def _select_queues_sql(columns: list[str]) -> str:
    return f"SELECT to_json(q)::text FROM (SELECT {select_list(columns)} FROM jobq.queues) q"


def _to_queue_info(row: dict[str, Any]) -> QueueInfo:
    counts = {state: row[state] for state in _COUNTED_STATES}
    settings = {name: row[name] for name in SETTING_NAMES}
    return from_row(
        QueueInfo, {**row, "name": row["queue"], "counts": counts, "settings": settings}
    )


def _read_queue(queue: str, columns: list[str]) -> QueryPlan[dict[str, Any] | None]:
    """Returns the queue's row, or None if it doesn't exist yet but the role could create it."""
    queue = to_sql_param("queue", queue, "text")
    rows = yield (
        f"SELECT ({_select_queues_sql(columns)} WHERE queue = {{}}) {IF_QUEUE_EXISTS}",
        [queue, queue],
    )
    if not rows:
        return None
    if rows[0][0] is None:
        message = (
            f'queue "{queue}" does not exist, or this role has no privileges on it: create it with'
            " create_queue(), or have its owner run jobq.grant_queue()"
        )
        raise ServerError("42704", message)
    return parse_row(rows[0][0])


@sync_or_async
def get_queue(db: object, name: str) -> QueueInfo | Awaitable[QueueInfo | None] | None:
    """Fetches a queue's state, job counts and settings.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        name: The queue name.

    Returns:
        The queue, or `None` if it does not exist yet.

    Raises:
        ServerError: If your role can neither see the queue nor create it (SQLSTATE 42704).
    """

    def plan() -> QueryPlan[QueueInfo | None]:
        row = yield from _read_queue(name, _QUEUE_INFO_COLUMNS)
        return None if row is None else _to_queue_info(row)

    return drivers.run_plan(db, plan())


@sync_or_async
def list_queues(db: object) -> list[QueueInfo] | Awaitable[list[QueueInfo]]:
    """Returns all queues on which your role has a privilege, sorted by name.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
    """
    sql = f'{_select_queues_sql(_QUEUE_INFO_COLUMNS)} ORDER BY queue COLLATE "C"'
    return drivers.run_query(
        db, sql, [], lambda rows: [_to_queue_info(parse_row(row)) for (row,) in rows]
    )


@sync_or_async
def count_jobs(db: object, queue: str) -> JobCounts | Awaitable[JobCounts]:
    """Counts a queue's jobs by state.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        queue: The queue name.

    Returns:
        The counts, which are all 0 if the queue does not exist yet.

    Raises:
        ServerError: If your role can neither see the queue nor create it (SQLSTATE 42704).
    """

    def plan() -> QueryPlan[JobCounts]:
        row = yield from _read_queue(queue, ["queue", *_COUNTED_STATES])
        return cast(JobCounts, {state: row[state] if row else 0 for state in _COUNTED_STATES})

    return drivers.run_plan(db, plan())


def call_creating_queue(function: str, queue: str, **options: object) -> QueryPlan[None]:
    """Calls a SQL function on a queue, creating the queue first if necessary."""
    queue = to_sql_param("queue", queue, "text")
    named, values = non_null_arguments(options)
    sql = f"SELECT jobq.{function}({{}}{named})::text"
    if not (yield f"{sql} {IF_QUEUE_EXISTS}", [queue, *values, queue]):
        yield from ensure_queue(queue)
        yield sql, [queue, *values]


@sync_or_async
def create_queue(db: object, name: str, **options: Unpack[QueueOptions]) -> bool | Awaitable[bool]:
    """Creates a queue, or updates its settings.

    It is safe to call on every application start. For an existing queue, only the settings you pass
    change, and they also apply to jobs already in the queue. Incompatible settings fail with
    SQLSTATE 22023.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        name: The queue name, up to 128 bytes. It is case-sensitive, and cannot end with `*`.
        **options: The settings in `QueueOptions`. `None` restores a default, so `rate_limit=None`
            removes the rate limit.

    Returns:
        `True` if the queue was created, or `False` if it already existed.
    """
    return drivers.run_plan(db, create_queue_plan(name, **options))


@sync_or_async
def pause_queue(db: object, name: str, reason: str | None = None) -> Awaitable[None] | None:
    """Stops all workers from claiming a queue's jobs until `resume_queue`.

    Running jobs continue, and you can still enqueue. A missing queue is created, if your role may
    create queues.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        name: The queue name.
        reason: A note for operators, which `get_queue` returns.
    """
    return drivers.run_plan(db, call_creating_queue("pause_queue", name, reason=reason))


@sync_or_async
def resume_queue(db: object, name: str) -> Awaitable[None] | None:
    """Lets workers claim a paused queue's jobs again, and clears its cool-down.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        name: The queue name.
    """
    return call_if_queue_exists(db, "resume_queue", name, lambda result: None)


@sync_or_async
def purge_queue(
    db: object,
    queue: str,
    *,
    states: Iterable[PurgeState] = ("ready", "delayed"),
    max_jobs: int | Unset = UNSET,
) -> int | Awaitable[int]:
    """Permanently deletes a queue's jobs by state: by default, all ready and delayed jobs.

    Running jobs, and jobs locked by another transaction, are skipped. Passing `None` as an option
    is an error.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        queue: The queue name.
        states: The states to purge: `"ready"`, `"delayed"`, `"suspended"`, `"pending"`, `"dead"`,
            `"lost"` (records of lost jobs) or `"completed"`, which includes cancelled and expired
            jobs. Defaults to ready and delayed. An empty list matches no jobs.
        max_jobs: The maximum number of jobs to delete. Defaults to no limit.

    Returns:
        The number of jobs deleted.
    """
    return call_if_queue_exists(
        db, "purge_queue", queue, lambda count: int(count or 0), states=states, max_jobs=max_jobs
    )


@sync_or_async
def drop_queue(db: object, name: str, *, force: bool = False) -> bool | Awaitable[bool]:
    """Permanently deletes a queue and its history.

    With `force`, it also deletes unfinished jobs, dead jobs and schedules. Otherwise the call fails
    if the queue has such jobs (SQLSTATE 55006) or schedules (2BP01).

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        name: The queue name.
        force: Whether to delete a queue that is still in use. Defaults to `False`.

    Returns:
        Whether the queue existed.
    """
    return call_if_queue_exists(
        db, "drop_queue", name, lambda result: result is not None, force=force
    )
