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
from .._db.queue_settings import QueueOptions
from .._literals import AbortReason
from .._text import UnreadableJson
from ..errors import Discard, RetryIn
from .actions import Action
from .outcomes import LEASE_NOT_RENEWED, Outcome
from .update_buffer import UpdateBuffer

P = TypeVar("P")
# The pending result of a database operation. For sync handlers, this is always a Future.
PendingResponse = concurrent.futures.Future[Rows] | Awaitable[Rows]
Backoff = Callable[[int, BaseException], _text.Interval | RetryIn | Discard | None]
Signals = Mapping[str, Any] | Iterable[tuple[str, Any]]

DEFAULT_PRIORITY = 1000  # lower numbers start first

_log = logging.getLogger("jobq")
_updates_init_lock = threading.Lock()
_NO_HEADERS: Mapping[str, Any] = types.MappingProxyType({})


class BulkHandler(NamedTuple):
    """A bulk handler function and its chunking settings."""

    function: Callable[..., Any]
    size: int
    wait: float  # seconds


class JobLookup(NamedTuple):
    """A queued Action.READ_JOB request."""

    reply: concurrent.futures.Future[Rows]
    queued_at: float


class BaseDefinition(abc.ABC, Generic[P]):
    """The subset of `Definition` that is needed to run a job and spawn its children."""

    name: str
    queue: str
    function: Callable[..., Any]
    is_async: bool
    tx: Callable[[], Any] | None
    around_job: tuple[Callable[[Any], contextlib.AbstractContextManager[Any]], ...]
    backoff: Backoff | None
    bulk: BulkHandler | None  # set only for bulk handlers
    queue_options: QueueOptions  # applied if an enqueue has to create the queue
    # Hooks for framework adapters, called in a sync handler's thread. `resolve` picks the
    # definition that actually runs the job. `on_finished` is called once the outcome has been
    # queued.
    resolve: Callable[[JobRun], BaseDefinition[Any]] | None
    on_finished: Callable[[JobRun], None] | None
    # Whether to send Action.READ_JOB as soon as a job is claimed, for a framework adapter to use.
    prefetches_job_info: bool
    # Called if `tx` fails to provide a connection. If it raises, its error is reported instead.
    on_begin_failed: Callable[[], None] | None
    # Formats an error in the framework's own style, or returns None to use the default format.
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
    """The interface through which a running job accesses its chunk."""

    runs: list[JobRun]

    def is_aborted(self) -> bool: ...

    def stop_if_aborted(self) -> None: ...

    async def join(self, payload: Any, job: Any) -> Any: ...


