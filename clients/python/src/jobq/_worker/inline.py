"""Runs jobs one at a time inside a test's transaction."""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import copy
import functools
import threading
import time
from collections.abc import Iterator
from typing import Any

from .. import _text
from .._db import dequeue, drivers
from .._db.connection import Rows
from .._job.actions import WAIT_ACTIONS, Action, build_statement
from .._job.backoff import log_invalid_retry_delay
from .._job.outcomes import Complete, Fail, Outcome
from .._job.run import JobRun
from .._job.unreadable import unreadable_reason
from .._text import Interval
from ..errors import Discard, sqlstate
from . import django_orm, runner, updates
from .handler_registry import Definitions, HandlerRegistry
from .job_result import is_rejection, replace_rejected, replace_too_large

_Statement = tuple[str, list[str | None]]

_HANDLER_ACTIONS = (
    Action.STEP,
    Action.START_STEP,
    Action.CHECKPOINT,
    Action.SPAWN,
    Action.FINISHED_WAITS,
    Action.DISCARDED_CHILD,
    *WAIT_ACTIONS,
)
_JOB_PARAMS = "$1::bigint, $2::bigint"
_CLAIM_SQL = (
    "SELECT jobq._dequeue_any($1::text[], 1, '1 hour', 'run_all',"
    " NULL, NULL, NULL, NULL, NULL, NULL, NULL, $2, 1)"
)
_NEXT_DUE_SQL = "SELECT jobq._next_start($1::text[], $2::timestamptz, $3::timestamptz)::text"
_OVERDUE_SQL = "SELECT jobq._next_start($1::text[], '-infinity', jobq.clock())::text"
_RELEASE_UNTIL_SQL = (
    f"SELECT jobq.release({_JOB_PARAMS}, greatest($3::timestamptz - jobq.clock(), '0'))::text"
)
_SET_CLOCK_SQL = (
    "SELECT jobq.test_clock(greatest(greatest($1::timestamptz, jobq.clock()) - clock_timestamp(),"
    " '0'), local => $2::boolean)::text"
)


def run_inline(db: Any, definitions: Definitions, queues: list[str], ahead: Interval | None) -> Any:
    """Runs all ready jobs on `db`. Returns an awaitable if the connection is async."""

    async def run_async() -> None:
        inline = _InlineRunner(db, definitions, asyncio.get_running_loop())
        await asyncio.to_thread(inline.run_all, queues, ahead)

    if drivers.is_async(db):
        return run_async()
    with _loop_in_thread() as loop:
        return _InlineRunner(db, definitions, loop).run_all(queues, ahead)


@contextlib.contextmanager
def _loop_in_thread() -> Iterator[asyncio.AbstractEventLoop]:
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        thread = threading.Thread(target=runner.run_forever, args=[loop], daemon=True)
        thread.start()
        try:
            yield loop
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()


