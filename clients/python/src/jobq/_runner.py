"""Runs one handler, in the event loop or in a thread, and says how it ended."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import Iterator
from typing import Any

from . import _drivers, _middleware, _trace
from ._outcome import COMMITTED, DONE, Complete, Outcome, of_error, result_text
from ._run import Run
from .errors import Discard, sqlstate

# The transaction can succeed if it is tried again: serialization, deadlock, lock not available.
TRY_AGAIN = {"40001", "40P01", "55P03"}


class _AlreadyDone(Exception):
    """An earlier try has committed, so this one must not."""


async def in_loop(run: Run) -> Outcome | None:
    definition = run.definition
    try:
        with _trace.span(run), _middleware.around_run(run):
            if definition.tx is not None:
                return await _in_transaction_async(run)
            value = await definition.function(*definition.arguments(run))
        return DONE if value is None else Complete(result_text(run, value))
    except BaseException as error:
        return of_error(run, error)


def in_thread(run: Run) -> Outcome | None:
    definition = run.definition
    try:
        with _trace.span(run), _middleware.around_run(run):
            if definition.tx is not None:
                return _in_transaction(run)
            value = definition.function(*definition.arguments(run))
        return DONE if value is None else Complete(result_text(run, value))
    except BaseException as error:
        return of_error(run, error)
    finally:
        _close_old_django_connections()


def _close_old_django_connections() -> None:
    """As after a request: else a job would get a connection that has broken in the meantime."""
    django_db: Any = sys.modules.get("django.db")
    if django_db is not None:
        with contextlib.suppress(Exception):  # it is imported, but not used
            django_db.close_old_connections()


# A job with tx: the function, the completion and the commit succeed or fail together.

# A router has no tables. It would commit the completion at once.
_COMPLETE = (
    "SELECT CASE WHEN to_regclass('jobq.job') IS NOT NULL THEN jobq.complete("
    "CAST({} AS text)::bigint, CAST({} AS text)::bigint, CAST({} AS text)::jsonb)::text END"
)


def _completion(run: Run, value: object) -> list[str | None]:
    if run.reason is not None:
        raise asyncio.CancelledError(run.reason)
    return [str(run.id), run.token, result_text(run, value)]


def _first_time(rows: _drivers.Rows) -> None:
    if rows[0][0] is None:
        raise RuntimeError(
            "tx needs a connection to the database that has the job: through a router, the job"
            " cannot be completed together with its writes"
        )
    if rows[0][0] != "true":
        raise _AlreadyDone


def _connection(transaction: Any, entered: Any) -> Any:
    """What the context manager returned. Django's returns nothing: its connection is global."""
    db = entered
    if entered is None and type(transaction).__module__.startswith("django."):
        django_db: Any = sys.modules["django.db"]
        db = django_db.connections[transaction.using or "default"]
    if not _drivers.in_transaction(db):
        raise RuntimeError(
            f"tx has returned a {type(db).__name__} without a transaction, so the job could not be"
            " completed together with its writes. Use engine.begin, for example"
        )
    return db


def _block(db: Any, is_async: bool) -> Any:
    """After a commit, psycopg begins a new transaction unnoticed. In a block, it refuses one."""
    if hasattr(db, "pgconn") and not db.autocommit and _drivers.is_async(db) == is_async:
        return db.transaction()
    return contextlib.nullcontext()


@contextlib.contextmanager
def _kept_open(db: Any) -> Iterator[None]:
    """Discards the job if its handler ends the transaction. A broken connection keeps its own."""
    try:
        yield
    finally:
        if not _drivers.in_transaction(db):
            raise Discard(
                "a job with tx must not commit or roll back: its transaction has ended before the"
                " job, and another attempt could repeat its writes"
            )


def _in_transaction(run: Run) -> Outcome:
    definition = run.definition
    assert definition.tx is not None
    if run.follows:  # the result of the job before comes first, and calls go behind results
        run.server.call("SELECT 1").result()
    for tries in range(4):
        try:
            with (transaction := definition.tx()) as entered:
                db = _connection(transaction, entered)
                with _block(db, is_async=False):
                    with _kept_open(db):
                        value = definition.function(*definition.arguments(run, db))
                    _drivers.run(db, _COMPLETE, _completion(run, value), _first_time)
            break
        except _AlreadyDone:
            break
        except Exception as error:
            if tries == 3 or sqlstate(error) not in TRY_AGAIN:
                raise
    return COMMITTED


async def _in_transaction_async(run: Run) -> Outcome:
    definition = run.definition
    assert definition.tx is not None
    if run.follows:
        await asyncio.wrap_future(run.server.call("SELECT 1"))
    for tries in range(4):
        try:
            async with (transaction := definition.tx()) as entered:
                db = _connection(transaction, entered)
                async with _block(db, is_async=True):
                    with _kept_open(db):
                        value = await definition.function(*definition.arguments(run, db))
                    done: Any = _drivers.run(db, _COMPLETE, _completion(run, value), _first_time)
                    if done is not None:
                        await done
            break
        except _AlreadyDone:
            break
        except Exception as error:
            if tries == 3 or sqlstate(error) not in TRY_AGAIN:
                raise
    return COMMITTED