class JobWriter(Protocol):
    """The interface through which a running job uses the worker's results connection."""

    def call(self, run: JobRun, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        """Sends an operation after the job's buffered updates. The future resolves on commit."""

    def on_update_buffered(self, run: JobRun) -> None:
        """Called when the job buffers a log line, cost or progress value."""

    def on_lease_lost(self, run: JobRun) -> None: ...


class InMemoryWriter:
    """A `JobWriter` that stands in for the server when a test calls `perform`."""

    def __init__(
        self, signals: Signals, db: object, on_checkpoint: Callable[[Any], object] | None
    ) -> None:
        self._on_checkpoint = on_checkpoint
        self.signals = list(signals.items() if isinstance(signals, Mapping) else signals)
        self._unread_signals = self.signals.copy()
        self.db = db

    def take_signal(self, name: str, any_of: list[str] | None) -> Any:
        """Consumes the first matching signal, and returns it as `job.suspend` would."""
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
        "awaiting_tx",
        "blocked_job_id",
        "call_in_tx",
        "chunk",
        "crash_uses_attempt",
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
        "missed_by_heartbeat",
        "name",
        "next_in_group",
        "on_tx_state",
        "outcome",
        "outcome_rejected",
        "prefetched_lookup",
        "priority",
        "queue",
        "queue_pattern",
        "released_without_tx",
        "returned_awaitable",
        "started_at",
        "step_error",
        "steps",
        "suspended",
        "task",
        "task_error",
        "timeout_ms",
        "token",
        "tx_deadline",
        "updates",
        "waiting_since",
        "writer",
    )

    definition: BaseDefinition[Any]
    queue_pattern: str  # the configured queue name or pattern that matched this job
    writer: JobWriter
    crash_uses_attempt: bool
    waiting_since: float  # when a prefetched job began to wait for a slot
    tx_deadline: float  # while `awaiting_tx` is set, when to give up and release the job
    # Set if the handler suspended the job in its own transaction, which takes effect on commit.
    suspended: bool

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
        self.enqueued_at = enqueued_at  # microseconds since the Unix epoch (server clock)
        self.headers: Mapping[str, Any] = _NO_HEADERS
        self.group_key: str | None = None
        self.abort_reason: AbortReason | None = None  # None unless aborted
        self.aborted_at = 0.0  # when we first saw the handler still running after an abort
        self.returned_awaitable = False  # a sync handler returned an awaitable
        self.token = token
        self.steps: dict[str, Any] | None = None
        # Set if a step ran but its result cannot be stored, which fails the job permanently.
        self.step_error: Exception | None = None
        # The handler's exception, which a framework adapter saves for its on_finished hook.
        self.task_error: BaseException | None = None
        self.lease_duration = 0.0  # seconds
        self.lease_expires_at = float("inf")
        self.timeout_ms = 0  # time from the claim to the deadline
        self.deadline: float | None = None
        # If the job is still waiting for earlier jobs in its group lease at this time, we release
        # it instead of starting it.
        self.group_start_deadline = float("inf")
        self.started_at = 0.0  # 0 until the handler starts
        self.task: asyncio.Task[None] | None = None
        self.outcome: Outcome | None = None  # None while running, or if there is nothing to report
        self.outcome_rejected = False  # the server rejected the outcome or its result
        self.prefetched_lookup: JobLookup | None = None
        self.lease_gone = False  # we no longer hold the lease, so no outcome is sent
        self.has_predecessor = False  # an earlier job shares this group lease
        self.next_in_group: JobRun | None = None  # the next job in the same group lease
        self.updates: UpdateBuffer | None = None  # created lazily
        self.chunk: ChunkProtocol | None = None
        # For a transactional handler, runs an operation in the handler's transaction.
        self.call_in_tx: Callable[..., PendingResponse] | None = None
        # Set once the handler's transaction may have locked the job. From then on, log lines and
        # costs must be written in that transaction.
        self.locked_by_tx = False
        # The handler's transaction is finishing the job, so progress updates would block on it.
        self.finishing_in_tx = False
        self.missed_by_heartbeat = False  # a heartbeat found the lease gone while finishing_in_tx
        self.awaiting_tx = False  # the handler can't start until it gets its transaction
        self.released_without_tx = False
        # Tells the worker that `awaiting_tx` or `finishing_in_tx` has changed. None in tests that
        # run jobs without a worker.
        self.on_tx_state: Callable[[JobRun], None] | None = None
        # If this job timed out but its handler is still running, the ID of the job from the same
        # group that we are holding back.
        self.blocked_job_id: int | None = None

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
        """Logs a message prefixed with the job's ID and name, with job details as extra fields."""
        fields = {
            "job_id": self.id,
            "job_name": self.name,
            "queue": self.queue,
            "attempt": self.attempt,
        }
        _log.log(level, "%s " + message, repr(self), *args, extra=fields, stacklevel=2, **options)

    def set_headers_and_steps(self, headers: Any, steps: Any) -> None:
        """Stores the optional fields from a claim. If either is unreadable, the job will fail."""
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
        """Requests the job's state without blocking. The lookup runs after earlier operations."""
        return JobLookup(self.writer.call(self, Action.READ_JOB), time.monotonic())

    def buffer_update(
        self, lines: Iterable[str] = (), cost: int | None = None, progress: str | None = None
    ) -> None:
        """Buffers log lines, a cost or a progress value for the worker to send."""
        with _updates_init_lock:
            self.updates = self.updates or UpdateBuffer()
        self.updates.add(lines, cost, progress)
        self.writer.on_update_buffered(self)

    def set_awaiting_tx(self, awaiting: bool) -> None:
        """Starts or ends the wait for a transaction, which may take half of the remaining time.

        This is a no-op without a worker, so that a test sees the error instead of a released job.
        """
        if self.on_tx_state is not None and awaiting != self.awaiting_tx:
            self.tx_deadline = (time.monotonic() + (self.deadline or float("inf"))) / 2
            self.awaiting_tx = awaiting
            self.on_tx_state(self)

    def set_finishing_in_tx(self, finishing: bool) -> None:
        if finishing != self.finishing_in_tx:
            self.finishing_in_tx = finishing
            if self.on_tx_state is not None:
                self.on_tx_state(self)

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

    def timeout_message(self) -> str:
        # The duration is rounded, because part of the timeout elapses during the claim.
        ms = self.timeout_ms
        duration = f"{ms} ms" if ms < 950 else f"{round(ms / 100) / 10:g} s"
        return (
            f"timed out after {duration}."
            " If the job needs longer, increase the timeout on the job or its queue"
        )

    def next_deadline(self) -> float:
        """Returns when to abort the handler: at its timeout or lease expiry, whichever is first."""
        expires_at = (
            float("inf")
            if self.lease_gone or self.abort_reason == "lost"
            else self.lease_expires_at
        )
        return expires_at if self.deadline is None else min(expires_at, self.deadline)

    def can_start(self, now: float) -> bool:
        """Whether the handler may start. Aborts the job if its lease or deadline has expired."""
        if self.abort_reason is None and now >= self.next_deadline():
            self.log(logging.WARNING, "was not started because its lease or timeout expired")
            self.abort_reason = "stop"
        return self.abort_reason is None

    @property
    def presumed_lost(self) -> bool:
        """Whether the local lease timer expired, but the server hasn't confirmed the loss."""
        return self.abort_reason == "lost" and not self.lease_gone

    def presume_lost(self) -> None:
        """Records an abort because the lease could not be renewed in time.

        The lease may still be valid, as it is after a server restart, so heartbeats continue and
        the outcome is still sent.
        """
        self.abort_reason = "lost"
        self.log(logging.WARNING, "was aborted because %s", LEASE_NOT_RENEWED.reason)

    def mark_lost(self) -> None:
        """Records that the server rejected a call from the handler because the lease was lost."""
        if self.abort_reason is None or self.presumed_lost:  # other aborts were already logged
            self.abort_reason = "lost"
            self.writer.on_lease_lost(self)
        self.lease_gone = True


def is_dead_letter(run: JobRun) -> bool:
    """Whether this is a dead-letter job.

    Redriven jobs have a jobq_origin header too, but theirs refers to the job itself.
    """
    origin = run.headers.get("jobq_origin")
    return (
        type(origin) is dict and origin.get("job_id") != run.id and origin.get("queue") != run.queue
    )
