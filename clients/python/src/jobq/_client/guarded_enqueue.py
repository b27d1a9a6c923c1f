"""Enqueues on a framework's connection, whose callers catch errors and carry on.

A view that logs a failed enqueue expects its other writes to commit, but any server error aborts
the transaction. A savepoint around each call would cost two round trips and a subtransaction, so we
use one only for a job that the server has declined, and for rarer calls such as `enqueue_many`.
"""

from collections.abc import Sequence
from typing import Any, cast

from psycopg.pq import TransactionStatus

from .._db import drivers
from .._db.drivers import QueryPlan, Rows
from .enqueue import ENQUEUE_SQL, ENQUEUE_WITH_OPTIONS_SQL

_TRY_SQL = {
    sql: sql.replace("_enqueue", "_try_enqueue") for sql in (ENQUEUE_SQL, ENQUEUE_WITH_OPTIONS_SQL)
}


def run_plan[T](db: Any, plan: QueryPlan[T]) -> T:
    """Runs a plan on a sync connection, whose transaction survives a refused payload or taken key.

    After an error that has aborted Django's transaction, it is marked for rollback, as the ORM
    does. Otherwise, Django would take its COMMIT for a success, and run the `on_commit` hooks.
    """
    try:
        return cast("T", drivers.run_plan(db, plan, _fetch))
    except Exception:
        if drivers.is_django(db) and db.in_atomic_block:
            status = db.connection.info.transaction_status
            if status in (TransactionStatus.INERROR, TransactionStatus.UNKNOWN):
                db.set_rollback(True)
        raise


def _fetch(db: Any, sql: str, values: Sequence[str | None]) -> Rows:
    if sql in _TRY_SQL and (rows := drivers.fetch_sync(db, _TRY_SQL[sql], values))[0][0] != "":
        return rows
    # Repeating a declined call gives the caller its driver's own exception.
    if not drivers.in_transaction(db):
        return drivers.fetch_sync(db, sql, values)
    drivers.fetch_sync(db, "SAVEPOINT jobq_enqueue", ())
    try:
        return drivers.fetch_sync(db, sql, values)
    except Exception:
        drivers.fetch_sync(db, "ROLLBACK TO jobq_enqueue", ())
        raise
    finally:
        drivers.fetch_sync(db, "RELEASE jobq_enqueue", ())
