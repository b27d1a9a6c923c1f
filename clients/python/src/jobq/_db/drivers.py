"""Runs statements on the application's connection or pool, using any supported driver or ORM.

On a pool or an engine, each statement checks out a connection and commits.

Drivers are detected by duck typing, so that we don't have to import them.
"""

import asyncio
import functools
import inspect
import re
import time
from collections.abc import Awaitable, Callable, Generator, Sequence
from typing import Any, Protocol

from .connection import Connection
from .hints import add_hint

Rows = Sequence[Sequence[Any]]
# A generator that yields either a statement and its parameters (and is sent the result rows), or a
# number of seconds to sleep.
type QueryPlan[T] = Generator[tuple[str, Sequence[str | None]] | float, Rows, T]
# Runs a statement, given `db`, the SQL and its parameters.
type Fetch[T] = Callable[[Any, str, Sequence[str | None]], T]


class AsyncConnection(Protocol):
    """An async connection or session, or an asyncpg pool."""

    async def execute(self, *args: Any, **kwargs: Any) -> Any: ...


class AsyncPool(Protocol):
    """An async psycopg pool."""

    async def getconn(self) -> Any: ...


class AsyncEngine(Protocol):
    """An async SQLAlchemy engine."""

    @property
    def sync_engine(self) -> object: ...


type AsyncDatabase = AsyncConnection | AsyncPool | AsyncEngine


@functools.lru_cache(maxsize=1000)
def format_placeholders(sql: str, style: str) -> str:
    """Replaces each `{}` with the placeholder `style`, in which `#` is the parameter number."""
    parts = sql.split("{}")
    placeholders = [style.replace("#", str(n)) for n in range(1, len(parts))]
    return "".join(a + b for a, b in zip(parts, [*placeholders, ""], strict=True))


def from_dollar_placeholders(
    sql: str, values: Sequence[str | None]
) -> tuple[str, list[str | None]]:
    """Converts `$n` placeholders to `{}`, and reorders the parameters to match."""
    ordered = [values[int(n) - 1] for n in re.findall(r"\$(\d+)", sql)]
    return re.sub(r"\$\d+", "CAST({} AS text)", sql), ordered


@functools.lru_cache(maxsize=1000)
def _sqlalchemy_text(sql: str) -> Any:
    from sqlalchemy import text

    return text(format_placeholders(sql, ":p#"))


def _named_params(values: Sequence[str | None]) -> dict[str, str | None]:
    return {f"p{n}": value for n, value in enumerate(values, 1)}


def _is_pool(db: Any) -> bool:
    """Whether `db` is a SQLAlchemy engine or a psycopg pool. An asyncpg pool runs statements."""
    # psycopg2's pools have getconn() too. A proxy that accepts any attribute name has cursor().
    is_psycopg = hasattr(db, "getconn") and hasattr(db, "connection")
    return (is_psycopg or hasattr(db, "raw_connection")) and not hasattr(db, "cursor")


def _check_out(pool: Any) -> Any:
    """Returns a context manager that yields one of the pool's connections, and then commits."""
    return pool.connection() if hasattr(pool, "getconn") else pool.begin()


def is_async(db: Any) -> bool:
    """Whether calls on `db` must be awaited."""
    if _is_pool(db):
        return hasattr(db, "sync_engine") or inspect.iscoroutinefunction(getattr(db, "close", None))
    # Be conservative: a false positive creates a coroutine that is never awaited, while a false
    # negative at least raises an error. We ignore __aenter__, because proxies such as Flask's
    # define every special method. We check commit() as well as execute(), because a decorator can
    # hide that execute() is async.
    execute, commit = getattr(db, "execute", None), getattr(db, "commit", None)
    # asyncpg has no commit(), which distinguishes it from a proxy that accepts any attribute name.
    is_asyncpg = commit is None and hasattr(db, "fetchrow")
    return is_asyncpg or any(inspect.iscoroutinefunction(method) for method in (execute, commit))


def in_transaction(db: Any) -> bool:
    """Whether statements on this connection run in a transaction rather than in autocommit."""
    if _is_pool(db):
        return False
    for name in ("is_in_transaction", "in_transaction"):  # asyncpg, SQLAlchemy
        if hasattr(db, name):
            return bool(getattr(db, name)())
    if hasattr(db, "pgconn"):  # psycopg begins a transaction implicitly
        return not db.autocommit or db.info.transaction_status != 0
    return not (is_django(db) and db.get_autocommit())


