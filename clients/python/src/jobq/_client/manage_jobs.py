"""Functions for inspecting and managing jobs."""

import dataclasses
import datetime
import json
import time
from collections.abc import AsyncIterator, Awaitable, Coroutine, Iterable, Iterator
from typing import Any, overload

from .._checks import check_choice, check_type
from .._db import drivers, polling
from .._db.drivers import AsyncDatabase, QueryPlan, Rows
from .._db.sql_arguments import non_null_arguments
from .._db.value_check import to_jsonb
from .._db.values import Key, Time, to_sql_param
from .._job import unset_fields
from .._job.dropped_result import WithoutResult, guard_result
from .._literals import CancelStatus, DeleteStatus, JobState, ListState
from .calls import (
    IF_QUEUE_EXISTS,
    UNSET,
    Unset,
    call_if_queue_exists,
    explicit_arguments,
    from_row,
    paginate,
    sync_or_async,
    sync_or_async_iterator,
)

MAX_PAGE_SIZE = 1000  # jobs per jobq.list_jobs() call

_JOB_ID_PARAM = "CAST({} AS text)::bigint"
COMPUTED_COLUMNS = (
    "CASE state WHEN 'dead' THEN jobq._error_kind(last_error) END AS error_kind,"
    " CASE name WHEN headers ->> 'jobq_tags' THEN jobq._without_tags(result) END AS plain_result"
)
_SELECT_JOBS_SQL = f"SELECT to_json(j)::text FROM (SELECT *, {COMPUTED_COLUMNS} FROM {{call}}) j"
_GET_JOB_SQL = _SELECT_JOBS_SQL.format(call=f"jobq.job({_JOB_ID_PARAM})")


@dataclasses.dataclass(frozen=True)
class Failure:
    """A record of one failed attempt."""

    attempt: int
    """The attempt number, starting at 1."""
    error: str | None
    """The error message, if any."""
    worker: str | None
    """The name of the worker that claimed the job."""
    started_at: datetime.datetime | None
    """When the attempt started, if known."""
    finished_at: datetime.datetime
    """When the attempt failed."""


@dataclasses.dataclass(frozen=True)
class JobInfo:
    """A snapshot of a job, as returned by `get_job` and `list_jobs`."""

    id: int
    """The job ID."""
    queue: str
    """The queue name."""
    name: str | None
    """The job name, which selects the handler."""
    state: JobState
    """One of `"ready"`, `"delayed"`, `"suspended"`, `"pending"`, `"active"`, `"completed"`,
    `"dead"`, `"cancelled"` or `"expired"`.
    """
    payload: Any
    """The job's input. Unset for a finished job if its queue does not keep payloads."""
    headers: dict[str, Any] | None
    """The metadata that was enqueued with the job."""
    priority: int | None
    """The job's priority. Lower numbers start first."""
    group_key: str | None
    """The job's group key, if any."""
    unique_key: str | None
    """The job's deduplication key, if any."""
    round: int
    """The job's round, which starts at 1 and increases with each `job.continue_as_new`."""
    attempt: int
    """The number of attempts so far, including a running one."""
    max_attempts: int | None
    """The maximum number of attempts, including the first."""
    worker: str | None
    """The name of the worker that claimed the job."""
    progress: Any
    """The latest progress value that the handler reported."""
    result: Any
    """The handler's return value, if the job has completed. May raise `ResultDropped`."""
    last_error: str | None
    """The most recent error message, if any."""
    error_kind: str | None
    """The error with its variable parts removed, for grouping and filtering.

    Only set for dead jobs.
    """
    failures: list[Failure]
    """The job's failed attempts."""
    enqueued_at: datetime.datetime
    """When the job was enqueued, by the server's clock. Retries do not change it."""
    run_at: datetime.datetime | None
    """When a delayed job is due, or a suspended job's wait times out."""
    started_at: datetime.datetime | None
    """When the current or last attempt started. Unset while the job is waiting."""
    finished_at: datetime.datetime | None
    """When the job finished, if it has."""
    result_dropped: str | None = None
    """Why the result could not be stored, or `None`."""

    @property
    def ended(self) -> bool:
        """Whether the job is completed, dead, cancelled or expired."""
        return self.state in ("completed", "dead", "cancelled", "expired")


