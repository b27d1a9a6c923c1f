"""Runs a dashboard transaction on the application's pool or engine.

The statements come from the server and use `$1`, so they cannot go through `_db.drivers`.
"""

import asyncio
import contextlib
import inspect
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Sequence
from typing import Any

import psycopg
from psycopg.rows import tuple_row

from .. import _text

DATABASE_TIMEOUT = 10  # seconds that a request waits for the database

Statement = tuple[str, Sequence[str]]
# A generator that yields statements and is sent the first result row of each (None if no rows).
QueryPlan = Generator[Statement, Any]


def is_database(db: object) -> bool:
    """Whether this is a URL, a psycopg or asyncpg pool, or a SQLAlchemy engine."""
    return isinstance(db, str) or any(
        hasattr(db, name) for name in ("getconn", "get_max_size", "raw_connection")
    )


def _to_psycopg_statement(sql: str, values: Sequence[str]) -> tuple[str, dict[str, str]]:
    named = re.sub(r"\$(\d)", r"%(p\1)s", sql.replace("%", "%%"))
    return named, {f"p{n}": value for n, value in enumerate(values, 1)}


def _to_asyncpg_statement(sql: str, values: Sequence[str]) -> Statement:
    """Rewrites a jsonb parameter as text, to bypass the application's JSON codec.

    The cast is in a subquery so that the server parses the JSON only once.
    """
    return re.sub(r"\$1::(pg_catalog\.)?jsonb", "(SELECT $1::text::jsonb)", sql), tuple(values)


def _run_plan(plan: QueryPlan, query: Callable[[Statement], Any]) -> None:
    row = None
    with contextlib.suppress(StopIteration):
        while True:
            row = query(plan.send(row))


def run_on_psycopg(connection: psycopg.Connection[Any], plan: QueryPlan) -> None:
    """Runs the plan in a transaction, without custom cursor factories or prepared statements."""

    def query(statement: Statement) -> Any:
        cursor.execute(*_to_psycopg_statement(*statement), prepare=False)
        return cursor.fetchone() if cursor.description else None

    with connection.transaction(), psycopg.Cursor(connection, row_factory=tuple_row) as cursor:
        _run_plan(plan, query)


def _run_on_sqlalchemy(connection: Any, plan: QueryPlan) -> None:
    convert = (
        _to_asyncpg_statement if connection.dialect.driver == "asyncpg" else _to_psycopg_statement
    )

    def query(statement: Statement) -> Any:
        result = connection.exec_driver_sql(*convert(*statement))
        return result.first() if result.returns_rows else None

    # On an AUTOCOMMIT engine, begin() would otherwise do nothing.
    with connection.execution_options(isolation_level="READ COMMITTED").begin():
        _run_plan(plan, query)


@contextlib.asynccontextmanager
async def _async_transaction(pool: Any) -> AsyncIterator[Callable[[Statement], Awaitable[Any]]]:
    async def query_asyncpg(statement: Statement) -> Any:
        sql, values = _to_asyncpg_statement(*statement)
        return await connection.fetchrow(sql, *values)

    async def query_psycopg(statement: Statement) -> Any:
        async with psycopg.AsyncCursor(connection, row_factory=tuple_row) as cursor:
            await cursor.execute(*_to_psycopg_statement(*statement), prepare=False)
            return await cursor.fetchone() if cursor.description else None

    is_asyncpg = hasattr(pool, "acquire")
    connect = pool.acquire if is_asyncpg else pool.connection
    async with connect(timeout=DATABASE_TIMEOUT) as connection, connection.transaction():
        yield query_asyncpg if is_asyncpg else query_psycopg


async def _run_async(db: Any, plan: QueryPlan) -> None:
    if hasattr(db, "sync_engine"):
        async with db.connect() as connection:
            await connection.run_sync(_run_on_sqlalchemy, plan)
        return
    async with _async_transaction(db) as query:
        row = None
        with contextlib.suppress(StopIteration):
            while True:
                row = await query(plan.send(row))


def run(db: Any, loop: asyncio.AbstractEventLoop, plan: QueryPlan) -> None:
    """Runs the plan in one transaction, and blocks until it has finished.

    An async pool is used on `loop`, which must be running in another thread.
    """
    if isinstance(db, str):
        with psycopg.connect(_text.libpq_url(db), connect_timeout=DATABASE_TIMEOUT) as connection:
            run_on_psycopg(connection, plan)
    elif hasattr(db, "sync_engine") or inspect.iscoroutinefunction(getattr(db, "close", None)):
        future = asyncio.run_coroutine_threadsafe(_run_async(db, plan), loop)
        try:
            future.result(2 * DATABASE_TIMEOUT)
        finally:
            future.cancel()
    elif hasattr(db, "getconn"):
        with db.connection(timeout=DATABASE_TIMEOUT) as connection:
            run_on_psycopg(connection, plan)
    else:
        with db.connect() as connection:
            _run_on_sqlalchemy(connection, plan)


def diagnostics(error: Any) -> tuple[str | None, str, str | None, str | None]:
    """Returns a driver error's SQLSTATE, message, hint and detail."""
    while error.__cause__ is not None:  # SQLAlchemy and Django wrap the driver's error
        error = error.__cause__
    if diag := getattr(error, "diag", None):
        return diag.sqlstate, diag.message_primary, diag.message_hint, diag.message_detail
    if getattr(error, "severity", None):
        return error.sqlstate, error.message, error.hint, error.detail
    return None, str(error), None, None
