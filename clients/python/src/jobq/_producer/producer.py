"""Enqueue options and statements, which run on the caller's connection and in its transaction."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, TypedDict, overload

from .._db import drivers
from .._db.drivers import AsyncConnection
from .._db.json import to_jsonb
from .._db.sql_arguments import encode_job_options, non_null_arguments
from .._db.values import Key, Time, to_sql_param
from .._literals import AfterDead, Missed, OnConflict, OnExisting, Overlap, SignalStatus
from .._text import Interval


class ScheduleOptions(TypedDict, total=False):
    """Options for a cron schedule and the jobs that it enqueues."""

    queue: str
    """The queue to use instead of the definition's queue."""
    timezone: str
    """The time zone of the cron expression, such as `"Europe/Berlin"`. Defaults to UTC."""
    missed: Missed
    """What a schedule does about runs missed during downtime: `"skip"` (the default) drops them,
    `"last"` enqueues one job, and `"all"` enqueues one per run, up to the latest 100.
    """
    overlap: Overlap
    """What a schedule does while its previous job is unfinished: `"allow"` (the default) enqueues
    another, and `"skip"` skips the run.

    `overlap="skip"` cannot be combined with `missed="all"`.
    """
    priority: int
    """The job's priority, from -32768 to 32767. Lower numbers start first. Defaults to 1000."""
    max_attempts: int
    """The maximum number of attempts, including the first.

    Completing a workflow step resets the count. Defaults to the queue's setting, which is 25
    unless changed.
    """
    group_key: Key
    """The job's group, up to 256 bytes.

    Within a queue, jobs with the same key run one at a time in commit order (a FIFO group), unless
    the queue sets `group_concurrency`. Defaults to no group.
    """
    timeout: Interval
    """The time limit for each attempt, after which the attempt fails.

    Defaults to the queue's timeout, if it has one.
    """
    expires_in: Interval
    """The job's time to live (TTL): it expires if it is still waiting after this time.

    Must be longer than any delay. By default, jobs do not expire.
    """
    headers: Mapping[str, Any]
    """The job's metadata, such as a trace or tenant ID, stored as a JSON object.

    Handlers read it from `job.headers`.
    """
    jitter: Interval
    """The maximum random delay added to each scheduled job, to spread the load.

    Defaults to none.
    """
    cost: int
    """How much each attempt counts against the queue's and group's rate limits. Defaults to 1."""
    enabled: bool
    """Whether the schedule enqueues jobs.

    Defaults to `True`. Enabling a schedule does not resume it if it is paused.
    """
    on_conflict: OnExisting
    """What happens if a schedule with this name exists: `"replace"` (the default) updates it,
    `"keep"` leaves it unchanged, and `"error"` fails with SQLSTATE 42710.
    """


class DefaultOptions(TypedDict, total=False):
    """Options for a job definition.

    Enqueue options set here are defaults that a call can override.
    """

    priority: int
    """The job's priority, from -32768 to 32767. Lower numbers start first. Defaults to 1000."""
    delay: Interval
    """How long to wait before the job can start.

    Defaults to no delay. Cannot be combined with `run_at`.
    """
    max_attempts: int
    """The maximum number of attempts, including the first.

    Completing a workflow step resets the count. Defaults to the queue's setting, which is 25
    unless changed.
    """
    timeout: Interval
    """The time limit for each attempt, after which the attempt fails.

    Defaults to the queue's timeout, if it has one.
    """
    expires_in: Interval
    """The job's time to live (TTL): it expires if it is still waiting after this time.

    Must be longer than any delay. By default, jobs do not expire.
    """
    group_key: Callable[[Any], Key | None]
    """Computes the job's group key from its payload. Return `None` for no group."""
    unique_key: Callable[[Any], Key | None]
    """Computes the job's deduplication key from its payload. Return `None` for no key."""
    on_conflict: OnConflict
    """What happens if the unique key is taken:

    - `"keep"` (the default) returns the existing job's ID.
    - `"replace"` updates the waiting job's content and start time. If that job is running or has
      begun a workflow, a new job is added instead.
    - `"error"` fails with SQLSTATE 42710.
    - `"skip"` adds nothing, and returns 0 as the ID.
    """
    unique_for: Interval
    """How long the unique key stays reserved after the enqueue, even if the job finishes sooner.

    Use it to throttle jobs. Requires a unique key.
    """
    max_delay: Interval
    """The limit on how long repeated `"replace"` enqueues can postpone a job, counted from its
    first enqueue.

    Use it to bound debouncing. Defaults to no limit.
    """
    cost: Callable[[Any], int | None]
    """Computes the job's rate limit cost from its payload. Return `None` for the default of 1."""