class _DroppedJobInfo(WithoutResult, JobInfo):
    pass


@dataclasses.dataclass(frozen=True)
class JobPage:
    """One page of results from `list_jobs_page`."""

    jobs: list[JobInfo]
    """The jobs on this page."""
    cursor: str | None
    """The cursor for the next page, or `None` after the last page."""


@dataclasses.dataclass(frozen=True)
class Explanation:
    """A finding from `explain_job`, such as the reason why a job is waiting."""

    kind: str
    """A machine-readable identifier, such as `"queue_paused"`."""
    message: str
    """A human-readable description."""
    fix: str | None
    """A SQL statement that would help, if there is one."""


def parse_job(rows: Rows) -> JobInfo | None:
    """Parses the job in the last column, if there is a row."""
    return to_job_info(json.loads(rows[0][-1])) if rows else None


def to_job_info(row: dict[str, Any]) -> JobInfo:
    failures = [from_row(Failure, failure) for failure in row["failures"] or ()]
    if row.get("plain_result") is not None:  # a child job has tagged it for its Node.js parent
        row["result"] = row["plain_result"]
    return with_checked_result(
        from_row(JobInfo, {**row, "id": row["job_id"], "failures": failures})
    )


def with_checked_result(job: JobInfo) -> JobInfo:
    return guard_result(job, _DroppedJobInfo)


def _job_id_param(job_id: int) -> str:
    return to_sql_param("job_id", job_id, "bigint")


@sync_or_async
def get_job(db: object, job_id: int) -> JobInfo | Awaitable[JobInfo | None] | None:
    """Fetches a job's state, progress, result and errors.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        job_id: The job ID.

    Returns:
        The job, or `None` if it never existed or has been deleted from the history.
    """
    return drivers.run_query(db, _GET_JOB_SQL, [_job_id_param(job_id)], parse_job)


@sync_or_async
def find_job(db: object, queue: str, unique_key: Key) -> int | Awaitable[int | None] | None:
    """Looks up a waiting, active or dead job by its unique key.

    If there is none, it finds the finished job that still reserves the key through `unique_for`.
    That job may already have been deleted from the history.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        queue: The queue name.
        unique_key: The key that the job was enqueued with.

    Returns:
        The job ID, or `None` if there is no such job.
    """
    return call_if_queue_exists(
        db, "find_job", queue, lambda found: int(found) if found else None, unique_key=unique_key
    )


@sync_or_async
def wait_job(
    db: object, job_id: int, timeout: float = 30
) -> JobInfo | Awaitable[JobInfo | None] | None:
    """Waits until a job is completed, dead, cancelled or expired.

    The job cannot start until the transaction that enqueued it commits, so commit first. A failed
    job is returned normally, so check its state.

    This function polls the database. Between polls, a pool, engine or session holds no connection,
    and no transaction is open. If `db` is already in a transaction, that stays open.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        job_id: The job ID.
        timeout: How long to wait, in seconds.

    Returns:
        The job, or `None` if it does not exist.

    Raises:
        TimeoutError: If the job does not finish in time.
    """
    check_type("timeout", timeout, int | float, "a number of seconds")
    return polling.run_plan(db, _poll_until_finished(job_id, timeout))


def _timeout_advice(job: JobInfo) -> str:
    """Suggests what to do about a job that did not finish before `wait_job` timed out."""
    if job.state == "active":
        return "A worker has claimed it, so try a longer timeout"
    if job.state != "ready":
        return "Call explain_job() to see what it is waiting for"
    return (
        f'Check that a worker is running for queue "{job.queue}", or call explain_job() for other'
        " causes. If you are waiting inside the transaction that enqueued the job, commit first"
    )