def is_django(db: Any) -> bool:
    """Whether `db` is one of Django's connections."""
    return hasattr(db, "in_atomic_block")


def _is_sqlalchemy(db: Any) -> bool:
    return hasattr(db, "get_bind") or hasattr(db, "exec_driver_sql")


def check_connection(db: object) -> None:
    """Raises TypeError unless `db` is a supported connection, session, pool or engine."""
    # psycopg and Django have cursor(), as do other drivers that take %s. asyncpg has fetchrow().
    if hasattr(db, "cursor") or hasattr(db, "fetchrow") or _is_pool(db) or _is_sqlalchemy(db):
        return
    if hasattr(db, "class_") and hasattr(db, "begin"):
        # If we accepted it, `Session` in place of `session` would silently lose atomicity.
        advice = (
            "Pass the session, so that the call commits or rolls back with your other changes, or"
            " the engine, so that it commits by itself"
        )
    else:
        advice = (
            "Pass a psycopg or asyncpg connection or pool, a SQLAlchemy session, connection or"
            " engine, or django.db.connection"
        )
    raise TypeError(
        f"the first argument must be a database connection, not {type(db).__name__}. {advice}"
    )


def _sqlalchemy_execute(db: Any, sql: str, values: Sequence[str | None]) -> Any:
    if hasattr(db, "exec"):  # SQLModel sessions deprecate execute()
        return db.exec(_sqlalchemy_text(sql), params=_named_params(values))
    return db.execute(_sqlalchemy_text(sql), _named_params(values))


def _tuple_cursor(db: Any) -> Any:
    """Returns a cursor that produces tuples, regardless of the connection's row factory."""
    if hasattr(db, "pgconn"):
        from psycopg.rows import tuple_row

        return db.cursor(row_factory=tuple_row)
    if hasattr(db, "get_dsn_parameters"):  # psycopg2
        from psycopg2.extensions import cursor  # type: ignore[import-untyped]

        return db.cursor(cursor_factory=cursor)
    return db.cursor()


def _returns_rows(sql: str) -> bool:
    """In psycopg's pipeline mode, the cursor doesn't know this until we fetch."""
    return not sql.startswith(("SAVEPOINT", "RELEASE", "ROLLBACK", "SET"))


def _with_hex_parameters(
    sql: str, values: Sequence[str | None]
) -> tuple[str, Sequence[str | None]]:
    """Rewrites a statement whose parameters don't fit the connection's client encoding.

    The database's own encoding may still have those characters.
    """
    first, *parts = sql.split("{}")
    sent: list[str | None] = []
    for value, part in zip(values, parts, strict=True):
        if value is None or value.isascii():
            first += "{}" + part
            sent.append(value)
        else:
            first += "pg_catalog.convert_from(pg_catalog.decode({}, 'hex'), 'UTF8')" + part
            sent.append(value.encode().hex())
    return first, sent


def _decode_rows(rows: Rows) -> Rows:
    """psycopg returns text as bytes if the client encoding is SQL_ASCII. It sends UTF-8."""
    if not any(bytes in map(type, row) for row in rows):
        return rows
    return [[cell.decode() if type(cell) is bytes else cell for cell in row] for row in rows]


async def _execute_async(db: Any, sql: str, values: Sequence[str | None]) -> Any:
    if _is_pool(db):
        async with _check_out(db) as connection:
            return await _execute_async(connection, sql, values)
    if _is_sqlalchemy(db):
        result = await _sqlalchemy_execute(db, sql, values)
        return result.all() if result.returns_rows else []
    if hasattr(db, "fetchrow"):  # asyncpg
        return await db.fetch(format_placeholders(sql, "$#"), *values)
    async with _tuple_cursor(db) as cursor:
        await cursor.execute(format_placeholders(sql, "%s"), values)
        return await cursor.fetchall() if _returns_rows(sql) else []


def _execute_sync(db: Any, sql: str, values: Sequence[str | None]) -> Any:
    if _is_pool(db):
        with _check_out(db) as connection:
            return _execute_sync(connection, sql, values)
    if _is_sqlalchemy(db):
        result = _sqlalchemy_execute(db, sql, values)
        return result.all() if result.returns_rows else []
    check_connection(db)
    with _tuple_cursor(db) as cursor:
        cursor.execute(format_placeholders(sql, "%s"), values)
        return cursor.fetchall() if _returns_rows(sql) else []


