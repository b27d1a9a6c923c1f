"""Lists and removes schedules. `Definition.schedule` creates them."""

from __future__ import annotations

import dataclasses
import datetime
from collections.abc import AsyncIterator, Awaitable, Iterator
from typing import Any

from .._db import drivers
from .._db.drivers import Steps
from .calls import from_row, iterate, read_row, select_list, sync_or_async, sync_or_async_iterator
from .producer import as_text

PAGE = 1000  # schedules in one query


@dataclasses.dataclass(frozen=True)
class ScheduleInfo:
    """A schedule. The fields are columns of the view `jobq.schedules`."""

    name: str
    queue: str
    cron: str
    timezone: str
    state: str
    paused: bool
    missed: str
    overlap: str
    jitter: datetime.timedelta | None
    job_name: str | None
    payload: Any
    headers: dict[str, Any] | None
    priority: int | None
    max_attempts: int | None
    group_key: str | None
    timeout: datetime.timedelta | None
    expires_in: datetime.timedelta | None
    cost: int | None
    next_run_at: datetime.datetime | None
    last_run_at: datetime.datetime | None
    last_job_id: int | None
    last_error: str | None


@sync_or_async_iterator
def list_schedules(
    db: object, queue: str | None = None
) -> Iterator[ScheduleInfo] | AsyncIterator[ScheduleInfo]:
    """Iterates over the schedules that the role can read, or those of one queue, sorted by name.

    Use `async for` with an asynchronous connection.
    """
    values = [] if queue is None else [as_text("queue", queue, "text")]
    in_queue = "" if queue is None else "AND queue = {}"
    sql = (
        f"SELECT to_json(s)::text FROM (SELECT {select_list(ScheduleInfo.__annotations__)}"
        f" FROM jobq.schedules WHERE name > {{}} {in_queue} ORDER BY name LIMIT {PAGE}) s"
        " ORDER BY name"
    )

    def page(after: str | None) -> Steps[tuple[list[ScheduleInfo], str | None]]:
        rows = yield sql, [after or "", *values]
        schedules = [from_row(ScheduleInfo, read_row(row)) for (row,) in rows]
        return schedules, schedules[-1].name if len(schedules) == PAGE else None

    return iterate(db, page)


@sync_or_async
def unschedule(db: object, name: str) -> bool | Awaitable[bool]:
    """Removes a schedule, and returns whether it existed. Jobs that it has enqueued remain."""
    sql = "SELECT jobq.unschedule({})::text"
    return drivers.run(db, sql, [as_text("name", name, "text")], lambda rows: rows[0][0] == "true")
