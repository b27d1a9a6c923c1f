"""Replaces the health checks of Django's connection pools in a worker.

Django's check costs each task a round trip. After a database restart, it also finds the broken
connections one by one, with a growing delay in between, until the task's wait for one times out.
"""

import contextlib
import math
import select
import threading
import time
import weakref
from collections.abc import Callable
from typing import Any

from django.db import connections
from psycopg import Connection

ROUND_TRIP_INTERVAL = 1.0  # seconds for which we trust a connection whose socket is silent
DEFAULT_POOL_TIMEOUT = 30.0  # psycopg's default, in seconds

type Check = Callable[[Connection[Any]], None]

_responded_at: weakref.WeakKeyDictionary[Connection[Any], float] = weakref.WeakKeyDictionary()


def pooled_connections() -> list[Any]:
    """Returns the connections that use Django's "pool" option."""
    return [db for db in connections.all() if db.vendor == "postgresql" and db.pool is not None]


def prepare_pools() -> contextlib.ExitStack:
    """Sets up the pools for running tasks. Closing the result closes them and undoes the changes.

    A pool's options are fixed, so we replace it even if the application has opened it at startup.
    Outside the main thread, the worker is a guest in another program, which keeps its open pools.
    """
    cleanup = contextlib.ExitStack()
    for db in pooled_connections():
        if db.pool.closed or threading.current_thread() is threading.main_thread():
            db.close_pool()
            options = db.settings_dict["OPTIONS"]  # several databases may share this dict
            db.settings_dict["OPTIONS"] = {**options, "pool": _pool_options(db)}
            cleanup.callback(db.settings_dict.update, OPTIONS=options)
            cleanup.callback(db.close_pool)
    return cleanup


def _pool_options(db: Any) -> dict[str, Any]:
    configured = db.settings_dict["OPTIONS"]["pool"]
    options = {} if configured is True else dict(configured)
    default = _check_connection if db.settings_dict["CONN_HEALTH_CHECKS"] else None
    if (check := options.get("check", default)) is not None:
        options["check"] = _with_pool_check(check, db.alias)
    if "reconnect_failed" not in options:
        # The delay between attempts to reconnect doubles, and must not outgrow a task's wait. Once
        # the pool has given up, the next task makes it connect at once.
        options.setdefault("reconnect_timeout", options.get("timeout", DEFAULT_POOL_TIMEOUT))
    return options


def _with_pool_check(check: Check, alias: str) -> Check:
    """Returns a check that also tests the pool's other connections if it fails."""

    def check_all_on_failure(connection: Connection[Any]) -> None:
        try:
            check(connection)
        except Exception:
            connections[alias].pool.check()
            raise

    return check_all_on_failure


def _check_connection(connection: Connection[Any]) -> None:
    """Raises if the connection is broken.

    A server that ends a session makes its socket readable. Only a round trip detects that the
    server or the network has vanished.
    """
    now = time.monotonic()
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    if now - _responded_at.get(connection, -math.inf) >= ROUND_TRIP_INTERVAL or poll.poll(0):
        from psycopg_pool import ConnectionPool  # an optional dependency

        ConnectionPool.check_connection(connection)
        _responded_at[connection] = now
