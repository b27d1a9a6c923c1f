"""Creates, reads and manages queues."""

from __future__ import annotations

import dataclasses
import datetime
from collections.abc import Awaitable, Iterable
from typing import Any, TypedDict, Unpack, cast

from .._db import drivers
from .._db.drivers import Steps
from .._text import Interval
from ..errors import ServerError
from .calls import (
    IF_USED,
    UNSET,
    Unset,
    call_if_used,
    from_row,
    read_row,
    select_list,
    sync_or_async,
)
from .producer import arguments, as_text, check_names


class JobCounts(TypedDict):
    """How many jobs of a queue are in each state."""

    ready: int
    delayed: int
    suspended: int
    pending: int
    active: int
    dead: int


class QueueOptions(TypedDict, total=False):
    """The options of `create_queue`, which are arguments of the SQL function."""

    max_attempts: int | None
    lease: Interval | None
    timeout: Interval | None
    backoff: str | None
    backoff_base: Interval | None
    backoff_cap: Interval | None
    concurrency: int | None
    group_concurrency: int | None
    rate_limit: int | None
    rate_interval: Interval | None
    rate_burst: int | None
    keep_completed: Interval | None
    keep_dead: Interval | None
    dead_letter_queue: str | None
    max_payload_bytes: int | None
    group_rate_limit: int | None
    group_rate_interval: Interval | None
    group_lease: Interval | None
    isolate_above: int | None
    limit_name: str | None
    aging: bool | None
    notify: bool | None
    keep_payload: bool | None
    events: list[str] | None
    alert_dead: int | None
    alert_dead_interval: Interval | None
    on_retry: str | None
    on_crash: str | None
    on_dead: str | None
    on_conflict: str | None


@dataclasses.dataclass(frozen=True)
class QueueInfo:
    """A queue's state and settings.

    `oldest_ready_age` has whole seconds, and is None if no job is ready. `settings` can be passed
    to `create_queue`: durations are timedeltas, and a limit that is not set is None.
    `completed_total` counts the jobs that have completed since PostgreSQL started.
    """

    name: str
    paused: bool
    pause_reason: str | None
    counts: JobCounts
    completed_total: int
    oldest_ready_age: datetime.timedelta | None
    settings: QueueOptions


_STATES = list(JobCounts.__annotations__)
_SETTINGS = [name for name in QueueOptions.__annotations__ if name != "on_conflict"]
_COLUMNS = [
    "queue",
    "paused",
    "pause_reason",
    "oldest_ready_age",
    "completed_total",
    *_STATES,
    *_SETTINGS,
]


def _select(columns: list[str]) -> str:
    return f"SELECT to_json(q)::text FROM (SELECT {select_list(columns)} FROM jobq.queues) q"


def _queue_info(row: dict[str, Any]) -> QueueInfo:
    counts = {state: row[state] for state in _STATES}
    settings = {name: row[name] for name in _SETTINGS}
    return from_row(
        QueueInfo, {**row, "name": row["queue"], "counts": counts, "settings": settings}
    )


def _read_queue(queue: str, columns: list[str]) -> Steps[dict[str, Any] | None]:
    """Returns the queue's row, or None if the queue is unused and the role could create it."""
    queue = as_text("queue", queue, "text")
    rows = yield f"SELECT ({_select(columns)} WHERE queue = {{}}) {IF_USED}", [queue, queue]
    if not rows:
        return None
    if rows[0][0] is None:
        message = f'queue "{queue}" does not exist, or this role has no privilege on it'
        raise ServerError("42704", message)
    return read_row(rows[0][0])


@sync_or_async
def get_queue(db: object, name: str) -> QueueInfo | Awaitable[QueueInfo | None] | None:
    """Returns the queue's state and settings, or None if it has not been created yet.

    Raises `ServerError` if the role can neither see the queue nor create it.
    """

    def steps() -> Steps[QueueInfo | None]:
        row = yield from _read_queue(name, _COLUMNS)
        return None if row is None else _queue_info(row)

    return drivers.run_steps(db, steps())


