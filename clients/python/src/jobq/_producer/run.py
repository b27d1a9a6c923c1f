"""The internal state of a running job. Handlers only see the `Job` in job.py.

It lives outside the worker package because `Job` and `perform` need it too.
"""

from __future__ import annotations

import abc
import asyncio
import concurrent.futures
import contextlib
import logging
import threading
import time
import types
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Generic, NamedTuple, Protocol, TypeVar

from .. import _text
from .._checks import check_type
from .._db.connection import Rows
from .._db.dequeue import RawPayload
from .._literals import AbortReason
from .._text import UnreadableJson
from ..errors import Discard, RetryIn
from .actions import Action
from .outcome import LEASE_NOT_RENEWED, Outcome
from .queues import QueueOptions
from .update_buffer import UpdateBuffer

P = TypeVar("P")
PendingResponse = (
    concurrent.futures.Future[Rows] | Awaitable[Rows]
)  # the latter only for an async def
Backoff = Callable[[int, BaseException], _text.Interval | RetryIn | Discard | None]
Signals = Mapping[str, Any] | Iterable[tuple[str, Any]]

DEFAULT_PRIORITY = 1000  # a smaller number starts first

_log = logging.getLogger("jobq")
_updates_init_lock = threading.Lock()
_NO_HEADERS: Mapping[str, Any] = types.MappingProxyType({})


class BulkHandler(NamedTuple):
    """How the jobs of a definition are handled in chunks."""

    function: Callable[..., Any]
    size: int
    wait: float  # seconds


class JobLookup(NamedTuple):
    """An Action.READ that has been queued."""

    reply: concurrent.futures.Future[Rows]
    queued_at: float


class BaseDefinition(abc.ABC, Generic[P]):
    """What a running job needs of its own `Definition`, and of those of its children."""

    name: str
    queue: str
    function: Callable[..., Any]
    is_async: bool
    tx: Callable[[], Any] | None
    around_job: tuple[Callable[[Any], contextlib.AbstractContextManager[Any]], ...]
    backoff: Backoff | None
    bulk: BulkHandler | None  # if its jobs are handled in chunks
    queue_options: QueueOptions  # for a queue that an enqueue creates
    # For the adapters of frameworks, in the thread of a handler that is no async def: what runs
    # the job in place of this definition, and what is called when its outcome is on its way.
    resolve: Callable[[JobRun], BaseDefinition[Any]] | None
    on_finished: Callable[[JobRun], None] | None
    prefetches_job_info: (
        bool  # the adapter needs Action.READ, so the worker sends it for a whole claim
    )
    # What is called if `tx` gives no connection. Its error replaces that of `tx`.
    on_begin_failed: Callable[[], None] | None
    # The text to store for an error, if the framework has a format of its own, or else None.
    format_error: Callable[[BaseException], str | None]

    @abc.abstractmethod
    def handler_arguments(self, run: JobRun, db: object = None) -> tuple[Any, ...]: ...

    @abc.abstractmethod
    def serialize_children(
        self, payloads: list[P], options: dict[str, Any], in_middleware: bool = True
    ) -> contextlib.AbstractContextManager[str]: ...

    @abc.abstractmethod
    def perform(self, payload: P, tx: object = None, signals: Signals | None = None) -> Any: ...


def check_definition(name: str, value: object) -> None:
    check_type(name, value, BaseDefinition, "a function decorated with @jobq.job")


class ChunkProtocol(Protocol):
    """What a running job needs of its chunk."""

    runs: list[JobRun]

    def is_aborted(self) -> bool: ...

    def stop_if_aborted(self) -> None: ...

    async def join(self, payload: Any, job: Any) -> Any: ...