class ManyOptions(TypedDict, total=False):
    """Options for `enqueue_many`.

    Most options apply to every job, but some take a list with one value per payload.
    """

    queue: str
    """The queue to use instead of the definition's queue."""
    priority: int
    """The job's priority, from -32768 to 32767. Lower numbers start first. Defaults to 1000."""
    delay: Interval
    """How long to wait before the job can start.

    Defaults to no delay. Cannot be combined with `run_at`.
    """
    run_at: Time
    """The earliest time at which the job can start.

    A past time means now. Cannot be combined with `delay`.
    """
    group_key: Key
    """The job's group, up to 256 bytes.

    Within a queue, jobs with the same key run one at a time in commit order (a FIFO group), unless
    the queue sets `group_concurrency`. Defaults to no group.
    """
    group_keys: Sequence[Key | None]
    """The group key of each job, in payload order. Use `None` for a job without a group."""
    unique_keys: Sequence[Key | None]
    """The unique key of each job, in payload order. Use `None` for a job without a key."""
    max_attempts: int
    """The maximum number of attempts, including the first.

    Completing a workflow step resets the count. Defaults to the queue's setting, which is 25
    unless changed.
    """
    timeout: Interval
    """The time limit for each attempt, after which the attempt fails.

    Defaults to the queue's timeout, if it has one.
    """
    expires_in: Interval
    """The job's time to live (TTL): it expires if it is still waiting after this time.

    Must be longer than any delay. By default, jobs do not expire.
    """
    headers: Sequence[Mapping[str, Any] | None]
    """The headers of each job, in payload order."""
    on_conflict: OnConflict
    """What happens if the unique key is taken:

    - `"keep"` (the default) returns the existing job's ID.
    - `"replace"` updates the waiting job's content and start time. If that job is running or has
      begun a workflow, a new job is added instead.
    - `"error"` fails with SQLSTATE 42710.
    - `"skip"` adds nothing, and returns 0 as the ID.
    """
    unique_for: Interval
    """How long the unique key stays reserved after the enqueue, even if the job finishes sooner.

    Use it to throttle jobs. Requires a unique key.
    """
    max_delay: Interval
    """The limit on how long repeated `"replace"` enqueues can postpone a job, counted from its
    first enqueue.

    Use it to bound debouncing. Defaults to no limit.
    """
    after: Iterable[int]
    """The IDs of the jobs that this job depends on, from any queue.

    It stays pending until all of them have completed.
    """
    after_dead: AfterDead
    """What happens if a dependency finishes without completing: `"wait"` (the default) leaves this
    job pending, `"cancel"` cancels it, and `"run"` treats the dependency as completed.
    """
    batch: int
    """The batch to add the job to, using the ID from `open_batch`."""
    group_lease: Interval
    """The lease duration for the job's group, used if this job is the first in the lease.

    Defaults to the group's or queue's setting.
    """
    costs: Sequence[int | None]
    """The cost of each job, in payload order."""


class ChildOptions(TypedDict, total=False):
    """Options for `job.run()` and `job.run_many()`. They apply to every child job."""

    queue: str
    """The queue to use instead of the definition's queue."""
    priority: int
    """The job's priority, from -32768 to 32767. Lower numbers start first. Defaults to 1000."""
    delay: Interval
    """How long to wait before the job can start.

    Defaults to no delay. Cannot be combined with `run_at`.
    """
    run_at: Time
    """The earliest time at which the job can start.

    A past time means now. Cannot be combined with `delay`.
    """
    group_key: Key
    """The job's group, up to 256 bytes.

    Within a queue, jobs with the same key run one at a time in commit order (a FIFO group), unless
    the queue sets `group_concurrency`. Defaults to no group.
    """
    max_attempts: int
    """The maximum number of attempts, including the first.

    Completing a workflow step resets the count. Defaults to the queue's setting, which is 25
    unless changed.
    """
    timeout: Interval
    """The time limit for each attempt, after which the attempt fails.

    Defaults to the queue's timeout, if it has one.
    """
    expires_in: Interval
    """The job's time to live (TTL): it expires if it is still waiting after this time.

    Must be longer than any delay. By default, jobs do not expire.
    """
    headers: Mapping[str, Any]
    """The job's metadata, such as a trace or tenant ID, stored as a JSON object.

    Handlers read it from `job.headers`.
    """
    group_lease: Interval
    """The lease duration for the job's group, used if this job is the first in the lease.

    Defaults to the group's or queue's setting.
    """
    cost: int
    """How much each attempt counts against the queue's and group's rate limits. Defaults to 1."""
    unique_key: Key
    """The key that deduplicates jobs, up to 256 bytes.

    While a job is waiting or running, no other job with its key is added to the queue. See
    `on_conflict`.
    """
    on_conflict: OnConflict
    """What happens if the unique key is taken:

    - `"keep"` (the default) returns the existing job's ID.
    - `"replace"` updates the waiting job's content and start time. If that job is running or has
      begun a workflow, a new job is added instead.
    - `"error"` fails with SQLSTATE 42710.
    - `"skip"` adds nothing, and returns 0 as the ID.
    """
    unique_for: Interval
    """How long the unique key stays reserved after the enqueue, even if the job finishes sooner.

    Use it to throttle jobs. Requires a unique key.
    """


