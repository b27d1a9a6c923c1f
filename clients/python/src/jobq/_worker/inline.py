"""Runs jobs one at a time inside a test's transaction."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import copy
import datetime
import functools
import json
import threading
import time
from collections.abc import Iterator
from typing import Any

from .. import _text
from .._db import drivers
from .._db.connection import Rows
from .._producer.actions import Action, statement_of
from .._producer.handlers import Definitions, Handlers
from .._producer.outcome import COMMITTED, Complete, Fail, Outcome
from .._producer.run import Run
from .._text import Interval
from ..errors import sqlstate
from . import django_orm, notes, runner
from .backoff import log_refused_delay

_Statement = tuple[str, list[str | None]]

_JOB = "$1::bigint, $2::bigint"
_CLAIM = (
    "SELECT to_json(j)::text FROM jobq.dequeue_any($1::text[], lease => '1 hour',"
    " worker => 'run_all') j"
)
_NEXT_DUE = "SELECT jobq._next_start($1::text[], $2::timestamptz, $3::timestamptz)::text"
_OVERDUE = "SELECT jobq._next_start($1::text[], '-infinity', jobq.clock())::text"
_PUT_OFF = f"SELECT jobq.release({_JOB}, greatest($3::timestamptz - jobq.clock(), '0'))::text"
_SET_CLOCK = (
    "SELECT jobq.test_clock(greatest(greatest($1::timestamptz, jobq.clock()) - clock_timestamp(),"
    " '0'), local => $2::boolean)::text"
)


def run_inline(db: Any, definitions: Definitions, queues: list[str], ahead: Interval | None) -> Any:
    """With an asynchronous connection, the result is to be awaited."""

    async def later() -> None:
        inline = _Inline(db, definitions, asyncio.get_running_loop())
        await asyncio.to_thread(inline.run_all, queues, ahead)

    if drivers.is_async(db):
        return later()
    with _loop_in_thread() as loop:
        return _Inline(db, definitions, loop).run_all(queues, ahead)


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


class _Inline:
    """Takes the place of the worker. What is asynchronous runs in `loop`, in another thread."""

    def __init__(self, db: Any, definitions: Definitions, loop: asyncio.AbstractEventLoop) -> None:
        self._db = db
        self._handlers = Handlers(definitions)
        self._loop = loop
        self._in_transaction = False
        self._is_django = hasattr(db, "needs_rollback")

    # What a running job needs of the worker

    def call(self, run: Run, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        if action is Action.HAND_OVER:
            answer: concurrent.futures.Future[Rows] = concurrent.futures.Future()
            answer.set_result([note.values for note in notes.take_log(run)])
            return answer
        if action is Action.FLUSH:
            return self._execute([])
        statements = []
        if action in (Action.SUSPEND, Action.AWAIT):  # these can give up the lease
            statements = self._take_notes(run)
        statements.append(statement_of(action, [(run.id, run.token, *values)]))
        return self._execute(statements)

    def noted(self, run: Run) -> None: ...

    def lose(self, run: Run) -> None: ...

    def _take_notes(self, run: Run) -> list[_Statement]:
        taken = notes.take_log(run) + notes.take_progress(run)
        return [statement_of(op.action, [(run.id, run.token, *op.values)]) for op in taken]

    def _execute(self, statements: list[_Statement]) -> concurrent.futures.Future[Rows]:
        """Runs the statements in order. The future gets the rows of the last one."""

        def steps() -> drivers.Steps[Rows]:
            rows: drivers.Rows = []
            for sql, values in statements:
                rows = yield drivers.unnumbered(sql, values)
            return [tuple(row) for row in rows]

        rows: Any = drivers.run_steps(self._db, steps())
        if asyncio.iscoroutine(rows):
            return asyncio.run_coroutine_threadsafe(rows, self._loop)
        answer: concurrent.futures.Future[Rows] = concurrent.futures.Future()
        answer.set_result(rows)
        return answer

    def _ask(self, sql: str, *values: str | None) -> str | None:
        rows = self._execute([(sql, list(values))]).result()
        return rows[0][0] if rows else None

    # The loop

    def run_all(self, queues: list[str], ahead: Interval | None) -> None:
        end = self._ask("SELECT (jobq.clock() + $1::interval)::text", _text.interval(ahead or "0"))
        self._in_transaction = drivers.in_transaction(self._db)
        if self._in_transaction:
            self._ask("SELECT jobq.test_settle()::text")
        before = self._ask("SELECT jobq.clock()::text")  # the claims see all that was due by then
        self._run_ready(queues, end)
        due = end if ahead else None
        names = _text.array(queues)
        while due:
            due = self._ask(_NEXT_DUE, names, before, end)
            # A rate that has allowed a start since the last claim has no time to tell.
            while self._run_ready(queues, end):
                due = self._ask(_NEXT_DUE, names, before, end)
            before = self._ask(_SET_CLOCK, due or end, str(self._in_transaction))
            # Outside of a transaction, the scheduler can have locked what has become due.
            limit = time.monotonic() + 5
            while not self._in_transaction and self._ask(_OVERDUE, names):
                if time.monotonic() > limit:
                    break
                time.sleep(0.002)
            self._run_ready(queues, end)

    def _run_ready(self, queues: list[str], end: str | None) -> bool:
        """Returns whether a handler has run. Jobs without one are put off until `end`."""
        unknown = []  # they stay claimed meanwhile, so that they do not come again
        ran = False
        while text := self._ask(_CLAIM, _text.array(queues)):
            job = json.loads(text)
            columns = ("name", "queue", "payload", "attempt", "max_attempts", "priority")
            run = Run(job["job_id"], str(job["token"]), *(job[name] for name in columns))
            enqueued_at = datetime.datetime.fromisoformat(job["enqueued_at"])
            run.enqueued_at = round(enqueued_at.timestamp() * 1_000_000)
            run.add(job["headers"], job["steps"])
            run.group_key, run.server = job["group_key"], self
            definition = self._handlers.of(run)
            if definition is None:
                unknown.append(run)
                continue
            run.definition, ran = definition, True
            if self._is_django:
                django_orm.with_connections_of_caller(functools.partial(self._perform, run))
            else:  # in another thread, a scoped_session would not have the transaction of the test
                contextvars.Context().run(self._perform, run)
        for run in unknown:
            self._ask(_PUT_OFF, str(run.id), run.token, end)
        return ran

    def _perform(self, run: Run) -> None:
        self._tell(run, self._run_isolated(run) if self._in_transaction else self._run(run))
        if run.definition.after is not None:
            run.definition.after(run)

    def _run(self, run: Run) -> Outcome | None:
        if not run.definition.is_async:
            return runner.in_thread(run, self._loop)
        if self._is_django:  # then the queries of the ORM come back to this thread
            from asgiref.sync import async_to_sync

            return async_to_sync(runner.call_in_loop)(run)
        return asyncio.run_coroutine_threadsafe(runner.call_in_loop(run), self._loop).result()

    def _run_isolated(self, run: Run) -> Outcome | None:
        """A savepoint stands for the transaction of a job with tx, and outlasts a failed query."""
        has_tx = run.definition.tx is not None
        if has_tx:
            run.definition = copy.copy(run.definition)
            run.definition.tx = lambda: contextlib.nullcontext(self._db)
        self._ask("SAVEPOINT jobq_job")
        outcome = self._run(run)
        if outcome is COMMITTED or run.gone or not has_tx:
            with contextlib.suppress(Exception):
                self._ask("RELEASE jobq_job")
                return outcome
        if self._is_django:
            from django.db import transaction

            transaction.set_rollback(False, self._db.alias)
        self._ask("ROLLBACK TO jobq_job")
        self._ask("RELEASE jobq_job")
        return outcome

    def _tell(self, run: Run, outcome: Outcome | None) -> None:
        if outcome is None or outcome is COMMITTED:
            return
        job = str(run.id), run.token
        if unsent := self._take_notes(run):
            self._execute(unsent).result()
        if isinstance(outcome, Complete):
            self._ask(f"SELECT jobq.complete({_JOB}, $3::jsonb)::text", *job, outcome.result)
        elif isinstance(outcome, Fail):
            self._fail(run, outcome)
        else:
            if outcome.cool_down is not None:
                self.call(run, Action.COOL_DOWN, *outcome.cool_down, outcome.delay).result()
            sql = f"SELECT jobq.release({_JOB}, $3::interval, $4)::text"
            self._ask(sql, *job, outcome.delay, outcome.reason)

    def _fail(self, run: Run, failure: Fail) -> None:
        """Like a worker, falls back to the queue's backoff if the server refuses the delay."""
        sql = f"SELECT jobq.fail({_JOB}, $3, retry => $4::boolean, retry_in => $5::interval)::text"
        values = str(run.id), run.token, failure.error, str(failure.retry)
        if self._in_transaction:
            self._ask("SAVEPOINT jobq_fail")
        try:
            self._ask(sql, *values, failure.retry_in)
        except Exception as error:
            if failure.retry_in is None or not (sqlstate(error) or "").startswith("22"):
                raise
            log_refused_delay(run, error)
            if self._in_transaction:
                self._ask("ROLLBACK TO jobq_fail")
            self._ask(sql, *values, None)
        if self._in_transaction:
            self._ask("RELEASE jobq_fail")
