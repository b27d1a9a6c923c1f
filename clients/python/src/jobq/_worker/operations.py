"""Represents a worker's pending writes, and sends them in batches."""

from __future__ import annotations

import concurrent.futures
import json
from collections.abc import Sequence
from typing import Any

from .._db.connection import Connection, Rows
from .._job.actions import Action, build_statement
from .._job.run import JobRun

OUTCOME_ACTIONS = frozenset(
    {Action.COMPLETE, Action.FAIL, Action.RELEASE, Action.RELEASE_UNHANDLED}
)

# Nearly every job needs this statement, so it has a cheaper format than the others. It returns a
# JSON array of [position, status] for the jobs that need attention, or null. A completion usually
# frees a slot, so the statement can also interrupt the claim connection's wait.
_COMPLETE_SQL = "SELECT jobq._interrupt_wait($5), jobq._complete_many($1, $2, $3, $4)"


class Operation:
    reply: concurrent.futures.Future[Rows] | None = None  # set if a caller needs the response
    lines: Sequence[str] = ()  # an UPDATE's log lines, kept in case it must be split
    transient_failures = 0

    def __init__(self, action: Action, run: JobRun, values: tuple[Any, ...]) -> None:
        self.action = action
        self.run = run
        self.values = values


def query_batch(
    connection: Connection, sql: str, values: Sequence[str | None], lock_timeout: int
) -> Rows:
    """Runs a statement with a lock timeout in milliseconds."""
    # The WHERE clause is evaluated before the subquery. The prefix must match
    # _STATEMENTS_TO_PREPARE in connection.py.
    with_lock_timeout = (
        f"SELECT * FROM ({sql}) limited"
        f" WHERE (SELECT set_config('lock_timeout', ${len(values) + 1}, true)) <> ''"
    )
    return connection.query(with_lock_timeout, *values, str(lock_timeout), wait=lock_timeout / 1000)


def send_batch(
    connection: Connection, batch: list[Operation], lock_timeout: int, wait_id: str | None = None
) -> Rows:
    """Sends operations that have the same action in a single statement, and returns its rows.

    A batch of completions also interrupts the wait with ID `wait_id`.
    """
    action = batch[0].action
    if action is Action.COMPLETE:
        return _complete(connection, batch, lock_timeout, wait_id)
    sql, values = build_statement(action, [(op.run.id, op.run.token, *op.values) for op in batch])
    return query_batch(connection, sql, values, lock_timeout)


def _complete(
    connection: Connection, batch: list[Operation], lock_timeout: int, wait_id: str | None
) -> Rows:
    ids = "{" + ",".join([str(op.run.id) for op in batch]) + "}"
    tokens = "{" + ",".join([op.run.token for op in batch]) + "}"
    results = [op.values[0] for op in batch]
    text = "[" + ",".join([result or "null" for result in results]) + "]" if any(results) else None
    values = ids, tokens, text, str(lock_timeout), wait_id
    statuses = connection.query(_COMPLETE_SQL, *values, wait=lock_timeout / 1000)[0][1]
    if statuses is None:
        return []
    return [(str(position), status, None) for position, status in json.loads(statuses)]
