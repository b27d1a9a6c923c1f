"""Statements of producers. Each runs in the caller's transaction, on the caller's connection."""

from __future__ import annotations

import datetime
import sys
import uuid
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol, TypedDict, overload

from . import _drivers, _text
from ._text import Interval

Time = datetime.datetime | str
Key = str | int | uuid.UUID


class AsyncConnection(Protocol):
    """A connection or session whose statements are awaited."""

    async def execute(self, *args: Any, **kwargs: Any) -> Any: ...


class ScheduleOptions(TypedDict, total=False):
    """The options of `schedule`, which are the arguments of the SQL function."""

    queue: str
    timezone: str
    missed: str
    overlap: str
    priority: int
    max_attempts: int
    group_key: Key
    timeout: Interval
    expires_in: Interval
    headers: Mapping[str, Any]
    jitter: Interval
    cost: int
    enabled: bool
    on_conflict: str


class DefaultOptions(TypedDict, total=False):
    """The options that `@jobq.job` gives to each job. Those of a call take precedence.

    The two keys and the cost are functions of the payload.
    """

    priority: int
    delay: Interval
    max_attempts: int
    timeout: Interval
    expires_in: Interval
    group_key: Callable[[Any], Key | None]
    unique_key: Callable[[Any], Key | None]
    on_conflict: str
    unique_until: str
    unique_for: Interval
    max_delay: Interval
    cost: Callable[[Any], int | None]


class ManyOptions(TypedDict, total=False):
    """The options of `enqueue_many`, which are the arguments of the SQL function."""

    queue: str
    priority: int
    delay: Interval
    run_at: Time
    group_key: Key  # for all jobs
    group_keys: Sequence[Key | None]
    unique_keys: Sequence[Key | None]
    max_attempts: int
    timeout: Interval
    expires_in: Interval
    headers: Sequence[Mapping[str, Any] | None]
    on_conflict: str
    unique_until: str
    unique_for: Interval
    max_delay: Interval
    after: Iterable[int]
    after_dead: str
    batch: int
    group_lease: Interval
    costs: Sequence[int | None]


class ChildOptions(TypedDict, total=False):
    """The options of `job.run` and `job.run_many`, which apply to each child."""

    queue: str
    priority: int
    delay: Interval
    run_at: Time
    group_key: Key
    max_attempts: int
    timeout: Interval
    expires_in: Interval
    headers: Mapping[str, Any]
    group_lease: Interval
    cost: int


class Options(ChildOptions, total=False):
    """The options of `enqueue` and `open_batch`, which are the arguments of the SQL function."""

    unique_key: Key
    on_conflict: str
    unique_until: str
    unique_for: Interval
    max_delay: Interval
    after: Iterable[int]
    after_dead: str
    batch: int


_INTERVALS = {
    *("delay", "timeout", "expires_in", "unique_for", "max_delay", "group_lease", "jitter"),
    *("lease", "backoff_base", "backoff_cap", "rate_interval", "keep_completed", "keep_dead"),
}
_TYPES = {
    "run_at": "timestamptz",
    **dict.fromkeys(("priority", "cost", "rate_burst"), "int"),
    "costs": "int[]",
    **dict.fromkeys(("max_attempts", "concurrency", "rate_limit", "max_payload_bytes"), "int"),
    "headers": "jsonb",
    "after": "bigint[]",
    "batch": "bigint",
    "group_keys": "text[]",
    "unique_keys": "text[]",
    "enabled": "boolean",
    "group_concurrency": "int",
    **dict.fromkeys(_INTERVALS, "interval"),
}


def _as_text(name: str, value: Any) -> str:
    if name in _INTERVALS:
        return _text.interval(value)
    if name == "run_at":
        return _text.timestamp(value)
    if name == "headers":
        return _text.to_json(value)
    return _text.array(value) if _TYPES.get(name, "").endswith("[]") else str(value)


def check_names(function: str, kind: type, options: Mapping[str, Any]) -> None:
    """Refuses a misspelt option here: an error of the server would abort the transaction."""
    known = kind.__annotations__
    for name in options:
        if name not in known:
            raise TypeError(f"{function} has no option {name}; its options are {', '.join(known)}")


def arguments(options: Mapping[str, Any]) -> tuple[str, list[str | None]]:
    """The named arguments of a call, as SQL with `{}` for each value, and the values."""
    given = {name: value for name, value in options.items() if value is not None}
    sql = "".join(f", {name} => CAST({{}} AS text)::{_TYPES.get(name, 'text')}" for name in given)
    return sql, [_as_text(name, value) for name, value in given.items()]


def as_child(options: Mapping[str, Any]) -> dict[str, str]:
    """The options as members of an element of `jobq.spawn`."""
    return {name: _as_text(name, value) for name, value in options.items() if value is not None}


def with_trace(headers: Mapping[str, Any] | None) -> Mapping[str, Any] | None:
    """Adds the current trace to the headers, if the application uses OpenTelemetry."""
    if "opentelemetry.trace" not in sys.modules:
        return headers
    from opentelemetry import propagate

    carrier: dict[str, Any] = {}
    propagate.inject(carrier)
    return {**carrier, **(headers or {})} or None


def one_id(rows: _drivers.Rows) -> int:
    return many_ids(rows)[0]


def many_ids(rows: _drivers.Rows) -> list[int]:
    return [int(job or 0) for (job,) in rows]


@overload
def signal(  # type: ignore[overload-overlap]
    db: AsyncConnection, job_id: int | None, name: str, payload: object = True
) -> Awaitable[str]: ...
@overload
def signal(db: object, job_id: int | None, name: str, payload: object = True) -> str: ...
def signal(db: object, job_id: int | None, name: str, payload: object = True) -> Any:
    """Sends a message to a job that waits for it in `job.suspend`, or will do so.

    Returns "ok"; "already" if the job has got one of this name, or waits no more; or "not_found".
    A signal without a payload has the payload True, as `suspend` returns None only at a timeout.
    """
    job = None if job_id is None else str(job_id)
    values = [job, name, _text.to_json(True if payload is None else payload)]
    sql = "SELECT jobq.signal(CAST({} AS text)::bigint, {}, CAST({} AS text)::jsonb)"
    return _drivers.run(db, sql, values, lambda rows: str(rows[0][0]))


@overload
def close_batch(  # type: ignore[overload-overlap]
    db: AsyncConnection, batch: int
) -> Awaitable[bool]: ...
@overload
def close_batch(db: object, batch: int) -> bool: ...
def close_batch(db: object, batch: int) -> Any:
    """Closes a batch: its job runs as soon as all members have completed.

    Returns False if the batch was closed before.
    """
    sql = "SELECT jobq.close_batch(CAST({} AS text)::bigint)::text"
    return _drivers.run(db, sql, [str(batch)], lambda rows: rows[0][0] == "true")
