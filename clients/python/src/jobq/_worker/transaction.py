"""Runs a transactional handler's job operations inside its own transaction.

This makes its steps, child jobs and completion atomic with its other writes.
"""

import asyncio
import concurrent.futures
import contextlib
import inspect
import logging
import threading
from collections.abc import Iterator
from typing import Any

from .._db import drivers, sqlalchemy_state
from .._db.connection import Rows
from .._db.drivers import QueryPlan
from .._job.actions import WAIT_ACTIONS, Action, build_statement
from .._job.run import JobRun, PendingResponse
from .._literals import RunOutcome
from ..errors import Discard, Suspended
from .job_result import is_rejection, replace_rejected, replace_too_large

# How long a transaction waits for the results connection, in seconds. Behind a full pooler, that
# connection may be waiting for the very server connection that the transaction occupies.
MAX_HAND_OVER = 0.5

# This marker disappears when the transaction ends, which reveals a handler that commits or rolls
# back. SET takes no snapshot, so the handler can still choose its isolation level.
_SET_MARKER_SQL = "SET LOCAL jobq_worker.tx = 'on'"
_HAS_MARKER = "current_setting('jobq_worker.tx', true) = 'on'"
_FIND_MARKER_SQL = f"SELECT 1 WHERE {_HAS_MARKER}"
_ENDED_MESSAGE = (
    "a transactional handler must not commit or roll back its transaction. The job is not retried,"
    " because that could repeat its writes"
)

_JOB_PARAMS = "CAST({} AS text)::bigint, CAST({} AS text)::bigint"
_COMPLETE_SQL = f"SELECT CASE WHEN {_HAS_MARKER} THEN jobq.complete({_JOB_PARAMS}, NULL)::text END"
# An oversized result must not raise an error, which would abort the transaction. Instead, the job
# stays active and the statement returns no row.
_COMPLETE_WITH_RESULT_SQL = (
    f"SELECT CASE WHEN {_HAS_MARKER} THEN jobq.complete({_JOB_PARAMS}, value)::text END"
    " FROM CAST(CAST({} AS text) AS jsonb) value"
    " WHERE coalesce(jobq._result_fits(CAST({} AS text), value), true)"
)
_IS_ACTIVE_SQL = "SELECT 1 FROM jobq.job(CAST({} AS text)::bigint) WHERE state = 'active'"


class AlreadyCompleted(Exception):
    """An earlier transaction already completed the job, so this one must roll back."""


