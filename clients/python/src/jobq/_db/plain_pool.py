"""Recognizes a psycopg pool that treats all of its callers alike."""

import sys
import typing
from typing import Any

import psycopg

_CURSOR_CLASSES = (None, psycopg.AsyncCursor, psycopg.AsyncClientCursor)


def is_plain_async_pool(db: Any) -> bool:
    """Whether `db` is psycopg's own async pool, with nothing that could set a caller's role."""
    # psycopg_pool is optional, but an application that has a pool has imported it.
    pool_class: Any = getattr(sys.modules.get("psycopg_pool"), "AsyncConnectionPool", None)
    if type(db) is not pool_class:
        return False
    # The pool doesn't expose its callbacks, so we cannot tell `check`, which runs in each caller's
    # context, from the others. This also finds a replaced method and a custom connection class.
    harmless = (psycopg.AsyncConnection, pool_class.check_connection, pool_class)
    for value in filter(callable, vars(db).values()):
        if value not in harmless and typing.get_origin(value) not in harmless:
            return False
    return (
        (db.kwargs or {}).get("cursor_factory") in _CURSOR_CLASSES
        and _is_original(pool_class.getconn, "getconn")
        and _is_original(getattr(pool_class.connection, "__wrapped__", None), "connection")
    )


def _is_original(method: Any, name: str) -> bool:
    """A wrapper may be older than our import, and may copy the method's name or proxy its code."""
    code = None if hasattr(method, "__wrapped__") else getattr(method, "__code__", None)
    return code is not None and code.co_qualname == f"AsyncConnectionPool.{name}"
