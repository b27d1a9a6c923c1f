"""Sends the concurrent enqueues on an async psycopg pool as one statement, with one commit.

Each queue has a few senders, and each sender uses one connection. A call becomes a sender if it
can, so nothing delays a lone enqueue. Otherwise, it goes with the next statement that any of the
queue's senders starts. clients/shared-enqueues.md gives the reasons for the rules.
"""

import asyncio
import contextlib
import contextvars
import dataclasses
import json
import re
from asyncio import sleep  # bound now, because tests often replace asyncio.sleep
from collections import deque
from collections.abc import Awaitable, Sequence
from typing import Any

import psycopg

from .. import _text
from .._db import drivers
from .._db.drivers import QueryPlan, Rows
from .._db.plain_pool import is_plain_async_pool
from ..errors import sqlstate
from .enqueue import ENQUEUE_SQL, ENQUEUE_WITH_OPTIONS_SQL

USUAL_SENDERS = 2
MAX_WAIT = 0.01  # seconds between new senders while calls are waiting
MAX_JOBS = 500  # per statement
MAX_BYTES = 1_000_000  # per statement, unless it has only one job

# Our JSON text contains no newline. An empty line stands for no options.
_SHARED_SQL = r"""SELECT jobq._enqueue({}, payload, name, options)
FROM unnest(string_to_array({}, E'\n'), CAST({} AS text)::text[], string_to_array({}, E'\n', ''))
  job (payload, name, options)"""

# The errors that prove that a statement was rolled back, and that may be due to one of its jobs.
# A cancellation (57014) is not one of them, because the server can report it after the commit.
_ROLLED_BACK = re.compile("0A|22|23|40001|40P01|42|54|55P03|JQ|P0")
_OPTIONS_THAT_LOCK = frozenset(("unique_key", "after", "batch"))

type _LaneKey = tuple[Any, asyncio.AbstractEventLoop, str, bool]  # pool, loop, queue, in a group

_lanes: dict[_LaneKey, _Lane] = {}  # only those that have a sender


def run_plan[T](db: Any, plan: QueryPlan[T]) -> T | Awaitable[T]:
    """Like `drivers.run_plan`, but an enqueue may share its statement with other calls."""
    if _can_share(db):
        return drivers.run_plan_async(db, plan, _fetch)
    return drivers.run_plan(db, plan)


def _can_share(db: Any) -> bool:
    return (
        is_plain_async_pool(db)
        and db.max_size > 1  # one connection keeps its statements in order
        and not db.max_waiting  # this has to count every caller
        # A sender must be able to close its connection. This is new in psycopg_pool 3.3.
        and not getattr(db, "close_returns", False)
    )


def _fetch(pool: Any, sql: str, values: Sequence[Any]) -> Awaitable[Rows]:
    options = json.loads(values[3]) if sql == ENQUEUE_WITH_OPTIONS_SQL else {}
    is_enqueue = sql in (ENQUEUE_SQL, ENQUEUE_WITH_OPTIONS_SQL) and isinstance(values[0], str)
    if not is_enqueue or pool.closed or not _OPTIONS_THAT_LOCK.isdisjoint(options):
        return drivers.fetch_async(pool, sql, values)
    key = pool, asyncio.get_running_loop(), values[0], "group_key" in options
    if (lane := _lanes.get(key)) is None:
        lane = _lanes[key] = _Lane(key)
    return lane.enqueue(sql, values)


@dataclasses.dataclass(slots=True)
class _Call:
    sql: str
    values: Sequence[Any]  # the queue, payload, name and, if there are any, options
    waiting_since: float
    rows: asyncio.Future[Rows]  # cancelled together with the caller

    @property
    def options(self) -> str:
        return self.values[3] if len(self.values) > 3 else ""

    def fail(self, error: Exception) -> None:
        if not self.rows.done():
            self.rows.set_exception(error)


def _statement(batch: list[_Call]) -> tuple[str, Sequence[str | None]]:
    if len(batch) == 1:
        return batch[0].sql, batch[0].values
    return _SHARED_SQL, [
        batch[0].values[0],
        "\n".join([call.values[1] for call in batch]),
        _text.array_literal([call.values[2] for call in batch]),
        "\n".join([call.options for call in batch]),
    ]


async def _execute_and_commit(db: Any, sql: str, values: Sequence[str | None]) -> Rows:
    try:
        rows = await drivers.fetch_async(db, sql, values)
        await db.commit()
    except BaseException:
        with contextlib.suppress(psycopg.Error):
            await db.rollback()
        raise
    return rows


