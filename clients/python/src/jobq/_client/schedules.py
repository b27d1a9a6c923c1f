"""Lists, updates and removes schedules. `Definition.schedule` builds their options."""

import dataclasses
import datetime
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

from .._db import drivers
from .._db.drivers import QueryPlan, Rows
from .._db.values import to_sql_param
from .._literals import Missed, Overlap, ScheduleState
from . import declared_schedules
from .calls import from_row, paginate, parse_row, select_list, sync_or_async, sync_or_async_iterator

PAGE_SIZE = 1000  # schedules per query


@dataclasses.dataclass(frozen=True)
class ScheduleInfo:
    """A cron schedule, as returned by `list_schedules`."""

    name: str
    """The schedule's name."""
    queue: str
    """The queue name."""
    cron: str
    """The cron expression."""
    timezone: str
    """The time zone of the cron expression."""
    state: ScheduleState
    """One of `"active"`, `"disabled"` (paused or not enabled), `"finished"` (its only run has
    passed) or `"broken"` (its time zone or expression is no longer valid).
    """
    paused: bool
    """Whether the schedule is paused."""
    missed: Missed
    """The policy for runs missed during downtime: `"skip"`, `"last"` or `"all"`."""
    overlap: Overlap
    """The policy while the previous job is unfinished: `"allow"` or `"skip"`."""
    jitter: datetime.timedelta | None
    """The maximum random delay for each job."""
    job_name: str | None
    """The job name, which selects the handler."""
    payload: Any
    """Each job's payload."""
    headers: dict[str, Any] | None
    """Each job's headers."""
    priority: int | None
    """The job's priority. Lower numbers start first."""
    max_attempts: int | None
    """The maximum number of attempts, including the first."""
    group_key: str | None
    """The job's group key, if any."""
    timeout: datetime.timedelta | None
    """The time limit for each attempt."""
    expires_in: datetime.timedelta | None
    """Each job's time to live."""
    cost: int | None
    """Each job's rate limit cost."""
    next_run_at: datetime.datetime | None
    """When the schedule fires next, if ever."""
    last_run_at: datetime.datetime | None
    """When the schedule last fired, if ever."""
    last_job_id: int | None
    """The ID of the most recently enqueued job."""
    last_error: str | None
    """Why the schedule is broken or failed to enqueue a job."""


def unschedulable(job_name: str, option: str) -> TypeError:
    """Returns the error for a job that has an option which schedules lack."""
    return TypeError(
        f'cannot schedule job "{job_name}" because schedules do not support its {option} option:'
        " schedule a separate job that enqueues it"
    )


def schedule_in_same_queue(
    name: str, queue: str, save: Callable[[str], QueryPlan[Rows]]
) -> QueryPlan[Rows]:
    """Creates or updates a schedule, but never moves it to another queue.

    `save` writes the schedule with the given on_conflict policy. If we find no schedule, we try
    on_conflict="keep", which returns NULL if a concurrent call has just created one. We then repeat
    the lookup. If our snapshot still cannot see that schedule, on_conflict="error" makes the call
    fail rather than move it.
    """
    for on_conflict in ("keep", "error"):
        if found := (yield "SELECT queue FROM jobq.schedules WHERE name = {}", [name]):
            if found[0][0] != queue:
                raise ValueError(
                    f'schedule "{name}" already exists in queue "{found[0][0]}". To schedule this'
                    f' job in queue "{queue}" as well, give each schedule a distinct name. To move'
                    f' the existing schedule instead, pass name="{name}".'
                )
            return (yield from save("replace"))
        rows = yield from save(on_conflict)
        if rows[0][0] is not None:
            break
    return rows


@sync_or_async_iterator
def list_schedules(
    db: object, queue: str | None = None
) -> Iterator[ScheduleInfo] | AsyncIterator[ScheduleInfo]:
    """Iterates over the schedules that your role can read, sorted by name.

    Args:
        db: A connection, session, pool or engine. If it is async, iterate with `async for`.
        queue: Only list this queue's schedules. Defaults to all queues.
    """
    values = [] if queue is None else [to_sql_param("queue", queue, "text")]
    queue_filter = "" if queue is None else "AND queue = {}"
    # The view is already sorted by name. An ORDER BY in the subquery could force a full scan.
    sql = (
        f"SELECT to_json(s)::text FROM (SELECT {select_list(ScheduleInfo.__annotations__)}"
        f" FROM jobq.schedules WHERE name > {{}} {queue_filter} LIMIT {PAGE_SIZE}) s"
        " ORDER BY name"
    )

    def fetch_page(after: str | None) -> QueryPlan[tuple[list[ScheduleInfo], str | None]]:
        rows = yield sql, [after or "", *values]
        schedules = [from_row(ScheduleInfo, parse_row(row)) for (row,) in rows]
        return schedules, schedules[-1].name if len(schedules) == PAGE_SIZE else None

    return paginate(db, fetch_page)


@sync_or_async
def unschedule(db: object, name: str) -> bool | Awaitable[bool]:
    """Deletes a schedule. Jobs that it has already enqueued remain.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        name: The schedule's name, which is the job name unless you chose another.

    Returns:
        Whether a schedule with this name existed and was visible to your role.
    """
    name = to_sql_param("name", name, "text")

    def read(rows: Rows) -> bool:
        declared_schedules.forget(name)
        return bool(rows[0][0] == "true")

    return drivers.run_query(db, "SELECT jobq.unschedule({})::text", [name], read)
