"""Reads and changes jobs."""

from __future__ import annotations

import dataclasses
import datetime
import json
import time
from collections.abc import AsyncIterator, Awaitable, Iterable, Iterator
from typing import Any

from .._db import drivers
from .._db.drivers import Rows, Steps
from .calls import (
    IF_USED,
    UNSET,
    Unset,
    call_if_used,
    from_row,
    given_arguments,
    iterate,
    sync_or_async,
    sync_or_async_iterator,
)
from .producer import Key, Time, arguments, as_text

MAX_PAGE = 1000  # jobs in one call of jobq.list_jobs
MAX_REDRIVE = 1_000_000  # jobs in one call of jobq.redrive

_ID = "CAST({} AS text)::bigint"
_SELECT_JOBS = (
    "SELECT to_json(j)::text FROM (SELECT *,"
    " CASE state WHEN 'dead' THEN jobq._error_kind(last_error) END AS error_kind FROM {call}) j"
)
JOB = _SELECT_JOBS.format(call=f"jobq.job({_ID})")


@dataclasses.dataclass(frozen=True)
class Failure:
    """An attempt that has failed."""

    attempt: int
    error: str | None
    worker: str | None
    started_at: datetime.datetime | None
    finished_at: datetime.datetime


@dataclasses.dataclass(frozen=True)
class JobInfo:
    """A job as the server has it. The fields are columns of the SQL function `jobq.job`."""

    id: int
    queue: str
    name: str | None
    state: str
    payload: Any
    headers: dict[str, Any] | None
    priority: int | None
    group_key: str | None
    unique_key: str | None
    attempt: int
    max_attempts: int | None
    worker: str | None
    progress: Any
    result: Any
    last_error: str | None
    error_kind: str | None  # groups dead jobs by their error, for the `error_kind` filters
    failures: list[Failure]
    enqueued_at: datetime.datetime
    run_at: datetime.datetime | None
    started_at: datetime.datetime | None
    finished_at: datetime.datetime | None

    @property
    def ended(self) -> bool:
        return self.state in ("completed", "dead", "cancelled", "expired")


@dataclasses.dataclass(frozen=True)
class JobPage:
    """A page of jobs. `cursor` leads to the next page, and is None at the end of the list."""

    jobs: list[JobInfo]
    cursor: str | None


@dataclasses.dataclass(frozen=True)
class Explanation:
    """One reason for a job's state: a keyword, a sentence, and a SQL statement if one can help."""

    kind: str
    message: str
    fix: str | None


def read_job(rows: Rows) -> JobInfo | None:
    return _job_info(json.loads(rows[0][0])) if rows else None


def _job_info(row: dict[str, Any]) -> JobInfo:
    failures = [from_row(Failure, failure) for failure in row["failures"] or ()]
    return from_row(JobInfo, {**row, "id": row["job_id"], "failures": failures})


def _id(job_id: int) -> str:
    return as_text("job_id", job_id, "bigint")


@sync_or_async
def get_job(db: object, job_id: int) -> JobInfo | Awaitable[JobInfo | None] | None:
    """Returns the job, or None if it never existed or is no longer kept."""
    return drivers.run(db, JOB, [_id(job_id)], read_job)


@sync_or_async
def find_job(db: object, queue: str, unique_key: Key) -> int | Awaitable[int | None] | None:
    """Returns the id of the waiting, active or dead job with this unique key, or None."""
    return call_if_used(
        db, "find_job", queue, lambda found: int(found) if found else None, unique_key=unique_key
    )


@sync_or_async
def wait_job(
    db: object, job_id: int, timeout: float = 30
) -> JobInfo | Awaitable[JobInfo | None] | None:
    """Returns the job when it has ended, or None if there is none.

    Raises TimeoutError after `timeout` seconds. It asks up to twice a second, because the procedure
    `jobq.wait_job` cannot run in a transaction, which most drivers begin by themselves.
    """
    return drivers.run_steps(db, _wait(job_id, timeout))