class _InlineRunner:
    """Stands in for the worker. Async code runs in `loop`, which must be in another thread."""

    def __init__(self, db: Any, definitions: Definitions, loop: asyncio.AbstractEventLoop) -> None:
        self._db = db
        self._handlers = HandlerRegistry(definitions)
        self._loop = loop
        self._in_transaction = False
        self._is_django = hasattr(db, "needs_rollback")
        # A thread that outlives its handler must not use the lease after the outcome has been sent,
        # because the server's error would abort the test's transaction.
        self._lease_lock = threading.Lock()

    # JobWriter methods

    def call(self, run: JobRun, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        if action is Action.HAND_OVER:
            future: concurrent.futures.Future[Rows] = concurrent.futures.Future()
            future.set_result(updates.as_rows(updates.take_log(run)))
            return future
        if action is Action.FLUSH:
            return self._execute([])
        statements = []
        if action in WAIT_ACTIONS:
            statements = self._take_updates(run)
        statements.append(build_statement(action, [(run.id, run.token, *values)]))
        with self._lease_lock:
            if action in _HANDLER_ACTIONS:
                run.raise_if_over()
            return self._execute(statements)

    def on_update_buffered(self, run: JobRun) -> None: ...

    def is_stopping(self) -> bool:
        return False

    def on_lease_lost(self, run: JobRun) -> None: ...

    def _take_updates(self, run: JobRun) -> list[_Statement]:
        operations = updates.take_log(run) + updates.take_progress(run)
        return [build_statement(op.action, [(run.id, run.token, *op.values)]) for op in operations]

    def _execute(self, statements: list[_Statement]) -> concurrent.futures.Future[Rows]:
        """Runs the statements in order, and returns a future for the last statement's rows."""

        def plan() -> drivers.QueryPlan[Rows]:
            rows: drivers.Rows = []
            for sql, values in statements:
                rows = yield drivers.from_dollar_placeholders(sql, values)
            return [tuple(row) for row in rows]

        rows: Any = drivers.run_plan(self._db, plan())
        if asyncio.iscoroutine(rows):
            return asyncio.run_coroutine_threadsafe(rows, self._loop)
        future: concurrent.futures.Future[Rows] = concurrent.futures.Future()
        future.set_result(rows)
        return future

    def _query_value(self, sql: str, *values: str | None) -> str | None:
        rows = self._execute([(sql, list(values))]).result()
        return rows[0][0] if rows else None

    # Running jobs

    def run_all(self, queues: list[str], ahead: Interval | None) -> None:
        stop_at = self._query_value(
            "SELECT (jobq.clock() + $1::interval)::text", _text.interval(ahead or "0")
        )
        self._in_transaction = drivers.in_transaction(self._db)
        if self._in_transaction:
            self._query_value("SELECT jobq.test_settle()::text")
        # The claims below will see every job that was due by this time.
        checked_until = self._query_value("SELECT jobq.clock()::text")
        self._run_ready(queues, stop_at)
        due = stop_at if ahead else None
        names = _text.array_literal(queues)
        while due:
            due = self._query_value(_NEXT_DUE_SQL, names, checked_until, stop_at)
            # A rate-limited job may have become eligible since our last claim. The query above only
            # reports future start times and would miss it, so claim again before advancing the
            # clock.
            while self._run_ready(queues, stop_at):
                due = self._query_value(_NEXT_DUE_SQL, names, checked_until, stop_at)
            checked_until = self._query_value(
                _SET_CLOCK_SQL, due or stop_at, str(self._in_transaction)
            )
            # Outside a transaction, the scheduler may have locked the due jobs, so wait for it.
            deadline = time.monotonic() + 5
            while not self._in_transaction and self._query_value(_OVERDUE_SQL, names):
                if time.monotonic() > deadline:
                    break
                time.sleep(0.002)
            self._run_ready(queues, stop_at)

    def _run_ready(self, queues: list[str], stop_at: str | None) -> bool:
        """Runs all ready jobs, and returns whether any handler ran.

        Jobs that have no handler, or are unreadable, are delayed until `stop_at`.
        """
        # Don't release jobs that have no handler until the end, or we would claim them again.
        unhandled = []
        ran = False
        names = _text.array_literal(queues)
        while text := self._query_value(_CLAIM_SQL, names, self._handlers.limits_for_claim()):
            (row,), _ = dequeue.parse_claim(text, 0)
            (
                job_id, token, name, payload, attempt, max_attempts, _, _,
                queue, group_key, headers, steps, priority, enqueued_at, attempts_used, flags,
                job_round, last_wait,
            ) = row  # fmt: skip
            run = JobRun(
                int(job_id),
                token,
                name,
                queue,
                payload,
                attempt,
                max_attempts,
                priority,
                enqueued_at,
                attempts_used,
            )
            run.set_headers_and_steps(headers, steps)
            run.group_key, run.flags, run.writer = group_key, flags, self
            run.round, run.unreached_wait, run.worker_name = job_round, last_wait, "run_all"
            definition = self._handlers.for_job(run)
            if definition is None or unreadable_reason(run) is not None:
                unhandled.append(run)
                continue
            run.listed_tasks = self._handlers.listed_tasks
            if definition.needs_new_claim is not None and definition.needs_new_claim(run):
                self._query_value(f"SELECT jobq.release({_JOB_PARAMS})::text", str(run.id), token)
                continue
            run.definition = definition
            if self._is_django:
                django_orm.call_with_shared_connections(functools.partial(self._perform, run))
            else:  # stay in this thread, so that a scoped_session uses the test's transaction
                contextvars.Context().run(self._perform, run)
            if run.unreadable_reason is not None and run.outcome == "released":
                unhandled.append(run)
            else:
                ran = True
        for run in unhandled:
            self._query_value(_RELEASE_UNTIL_SQL, str(run.id), run.token, stop_at)
        return ran

    def _perform(self, run: JobRun) -> None:
        self._record_outcome(
            run, self._run_isolated(run) if self._in_transaction else self._run(run)
        )
        if run.definition.on_finished is not None:
            run.definition.on_finished(run)

    def _run(self, run: JobRun) -> Outcome | None:
        if not run.definition.is_async:
            return runner.run_in_thread(run, self._loop)
        if self._is_django:  # async_to_sync runs ORM queries in this thread
            from asgiref.sync import async_to_sync

            return async_to_sync(runner.run_async_handler)(run)
        return asyncio.run_coroutine_threadsafe(runner.run_async_handler(run), self._loop).result()

    def _run_isolated(self, run: JobRun) -> Outcome | None:
        """Runs the job in a savepoint, so that a failed query can't abort the test's transaction.

        For a transactional handler, the savepoint also stands in for its transaction.
        """
        has_tx = run.definition.tx is not None
        if has_tx:
            run.definition = copy.copy(run.definition)
            run.definition.tx = lambda: contextlib.nullcontext(self._db)
        self._query_value("SAVEPOINT jobq_job")
        outcome = self._run(run)
        if run.is_over or not has_tx:
            with contextlib.suppress(Exception):
                self._query_value("RELEASE jobq_job")
                return outcome
        if self._is_django:
            from django.db import transaction

            transaction.set_rollback(False, self._db.alias)
        self._query_value("ROLLBACK TO jobq_job")
        self._query_value("RELEASE jobq_job")
        return outcome

    def _record_outcome(self, run: JobRun, outcome: Outcome | None) -> None:
        if outcome is None or run.is_over:
            return
        if isinstance(outcome, Complete) and outcome.result is not None:
            outcome = self._check_result(run, outcome.result)
        assert run.outcome is not None
        with self._lease_lock:
            run.end(run.outcome)
        job = str(run.id), run.token
        if unsent := self._take_updates(run):
            self._execute(unsent).result()
        if isinstance(outcome, Complete):
            self._query_value(
                f"SELECT jobq.complete({_JOB_PARAMS}, $3::jsonb)::text", *job, outcome.result
            )
        elif isinstance(outcome, Fail):
            self._fail(run, outcome)
        elif not outcome.unhandled:  # see _run_ready()
            if outcome.cool_down is not None:
                self.call(run, Action.COOL_DOWN, *outcome.cool_down, outcome.delay).result()
            sql = f"SELECT jobq.release({_JOB_PARAMS}, $3::interval, $4)::text"
            self._query_value(sql, *job, outcome.delay, outcome.reason)

    def _check_result(self, run: JobRun, result: str | None) -> Outcome:
        """Returns what to report for a handler's result, which the server may not accept."""
        try:
            while result is not None and (stored := self._storable(run, result)) != result:
                result, run.outcome_rejected = stored, True
        except Discard as error:
            run.settle(error)
            return Fail(str(error), retry=False)
        return Complete(result)

    def _storable(self, run: JobRun, result: str) -> str | None:
        """Returns the result if the server would accept it, and otherwise a replacement."""
        try:
            with self._savepoint():
                fits = self.call(run, Action.RESULT_FITS, run.queue, result).result()[0][1]
        except Exception as error:
            if not is_rejection(error):
                raise
            return replace_rejected(run, result, error)
        return replace_too_large(run, result) if fits == "false" else result

    @contextlib.contextmanager
    def _savepoint(self) -> Iterator[None]:
        """Keeps an error in the block from aborting the test's transaction."""
        if not self._in_transaction:
            yield
            return
        self._query_value("SAVEPOINT jobq_outcome")
        try:
            yield
        except Exception:
            self._query_value("ROLLBACK TO jobq_outcome")
            raise
        finally:
            self._query_value("RELEASE jobq_outcome")

    def _fail(self, run: JobRun, failure: Fail) -> None:
        """Fails the job, falling back to the queue's backoff if the server rejects the delay."""
        sql = (
            f"SELECT jobq.fail({_JOB_PARAMS}, $3, retry => $4::boolean,"
            " retry_in => $5::interval)::text"
        )
        values = str(run.id), run.token, failure.error, str(failure.retry)
        try:
            with self._savepoint():
                self._query_value(sql, *values, failure.retry_in)
        except Exception as error:
            if failure.retry_in is None or not (sqlstate(error) or "").startswith("22"):
                raise
            log_invalid_retry_delay(run, error)
            self._query_value(sql, *values, None)
