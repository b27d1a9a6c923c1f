"""Represents a worker's pending writes, and sends them in batches."""

import concurrent.futures
import json
from collections.abc import Sequence
from typing import Any

from .. import _text
from .._db.connection import Connection, Rows
from .._job.actions import Action, build_statement
from .._job.run import JobRun

OUTCOME_ACTIONS = frozenset(
    {Action.COMPLETE, Action.FAIL, Action.RELEASE, Action.RELEASE_UNHANDLED}
)
# The actions that can share one transaction. They are adjacent in Action.
MERGED_ACTIONS = frozenset({Action.UPDATE, Action.STEP, Action.CHECKPOINT, Action.COMPLETE})

# Nearly every job needs this statement, so it has a cheaper format than the others. It returns a
# JSON array of [position, status] for the jobs that need attention, or null. A completion usually
# frees a slot, so the statement can also interrupt the claim connection's wait.
_COMPLETE_SQL = "SELECT jobq._interrupt_wait($5), jobq._complete_many($1, $2, $3, $4)"
_WRITE_MANY_SQL = "SELECT jobq._interrupt_wait($5), jobq._write_many($1, $2, $3, $4, $6)"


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


def is_compact(operations: list[Operation]) -> bool:
    """Whether the operations go through `_complete_many()` or `_write_many()`."""
    if len(operations) > 1:
        return all(op.action in MERGED_ACTIONS for op in operations)
    return bool(operations) and operations[0].action is Action.COMPLETE


def send_batch(
    connection: Connection, batch: list[Operation], lock_timeout: int, wait_id: str | None = None
) -> Rows:
    """Sends operations in a single statement, and returns its rows.

    They must have the same action, or have MERGED_ACTIONS in that order. Operations that succeeded
    normally may have no row. A compact batch also interrupts the wait with ID `wait_id`.
    """
    if is_compact(batch):
        return _send_compact(connection, batch, lock_timeout, wait_id)
    rows = [(op.run.id, op.run.token, *op.values) for op in batch]
    return query_batch(connection, *build_statement(batch[0].action, rows), lock_timeout)


def _encode_write(operation: Operation) -> str:
    """Returns an operation as an element of `jobq._write_many()`'s writes."""
    job = f"{operation.run.id},{operation.run.token}"
    if operation.action is Action.UPDATE:
        lines, seq, cost = operation.values
        return f'["log",{job},{lines},{seq}]' if cost is None else f'["set_cost",{job},{cost}]'
    name, result = operation.values
    replace = "true" if operation.action is Action.CHECKPOINT else "false"
    return f'["_step",{job},{_text.to_json(name)},{result},{replace}]'


def _send_compact(
    connection: Connection, batch: list[Operation], lock_timeout: int, wait_id: str | None
) -> Rows:
    completions = [op for op in batch if op.action is Action.COMPLETE]
    ids = "{" + ",".join([str(op.run.id) for op in completions]) + "}"
    tokens = "{" + ",".join([op.run.token for op in completions]) + "}"
    results = [op.values[0] for op in completions]
    text = "[" + ",".join([result or "null" for result in results]) + "]" if any(results) else None
    sql, values = _COMPLETE_SQL, [ids, tokens, text, str(lock_timeout), wait_id]
    if writes := batch[: len(batch) - len(completions)]:
        sql = _WRITE_MANY_SQL
        values.append("[" + ",".join(map(_encode_write, writes)) + "]")
    statuses = connection.query(sql, *values, wait=lock_timeout / 1000)[0][1]
    if statuses is None:
        return []
    return [(str(position), status, None) for position, status in json.loads(statuses)]
