"""Statements of producers. Each runs in the caller's transaction, on the caller's connection."""

from __future__ import annotations

import datetime
import json
import uuid
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol, TypedDict, overload

from .. import _text
from .._db import drivers
from .._text import Interval
from .payload import to_jsonb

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
    unique_key: Key
    on_conflict: str
    unique_for: Interval


class Options(ChildOptions, total=False):
    """The options of `enqueue` and `open_batch`, which are the arguments of the SQL function."""

    max_delay: Interval
    after: Iterable[int]
    after_dead: str
    batch: int


# The SQL types of the options and columns that are not text.
_BY_TYPE = {
    "interval": (
        *("delay", "timeout", "expires_in", "unique_for", "max_delay", "group_lease", "jitter"),
        *("lease", "backoff_base", "backoff_cap", "rate_interval", "keep_completed", "keep_dead"),
        *("group_rate_interval", "alert_dead_interval", "oldest_ready_age"),
    ),
    "int": (
        *("priority", "cost", "max_attempts", "concurrency", "group_concurrency", "rate_limit"),
        *("rate_burst", "group_rate_limit", "max_payload_bytes", "isolate_above", "alert_dead"),
        "max_jobs",
    ),
    "boolean": ("enabled", "notify", "aging", "keep_payload", "keep_steps", "force"),
    "timestamptz": ("run_at",),
    "jsonb": ("headers", "payload", "has"),
    "bigint": ("batch",),
    "int[]": ("costs",),
    "bigint[]": ("after", "job_ids"),
    "text[]": ("group_keys", "unique_keys", "events", "states", "reset"),
}
_TYPES = {name: kind for kind, names in _BY_TYPE.items() for name in names}


def type_of(option: str) -> str:
    return _TYPES.get(option, "text")


def as_text(name: str, value: Any, kind: str) -> str:
    """A value of a type of SQL as text. Raises TypeError with the name if it has another type.

    An error of the server would abort the transaction, and `str` makes a text of anything.
    """
    if kind == "jsonb":
        return to_jsonb(value, name)
    if kind.endswith("[]"):
        if isinstance(value, Iterable) and not isinstance(value, str):
            each = f"each of {name}"
            return _text.array(v if v is None else as_text(each, v, kind[:-2]) for v in value)
    elif kind == "text":
        if isinstance(value, str) and "\0" in value:
            raise ValueError(f"{name} cannot contain a NUL character")
        if isinstance(value, Key):
            return str(value)
    elif kind in ("int", "bigint"):
        if (text := str(value)).removeprefix("-").isdigit():
            return text
    elif kind == "interval":
        if isinstance(value, Interval):
            return _text.interval(value)
    elif kind == "timestamptz":
        if isinstance(value, Time):
            return _text.timestamp(value)
    elif isinstance(value, bool):
        return str(value)
    raise TypeError(f"{name} must be {_WANTED.get(kind, 'a list')}, not {value!r}")


_WANTED = {
    "text": "a str, an int or a UUID",
    "int": "an integer",
    "bigint": "an integer",
    "interval": "a text such as '5 min', or a timedelta",
    "timestamptz": "a datetime or a str",
    "boolean": "True or False",
}


def check_names(function: str, kind: type, options: Mapping[str, Any]) -> None:
    """Refuses a misspelt option here: an error of the server would abort the transaction."""
    known = kind.__annotations__
    for name in options:
        if name not in known:
            raise TypeError(f"{function} has no option {name}; its options are {', '.join(known)}")


_JSON = "CAST({} AS text)::jsonb"


def _mark(option: str) -> str:
    return f"CAST({{}} AS text)::{type_of(option)}"


def arguments(options: Mapping[str, Any]) -> tuple[str, list[str | None]]:
    """Like `named_arguments`, but omits the options that are None."""
    return named_arguments({name: value for name, value in options.items() if value is not None})


def named_arguments(given: Mapping[str, Any]) -> tuple[str, list[str | None]]:
    """The named arguments of a call, as SQL with `{}` for each value, and the values."""
    sql = "".join(f", {name} => {_mark(name)}" for name in given)
    return sql, [as_text(name, value, type_of(name)) for name, value in given.items()]


def call_of(
    function: str, queue: str, payload: str, options: Mapping[str, Any]
) -> tuple[str, list[str | None]]:
    """A call of a function that adds jobs, as SQL with `{}` for each value, and the values."""
    sql, values = arguments(options)
    name = "payloads" if function == "enqueue_many" else "payload"
    return f"jobq.{function}(queue => {{}}, {name} => {_JSON}{sql})", [queue, payload, *values]


def describe(options: Mapping[str, Any]) -> dict[str, Any]:
    """The options of one job as the object that `jobq._enqueue` and `jobq.spawn` take."""
    return {
        name: value if name == "headers" else as_text(name, value, type_of(name))
        for name, value in options.items()
        if value is not None
    }


def enqueue_statement(
    queue: str, payload: str, options: Mapping[str, Any]
) -> tuple[str, list[str | None]]:
    """The statement that adds one job at the least cost to the server, and its values.

    It returns the id, 0 if the job is left out, or NULL if the queue has to be created first.
    """
    members = describe(options)
    values: list[str | None] = [queue, payload, members.pop("name", None)]
    if not members:
        return "SELECT jobq._enqueue({}, {}, {}, NULL)", values
    # A key is written without escapes, which a database in SQL_ASCII cannot read.
    headers = members.pop("headers", None)
    parts = [f'"headers":{to_jsonb(headers, "headers")}'] if headers is not None else []
    parts += [f'"{name}":{json.dumps(text, ensure_ascii=False)}' for name, text in members.items()]
    return "SELECT jobq._enqueue({}, {}, {}, {})", [*values, "{" + ",".join(parts) + "}"]


def one_id(rows: drivers.Rows) -> int:
    return many_ids(rows)[0]


def many_ids(rows: drivers.Rows) -> list[int]:
    return [int(job or 0) for (job,) in rows]


@overload
def signal(  # type: ignore[overload-overlap]
    db: AsyncConnection,
    job_id: int | None,
    name: str,
    payload: object = True,
    *,
    unique_key: Key | None = None,
) -> Awaitable[str]: ...
@overload
def signal(
    db: object,
    job_id: int | None,
    name: str,
    payload: object = True,
    *,
    unique_key: Key | None = None,
) -> str: ...
def signal(
    db: object,
    job_id: int | None,
    name: str,
    payload: object = True,
    *,
    unique_key: Key | None = None,
) -> Any:
    """Sends a message to a job that waits for it in `job.suspend`, or will do so.

    Returns "woken" if the job was waiting for it, else "kept"; "duplicate" if it has a signal with
    this name and `unique_key`; or "not_found". Give a key if the call may be repeated.

    A signal without a payload has the payload True, as `suspend` returns None only at a timeout.
    """
    job = None if job_id is None else as_text("job_id", job_id, "bigint")
    name = as_text("name", name, "text")
    key = None if unique_key is None else as_text("unique_key", unique_key, "text")
    values = [job, name, to_jsonb(True if payload is None else payload, "payload"), key]
    sql = "SELECT jobq.signal(CAST({} AS text)::bigint, {}, CAST({} AS text)::jsonb, {})"
    return drivers.run(db, sql, values, lambda rows: str(rows[0][0]))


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
    values = [as_text("batch", batch, "bigint")]
    return drivers.run(db, sql, values, lambda rows: rows[0][0] == "true")