def _is_interruption(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return all(map(_is_interruption, error.exceptions))
    return isinstance(error, Suspended | asyncio.CancelledError)


class JobTransaction:
    """One transaction attempt. For an async handler, its statements must be awaited."""

    def __init__(self, run: JobRun) -> None:
        self.outcome: RunOutcome = "completed"  # what a commit would mean
        self._run = run
        self._db: Any = None
        self._handler_running = False
        self._handler_failed = False
        self._watch: sqlalchemy_state.RollbackWatch | None = None
        # The updates written in this transaction, to resend on rollback.
        self._updates: list[tuple[Any, ...]] = []
        # Steps can finish concurrently, in tasks or in threads.
        self._send_lock = asyncio.Lock()
        self._thread_lock = threading.Lock()

    def begin(self, db: Any) -> Any:
        """Marks the transaction. That also makes a SQLAlchemy session check out its connection."""
        self._db = db
        return self._send(self._begin_plan(), hand_over=False, is_last=False)

    def check_still_open(self) -> Any:
        """After a failure, raises Discard if the handler has ended the transaction.

        A handler may roll back through SQLAlchemy and then raise, since nothing has committed.
        """
        return self._send(self._check_plan(), hand_over=False, is_last=False)

    @contextlib.contextmanager
    def around_handler(self) -> Iterator[None]:
        """Routes the handler's operations through this transaction.

        The error from `continue_as_new` is swallowed, so that the transaction commits.
        """
        run, steps = self._run, self._run.steps
        run.call_in_tx, run.steps = self.call, dict(steps or {})
        run.final_failures = run.used_checkpoints = None  # these may have been rolled back
        run.is_continuing = False
        run.set_finishing_in_tx(False)
        if (db := sqlalchemy_state.unwrap(self._db)) is not None:
            self._watch = sqlalchemy_state.RollbackWatch(db, _FIND_MARKER_SQL)
        self._handler_running = True
        try:
            yield
        except BaseException as error:
            if not (run.state == "suspending" and _is_interruption(error)):
                self._handler_failed = True
                raise
        else:
            if run.state == "suspending":
                raise RuntimeError(
                    "a transactional handler caught Suspended and returned: re-raise that error"
                    " instead"
                )
        finally:
            if run.state == "suspending":
                self.outcome = "suspended" if run.outcome == "suspended" else "cancelled"
            self._handler_running = False
            run.steps = steps  # a retry must rerun the steps that were rolled back
            if self._watch is not None:
                self._watch.close()

    def call(self, action: Action, *values: str | None) -> PendingResponse:
        """Like `JobWriter.call`, but runs the operation in the handler's transaction."""
        if not self._handler_running:  # the connection may belong to another transaction by now
            raise RuntimeError(
                "cannot run a step or wait after the job's transaction has finished. Did you"
                " forget an await?"
            )
        is_last = action in WAIT_ACTIONS
        return self._send(self._call_plan(action, values), hand_over=True, is_last=is_last)

    def finish(self, result: str | None) -> Any:
        """Completes the job, unless it is suspended."""
        self._run.set_finishing_in_tx(True)
        has_updates = self._run.updates is not None and self.outcome == "completed"
        return self._send(self._finish_plan(result), hand_over=has_updates, is_last=True)

    def resend_updates(self) -> list[concurrent.futures.Future[Rows]]:
        """Resends rolled-back updates through the worker's connection."""
        return [self._run.writer.call(self._run, *update) for update in self._updates]

    def _statement(
        self, action: Action, values: tuple[str | None, ...]
    ) -> tuple[str, list[str | None]]:
        return drivers.from_dollar_placeholders(
            *build_statement(action, [(self._run.id, self._run.token, *values)])
        )

    def _begin_plan(self) -> QueryPlan[Rows]:
        yield _SET_MARKER_SQL, ()
        return []

    def _check_plan(self) -> QueryPlan[Rows]:
        if self._watch is not None:
            if self._watch.has_begun_again:
                raise Discard(_ENDED_MESSAGE)
            if self._watch.is_rolled_back and self._handler_failed:
                return []
        try:
            if drivers.in_transaction(self._db) and (yield _FIND_MARKER_SQL, ()):
                return []
        except Exception:  # the connection is broken or the transaction is aborted
            return []
        raise Discard(_ENDED_MESSAGE)

    def _call_plan(self, action: Action, values: tuple[str | None, ...]) -> QueryPlan[Rows]:
        sql, parameters = self._statement(action, values)
        if action is not Action.CONTINUE_AS_NEW:
            rows = yield sql, parameters
        # In autocommit, this would give up the lease that we need to mark the job dead.
        elif not (rows := (yield f"{sql} WHERE {_HAS_MARKER}", parameters)):
            raise Discard(_ENDED_MESSAGE)
        return [tuple(row) for row in rows]

    def _finish_plan(self, result: str | None) -> QueryPlan[Rows]:
        run = self._run
        if self.outcome == "completed":
            completed = (yield from self._complete_plan(result))[0][0]
            if completed is None:
                raise Discard(_ENDED_MESSAGE)
            if completed != "true":
                raise AlreadyCompleted
        elif (yield _IS_ACTIVE_SQL, [str(run.id)]):
            raise RuntimeError(
                "continue_as_new() was undone by a rollback to a savepoint: do not call it inside a"
                " nested transaction"
            )
        return []

    def _complete_plan(self, result: str | None) -> QueryPlan[drivers.Rows]:
        """Completes the job, and replaces its result until the server accepts that."""
        run = self._run
        while result is not None:
            # Only the database's encoding can make the server reject a result that we have checked.
            may_be_rejected = not result.isascii()
            if may_be_rejected:
                yield "SAVEPOINT jobq_result", ()
            try:
                rows = yield _COMPLETE_WITH_RESULT_SQL, [str(run.id), run.token, result, run.queue]
            except Exception as error:
                if not (may_be_rejected and is_rejection(error)):
                    raise
                yield "ROLLBACK TO jobq_result", ()
                result = replace_rejected(run, result, error)
            else:
                if rows:
                    return rows
                result = replace_too_large(run, result)
            run.outcome_rejected = True
        return (yield _COMPLETE_SQL, [str(run.id), run.token])

    def _with_updates_first(
        self, unsent: list[tuple[Any, ...]], plan: QueryPlan[Rows]
    ) -> QueryPlan[Rows]:
        """Writes the job's unsent updates, then runs `plan`. Rejected updates are only logged."""
        self._updates += unsent
        for action, *values in unsent:
            yield "SAVEPOINT jobq_updates", ()
            try:
                yield self._statement(action, tuple(values))
            except Exception as error:
                if not is_rejection(error):
                    raise
                yield "ROLLBACK TO jobq_updates", ()
                description = "its progress" if action is Action.PROGRESS else "some log lines"
                self._run.log(logging.ERROR, "could not store %s: %s", description, error)
            yield "RELEASE jobq_updates", ()
        return (yield from plan)

    def _hand_over(self, is_last: bool) -> Rows:
        """Flushes the job's updates, and returns those that this transaction must write itself."""
        reply = self._run.writer.call(self._run, Action.HAND_OVER)
        try:
            return reply.result(MAX_HAND_OVER)
        except TimeoutError:
            self._end_hand_over(is_last)
            return reply.result()

    async def _hand_over_async(self, is_last: bool) -> Rows:
        reply = self._run.writer.call(self._run, Action.HAND_OVER)
        if reply.done():
            return reply.result()
        try:
            async with asyncio.timeout(MAX_HAND_OVER):
                return await asyncio.wrap_future(reply)
        except TimeoutError:
            self._end_hand_over(is_last)
            return await asyncio.wrap_future(reply)

    def _end_hand_over(self, is_last: bool) -> None:
        # Writing the progress locks it, so do that only if this call may release the lease.
        self._run.writer.call(self._run, Action.END_HAND_OVER, "progress" if is_last else None)

    def _send(self, plan: QueryPlan[Rows], hand_over: bool, is_last: bool) -> PendingResponse:
        if self._run.definition.is_async:
            return self._send_async(plan, hand_over, is_last)
        future: concurrent.futures.Future[Any] = concurrent.futures.Future()
        with self._thread_lock:
            unsent = self._hand_over(is_last) if hand_over else []
            future.set_result(drivers.run_plan(self._db, self._with_updates_first(unsent, plan)))
        return future

    async def _send_async(self, plan: QueryPlan[Rows], hand_over: bool, is_last: bool) -> Rows:
        async with self._send_lock:
            unsent = await self._hand_over_async(is_last) if hand_over else []
            rows = drivers.run_plan(self._db, self._with_updates_first(unsent, plan))
            return await rows if inspect.isawaitable(rows) else rows