def _poll_until_finished(job_id: int, timeout: float) -> QueryPlan[JobInfo | None]:
    deadline, delay = time.monotonic() + timeout, 0.01
    while (
        job := parse_job((yield _GET_JOB_SQL, [_job_id_param(job_id)]))
    ) is not None and not job.ended:
        if (remaining := deadline - time.monotonic()) <= 0:
            raise TimeoutError(
                f"job {job_id} is still {job.state} after {timeout} s. {_timeout_advice(job)}"
            )
        yield min(delay, remaining)
        delay = min(delay * 2, 0.5)
    return job


@sync_or_async_iterator
def list_jobs(
    db: object,
    queue: str,
    *,
    state: ListState = "all",
    name: str | None = None,
    group_key: Key | None = None,
    has: object = None,
    has_text: str | None = None,
    error_kind: str | None = None,
    page_size: int = 100,
) -> Iterator[JobInfo] | AsyncIterator[JobInfo]:
    """Iterates over a queue's jobs, fetching pages as needed.

    Jobs are listed state by state: waiting jobs roughly in the order in which they will run, and
    dead and finished jobs newest first. Requires the `read` privilege.

    The list is not a snapshot. A job whose state, priority or start time changes can be missed or
    repeated, so collect the jobs before you alter them.

    Args:
        db: A connection, session, pool or engine. If it is async, iterate with `async for`.
        queue: The queue name.
        state: Only jobs in this state: `"ready"`, `"delayed"`, `"suspended"`, `"pending"`,
            `"active"`, `"dead"`, `"completed"`, `"cancelled"`, `"expired"`, or `"finished"` for the
            last three. Defaults to all states.
        name: Only jobs with this name.
        group_key: Only jobs in this group.
        has: Only jobs whose payload contains this JSON value, as with PostgreSQL's `@>` operator.
        has_text: Only jobs with this text in a string or number of the payload, ignoring case.
        error_kind: Only jobs with this error kind. Requires `state="dead"`.
        page_size: Jobs per page, from 1 to 1000. Defaults to 100.
    """
    pages = _JobPager(
        queue,
        page_size,
        state=state,
        name=name,
        group_key=group_key,
        has=has,
        has_text=has_text,
        error_kind=error_kind,
    )
    return paginate(db, pages.fetch)


@sync_or_async
def list_jobs_page(
    db: object,
    queue: str,
    *,
    state: ListState = "all",
    name: str | None = None,
    group_key: Key | None = None,
    has: object = None,
    has_text: str | None = None,
    error_kind: str | None = None,
    page_size: int = 100,
    cursor: str | None = None,
) -> JobPage | Awaitable[JobPage]:
    """Fetches one page of `list_jobs`, for pagination in an API or web page.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        queue: The queue name.
        state: Only jobs in this state: `"ready"`, `"delayed"`, `"suspended"`, `"pending"`,
            `"active"`, `"dead"`, `"completed"`, `"cancelled"`, `"expired"`, or `"finished"` for the
            last three. Defaults to all states.
        name: Only jobs with this name.
        group_key: Only jobs in this group.
        has: Only jobs whose payload contains this JSON value, as with PostgreSQL's `@>` operator.
        has_text: Only jobs with this text in a string or number of the payload, ignoring case.
        error_kind: Only jobs with this error kind. Requires `state="dead"`.
        page_size: Jobs per page, from 1 to 1000. Defaults to 100.
        cursor: The cursor from the previous page, for the same queue and filters. Omit it for the
            first page.

    Returns:
        The jobs and the next cursor, which is `None` after the last page. Only the last page can be
            short or empty.
    """
    pages = _JobPager(
        queue,
        page_size,
        state=state,
        name=name,
        group_key=group_key,
        has=has,
        has_text=has_text,
        error_kind=error_kind,
    )

    def plan() -> QueryPlan[JobPage]:
        jobs, next_cursor = yield from pages.fetch(cursor)
        return JobPage(jobs, next_cursor)

    return drivers.run_plan(db, plan())