class JobWriter(Protocol):
    """What a running job needs of the worker: the connection for results."""

    def call(self, run: JobRun, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        """Sends an operation, after the job's notes. The future gets its rows after the commit."""

    def on_update_buffered(self, run: JobRun) -> None:
        """The job has buffered a log line, a cost or a progress value."""

    def on_lease_lost(self, run: JobRun) -> None: ...


class InMemoryWriter:
    """Takes the place of the server when a test calls `perform`."""

    def __init__(
        self, signals: Signals, db: object, on_checkpoint: Callable[[Any], object] | None
    ) -> None:
        self._on_checkpoint = on_checkpoint
        self.signals = list(signals.items() if isinstance(signals, Mapping) else signals)
        self._unread_signals = self.signals.copy()
        self.db = db

    def take_signal(self, name: str, any_of: list[str] | None) -> Any:
        """What `job.suspend` returns. The signals have come in the order of the list."""
        for position, (signal_name, payload) in enumerate(self._unread_signals):
            if signal_name in (any_of or [name]):
                del self._unread_signals[position]
                payload = _text.from_json(_text.to_json(payload))
                return payload if any_of is None else {"name": signal_name, "payload": payload}
        return None

    def call(self, run: JobRun, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        if action is Action.CHECKPOINT and self._on_checkpoint is not None:
            self._on_checkpoint(_text.from_json(values[0]))
        future: concurrent.futures.Future[Rows] = concurrent.futures.Future()
        future.set_result([])
        return future

    def on_update_buffered(self, run: JobRun) -> None: ...

    def on_lease_lost(self, run: JobRun) -> None: ...


class JobRun:
    """One attempt of a job. Times are on the monotonic clock unless noted."""

    __slots__ = (
        "_payload",
        "abort_reason",
        "aborted_at",
        "attempt",
        "blocked_job_id",
        "call_in_tx",
        "chunk",
        "deadline",
        "definition",
        "enqueued_at",
        "finishing_in_tx",
        "group_key",
        "group_start_deadline",
        "has_predecessor",
        "headers",
        "id",
        "lease_duration",
        "lease_expires_at",
        "lease_gone",
        "locked_by_tx",
        "max_attempts",
        "name",
        "next_in_group",
        "outcome",
        "outcome_rejected",
        "prefetched_lookup",
        "priority",
        "queue",
        "queue_pattern",
        "returned_awaitable",
        "started_at",
        "step_error",
        "steps",
        "suspended",
        "task",
        "task_error",
        "token",
        "updates",
        "writer",
    )

    definition: BaseDefinition[Any]
    queue_pattern: str  # the name or the pattern by which the worker has its queue
    writer: JobWriter
    suspended: bool  # with tx: a wait has ended the lease, if the transaction commits

    def __init__(
        self,
        job_id: int,
        token: str,
        name: str | None,
        queue: str,
        payload: Any,
        attempt: int = 1,
        max_attempts: int = 1,
        priority: int = DEFAULT_PRIORITY,
        enqueued_at: int = 0,
    ) -> None:
        self.id = job_id
        self.name = name
        self.queue = queue
        self._payload = payload
        self.attempt = attempt
        self.max_attempts = max_attempts
        self.priority = priority
        self.enqueued_at = enqueued_at  # microseconds since 1970, by the server's clock
        self.headers: Mapping[str, Any] = _NO_HEADERS
        self.group_key: str | None = None
        self.abort_reason: AbortReason | None = None  # why the job is to stop, or None
        self.aborted_at = 0.0  # when the worker has first seen that the handler has not stopped yet
        self.returned_awaitable = (
            False  # the handler is no async def, but has returned something to await
        )
        self.token = token
        self.steps: dict[str, Any] | None = None
        self.step_error: Exception | None = None  # a step ran, but its result can never be stored
        self.task_error: BaseException | None = None  # kept by a framework adapter for `after`
        self.lease_duration = 0.0  # its length in seconds
        self.lease_expires_at = float("inf")
        self.deadline: float | None = None
        self.group_start_deadline = float(
            "inf"
        )  # it does not follow a job of its group lease after this
        self.started_at = 0.0  # 0: not yet
        self.task: asyncio.Task[None] | None = None
        self.outcome: Outcome | None = None  # None: it runs, or its end does not matter
        self.outcome_rejected = False  # the server has not recorded it, or only without the result
        self.prefetched_lookup: JobLookup | None = None
        self.lease_gone = False  # the lease has ended, so the server expects no result
        self.has_predecessor = False  # another job of the same group lease
        self.next_in_group: JobRun | None = None  # the next job of the same group lease
        self.updates: UpdateBuffer | None = None  # few jobs need one
        self.chunk: ChunkProtocol | None = None
        self.call_in_tx: Callable[..., PendingResponse] | None = (
            None  # with tx: sends operations in it
        )
        self.locked_by_tx = False  # that transaction locks the job, and stores its notes
        self.finishing_in_tx = False  # it ends the job, so progress would wait for its commit
        self.blocked_job_id: int | None = None  # after its timeout, the id of the group's next job

    def __repr__(self) -> str:
        return f"job {self.id} ({self.name})"

    @property
    def payload(self) -> Any:
        if type(payload := self._payload) is RawPayload:
            payload = self._payload = payload.parse()
        return payload

    @payload.setter
    def payload(self, value: Any) -> None:
        self._payload = value

    def log(self, level: int, message: str, *args: object, **options: Any) -> None:
        """Logs a sentence about this job, which begins with it. The record gets its fields."""
        fields = {
            "job_id": self.id,
            "job_name": self.name,
            "queue": self.queue,
            "attempt": self.attempt,
        }
        _log.log(level, "%s " + message, repr(self), *args, extra=fields, stacklevel=2, **options)

    def set_headers_and_steps(self, headers: Any, steps: Any) -> None:
        """What only some jobs have."""
        for value in (headers, steps):
            if type(value) is UnreadableJson:
                self.payload = value
        self.headers = headers if type(headers) is dict else _NO_HEADERS
        self.steps = steps if type(steps) is dict else None

    def call(self, action: Action, *values: str | None) -> PendingResponse:
        """Sends an operation for the handler, in its transaction if it has one."""
        if self.call_in_tx is not None:
            return self.call_in_tx(action, *values)
        return self.writer.call(self, action, *values)

    def look_up(self) -> JobLookup:
        """Requests the job's state after its earlier operations, without waiting for the reply."""
        return JobLookup(self.writer.call(self, Action.READ_JOB), time.monotonic())

    def buffer_update(
        self, lines: Iterable[str] = (), cost: int | None = None, progress: str | None = None
    ) -> None:
        """Buffers log lines, a cost or a progress value for the worker to send."""
        with _updates_init_lock:
            self.updates = self.updates or UpdateBuffer()
        self.updates.add(lines, cost, progress)
        self.writer.on_update_buffered(self)

    def raise_step_error(self) -> None:
        """Raises `step_error` again, in case the handler has caught it."""
        if self.step_error is not None:
            raise self.step_error

    def clear_errors(self) -> None:
        """Frees a failed handler's locals, once its outcome has been reported.

        Tracebacks hold those locals in reference cycles, some of them inside asgiref, and the
        garbage collector may not run for many jobs.
        """
        errors = [self.task_error]
        self.task_error = self.step_error = None
        while errors:
            error = errors.pop()
            if error is not None and error.__traceback__ is not None:
                error.__traceback__ = None
                errors += [error.__cause__, error.__context__]
                if isinstance(error, BaseExceptionGroup):
                    errors += error.exceptions

    def next_deadline(self) -> float:
        """When the handler has to stop: at its deadline, or when a lease that it needs ends."""
        expires_at = (
            float("inf")
            if self.lease_gone or self.abort_reason == "lost"
            else self.lease_expires_at
        )
        return expires_at if self.deadline is None else min(expires_at, self.deadline)

    def can_start(self, now: float) -> bool:
        """Whether the handler may be called now. If it is too late, the job stops."""
        if self.abort_reason is None and now >= self.next_deadline():
            self.log(logging.WARNING, "was not started because its lease expired")
            self.abort_reason = "stop"
        return self.abort_reason is None

    @property
    def presumed_lost(self) -> bool:
        """Whether only the local lease timer has aborted the handler."""
        return self.abort_reason == "lost" and not self.lease_gone

    def presume_lost(self) -> None:
        """Records an abort because the lease could not be renewed in time.

        The lease may still be valid, as it is after a server restart, so heartbeats continue and
        the outcome is still sent.
        """
        self.abort_reason = "lost"
        self.log(logging.WARNING, "was aborted because %s", LEASE_NOT_RENEWED.reason)

    def mark_lost(self) -> None:
        """Records that the server has rejected one of the handler's calls for a lost lease."""
        if (
            self.abort_reason is None or self.presumed_lost
        ):  # any other abort has been logged already
            self.abort_reason = "lost"
            self.writer.on_lease_lost(self)
        self.lease_gone = True
