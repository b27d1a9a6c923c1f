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
from .._text import Unreadable
from ..errors import Discard, RetryIn
from .actions import Action
from .note_buffer import NoteBuffer
from .outcome import NOT_RENEWED, Outcome
from .queues import QueueOptions

P = TypeVar("P")
Answer = concurrent.futures.Future[Rows] | Awaitable[Rows]  # the latter only for an async def
Backoff = Callable[[int, BaseException], _text.Interval | RetryIn | Discard | None]
Signals = Mapping[str, Any] | Iterable[tuple[str, Any]]

DEFAULT_PRIORITY = 1000  # a smaller number starts first

_log = logging.getLogger("jobq")
_first_note = threading.Lock()
_NO_HEADERS: Mapping[str, Any] = types.MappingProxyType({})


class Many(NamedTuple):
    """How the jobs of a definition are handled in chunks."""

    function: Callable[..., Any]
    size: int
    wait: float  # seconds


class Read(NamedTuple):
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
    many: Many | None  # if its jobs are handled in chunks
    queue_options: QueueOptions  # for a queue that an enqueue creates
    # For the adapters of frameworks, in the thread of a handler that is no async def: what runs
    # the job in place of this definition, and what is called when its outcome is on its way.
    choose: Callable[[Run], BaseDefinition[Any]] | None
    after: Callable[[Run], None] | None
    reads_ahead: bool  # the adapter needs Action.READ, so the worker sends it for a whole claim
    # What is called if `tx` gives no connection. Its error replaces that of `tx`.
    not_begun: Callable[[], None] | None
    # The text to store for an error, if the framework has a format of its own, or else None.
    describe: Callable[[BaseException], str | None]

    @abc.abstractmethod
    def arguments(self, run: Run, db: object = None) -> tuple[Any, ...]: ...

    @abc.abstractmethod
    def as_children(
        self, payloads: list[P], options: dict[str, Any], in_middleware: bool = True
    ) -> contextlib.AbstractContextManager[str]: ...

    @abc.abstractmethod
    def perform(self, payload: P, tx: object = None, signals: Signals | None = None) -> Any: ...


def check_definition(name: str, value: object) -> None:
    check_type(name, value, BaseDefinition, "a function decorated with @jobq.job")


class SharedCall(Protocol):
    """What a running job needs of its chunk."""

    runs: list[Run]

    def is_aborted(self) -> bool: ...

    def stop_if_aborted(self) -> None: ...

    async def join(self, payload: Any, job: Any) -> Any: ...


