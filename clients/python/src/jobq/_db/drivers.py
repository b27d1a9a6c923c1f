"""Runs a statement on the connection of the application, whatever driver or ORM it belongs to.

The kinds are told apart by the methods that they have, so nothing needs to be imported for them.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import re
import time
from collections.abc import Awaitable, Callable, Generator, Sequence
from typing import Any, TypeVar

from .connection import Connection
from .hints import add_hint

T = TypeVar("T")
Rows = Sequence[Sequence[Any]]
# Yields a statement with its values and gets the rows, or yields a number of seconds to sleep.
QueryPlan = Generator[tuple[str, Sequence[str | None]] | float, Rows, T]


@functools.lru_cache(maxsize=1000)
def format_placeholders(sql: str, style: str) -> str:
    """Replaces each `{}` by the placeholder of a driver."""
    parts = sql.split("{}")
    placeholders = [style.replace("#", str(n)) for n in range(1, len(parts))]
    return "".join(a + b for a, b in zip(parts, [*placeholders, ""], strict=True))


def from_dollar_placeholders(
    sql: str, values: Sequence[str | None]
) -> tuple[str, list[str | None]]:
    """Turns a statement with `$1` and so on into one with `{}`, and returns it with its values."""
    ordered = [values[int(n) - 1] for n in re.findall(r"\$(\d+)", sql)]
    return re.sub(r"\$\d+", "CAST({} AS text)", sql), ordered


@functools.lru_cache(maxsize=1000)
def _sqlalchemy_text(sql: str) -> Any:
    from sqlalchemy import text

    return text(format_placeholders(sql, ":p#"))


def _named_params(values: Sequence[str | None]) -> dict[str, str | None]:
    return {f"p{n}": value for n, value in enumerate(values, 1)}


def is_async(db: Any) -> bool:
    """Whether statements on this connection are awaited."""
    # A wrong yes would make a call that nobody awaits, while a wrong no raises an error. So
    # __aenter__ does not count: a proxy, such as that of Flask, has all special methods.
    # A decorator can hide that execute() is an async def, as that of SQLModel does in Python 3.11.
    execute, commit = getattr(db, "execute", None), getattr(db, "commit", None)
    # asyncpg has no commit(), but a proxy that makes up a method for each name has.
    is_asyncpg = commit is None and hasattr(db, "fetchrow")
    return is_asyncpg or any(inspect.iscoroutinefunction(method) for method in (execute, commit))


def in_transaction(db: Any) -> bool:
    """Whether what is done on this connection is committed together."""
    for name in ("is_in_transaction", "in_transaction"):  # asyncpg, SQLAlchemy
        if hasattr(db, name):
            return bool(getattr(db, name)())
    if hasattr(db, "pgconn"):  # psycopg, which begins a transaction at the first statement
        return not db.autocommit or db.info.transaction_status != 0
    return bool(getattr(db, "in_atomic_block", True))  # Django


def _is_sqlalchemy(db: Any) -> bool:
    return hasattr(db, "get_bind") or hasattr(db, "exec_driver_sql")


def check_connection(db: object) -> None:
    """Raises TypeError unless statements can run on this object."""
    # psycopg and Django have cursor(), as do other drivers that take %s. asyncpg has fetchrow().
    if not (hasattr(db, "cursor") or hasattr(db, "fetchrow") or _is_sqlalchemy(db)):
        raise TypeError(
            f"the first argument must be a database connection, not {type(db).__name__}. Pass a"
            " psycopg or asyncpg connection, a SQLAlchemy connection or session, or"
            " django.db.connection"
        )


def _sqlalchemy_execute(db: Any, sql: str, values: Sequence[str | None]) -> Any:
    if hasattr(db, "exec"):  # a session of SQLModel, whose execute() is deprecated
        return db.exec(_sqlalchemy_text(sql), params=_named_params(values))
    return db.execute(_sqlalchemy_text(sql), _named_params(values))


def _tuple_cursor(db: Any) -> Any:
    """A cursor that returns tuples, even if the application has asked psycopg for others."""
    if hasattr(db, "pgconn"):
        from psycopg.rows import tuple_row

        return db.cursor(row_factory=tuple_row)
    return db.cursor()


async def _fetch_async(db: Any, sql: str, values: Sequence[str | None]) -> Any:
    try:
        if _is_sqlalchemy(db):
            result = await _sqlalchemy_execute(db, sql, values)
            return result.all() if result.returns_rows else []
        if hasattr(db, "fetchrow"):  # asyncpg
            return await db.fetch(format_placeholders(sql, "$#"), *values)
        async with _tuple_cursor(db) as cursor:
            await cursor.execute(format_placeholders(sql, "%s"), values)
            return await cursor.fetchall() if cursor.description else []
    except Exception as error:
        add_hint(error)
        raise


def _fetch_sync(db: Any, sql: str, values: Sequence[str | None]) -> Any:
    if isinstance(db, Connection):  # one of the library's own
        return db.query(format_placeholders(sql, "$#"), *values, timeout=30)
    try:
        if _is_sqlalchemy(db):
            result = _sqlalchemy_execute(db, sql, values)
            return result.all() if result.returns_rows else []
        check_connection(db)
        with _tuple_cursor(db) as cursor:
            cursor.execute(format_placeholders(sql, "%s"), values)
            return cursor.fetchall() if cursor.description else []
    except Exception as error:
        add_hint(error)
        raise


def run_query(
    db: Any, sql: str, values: Sequence[str | None], read: Callable[[Rows], T]
) -> T | Awaitable[T]:
    """Runs `sql`, with `{}` for each value, and returns what `read` makes of the rows.

    For an asynchronous connection the result is to be awaited.
    """
    if not is_async(db):
        return read(_fetch_sync(db, sql, values))

    async def run_async() -> T:
        return read(await _fetch_async(db, sql, values))

    return _name_coroutine(run_async())


def _name_coroutine(call: Awaitable[T]) -> Awaitable[T]:
    """Python's warning about a forgotten await shows this name."""
    call.__qualname__ = "jobq call"  # type: ignore[attr-defined]
    return call


def run_plan(db: Any, plan: QueryPlan[T]) -> T | Awaitable[T]:
    """Runs the statements that the generator yields, raises their errors in it, and returns its
    result. So one piece of code serves both kinds of connections.
    """
    if is_async(db):
        return _name_coroutine(_run_plan_async(db, plan))
    try:
        step = next(plan)
        while True:
            rows: Rows = []
            try:
                if isinstance(step, tuple):
                    rows = _fetch_sync(db, *step)
                else:
                    time.sleep(step)
            except BaseException as error:
                step = plan.throw(error)
            else:
                step = plan.send(rows)
    except StopIteration as stop:
        return stop.value  # type: ignore[no-any-return]


async def _run_plan_async(db: Any, plan: QueryPlan[T]) -> T:
    try:
        step = next(plan)
        while True:
            rows: Rows = []
            try:
                if isinstance(step, tuple):
                    rows = await _fetch_async(db, *step)
                else:
                    await asyncio.sleep(step)
            except BaseException as error:
                step = plan.throw(error)
            else:
                step = plan.send(rows)
    except StopIteration as stop:
        return stop.value  # type: ignore[no-any-return]
