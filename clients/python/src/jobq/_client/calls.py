"""Shared helpers for the job, queue, group and schedule management functions.

These functions run on the caller's connection and in its transaction. With an async connection,
they return an awaitable or an async iterator.
"""

import datetime
import json
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
)
from typing import Any, Concatenate, Protocol, cast, overload

from .._checks import validate_keywords
from .._db import drivers
from .._db.drivers import AsyncDatabase, QueryPlan
from .._db.sql_arguments import named_arguments, option_sql_type
from .._db.values import to_sql_param

# Skips the statement if the queue doesn't exist yet but the role could create it. Otherwise, the
# "queue does not exist" error would abort the caller's transaction.
IF_QUEUE_EXISTS = "WHERE NOT jobq._can_create_queue({})"


class Unset:
    """Sentinel type for an omitted argument, where that must be distinguished from None."""

    def __repr__(self) -> str:
        return "UNSET"


UNSET = Unset()


class SyncOrAsyncFunction[**A, T](Protocol):
    @overload
    def __call__(
        self, db: AsyncDatabase, /, *args: A.args, **kwargs: A.kwargs
    ) -> Coroutine[Any, Any, T]: ...
    @overload
    def __call__(self, db: object, /, *args: A.args, **kwargs: A.kwargs) -> T: ...


class IteratorFunction[**A, T](Protocol):
    @overload
    def __call__(  # type: ignore[overload-overlap]
        self, db: AsyncDatabase, /, *args: A.args, **kwargs: A.kwargs
    ) -> AsyncIterator[T]: ...
    @overload
    def __call__(self, db: object, /, *args: A.args, **kwargs: A.kwargs) -> Iterator[T]: ...


def sync_or_async[**A, T](
    function: Callable[Concatenate[object, A], T | Awaitable[T]],
) -> SyncOrAsyncFunction[A, T]:
    """Validates option names, and tells type checkers that the return type depends on `db`."""
    return cast(
        "SyncOrAsyncFunction[A, T]", drivers.takes_connection(validate_keywords()(function))
    )


def sync_or_async_iterator[**A, T](
    function: Callable[Concatenate[object, A], Iterator[T] | AsyncIterator[T]],
) -> IteratorFunction[A, T]:
    """Like `sync_or_async`, for a function that returns an iterator."""
    return cast("IteratorFunction[A, T]", drivers.takes_connection(validate_keywords()(function)))


def explicit_arguments(**options: object) -> tuple[str, list[str | None]]:
    """Like `named_arguments`, but omits the options that are UNSET."""
    return named_arguments({name: value for name, value in options.items() if value is not UNSET})


def call_if_queue_exists[T](
    db: object, function: str, queue: str, read: Callable[[str | None], T], **options: object
) -> T | Awaitable[T]:
    """Calls a SQL function on a queue and returns `read(result)`.

    The result is None if the queue hasn't been created yet.
    """
    queue = to_sql_param("queue", queue, "text")
    named, values = explicit_arguments(**options)
    sql = f"SELECT jobq.{function}({{}}{named})::text {IF_QUEUE_EXISTS}"
    return drivers.run_query(
        db, sql, [queue, *values, queue], lambda rows: read(rows[0][0] if rows else None)
    )


def paginate[T](
    db: object, fetch_page: Callable[[str | None], QueryPlan[tuple[list[T], str | None]]]
) -> Iterator[T] | AsyncIterator[T]:
    """Iterates over all pages. `fetch_page` takes a cursor and returns (items, next cursor)."""
    drivers.check_connection(db)

    def fetch(cursor: str | None) -> Any:
        return drivers.run_plan(db, fetch_page(cursor))

    def items() -> Iterator[T]:
        cursor = None
        while True:
            found, cursor = fetch(cursor)
            yield from found
            if cursor is None:
                return

    async def items_async() -> AsyncIterator[T]:
        cursor = None
        while True:
            found, cursor = await fetch(cursor)
            for item in found:
                yield item
            if cursor is None:
                return

    return items_async() if drivers.is_async(db) else items()


def from_row[T](cls: type[T], row: Mapping[str, Any]) -> T:
    """Builds a dataclass from a JSON row. Fields that end in `_at` are timestamps."""
    values: dict[str, Any] = {name: row.get(name) for name in cls.__annotations__}
    for name, value in values.items():
        if name.endswith("_at") and value is not None:
            values[name] = datetime.datetime.fromisoformat(value)
    return cls(**values)


def select_list(columns: Iterable[str]) -> str:
    """Builds a select list that returns intervals as seconds, independent of IntervalStyle."""
    return ", ".join(
        f"extract(epoch FROM {name}) AS {name}" if option_sql_type(name) == "interval" else name
        for name in columns
    )


def parse_row(text: str) -> dict[str, Any]:
    """Parses a JSON row selected with `select_list`, converting intervals to timedeltas."""
    row: dict[str, Any] = json.loads(text)
    for name, value in row.items():
        if option_sql_type(name) == "interval" and value is not None:
            row[name] = datetime.timedelta(seconds=value)
    return row
