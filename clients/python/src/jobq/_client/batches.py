"""Closes a batch, and reads its progress and its members' results."""

import dataclasses
import datetime
import json
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Coroutine,
    Iterator,
)
from typing import Any, overload

from .._db import drivers
from .._db.drivers import AsyncDatabase, QueryPlan, Rows
from .._db.values import to_sql_param
from .._job.dropped_result import WithoutResult, guard_result
from .._literals import MemberState
from .calls import from_row, paginate, sync_or_async, sync_or_async_iterator

PAGE_SIZE = 1000  # members per query

# Look up the batch's callback job first, so that a missing batch produces no rows. Querying the
# batch directly would raise an error and abort the caller's transaction.
_CALLBACK_JOB_SQL = "jobq.job(CAST({} AS text)::bigint) callback"


@dataclasses.dataclass(frozen=True)
class BatchInfo:
    """A batch's member counts, as returned by `get_batch`."""

    open: bool
    """Whether the batch is still waiting for `close_batch`."""
    total: int
    """The number of members."""
    waiting: int
    """Members that have not finished, including running ones."""
    completed: int
    """Members that have completed."""
    dead: int
    """Members that have failed permanently."""
    cancelled: int
    """Members that were cancelled, expired or deleted."""


@dataclasses.dataclass(frozen=True)
class BatchMember:
    """A job in a batch. If your role cannot read the job, only `id` and `state` are set."""

    id: int
    """The job ID."""
    name: str | None
    """The job name."""
    state: MemberState
    """How the job finished, or `"waiting"` if it has not."""
    result: Any
    """The handler's return value, if the job has completed. May raise `ResultDropped`."""
    error: str | None
    """The error message, if the job is dead."""
    finished_at: datetime.datetime | None
    """When the job finished, if it has."""
    result_dropped: str | None = None
    """Why the result could not be stored, or `None`."""


class _DroppedBatchMember(WithoutResult, BatchMember):
    pass


@overload
def close_batch(  # type: ignore[overload-overlap]
    db: AsyncDatabase, batch: int
) -> Coroutine[Any, Any, bool]: ...
@overload
def close_batch(db: object, batch: int) -> bool: ...
@drivers.takes_connection
def close_batch(db: object, batch: int) -> Any:
    """Closes a batch, so that its callback job starts once all members have completed.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        batch: The ID from `open_batch`.

    Returns:
        `True`, or `False` if the batch was already closed.
    """
    sql = "SELECT jobq.close_batch(CAST({} AS text)::bigint)::text"
    values = [to_sql_param("batch", batch, "bigint")]
    return drivers.run_query(db, sql, values, lambda rows: rows[0][0] == "true")


@sync_or_async
def get_batch(db: object, batch: int) -> BatchInfo | Awaitable[BatchInfo | None] | None:
    """Counts a batch's members by state. The call reads every member.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        batch: The ID from `open_batch`, which is `job.id` in the callback.

    Returns:
        The counts, or `None` if the callback job does not exist or your role cannot read it.
    """

    def read(rows: Rows) -> BatchInfo | None:
        return from_row(BatchInfo, json.loads(rows[0][0])) if rows else None

    sql = f"SELECT to_json(b)::text FROM {_CALLBACK_JOB_SQL}, jobq.batch(callback.job_id) b"
    return drivers.run_query(db, sql, [to_sql_param("batch", batch, "bigint")], read)


@sync_or_async_iterator
def list_batch_members(
    db: object, batch: int
) -> Iterator[BatchMember] | AsyncIterator[BatchMember]:
    """Iterates over a batch's members and their results in ID order, fetching pages as needed.

    Args:
        db: A connection, session, pool or engine. If it is async, iterate with `async for`.
        batch: The ID from `open_batch`, which is `job.id` in the callback. An unknown batch has no
            members.
    """
    batch_id = to_sql_param("batch", batch, "bigint")
    sql = (
        f"SELECT to_json(m)::text FROM {_CALLBACK_JOB_SQL},"
        f" jobq.members(callback.job_id, CAST({{}} AS text)::bigint, {PAGE_SIZE}) m (id)"
        " ORDER BY m.id"
    )

    def fetch_page(after: str | None) -> QueryPlan[tuple[list[BatchMember], str | None]]:
        rows = yield sql, [batch_id, after or "0"]
        members = [
            guard_result(from_row(BatchMember, json.loads(row)), _DroppedBatchMember)
            for (row,) in rows
        ]
        return members, str(members[-1].id) if len(members) == PAGE_SIZE else None

    return paginate(db, fetch_page)