def _wait(job_id: int, timeout: float) -> Steps[JobInfo | None]:
    end, pause = time.monotonic() + timeout, 0.01
    while (job := read_job((yield JOB, [_id(job_id)]))) is not None and not job.ended:
        if (left := end - time.monotonic()) <= 0:
            raise TimeoutError(
                f"job {job_id} is still {job.state} after {timeout} s. It cannot start before the"
                " transaction that has enqueued it commits"
            )
        yield min(pause, left)
        pause = min(pause * 2, 0.5)
    return job


@sync_or_async_iterator
def list_jobs(
    db: object,
    queue: str,
    *,
    state: str = "all",
    name: str | None = None,
    group_key: Key | None = None,
    has: object = None,
    has_text: str | None = None,
    error_kind: str | None = None,
    page_size: int = 100,
) -> Iterator[JobInfo] | AsyncIterator[JobInfo]:
    """Iterates over a queue's jobs, fetching `page_size` at a time.

    Use `async for` with an asynchronous connection. A job must match every filter:

    - `state`: "ready", "delayed", "suspended", "pending", "active", "dead", "completed",
      "cancelled", "expired", "finished" (the last three together) or "all"
    - `name`, `group_key`: the job's name or group
    - `has`: a JSON value that the payload contains, such as `{"user": 7}`
    - `has_text`: text in any string or number of the payload, ignoring case
    - `error_kind`: a dead job's `error_kind`; needs `state="dead"`

    The list is not a snapshot: a job whose state, priority or start time changes meanwhile can be
    missed or repeated, so collect the jobs before you alter them.
    """
    pages = _JobPages(
        queue,
        page_size,
        state=state,
        name=name,
        group_key=group_key,
        has=has,
        has_text=has_text,
        error_kind=error_kind,
    )
    return iterate(db, pages.fetch)


@sync_or_async
def list_jobs_page(
    db: object,
    queue: str,
    *,
    state: str = "all",
    name: str | None = None,
    group_key: Key | None = None,
    has: object = None,
    has_text: str | None = None,
    error_kind: str | None = None,
    page_size: int = 100,
    cursor: str | None = None,
) -> JobPage | Awaitable[JobPage]:
    """Returns one page of `list_jobs`. Only the last page has fewer than `page_size` jobs.

    For the next page, pass the returned `cursor` with the same queue and filters.
    """
    pages = _JobPages(
        queue,
        page_size,
        state=state,
        name=name,
        group_key=group_key,
        has=has,
        has_text=has_text,
        error_kind=error_kind,
    )

    def steps() -> Steps[JobPage]:
        jobs, next_cursor = yield from pages.fetch(cursor)
        return JobPage(jobs, next_cursor)

    return drivers.run_steps(db, steps())


class _JobPages:
    """A validated query for jobs."""

    def __init__(self, queue: str, page_size: int, **filters: object) -> None:
        self._queue = as_text("queue", queue, "text")
        self._size = int(as_text("page_size", page_size, "int"))
        if self._size < 1:
            raise ValueError("page_size must be 1 or more")
        self._filters, self._values = arguments(filters)

    def fetch(self, cursor: str | None) -> Steps[tuple[list[JobInfo], str | None]]:
        """Fills a page. That can take several calls, because the server limits each one's scan."""
        jobs: list[JobInfo] = []
        while (missing := self._size - len(jobs)) > 0:
            paging, values = arguments(
                {"start_after": cursor or None, "max_jobs": min(missing, MAX_PAGE)}
            )
            call = f"jobq.list_jobs({{}}{self._filters}{paging})"
            sql = f"{_SELECT_JOBS.format(call=call)} {IF_USED}"
            texts = yield sql, [self._queue, *self._values, *values, self._queue]
            rows = [json.loads(text) for (text,) in texts]
            jobs += [_job_info(row) for row in rows if row["job_id"] is not None]
            cursor = rows[-1]["next"] if rows else None
            if cursor is None:
                break
        return jobs, cursor