class _Lane:
    """The calls that may share a statement, and their senders."""

    def __init__(self, key: _LaneKey) -> None:
        self._key = key
        self._pool, self._loop = key[:2]
        self._senders = 0
        # The senders that run in their own tasks, each with the calls that it is sending.
        self._tasks: dict[asyncio.Task[Any] | None, list[_Call]] = {}
        # A stack, with new calls at the bottom, and the halves of rolled back statements on top.
        self._waiting: list[deque[_Call]] = [deque()]
        self._timer: asyncio.TimerHandle | None = None

    async def enqueue(self, sql: str, values: Sequence[Any]) -> Rows:
        if self._senders < USUAL_SENDERS:
            return await self._send_own(sql, values)
        call = _Call(sql, values, self._loop.time(), self._loop.create_future())
        self._waiting[0].append(call)
        self._set_timer()
        try:
            return await call.rows
        except asyncio.CancelledError:
            self._cancel_abandoned_statements()
            raise

    def _cancel_abandoned_statements(self) -> None:
        for task, batch in self._tasks.items():
            if task and batch and not task.cancelling() and all(call.rows.done() for call in batch):
                task.cancel()

    # Senders

    async def _send_own(self, sql: str, values: Sequence[Any]) -> Rows:
        """Sends one job in its caller's task, and passes the connection on if calls are waiting."""
        self._senders += 1
        db = None
        try:
            db = await self._pool.getconn()
            return await _execute_and_commit(db, sql, values)
        finally:
            if self._next_calls():
                self._start_sender(db)
                db = None
            await self._stop_sender(db)

    def _start_sender(self, db: Any = None) -> None:
        self._senders += 1
        # Start eagerly, because a task that is cancelled before it starts could not return `db`.
        sender = self._send_waiting(db)
        asyncio.Task(sender, loop=self._loop, context=contextvars.Context(), eager_start=True)

    async def _stop_sender(self, db: Any) -> None:
        self._senders -= 1
        if self._senders == 0 and self._next_calls():  # the last sender was cancelled
            self._start_sender()
        elif self._senders == 0:
            del _lanes[self._key]
            if self._timer is not None:
                self._timer.cancel()
        if db is not None:
            await self._pool.putconn(db)

    async def _send_waiting(self, db: Any) -> None:
        task = asyncio.current_task()
        self._tasks[task] = []
        try:
            while calls := self._next_calls():
                # Queue up behind anyone who is waiting for a connection. If nobody is, we get one
                # right back, and the pool has had its chance to retire an old one.
                if db is not None and (db.closed or not self._pool.closed):
                    returned, db = db, None
                    await self._pool.putconn(returned)
                    continue
                oldest = calls[0]
                try:
                    db = db or await self._pool.getconn()
                except Exception as error:
                    if self._pool.closed and self._senders > 1:
                        return
                    oldest.fail(error)
                    continue
                if batch := self._take():
                    self._tasks[task] = batch
                    await self._send(db, batch)
                    self._tasks[task] = []
                    # The callers that we have just answered often enqueue again, and can then
                    # stay together.
                    await sleep(0)
        finally:
            for call in self._tasks.pop(task):
                call.rows.cancel()
            await self._stop_sender(db)

    async def _send(self, db: Any, batch: list[_Call]) -> None:
        try:
            rows = await _execute_and_commit(db, *_statement(batch))
        except Exception as error:
            is_rolled_back = _ROLLED_BACK.match(sqlstate(error) or "")
            if is_rolled_back and len(batch) > 1:
                self._split(batch)
                return
            for call in batch:
                call.fail(error)
            if not is_rolled_back:
                await db.close()
        else:
            for call, row in zip(batch, rows, strict=True):
                if not call.rows.done():
                    call.rows.set_result([row])

    # Waiting calls

    def _next_calls(self) -> deque[_Call]:
        """Returns the calls to send next. If there are any, the first is still waiting."""
        while True:
            calls = self._waiting[-1]
            while calls and calls[0].rows.done():
                calls.popleft()
            if calls or len(self._waiting) == 1:
                return calls
            self._waiting.pop()

    def _take(self) -> list[_Call]:
        """Removes and returns the calls for the next statement."""
        calls, size = self._next_calls(), 0
        batch: list[_Call] = []
        while calls and len(batch) < MAX_JOBS:
            if not (call := calls[0]).rows.done():
                size += len(call.values[1].encode()) + len(call.options.encode())
                if batch and size > MAX_BYTES:
                    break
                batch.append(call)
            calls.popleft()
        return batch

    def _split(self, batch: list[_Call]) -> None:
        for call in batch:
            call.waiting_since = self._loop.time()
        half = len(batch) // 2
        self._waiting += [deque(batch[half:]), deque(batch[:half])]
        self._set_timer()

    def _set_timer(self) -> None:
        if self._timer is None:
            context = contextvars.Context()
            self._timer = self._loop.call_later(MAX_WAIT, self._check_waiting, context=context)

    def _check_waiting(self) -> None:
        """Enforces the pool's timeout, and starts another sender if a call has waited too long."""
        self._timer = None
        now = self._loop.time()
        if not self._pool.get_stats()["pool_available"]:
            self._time_out(now)
        if calls := self._next_calls():
            self._set_timer()
            if now - calls[0].waiting_since >= MAX_WAIT and self._senders < self._pool.max_size:
                self._start_sender()

    def _time_out(self, now: float) -> None:
        from psycopg_pool import PoolTimeout

        timeout = self._pool.timeout
        for calls in self._waiting:
            while calls and now - calls[0].waiting_since >= timeout:
                error = PoolTimeout(f"couldn't get a connection after {timeout:.2f} sec")
                calls.popleft().fail(error)
