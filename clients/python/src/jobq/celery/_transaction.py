"""Chooses the connection to enqueue a task on, so that it joins the application's transaction."""

import contextlib
import contextvars
import sys
import traceback
from collections.abc import Iterator
from typing import Any

from celery import Task, current_task

from .._db import drivers
from ._session import Session

# Identifies a database regardless of the address or pooler used to reach it. Needs no privileges.
_DATABASE_IDENTITY_SQL = (
    "SELECT current_database() || extract(epoch FROM pg_postmaster_start_time())"
)
# retry() and replace() send a follow-up task and then raise. The exception would roll back an
# enclosing transaction and lose that task, while Celery still acknowledges the original message. We
# have to detect these calls on the stack, because Celery sends no signal beforehand and doesn't
# mark every message in a replacement chord.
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
    """Returns the connection whose transaction a new task should join, or `session` if none."""
    try:
        db = _current_connection.get()
    except LookupError:
        db = _django_transaction(session)
    return session if db is None or _in_retry_or_replace() else db


def _in_retry_or_replace() -> bool:
    frames = traceback.walk_stack(None) if current_task else ()
    return any(frame.f_code in _RETRY_AND_REPLACE_CODE for frame, _ in frames)


def _django_transaction(session: Session) -> object:
    """Returns a Django connection with an open transaction on the broker's database, or None."""
    # If django.db isn't loaded, there is no transaction. Avoid importing it, because Django's lazy
    # settings would break a later gevent patch in programs that merely have Django installed.
    if "django.db" not in sys.modules:
        return None
    from django.conf import settings
    from django.db import connections

    for db in connections.all(initialized_only=True) if settings.configured else ():
        # in_atomic_block is not documented, but get_autocommit() would open a connection.
        if db.vendor == "postgresql" and db.in_atomic_block:
            key = (db.alias, db.settings_dict["NAME"])
            if key not in session.same_database:
                # A server restart changes the identity. If one happens between these two queries,
                # the second fails, so we never cache a false mismatch.
                session.same_database[key] = _database_identity(session) == _database_identity(db)
            if session.same_database[key]:
                return db
    return None


def _database_identity(db: object) -> object:
    return drivers.run_query(db, _DATABASE_IDENTITY_SQL, [], lambda rows: rows[0][0])