@sync_or_async
def explain_job(db: object, job_id: int) -> list[Explanation] | Awaitable[list[Explanation]]:
    """Explains why a job is not running, or which worker is running it."""
    sql = f"SELECT kind, message, fix FROM jobq.explain_job({_ID})"
    return drivers.run(db, sql, [_id(job_id)], lambda rows: [Explanation(*row) for row in rows])


@sync_or_async
def alter_job(
    db: object,
    job_id: int,
    *,
    payload: object = UNSET,
    priority: int | Unset = UNSET,
    run_at: Time | Unset = UNSET,
    max_attempts: int | Unset = UNSET,
) -> Awaitable[None] | None:
    """Changes the given values of a waiting or dead job. A dead job stays dead.

    `payload` is stored as JSON without passing through middleware, and None is JSON's null. For the
    other options, None raises TypeError. The server refuses a missing, active or finished job.
    """
    named, values = given_arguments(
        payload=payload, priority=priority, run_at=run_at, max_attempts=max_attempts
    )
    if not values:
        raise TypeError("alter_job needs payload, priority, run_at or max_attempts")
    sql = f"SELECT jobq.alter_job({_ID}{named})::text"
    return drivers.run(db, sql, [_id(job_id), *values], lambda rows: None)


@sync_or_async
def cancel(db: object, job_id: int) -> str | Awaitable[str]:
    """Cancels a waiting job, or asks a running one to stop.

    Returns "cancelled", "active", "finished" or "not_found".
    """
    sql = f"SELECT jobq.cancel({_ID})"
    return drivers.run(db, sql, [_id(job_id)], lambda rows: str(rows[0][0]))


@sync_or_async
def retry(db: object, job_id: int) -> bool | Awaitable[bool]:
    """Makes a dead letter or a delayed job ready. Returns False for any other job."""
    sql = (
        f"SELECT (SELECT status FROM jobq.run_now(ARRAY[j.job_id])) FROM jobq.job({_ID}) j"
        " WHERE state IN ('dead', 'delayed')"
    )
    return drivers.run(db, sql, [_id(job_id)], lambda rows: bool(rows) and rows[0][0] == "ok")


@sync_or_async
def rerun(db: object, job_id: int) -> int | Awaitable[int]:
    """Enqueues a copy of a completed, cancelled or expired job, and returns the new id.

    The server refuses any other job, and one that had dependencies or whose payload was not kept.
    """
    sql = f"SELECT jobq.rerun({_ID})::text"
    return drivers.run(db, sql, [_id(job_id)], lambda rows: int(rows[0][0]))


@sync_or_async
def retry_dead_jobs(
    db: object,
    queue: str,
    *,
    job_ids: Iterable[int] | Unset = UNSET,
    error_kind: str | Unset = UNSET,
    max_jobs: int = MAX_REDRIVE,
    keep_steps: bool = True,
) -> int | Awaitable[int]:
    """Makes up to `max_jobs` dead jobs ready with all their attempts, and returns how many.

    `job_ids` and `error_kind` narrow the selection. An empty list selects nothing, and None raises
    TypeError. With `keep_steps=False`, workflows restart at their first step.
    """
    return call_if_used(
        db,
        "redrive",
        queue,
        lambda count: int(count or 0),
        job_ids=job_ids,
        error_kind=error_kind,
        max_jobs=max_jobs,
        keep_steps=keep_steps,
    )


@sync_or_async
def delete_jobs(db: object, job_ids: Iterable[int]) -> list[str] | Awaitable[list[str]]:
    """Deletes waiting, dead or finished jobs without leaving them in the history.

    Returns a status for each id, in order: "ok", "not_found", or "active" for a running job, which
    is not deleted.
    """
    sql = "SELECT status FROM jobq.delete_jobs(CAST({} AS text)::bigint[])"
    ids = as_text("job_ids", job_ids, "bigint[]")
    return drivers.run(db, sql, [ids], lambda rows: [status for (status,) in rows])
