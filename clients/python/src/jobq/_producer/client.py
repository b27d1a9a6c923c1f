"""Looks at jobs and queues, and changes them, on the caller's connection and in its transaction.

With an asynchronous connection, each function returns something to await.
"""

from __future__ import annotations

import dataclasses
import datetime
import json
import time
from collections.abc import Awaitable, Callable
from typing import Any, Generic, ParamSpec, TypedDict, TypeVar, Unpack, overload

from .._db import drivers
from .._db.drivers import Steps
from .._text import Interval
from ..errors import ServerError
from .producer import AsyncConnection, Key, arguments, as_text, check_names

A = ParamSpec("A")
T = TypeVar("T")


class _OnConnection(Generic[A, T]):
    """Makes of a generator of statements a function that takes a connection first."""

    def __init__(self, steps: Callable[A, Steps[T]]) -> None:
        self.steps = steps
        self.__doc__ = steps.__doc__

    @overload
    def __call__(
        self, db: AsyncConnection, /, *args: A.args, **kwargs: A.kwargs
    ) -> Awaitable[T]: ...
    @overload
    def __call__(self, db: object, /, *args: A.args, **kwargs: A.kwargs) -> T: ...
    def __call__(self, db: object, /, *args: A.args, **kwargs: A.kwargs) -> Any:
        return drivers.run_steps(db, self.steps(*args, **kwargs))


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
    failures: list[Failure]
    enqueued_at: datetime.datetime
    run_at: datetime.datetime | None
    started_at: datetime.datetime | None
    finished_at: datetime.datetime | None

    @property
    def ended(self) -> bool:
        return self.state in ("completed", "dead", "cancelled", "expired")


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

    max_attempts: int
    lease: Interval
    timeout: Interval
    backoff: str
    backoff_base: Interval
    backoff_cap: Interval
    concurrency: int
    group_concurrency: int
    rate_limit: int
    rate_interval: Interval
    rate_burst: int
    keep_completed: Interval
    keep_dead: Interval
    dead_letter_queue: str
    max_payload_bytes: int
    group_rate_limit: int
    group_rate_interval: Interval
    group_lease: Interval
    isolate_above: int
    limit_name: str
    aging: bool
    notify: bool
    keep_payload: bool
    events: list[str]
    alert_dead: int
    alert_dead_interval: Interval
    on_retry: str
    on_crash: str
    on_dead: str
    on_conflict: str


_ID = "CAST({} AS text)::bigint"
JOB = f"SELECT to_json(j)::text FROM jobq.job({_ID}) j"


def _job(job_id: int) -> Steps[JobInfo | None]:
    return read_job((yield JOB, [as_text("job_id", job_id, "bigint")]))


def read_job(rows: drivers.Rows) -> JobInfo | None:
    if not rows:
        return None
    row = json.loads(rows[0][0])
    failures = [Failure(**_fields(Failure, one)) for one in row["failures"] or ()]
    return JobInfo(**_fields(JobInfo, {**row, "id": row["job_id"], "failures": failures}))


def _fields(kind: type[JobInfo | Failure], row: dict[str, Any]) -> dict[str, Any]:
    values: dict[str, Any] = {field.name: row.get(field.name) for field in dataclasses.fields(kind)}
    for name, value in values.items():
        if name.endswith("_at") and value is not None:
            values[name] = datetime.datetime.fromisoformat(value)
    return values


@_OnConnection
def get_job(job_id: int) -> Steps[JobInfo | None]:
    """Returns the job, or None if it never existed or is no longer kept."""
    return _job(job_id)


@_OnConnection
def find_job(queue: str, unique_key: Key) -> Steps[int | None]:
    """Returns the id of the waiting, active or dead job with this unique key, or None."""
    key = as_text("unique_key", unique_key, "text")
    rows = yield "SELECT jobq.find_job({}, {})::text", [queue, key]
    return None if rows[0][0] is None else int(rows[0][0])


@_OnConnection
def cancel(job_id: int) -> Steps[str]:
    """Cancels a waiting job, or asks a running one to stop.

    Returns "cancelled", "active", "finished" or "not_found".
    """
    rows = yield f"SELECT jobq.cancel({_ID})", [as_text("job_id", job_id, "bigint")]
    return str(rows[0][0])


@_OnConnection
def retry(job_id: int) -> Steps[bool]:
    """Makes a dead letter or a delayed job ready. Returns False for any other job."""
    sql = (
        f"SELECT (SELECT status FROM jobq.run_now(ARRAY[j.job_id])) FROM jobq.job({_ID}) j"
        " WHERE state IN ('dead', 'delayed')"
    )
    rows = yield sql, [as_text("job_id", job_id, "bigint")]
    return bool(rows) and rows[0][0] == "ok"


@_OnConnection
def wait_job(job_id: int, timeout: float = 30) -> Steps[JobInfo | None]:
    """Returns the job when it has ended, or None if there is none.

    Raises TimeoutError after `timeout` seconds. It asks up to twice a second, because the procedure
    `jobq.wait_job` cannot run in a transaction, which most drivers begin by themselves.
    """
    end, pause = time.monotonic() + timeout, 0.01
    while (job := (yield from _job(job_id))) is not None and not job.ended:
        if (left := end - time.monotonic()) <= 0:
            raise TimeoutError(
                f"job {job_id} is still {job.state} after {timeout} s. It cannot start before the"
                " transaction that has enqueued it commits"
            )
        yield min(pause, left)
        pause = min(pause * 2, 0.5)
    return job


@_OnConnection
def count_jobs(queue: str) -> Steps[JobCounts]:
    """Returns how many jobs are in each state. Raises `ServerError` if there is no such queue."""
    states = ", ".join(JobCounts.__annotations__)
    sql = f"SELECT to_json(c)::text FROM (SELECT {states} FROM jobq.queues WHERE queue = {{}}) c"
    rows = yield sql, [queue]
    if not rows:
        message = f'queue "{queue}" does not exist, or this role has no privilege on it'
        raise ServerError("42704", message)
    counts: JobCounts = json.loads(rows[0][0])
    return counts


def _create_queue(name: str, **options: Unpack[QueueOptions]) -> Steps[bool]:
    check_names("create_queue", QueueOptions, options)
    sql, values = arguments(options)
    rows = yield f"SELECT jobq.create_queue({{}}{sql})::text", [name, *values]
    return bool(rows[0][0] == "true")


def add_queue(name: str, **options: Unpack[QueueOptions]) -> Steps[bool]:
    """Creates a queue on demand. It is no error if another role has just created it."""
    options["on_conflict"] = "keep"
    return _create_queue(name, **options)


@_OnConnection
def create_queue(name: str, **options: Unpack[QueueOptions]) -> Steps[bool]:
    """Creates a queue. Returns False if it exists.

    Without `on_conflict`, that queue gets the given settings, and keeps all others.
    """
    return _create_queue(name, **options)


@_OnConnection
def pause_queue(name: str, reason: str | None = None) -> Steps[None]:
    """Keeps workers from taking jobs of the queue. Running jobs continue."""
    yield "SELECT jobq.pause_queue({}, {})::text", [name, reason]


@_OnConnection
def resume_queue(name: str) -> Steps[None]:
    """Lets workers take jobs of a paused queue again."""
    yield "SELECT jobq.resume_queue({})::text", [name]