class Server(Protocol):
    """What a running job needs of the worker: the connection for results."""

    def call(self, run: Run, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        """Sends an operation, after the job's notes. The future gets its rows after the commit."""

    def noted(self, run: Run) -> None:
        """The job has buffered a log line, a cost or a progress value."""

    def lose(self, run: Run) -> None: ...


class WithoutServer:
    """Takes the place of the server when a test calls `perform`."""

    def __init__(
        self, signals: Signals, db: object, on_checkpoint: Callable[[Any], object] | None
    ) -> None:
        self._on_checkpoint = on_checkpoint
        self.signals = list(signals.items() if isinstance(signals, Mapping) else signals)
        self._unread = self.signals.copy()
        self.db = db

    def signal(self, name: str, any_of: list[str] | None) -> Any:
        """What `job.suspend` returns. The signals have come in the order of the list."""
        for position, (sent, payload) in enumerate(self._unread):
            if sent in (any_of or [name]):
                del self._unread[position]
                payload = _text.from_json(_text.to_json(payload))
                return payload if any_of is None else {"name": sent, "payload": payload}
        return None

    def call(self, run: Run, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        if action is Action.CHECKPOINT and self._on_checkpoint is not None:
            self._on_checkpoint(_text.from_json(values[0]))
        answer: concurrent.futures.Future[Rows] = concurrent.futures.Future()
        answer.set_result([])
        return answer

    def noted(self, run: Run) -> None: ...

    def lose(self, run: Run) -> None: ...


class Run:
    """One attempt of a job. Times are on the monotonic clock unless noted."""

    __slots__ = (
        "_payload",
        "aborted",
        "attempt",
        "awaits",
        "chunk",
        "deadline",
        "definition",
        "ending",
        "enqueued_at",
        "follow_by",
        "follows",
        "gone",
        "group_key",
        "handed_over",
        "headers",
        "holds_back",
        "id",
        "lease",
        "lease_end",
        "max_attempts",
        "name",
        "notes",
        "outcome",
        "outcome_rejected",
        "priority",
        "queue",
        "read_ahead",
        "reason",
        "server",
        "started",
        "step_error",
        "steps",
        "successor",
        "suspended",
        "task",
        "task_error",
        "token",
        "transaction",
        "worker_queue",
    )

    definition: BaseDefinition[Any]
    worker_queue: str  # the name or the pattern by which the worker has its queue
    server: Server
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
        self.reason: AbortReason | None = None  # why the job is to stop, or None
        self.aborted = 0.0  # when the worker has first seen that the handler has not stopped yet
        self.awaits = False  # the handler is no async def, but has returned something to await
        self.token = token
        self.steps: dict[str, Any] | None = None
        self.step_error: Exception | None = None  # a step ran, but its result can never be stored
        self.task_error: BaseException | None = None  # kept by a framework adapter for `after`
        self.lease = 0.0  # its length in seconds
        self.lease_end = float("inf")
        self.deadline: float | None = None
        self.follow_by = float("inf")  # it does not follow a job of its group lease after this
        self.started = 0.0  # 0: not yet
        self.task: asyncio.Task[None] | None = None
        self.outcome: Outcome | None = None  # None: it runs, or its end does not matter
        self.outcome_rejected = False  # the server has not recorded it, or only without the result
        self.read_ahead: Read | None = None
        self.gone = False  # the lease has ended, so the server expects no result
        self.follows = False  # another job of the same group lease
        self.successor: Run | None = None  # the next job of the same group lease
        self.notes: NoteBuffer | None = None  # few jobs need one
        self.chunk: SharedCall | None = None
        self.transaction: Callable[..., Answer] | None = None  # with tx: sends operations in it
        self.handed_over = False  # that transaction locks the job, and stores its notes
        self.ending = False  # it ends the job, so progress would wait for its commit
        self.holds_back: int | None = None  # after its timeout, the id of the group's next job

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

    def add(self, headers: Any, steps: Any) -> None:
        """What only some jobs have."""
        for value in (headers, steps):
            if type(value) is Unreadable:
                self.payload = value
        self.headers = headers if type(headers) is dict else _NO_HEADERS
        self.steps = steps if type(steps) is dict else None

    def call(self, action: Action, *values: str | None) -> Answer:
        """Sends an operation for the handler, in its transaction if it has one."""
        if self.transaction is not None:
            return self.transaction(action, *values)
        return self.server.call(self, action, *values)

    def read(self) -> Read:
        """Requests the job's state after its earlier operations, without waiting for the reply."""
        return Read(self.server.call(self, Action.READ), time.monotonic())

    def note(
        self, lines: Iterable[str] = (), cost: int | None = None, progress: str | None = None
    ) -> None:
        """Buffers log lines, a cost or a progress value for the worker to send."""
        with _first_note:
            self.notes = self.notes or NoteBuffer()
        self.notes.add(lines, cost, progress)
        self.server.noted(self)

    def check_steps(self) -> None:
        """Raises `step_error` again, in case the handler has caught it."""
        if self.step_error is not None:
            raise self.step_error

    def drop_errors(self) -> None:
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

    def limit(self) -> float:
        """When the handler has to stop: at its deadline, or when a lease that it needs ends."""
        end = float("inf") if self.gone or self.reason == "lost" else self.lease_end
        return end if self.deadline is None else min(end, self.deadline)

    def may_start(self, now: float) -> bool:
        """Whether the handler may be called now. If it is too late, the job stops."""
        if self.reason is None and now >= self.limit():
            self.log(logging.WARNING, "was not started because its lease expired")
            self.reason = "stop"
        return self.reason is None

    @property
    def presumed_lost(self) -> bool:
        """Whether only the local lease timer has aborted the handler."""
        return self.reason == "lost" and not self.gone

    def presume_lost(self) -> None:
        """Records an abort because the lease could not be renewed in time.

        The lease may still be valid, as it is after a server restart, so heartbeats continue and
        the outcome is still sent.
        """
        self.reason = "lost"
        self.log(logging.WARNING, "was aborted because %s", NOT_RENEWED.reason)

    def lose(self) -> None:
        """Records that the server has rejected one of the handler's calls for a lost lease."""
        if self.reason is None or self.presumed_lost:  # any other abort has been logged already
            self.reason = "lost"
            self.server.lose(self)
        self.gone = True
