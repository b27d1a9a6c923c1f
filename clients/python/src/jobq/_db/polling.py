"""Polls on the application's connection without leaving a transaction open in between.

psycopg and SQLAlchemy begin a transaction implicitly. It would keep a session's connection out of
the pool, and at REPEATABLE READ, hide the change that we are waiting for. So a poll that begins a
transaction also ends it. It commits, because a rollback would expire a session's objects.
"""

import types
from collections.abc import Awaitable, Sequence
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from . import drivers, sqlalchemy_state
from .drivers import QueryPlan, Rows


def run_plan[T](db: Any, plan: QueryPlan[T]) -> T | Awaitable[T]:
    """Like `drivers.run_plan`, for a plan that only reads, and sleeps between its statements."""
    return drivers.run_plan(db, plan, _poll_sync, _poll_async)


def _is_idle_sqlalchemy(db: Any) -> bool:
    if (db := sqlalchemy_state.unwrap(db)) is None or db.in_transaction():
        return False
    # A session can be bound to a connection that has its own transaction.
    bind: Any = getattr(db, "bind", None)
    return not (hasattr(bind, "in_transaction") and bind.in_transaction())


def _would_begin(db: Any) -> bool:
    """Whether a statement would begin a transaction on this psycopg or psycopg2 connection."""
    return not db.autocommit and db.info.transaction_status == TransactionStatus.IDLE


def _is_idle_psycopg(db: Any) -> bool:
    return hasattr(db, "pgconn") and _would_begin(db) and not db.pgconn.pipeline_status


def _with_commit(
    db: Any, cursor_class: type, sql: str, values: Sequence[str | None]
) -> tuple[object, str, Sequence[str | None]]:
    """Returns the arguments for sending a statement and its COMMIT as one message.

    Tasks and threads may share a psycopg connection, so a separate COMMIT could include another's
    writes. Only a cursor that binds parameters on the client can send two statements.
    """
    connection = types.SimpleNamespace(cursor=lambda: cursor_class(db, row_factory=tuple_row))
    return connection, f"{sql}; COMMIT", values


def _poll_sync(db: Any, sql: str, values: Sequence[str | None]) -> Rows:
    if _is_idle_sqlalchemy(db):
        with db.begin():
            return drivers.fetch_sync(db, sql, values)
    if _is_idle_psycopg(db):
        return drivers.fetch_sync(*_with_commit(db, psycopg.ClientCursor, sql, values))
    is_idle_psycopg2 = hasattr(db, "get_dsn_parameters") and _would_begin(db)
    rows = drivers.fetch_sync(db, sql, values)
    if is_idle_psycopg2:
        db.commit()
    return rows


async def _poll_async(db: Any, sql: str, values: Sequence[str | None]) -> Rows:
    if _is_idle_sqlalchemy(db):
        async with db.begin():
            return await drivers.fetch_async(db, sql, values)
    if _is_idle_psycopg(db):
        return await drivers.fetch_async(*_with_commit(db, psycopg.AsyncClientCursor, sql, values))
    return await drivers.fetch_async(db, sql, values)
