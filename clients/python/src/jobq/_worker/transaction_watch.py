"""Detects a transactional handler that commits or rolls back its transaction.

ORMs don't notice a raw COMMIT, and a later statement may begin another transaction, as psycopg's
do. So we read the driver's transaction status after each statement, which needs no query.
"""

import functools
from collections.abc import Callable
from typing import Any

from .._db import drivers
from ..errors import Discard


class TransactionWatch:
    """A context manager around the handler. If `db` is a session, pass its connection too."""

    def __init__(self, db: Any, connection: Any) -> None:
        self._db = db
        self._connection = self._driver = db if connection is None else connection
        self._has_ended = False
        self._unwatch: Callable[[], object] | None = None

    def __enter__(self) -> None:
        connection = self._connection
        if hasattr(connection, "exec_driver_sql"):
            self._watch_sqlalchemy(getattr(connection, "sync_connection", connection))
        elif hasattr(connection, "execute_wrapper"):
            self._watch_django(connection)
        elif hasattr(connection, "cursor_factory"):
            self._watch_psycopg(connection)
        elif hasattr(connection, "add_query_logger"):  # asyncpg
            connection.add_query_logger(self._after_statement)
            self._unwatch = functools.partial(connection.remove_query_logger, self._after_statement)

    def __exit__(self, *_: object) -> None:
        if self._unwatch is not None:
            self._unwatch()
        self._driver = None  # asyncpg may call us late, when its pool has the connection back
        # A broken connection still reports an open transaction, so it doesn't trigger this check.
        if self._has_ended or not drivers.in_transaction(self._db):
            raise Discard(
                "a transactional handler must not commit or roll back its transaction. The job is"
                " not retried, because that could repeat its writes"
            )

    def _after_statement(self, *_: object) -> None:
        driver = self._driver
        if hasattr(driver, "is_in_transaction"):  # asyncpg
            self._has_ended |= not (driver.is_closed() or driver.is_in_transaction())
        elif hasattr(driver, "cursor_factory"):  # psycopg and psycopg2
            self._has_ended |= driver.info.transaction_status == 0

    def _watch_sqlalchemy(self, connection: Any) -> None:
        from sqlalchemy import event

        self._driver = connection.connection.driver_connection
        listener = connection, "after_cursor_execute", self._after_statement
        event.listen(*listener)
        self._unwatch = functools.partial(event.remove, *listener)

    def _watch_django(self, connection: Any) -> None:
        def wrapper(execute: Callable[..., Any], *arguments: Any) -> Any:
            result = execute(*arguments)
            self._after_statement()
            return result

        self._driver = connection.connection
        (wrapping := connection.execute_wrapper(wrapper)).__enter__()
        self._unwatch = functools.partial(wrapping.__exit__, None, None, None)

    def _watch_psycopg(self, connection: Any) -> None:
        original = connection.cursor_factory  # None by default in psycopg2
        watched = _watched_cursor(
            original if isinstance(original, type) else type(connection.cursor())
        )

        def new_cursor(*args: Any, **kwargs: Any) -> Any:
            cursor = watched(*args, **kwargs)
            cursor.after_statement = self._after_statement
            return cursor

        connection.cursor_factory = new_cursor
        self._unwatch = functools.partial(setattr, connection, "cursor_factory", original)


@functools.lru_cache(maxsize=32)
def _watched_cursor(base: Any) -> Any:
    """Returns a subclass of a cursor class that calls its `after_statement` attribute."""

    def execute(cursor: Any, *args: Any, **kwargs: Any) -> Any:
        result = base.execute(cursor, *args, **kwargs)
        cursor.after_statement()
        return result

    async def execute_async(cursor: Any, *args: Any, **kwargs: Any) -> Any:
        result = await base.execute(cursor, *args, **kwargs)
        cursor.after_statement()
        return result

    is_async = hasattr(base, "__aenter__")
    return type(base.__name__, (base,), {"execute": execute_async if is_async else execute})
