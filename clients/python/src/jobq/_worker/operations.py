"""One write that a worker makes for a job, and how to send a batch of them."""

from __future__ import annotations

import concurrent.futures
import json
from collections.abc import Sequence
from typing import Any

from .._db.connection import Connection, Rows
from .._producer.actions import Action, statement_of
from .._producer.run import Run

DEADLINE = 30  # seconds for a response
OUTCOMES = frozenset({Action.COMPLETE, Action.FAIL, Action.RELEASE, Action.RELEASE_UNKNOWN})

# Nearly every job needs this statement, so it has a cheaper format than the others. It returns a
# JSON array of [position, status] for the jobs that need attention, or null.
_COMPLETE = "SELECT jobq._complete_many($1, $2, $3, $4)"


class Operation:
    reply: concurrent.futures.Future[Rows] | None = None  # if a handler waits for the response
    lines: Sequence[str] = ()  # of a note, in case it has to be split
    interruptions = 0

    def __init__(self, action: Action, run: Run, values: tuple[Any, ...]) -> None:
        self.action = action
        self.run = run
        self.values = values


def query_batch(
    connection: Connection, sql: str, values: Sequence[str | None], lock_timeout: int
) -> Rows:
    """Runs a statement with a lock timeout in milliseconds."""
    # The server evaluates the condition first. The connection prepares statements with this prefix.
    limited = (
        f"SELECT * FROM ({sql}) limited"
        f" WHERE (SELECT set_config('lock_timeout', ${len(values) + 1}, true)) <> ''"
    )
    return connection.query(limited, *values, str(lock_timeout), timeout=DEADLINE)


def send_batch(connection: Connection, batch: list[Operation], lock_timeout: int) -> Rows:
    """Sends operations that have the same action in a single statement, and returns its rows."""
    action = batch[0].action
    if action is Action.FLUSH:
        return []
    if action is Action.COMPLETE:
        return _complete(connection, batch, lock_timeout)
    sql, values = statement_of(action, [(op.run.id, op.run.token, *op.values) for op in batch])
    return query_batch(connection, sql, values, lock_timeout)


def _complete(connection: Connection, batch: list[Operation], lock_timeout: int) -> Rows:
    ids = "{" + ",".join([str(op.run.id) for op in batch]) + "}"
    tokens = "{" + ",".join([op.run.token for op in batch]) + "}"
    results = [op.values[0] for op in batch]
    text = "[" + ",".join([result or "null" for result in results]) + "]" if any(results) else None
    rows = connection.query(_COMPLETE, ids, tokens, text, str(lock_timeout), timeout=DEADLINE)
    if rows[0][0] is None:
        return []
    return [(str(position), status, None) for position, status in json.loads(rows[0][0])]