class Options(ChildOptions, total=False):
    """Options for `enqueue` and `open_batch`. They override the definition's defaults."""

    max_delay: Interval
    """The limit on how long repeated `"replace"` enqueues can postpone a job, counted from its
    first enqueue.

    Use it to bound debouncing. Defaults to no limit.
    """
    after: Iterable[int]
    """The IDs of the jobs that this job depends on, from any queue.

    It stays pending until all of them have completed.
    """
    after_dead: AfterDead
    """What happens if a dependency finishes without completing: `"wait"` (the default) leaves this
    job pending, `"cancel"` cancels it, and `"run"` treats the dependency as completed.
    """
    batch: int
    """The batch to add the job to, using the ID from `open_batch`."""


_JSONB_PARAM = "CAST({} AS text)::jsonb"


def build_call(
    function: str, queue: str, payload: str, options: Mapping[str, Any]
) -> tuple[str, list[str | None]]:
    """Returns the SQL (with `{}` placeholders) and parameters for an enqueue function call."""
    sql, values = non_null_arguments(options)
    name = "payloads" if function == "enqueue_many" else "payload"
    return f"jobq.{function}(queue => {{}}, {name} => {_JSONB_PARAM}{sql})", [
        queue,
        payload,
        *values,
    ]


def enqueue_statement(
    queue: str, payload: str, options: Mapping[str, Any]
) -> tuple[str, list[str | None]]:
    """Returns the SQL and parameters for the single-job enqueue fast path.

    The statement returns the job ID, 0 for a skipped duplicate, or NULL if the queue has to be
    created first.
    """
    job_options = encode_job_options(options)
    values: list[str | None] = [queue, payload, job_options.pop("name", None)]
    if not job_options:
        return "SELECT jobq._enqueue({}, {}, {}, NULL)", values
    # Avoid Unicode escapes in group and unique keys, because a SQL_ASCII database can't decode
    # them.
    headers = job_options.pop("headers", None)
    parts = [f'"headers":{to_jsonb(headers, "headers")}'] if headers is not None else []
    parts += [
        f'"{name}":{json.dumps(text, ensure_ascii=False)}' for name, text in job_options.items()
    ]
    return "SELECT jobq._enqueue({}, {}, {}, {})", [*values, "{" + ",".join(parts) + "}"]


def parse_job_id(rows: drivers.Rows) -> int:
    return parse_job_ids(rows)[0]


def parse_job_ids(rows: drivers.Rows) -> list[int]:
    return [int(job or 0) for (job,) in rows]


@overload
def signal(  # type: ignore[overload-overlap]
    db: AsyncConnection,
    job_id: int | None,
    name: str,
    payload: object = True,
    *,
    unique_key: Key | None = None,
) -> Awaitable[SignalStatus]: ...
@overload
def signal(
    db: object,
    job_id: int | None,
    name: str,
    payload: object = True,
    *,
    unique_key: Key | None = None,
) -> SignalStatus: ...
@drivers.takes_connection
def signal(
    db: object,
    job_id: int | None,
    name: str,
    payload: object = True,
    *,
    unique_key: Key | None = None,
) -> Any:
    """Sends a signal to a job, which receives it in `job.suspend`.

    A signal that arrives early is kept until the job waits for it. Requires the `manage` privilege,
    or `enqueue` if your role enqueued the job.

    Args:
        db: The connection or session to use. With an async connection, await the result.
        job_id: The job ID.
        name: The signal name.
        payload: Any JSON value. Without one, the job receives `True`.
        unique_key: Deduplicates signals with this name. Set it if the sender may retry, as webhooks
            do.

    Returns:
        `"woken"` if the job was waiting for the signal, `"kept"` if it was stored for later (also
            for a dead job), `"duplicate"` for a repeated unique key, or `"not_found"` if the job
            has finished or does not exist.
    """
    job = None if job_id is None else to_sql_param("job_id", job_id, "bigint")
    name = to_sql_param("name", name, "text")
    key = None if unique_key is None else to_sql_param("unique_key", unique_key, "text")
    values = [job, name, to_jsonb(True if payload is None else payload, "payload"), key]
    sql = "SELECT jobq.signal(CAST({} AS text)::bigint, {}, CAST({} AS text)::jsonb, {})"
    return drivers.run_query(db, sql, values, lambda rows: str(rows[0][0]))


@overload
def close_batch(  # type: ignore[overload-overlap]
    db: AsyncConnection, batch: int
) -> Awaitable[bool]: ...
@overload
def close_batch(db: object, batch: int) -> bool: ...
@drivers.takes_connection
def close_batch(db: object, batch: int) -> Any:
    """Closes a batch, so that its callback job starts once all members have completed.

    Args:
        db: The connection or session to use. With an async connection, await the result.
        batch: The ID from `open_batch`.

    Returns:
        `True`, or `False` if the batch was already closed.
    """
    sql = "SELECT jobq.close_batch(CAST({} AS text)::bigint)::text"
    values = [to_sql_param("batch", batch, "bigint")]
    return drivers.run_query(db, sql, values, lambda rows: rows[0][0] == "true")