class _JobPager:
    """Validates the `list_jobs` filters and fetches pages of matching jobs."""

    def __init__(self, queue: str, page_size: int, **filters: object) -> None:
        self._queue = to_sql_param("queue", queue, "text")
        self._size = int(to_sql_param("page_size", page_size, "int"))
        if self._size < 1:
            raise ValueError("page_size must be at least 1")
        check_choice("state", filters["state"] or "all", ListState)
        self._filters, self._values = non_null_arguments(filters)

    def fetch(self, cursor: str | None) -> QueryPlan[tuple[list[JobInfo], str | None]]:
        """Fetches a full page. This may take several queries, as the server bounds each scan."""
        jobs: list[JobInfo] = []
        while (missing := self._size - len(jobs)) > 0:
            paging, values = non_null_arguments(
                {"start_after": cursor or None, "max_jobs": min(missing, MAX_PAGE_SIZE)}
            )
            call = f"jobq.list_jobs({{}}{self._filters}{paging})"
            sql = f"{_SELECT_JOBS_SQL.format(call=call)} {IF_QUEUE_EXISTS}"
            texts = yield sql, [self._queue, *self._values, *values, self._queue]
            rows = [json.loads(text) for (text,) in texts]
            jobs += [to_job_info(row) for row in rows if row["job_id"] is not None]
            cursor = rows[-1]["next"] if rows else None
            if cursor is None:
                break
        return jobs, cursor


@sync_or_async
def explain_job(db: object, job_id: int) -> list[Explanation] | Awaitable[list[Explanation]]:
    """Explains why a job is not running, or which worker is running it.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        job_id: The job ID.

    Returns:
        A list of findings, each with a suggested fix if there is one.
    """
    sql = f"SELECT kind, message, fix FROM jobq.explain_job({_JOB_ID_PARAM})"
    return drivers.run_query(
        db, sql, [_job_id_param(job_id)], lambda rows: [Explanation(*row) for row in rows]
    )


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
    """Changes a waiting or dead job. A dead job stays dead.

    Pass at least one change. The call fails with SQLSTATE 42704 if the job does not exist, or 55000
    if it is running or finished.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        job_id: The job ID.
        payload: The new payload. It is stored without running middleware. `None` stores a JSON
            null.
        priority: The new priority. Lower numbers start first.
        run_at: The new start time. A past time means now.
        max_attempts: The new attempt limit.

    Raises:
        TypeError: If there is nothing to change, a value other than `payload` is `None`, or
            `payload` has a Pydantic model with unset fields.
    """
    named, values = explicit_arguments(
        payload=payload, priority=priority, run_at=run_at, max_attempts=max_attempts
    )
    if not values:
        raise TypeError(
            "alter_job() requires at least one of payload, priority, run_at or max_attempts"
        )
    if payload is not UNSET and unset_fields.to_header(payload, to_jsonb(payload, "payload")):
        raise TypeError(
            "alter_job() cannot record which of a model's fields are unset: pass"
            ' model.model_dump(mode="json", exclude_unset=True)'
        )
    sql = f"SELECT jobq.alter_job({_JOB_ID_PARAM}{named})::text"
    return drivers.run_query(db, sql, [_job_id_param(job_id), *values], lambda rows: None)