async def fetch_async(db: Any, sql: str, values: Sequence[str | None]) -> Rows:
    try:
        try:
            return _decode_rows(await _execute_async(db, sql, values))
        except UnicodeEncodeError:
            pass
        return _decode_rows(await _execute_async(db, *_with_hex_parameters(sql, values)))
    except Exception as error:
        add_hint(error)
        raise


def fetch_sync(db: Any, sql: str, values: Sequence[str | None]) -> Rows:
    if isinstance(db, Connection):  # our internal connection class
        return db.query(format_placeholders(sql, "$#"), *values)
    try:
        try:
            return _decode_rows(_execute_sync(db, sql, values))
        except UnicodeEncodeError:
            pass
        return _decode_rows(_execute_sync(db, *_with_hex_parameters(sql, values)))
    except Exception as error:
        add_hint(error)
        raise


def run_query[T](
    db: Any, sql: str, values: Sequence[str | None], read: Callable[[Rows], T]
) -> T | Awaitable[T]:
    """Runs `sql`, which uses `{}` placeholders, and returns `read(rows)`.

    With an async connection, it returns an awaitable instead.
    """
    if not is_async(db):
        return read(fetch_sync(db, sql, values))

    async def run_async() -> T:
        return read(await fetch_async(db, sql, values))

    return run_async()


def takes_connection[**A, T](function: Callable[A, T]) -> Callable[A, T]:
    """Decorator for functions that take `db`. It explains wrong arguments and a missing await."""
    # Python's warning reads "coroutine '<name>' was never awaited".
    coroutine_name = f"jobq {function.__name__}() (needs await on an async connection)"

    @functools.wraps(function)
    def wrapper(*args: A.args, **kwargs: A.kwargs) -> T:
        try:
            result = function(*args, **kwargs)
        except TypeError:
            _check_arguments(function, args, kwargs)
            raise
        if inspect.iscoroutine(result):
            result.__qualname__ = coroutine_name
        return result

    return wrapper


def _check_arguments(
    function: Callable[..., object], args: Sequence[object], kwargs: dict[str, object]
) -> None:
    """Raises a TypeError that shows the correct call if there are too few or too many arguments.

    Python's own message names the last parameter, even if it is `db` that was left out.
    """
    signature = inspect.signature(function)
    parameters = signature.parameters
    try:
        signature.bind(*args, **{name: kwargs[name] for name in kwargs if name in parameters})
    except TypeError:
        required = [
            f"{name}=..." if p.kind is p.KEYWORD_ONLY else name
            for name, p in parameters.items()
            if name != "self" and p.default is p.empty and p.kind is not p.VAR_KEYWORD
        ]
        usage = f"{function.__name__}({', '.join(required)}), where db is a database connection"
        if "payload" in required:
            usage += " and payload is a single value, such as a dict"
        raise TypeError(f"wrong arguments: call {usage}. Pass any options by keyword") from None


def run_plan[T](
    db: Any,
    plan: QueryPlan[T],
    fetch_sync: Fetch[Rows] = fetch_sync,
    fetch_async: Fetch[Awaitable[Rows]] = fetch_async,
) -> T | Awaitable[T]:
    """Drives a query plan to completion and returns its result.

    Errors are thrown into the generator. This lets sync and async connections share the same code.
    """
    if is_async(db):
        return run_plan_async(db, plan, fetch_async)
    try:
        step = next(plan)
        while True:
            rows: Rows = []
            try:
                if isinstance(step, tuple):
                    rows = fetch_sync(db, *step)
                else:
                    time.sleep(step)
            except BaseException as error:
                step = plan.throw(error)
            else:
                step = plan.send(rows)
    except StopIteration as stop:
        return stop.value  # type: ignore[no-any-return]


async def run_plan_async[T](db: Any, plan: QueryPlan[T], fetch_async: Fetch[Awaitable[Rows]]) -> T:
    """Like `run_plan`, for a `db` that is known to be async."""
    try:
        step = next(plan)
        while True:
            rows: Rows = []
            try:
                if isinstance(step, tuple):
                    rows = await fetch_async(db, *step)
                else:
                    await asyncio.sleep(step)
            except BaseException as error:
                step = plan.throw(error)
            else:
                step = plan.send(rows)
    except StopIteration as stop:
        return stop.value  # type: ignore[no-any-return]
