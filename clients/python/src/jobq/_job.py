"""The job as its handler sees it."""

from __future__ import annotations

import asyncio
import concurrent.futures
import inspect
import json
import time
import types
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Literal, NoReturn, Protocol

from . import _text
from ._text import Interval
from .errors import ServerError

if TYPE_CHECKING:
    from ._definition import Definition
    from ._outcome import Outcome
    from ._slots import Queue

Reason = Literal["cancelled", "lost", "timeout", "stop"]
Rows = list[tuple[str | None, ...]]


_NO_HEADERS: Mapping[str, Any] = types.MappingProxyType({})


class Unreadable(Exception):
    """Stands in the place of a payload that Python cannot read."""


class Server(Protocol):
    """What a running job needs of the worker: its connection B."""

    def call(self, sql: str, *values: str | None) -> concurrent.futures.Future[Rows]: ...

    def report(self, job: Job) -> None: ...

    def lose(self, job: Job) -> None: ...


class WithoutServer:
    """Takes the place of the server when a test calls `perform`."""

    def __init__(self, signals: Mapping[str, Any]) -> None:
        self.signals = signals

    def call(self, sql: str, *values: str | None) -> concurrent.futures.Future[Rows]:
        answer: concurrent.futures.Future[Rows] = concurrent.futures.Future()
        name = values[2] if len(values) > 2 else None
        answer.set_result([("signal", _text.to_json(self.signals.get(name or "")))])
        return answer

    def report(self, job: Job) -> None: ...

    def lose(self, job: Job) -> None: ...


class Job:
    """A running job. Handlers get it as their second argument."""

    __slots__ = (
        "attempt",
        "deadline",
        "definition",
        "follows",
        "gone",
        "group_key",
        "headers",
        "id",
        "latest_progress",
        "lease",
        "_lease_end",
        "max_attempts",
        "name",
        "outcome",
        "payload",
        "queue",
        "reason",
        "server",
        "started",
        "steps",
        "successor",
        "task",
        "token",
        "worker_queue",
    )

    definition: Definition[Any]
    worker_queue: Queue
    server: Server

    def __init__(
        self,
        job_id: int,
        token: str,
        name: str | None,
        queue: str,
        payload: Any,
        attempt: int = 1,
        max_attempts: int = 1,
    ) -> None:
        # What a handler may want to know
        self.id = job_id
        self.name = name
        self.queue = queue
        self.payload = payload
        self.attempt = attempt
        self.max_attempts = max_attempts
        self.headers: Mapping[str, Any] = _NO_HEADERS
        self.group_key: str | None = None
        self.reason: Reason | None = None  # why the job is to stop, or None
        # What the worker notes. All times are those of the monotonic clock
        self.token = token
        self.steps: dict[str, Any] | None = None
        self.lease = 0.0  # its length in seconds
        self.lease_end = float("inf")
        self.deadline: float | None = None
        self.started = 0.0  # 0: not yet
        self.task: asyncio.Task[None] | None = None
        self.outcome: Outcome | None = None  # None: it runs, or its end does not matter
        self.gone = False  # the lease has ended, so nobody waits for a result
        self.follows = False  # another job of the same group lease
        self.successor: Job | None = None  # the next job of the same group lease
        self.latest_progress: str | None = None

    def __repr__(self) -> str:
        return f"job {self.id} ({self.name})"

    def add(self, headers: Any, steps: Any) -> None:
        """What only some jobs have."""
        for value in (headers, steps):
            if type(value) is Unreadable:
                self.payload = value
        self.headers = headers if type(headers) is dict else _NO_HEADERS
        self.steps = steps if type(steps) is dict else None

    def check(self) -> None:
        """Raises `asyncio.CancelledError` if the job is to stop. For handlers that run in a thread.

        An `async def` gets the error by itself, where it awaits something. `reason` says why.
        """
        if self.reason is None and time.monotonic() > self.lease_end:
            self._lose()
        if self.reason is not None:
            raise asyncio.CancelledError(self.reason)

    def _lose(self) -> None:
        self.gone = True
        if self.reason is None:  # else the worker has noticed it before, or it is a timeout
            self.reason = "lost"
            self.server.lose(self)

    def progress(self, value: object) -> None:
        """Stores how far the job is. The last value wins; the server gets one a second at most."""
        self.latest_progress = _text.to_json(value)
        self.server.report(self)

    def step(self, name: str, function: Callable[[], Any]) -> Any:
        """Runs a part of the job only once, also if the job runs again.

        Calls `function` and stores what it returns. Later attempts get that without the call. The
        result is what JSON makes of it. Await `step` in an `async def`.
        """
        self._no_tx("step")
        self.steps = self.steps or {}
        if self.definition.is_async:
            return self._step_async(self.steps, name, function)
        if name not in self.steps:
            text = _text.to_json(function())
            self._answer(self._store(name, text))
            self.steps[name] = json.loads(text)
        return self.steps[name]

    async def _step_async(
        self, steps: dict[str, Any], name: str, function: Callable[[], Any]
    ) -> Any:
        if name not in steps:
            value = function()
            text = _text.to_json(await value if inspect.isawaitable(value) else value)
            await self._answer_async(self._store(name, text))
            steps[name] = json.loads(text)
        return steps[name]

    def _store(self, name: str, text: str) -> concurrent.futures.Future[Rows]:
        sql = "SELECT jobq.step($1::text::bigint, $2::text::bigint, $3, $4::text::jsonb)::text"
        return self.server.call(sql, str(self.id), self.token, name, text)

    def suspend(self, name: str, timeout: Interval | None = None) -> Any:
        """Waits until `jobq.signal` is called for this job with this name, and returns the payload.

        Returns None if the timeout is over before that. While the job waits, it takes no slot and
        no connection: the handler ends here, and runs again from its start when the signal has
        come. So do what comes before in `step`. Await `suspend` in an `async def`.
        """
        self._no_tx("suspend")
        sql = (
            "SELECT status, payload::text FROM jobq.suspend($1::text::bigint, $2::text::bigint,"
            " $3, timeout => $4::text::interval)"
        )
        limit = None if timeout is None else _text.interval(timeout)
        answer = self.server.call(sql, str(self.id), self.token, name, limit)
        if self.definition.is_async:
            return self._suspend_async(answer)
        return self._signal(self._answer(answer))

    async def _suspend_async(self, answer: concurrent.futures.Future[Rows]) -> Any:
        return self._signal(await self._answer_async(answer))

    def _signal(self, rows: Rows) -> Any:
        status, payload = rows[0]
        if status in ("suspended", "cancelled"):
            self.gone = True
            raise asyncio.CancelledError(status)
        if status == "timeout":
            return None
        return True if payload is None else json.loads(payload)

    def _no_tx(self, what: str) -> None:
        if self.definition.tx is not None:
            raise RuntimeError(
                f"job.{what}() needs a job without tx: what a job with tx does is committed at its"
                " end, all together"
            )

    def _answer(self, answer: concurrent.futures.Future[Rows]) -> Rows:
        while True:
            try:
                return answer.result(timeout=0.5)
            except concurrent.futures.TimeoutError:
                self.check()
            except ServerError as error:
                self._refused(error)

    async def _answer_async(self, answer: concurrent.futures.Future[Rows]) -> Rows:
        try:
            return await asyncio.wrap_future(answer)
        except ServerError as error:
            self._refused(error)

    def _refused(self, error: ServerError) -> NoReturn:
        if error.sqlstate != "JQ001":
            raise error
        self._lose()
        raise asyncio.CancelledError("lost") from None