# Use explicit overloads, because with @sync_or_async, mypy would widen CancelStatus to str.
@overload
def cancel(  # type: ignore[overload-overlap]
    db: AsyncDatabase, job_id: int
) -> Coroutine[Any, Any, CancelStatus]: ...
@overload
def cancel(db: object, job_id: int) -> CancelStatus: ...
@drivers.takes_connection
def cancel(db: object, job_id: int) -> Any:
    """Cancels a waiting job, or asks a running job to stop.

    A running handler is notified when it next saves a step or checkpoint, or at the next heartbeat,
    within 10 seconds by default. It may still complete. Child jobs and batch members are cancelled
    too.

    Requires the `manage` privilege, or `enqueue` if your role enqueued the job. A role with only
    other privileges on the queue gets SQLSTATE 42501.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        job_id: The job ID.

    Returns:
        `"cancelled"` if the job was waiting, `"active"` if it was asked to stop, `"finished"` if it
            had already finished, or `"not_found"`.
    """
    sql = f"SELECT jobq.cancel({_JOB_ID_PARAM})"
    return drivers.run_query(db, sql, [_job_id_param(job_id)], lambda rows: rows[0][0])


@sync_or_async
def retry(db: object, job_id: int) -> bool | Awaitable[bool]:
    """Makes a dead or delayed job ready to run now. For a completed job, use `rerun`.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        job_id: The job ID.

    Returns:
        Whether the job was made ready. This is `False` for jobs in any other state.
    """
    sql = (
        "SELECT (SELECT status FROM jobq.run_now(ARRAY[j.job_id]))"
        f" FROM jobq.job({_JOB_ID_PARAM}) j"
        " WHERE state IN ('dead', 'delayed')"
    )
    return drivers.run_query(
        db, sql, [_job_id_param(job_id)], lambda rows: bool(rows) and rows[0][0] == "ok"
    )


@sync_or_async
def rerun(db: object, job_id: int) -> int | Awaitable[int]:
    """Enqueues a copy of a completed, cancelled or expired job.

    The call fails if the job is in another state, had dependencies, or no longer has its payload.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        job_id: The job ID.

    Returns:
        The new job's ID.
    """
    sql = f"SELECT jobq.rerun({_JOB_ID_PARAM})::text"
    return drivers.run_query(db, sql, [_job_id_param(job_id)], lambda rows: int(rows[0][0]))


@sync_or_async
def retry_dead_jobs(
    db: object,
    queue: str,
    *,
    job_ids: Iterable[int] | Unset = UNSET,
    error_kind: str | Unset = UNSET,
    max_jobs: int | Unset = UNSET,
    keep_steps: bool = True,
) -> int | Awaitable[int]:
    """Retries a queue's dead jobs with a fresh set of attempts.

    Jobs keep their IDs and failure history. Jobs that are locked, or whose unique key is in use,
    are skipped: see the SQL function `jobq.redrive`. Passing `None` as an option is an error.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        queue: The queue name.
        job_ids: Retry only these jobs. An empty list matches none. Without this option, jobs that
            died over 30 days ago are skipped.
        error_kind: Retry only jobs with this `error_kind`, as found in `JobInfo`.
        max_jobs: The maximum number of jobs to retry, up to 1,000,000. Defaults to all.
        keep_steps: Whether workflows keep their completed steps. With `False`, every step runs
            again. Defaults to `True`.

    Returns:
        The number of jobs retried.
    """
    return call_if_queue_exists(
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
def delete_jobs(
    db: object, job_ids: Iterable[int]
) -> list[DeleteStatus] | Awaitable[list[DeleteStatus]]:
    """Permanently deletes waiting, dead or finished jobs, including their history.

    Args:
        db: A connection, session, pool or engine. If it is async, await the result.
        job_ids: The job IDs.

    Returns:
        One status per ID, in order. Each is `"ok"`, `"not_found"`, or `"active"` for a running job,
            which is not deleted.
    """
    sql = "SELECT status FROM jobq.delete_jobs(CAST({} AS text)::bigint[])"
    ids = to_sql_param("job_ids", job_ids, "bigint[]")
    return drivers.run_query(db, sql, [ids], lambda rows: [status for (status,) in rows])
