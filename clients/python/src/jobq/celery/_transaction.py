"""Finds the connection of the application on which a task is to be enqueued."""

from __future__ import annotations

import contextlib
import contextvars
import sys
import traceback
from collections.abc import Iterator
from typing import Any

from celery import Task, current_task

from .._db import drivers
from ._session import Session

# This tells databases apart, whatever address or pooler leads to them, and needs no privilege.
_DATABASE_IDENTITY_SQL = (
    "SELECT current_database() || extract(epoch FROM pg_postmaster_start_time())"
)
# These methods send what continues the running task, and then raise an exception. That rolls back
# the transaction around them, while Celery acknowledges the old message. Only the stack shows them:
# Celery sends no signal before, and does not mark each message of a chord that replaces a task.
_RETRY_AND_REPLACE_CODE = (Task.retry.__code__, Task.replace.__code__)

_current_connection: contextvars.ContextVar[Any] = contextvars.ContextVar("jobq.celery.using")


@contextlib.contextmanager
def using(db: object) -> Iterator[None]:
    """Makes the Celery tasks sent in a `with` block commit or roll back with your transaction.

    Wait for a task's result only after the commit. `self.retry()` and `self.replace()` never join a
    transaction. Inside Django's `atomic` on the broker's database, tasks join automatically.

    Args:
        db: A psycopg or Django connection, or a SQLAlchemy connection or session. `None` sends
            tasks immediately, even inside `atomic`.

    Raises:
        TypeError: If the connection is async. With an `AsyncSession`, use `run_sync`.
    """
    if drivers.is_async(db):
        raise TypeError(
            "cannot use an asynchronous connection, because Celery sends tasks synchronously. With"
            " SQLAlchemy, send them from a function passed to run_sync()"
        )
    token = _current_connection.set(db)
    try:
        yield
    finally:
        _current_connection.reset(token)


def connection_for_task(session: Session) -> object:
    """The connection whose transaction a task joins, or else `session`."""
    try:
        db = _current_connection.get()
    except LookupError:
        db = _django_transaction(session)
    return session if db is None or _in_retry_or_replace() else db


def _in_retry_or_replace() -> bool:
    frames = traceback.walk_stack(None) if current_task else ()
    return any(frame.f_code in _RETRY_AND_REPLACE_CODE for frame, _ in frames)


def _django_transaction(session: Session) -> object:
    """A connection of Django that has an open transaction in the database of the broker."""
    # Without this module there is no transaction. Importing it would harm programs that only have
    # Django installed: its lazy settings make a later patch of gevent fail.
    if "django.db" not in sys.modules:
        return None
    from django.conf import settings
    from django.db import connections

    for db in connections.all(initialized_only=True) if settings.configured else ():
        # in_atomic_block is not documented, but get_autocommit() would open a connection.
        if db.vendor == "postgresql" and db.in_atomic_block:
            key = (db.alias, db.settings_dict["NAME"])
            if key not in session.same_database:
                # If the server restarts between the two calls, the second one fails.
                session.same_database[key] = _database_identity(session) == _database_identity(db)
            if session.same_database[key]:
                return db
    return None


def _database_identity(db: object) -> object:
    return drivers.run_query(db, _DATABASE_IDENTITY_SQL, [], lambda rows: rows[0][0])