@sync_or_async
def list_queues(db: object) -> list[QueueInfo] | Awaitable[list[QueueInfo]]:
    """Returns all queues on which the role has a privilege, sorted by name."""
    sql = f'{_select(_COLUMNS)} ORDER BY queue COLLATE "C"'
    return drivers.run(db, sql, [], lambda rows: [_queue_info(read_row(row)) for (row,) in rows])


@sync_or_async
def count_jobs(db: object, queue: str) -> JobCounts | Awaitable[JobCounts]:
    """Returns how many jobs are in each state. All counts of an unused queue are 0.

    Raises `ServerError` if the role can neither see the queue nor create it.
    """

    def steps() -> Steps[JobCounts]:
        row = yield from _read_queue(queue, ["queue", *_STATES])
        return cast(JobCounts, {state: row[state] if row else 0 for state in _STATES})

    return drivers.run_steps(db, steps())


def _create_queue(name: str, **options: Unpack[QueueOptions]) -> Steps[bool]:
    check_names("create_queue", QueueOptions, options)
    name = as_text("queue", name, "text")
    reset = [key for key, value in options.items() if value is None and key in _SETTINGS]
    sql, values = arguments({**options, "reset": reset or None})
    rows = yield f"SELECT jobq.create_queue({{}}{sql})::text", [name, *values]
    return bool(rows[0][0] == "true")


def add_queue(name: str, **options: Unpack[QueueOptions]) -> Steps[bool]:
    """Creates a queue on demand. It is no error if another role has just created it."""
    options["on_conflict"] = "keep"
    return _create_queue(name, **options)


def create_and_call(function: str, queue: str, **options: object) -> Steps[None]:
    """Calls a SQL function on a queue, and first creates the queue if it is unused."""
    queue = as_text("queue", queue, "text")
    named, values = arguments(options)
    sql = f"SELECT jobq.{function}({{}}{named})::text"
    if not (yield f"{sql} {IF_USED}", [queue, *values, queue]):
        yield from add_queue(queue)
        yield sql, [queue, *values]


@sync_or_async
def create_queue(db: object, name: str, **options: Unpack[QueueOptions]) -> bool | Awaitable[bool]:
    """Creates a queue with the settings in `QueueOptions`. Returns False if it already exists.

    An existing queue gets the given settings and keeps all others, unless `on_conflict` is "keep"
    or "error". None resets a setting to its default, so `rate_limit=None` removes the rate limit.
    Durations are timedeltas or intervals such as "5 min".
    """
    return drivers.run_steps(db, _create_queue(name, **options))


@sync_or_async
def pause_queue(db: object, name: str, reason: str | None = None) -> Awaitable[None] | None:
    """Stops workers from claiming the queue's jobs. Running jobs continue.

    An unused queue is created, so that it can be paused before its first job.
    """
    return drivers.run_steps(db, create_and_call("pause_queue", name, reason=reason))


@sync_or_async
def resume_queue(db: object, name: str) -> Awaitable[None] | None:
    """Lets workers claim a paused queue's jobs again."""
    return call_if_used(db, "resume_queue", name, lambda result: None)


@sync_or_async
def purge_queue(
    db: object,
    queue: str,
    *,
    states: Iterable[str] = ("ready", "delayed"),
    max_jobs: int | Unset = UNSET,
) -> int | Awaitable[int]:
    """Deletes all jobs in the given states, or at most `max_jobs`, and returns how many.

    The states are "ready", "delayed", "suspended", "pending", "dead", "lost" and "completed", which
    includes cancelled and expired jobs. Jobs that another transaction has locked are skipped.
    """
    return call_if_used(
        db, "purge_queue", queue, lambda count: int(count or 0), states=states, max_jobs=max_jobs
    )


@sync_or_async
def drop_queue(db: object, name: str, *, force: bool = False) -> bool | Awaitable[bool]:
    """Removes a queue and its history. Returns whether it existed.

    The server refuses if the queue has waiting, active or dead jobs, or a schedule. With `force`,
    it deletes those too.
    """
    return call_if_used(db, "drop_queue", name, lambda result: result is not None, force=force)
