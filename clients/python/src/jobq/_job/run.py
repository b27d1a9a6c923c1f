"""The internal state of a running job. Handlers only see the `Job` in job.py.

It lives outside the worker package because `Job` and `perform` need it too.
"""

import abc
import asyncio
import concurrent.futures
import contextlib
import functools
import json
import logging
import threading
import time
import types
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Literal, NamedTuple, NoReturn, Protocol

from .. import _text
from .._checks import check_type
from .._db.connection import Rows
from .._db.dequeue import (
    CRASH_USES_ATTEMPT,
    HAS_FINISHED_WAITS,
    HAS_HANDLER_TIMEOUT,
    HAS_QUEUE_TIMEOUT,
    IS_BATCH_MEMBER,
    IS_CHILD,
    WAS_DEQUEUED_BEFORE,
    RawPayload,
)
from .._db.json import as_stored
from .._db.queue_settings import QueueOptions
from .._db.value_check import encode_signal
from .._literals import AbortReason, RunOutcome
from .._log import log
from .._text import UnreadableJson
from ..errors import ChildFailed, Discard, RetryIn, ServerError, StepFailed, Suspended, sqlstate
from .actions import SAVE_ACTIONS, Action
from .checkpoint import Checkpoint, Checkpoints
from .final_failures import FinalFailure, FinalFailures
from .lifecycle import Lifecycle
from .outcomes import LEASE_NOT_RENEWED, Fail, NoHandler, Outcome
from .result_codec import PLAIN, RETURN_NOTHING, RETURNS_MODELS, ResultCodec, TypeMismatch
from .unset_fields import without_marks
from .update_buffer import UpdateBuffer

# The pending result of a database operation. For sync handlers, this is always a Future.
PendingResponse = concurrent.futures.Future[Rows] | Awaitable[Rows]
Backoff = Callable[[int, BaseException], _text.Interval | RetryIn | Discard | None]
Signals = Mapping[str, Any] | Iterable[tuple[str, Any]]

DEFAULT_PRIORITY = 1000  # lower numbers start first
# Errors that mean a step can never be saved: invalid data, a PostgreSQL limit, too many steps, or
# results that are too large.
_PERMANENT_SQLSTATES = ("22", "54", "JQ003", "JQ004")

_init_lock = threading.Lock()
_NO_HEADERS: Mapping[str, Any] = types.MappingProxyType({})


class BulkHandler(NamedTuple):
    """A bulk handler function and its chunking settings."""

    function: Callable[..., Any]
    size: int
    wait: float  # seconds


class JobLookup(NamedTuple):
    """A queued request for a job's state."""

    reply: concurrent.futures.Future[Rows]
    queued_at: float


class BaseDefinition[P, R = Any](abc.ABC):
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
    # Called in the worker's own process, before the job starts. It may discover the job's limits,
    # and returns whether the job must be claimed again to get them.
    needs_new_claim: Callable[[JobRun], bool] | None
    # Whether to send Action.READ_JOB as soon as a job is claimed again, for a framework adapter.
    prefetches_job_info: bool
    # Whether to skip the new thread that each sync job gets under Django.
    reuses_django_threads: bool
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
    def serialize_round(
        self, run: JobRun, payload: P, in_middleware: bool = True
    ) -> contextlib.AbstractContextManager[tuple[str, str | None]]: ...

    @abc.abstractmethod
    def result_codec(self, returns: object = None) -> ResultCodec: ...

    @abc.abstractmethod
    def call_in_memory(self, payload: P, writer: InMemoryWriter) -> Any: ...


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

    def is_stopping(self) -> bool:
        """Whether the worker is shutting down."""

    def on_lease_lost(self, run: JobRun) -> None: ...


class InMemoryWriter:
    """A `JobWriter` that stands in for the server when a test calls `perform`."""

    def __init__(
        self, signals: Signals, db: object, on_checkpoint: Callable[[Any], object] | None
    ) -> None:
        self._on_checkpoint = on_checkpoint
        self.signals = list(signals.items() if isinstance(signals, Mapping) else signals)
        self._unread_signals = [(name, encode_signal(value)) for name, value in self.signals]
        self.db = db
        self.round = 1
        self.attempt = self.max_attempts = 1  # of the first round
        self.payload = "null"  # the current round's, as JSON
        self.headers: Mapping[str, Any] = _NO_HEADERS

    @contextlib.contextmanager
    def until_next_round(self) -> Iterator[None]:
        """Suppresses the error that exits a handler which has continued as new."""
        current = self.round
        try:
            yield
        except Suspended, Exception, BaseExceptionGroup:
            if self.round == current:
                raise

    def take_signal(self, names: list[str]) -> dict[str, Any] | None:
        """Consumes the first matching signal, and returns it as the server would."""
        for position, (name, payload) in enumerate(self._unread_signals):
            if name in names:
                del self._unread_signals[position]
                return {"name": name, "payload": as_stored(json.loads(payload))}
        return None

    def call(self, run: JobRun, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        if action is Action.CHECKPOINT and self._on_checkpoint is not None:
            self._on_checkpoint(as_stored(_text.from_json(values[1])))
        future: concurrent.futures.Future[Rows] = concurrent.futures.Future()
        future.set_result([])
        return future

    def on_update_buffered(self, run: JobRun) -> None: ...

    def is_stopping(self) -> bool:
        return False

    def on_lease_lost(self, run: JobRun) -> None: ...


class JobRun(Lifecycle):
    """One run of a job. Times are on the monotonic clock unless noted."""

    __slots__ = (
        "_payload",
        "aborted_at",
        "attempt",
        "awaiting_tx",
        "blocked_job_id",
        "call_in_tx",
        "chunk",
        "counts_toward_limit",
        "deadline",
        "definition",
        "enqueued_at",
        "final_failures",
        "finished_waits",
        "finishing_in_tx",
        "flags",
        "group_key",
        "group_start_deadline",
        "has_predecessor",
        "headers",
        "held_log",
        "id",
        "in_middleware",
        "is_abandoned",
        "is_repeatable",
        "lease_duration",
        "lease_expires_at",
        "listed_tasks",
        "locked_by_tx",
        "max_attempts",
        "missed_by_heartbeat",
        "name",
        "next_in_group",
        "on_tx_state",
        "outcome_rejected",
        "outlasted_grace_period",
        "payload_text",
        "prefetched_lookup",
        "priority",
        "queue",
        "queue_pattern",
        "released_early",
        "report",
        "rests_slot",
        "retry_plans",
        "returned_awaitable",
        "round",
        "started_at",
        "step_starts",
        "steps",
        "task",
        "task_error",
        "timeout_ms",
        "token",
        "tx_deadline",
        "tx_error",
        "unreached_wait",
        "unreadable_reason",
        "updates",
        "used_checkpoints",
        "waiting_since",
        "worker_name",
        "worker_task",
        "writer",
    )

    definition: BaseDefinition[Any]
    queue_pattern: str  # the configured queue name or pattern that matched this job
    writer: JobWriter
    worker_name: str
    listed_tasks: frozenset[str]  # the framework's tasks whose limits the claim carried
    waiting_since: float  # when a prefetched job began to wait for a slot
    tx_deadline: float  # while `awaiting_tx` is set, when to give up and release the job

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
        attempts_used: int = 1,
    ) -> None:
        Lifecycle.__init__(self, attempts_used, max_attempts - attempt + attempts_used)
        self.id = job_id
        self.name = name
        self.queue = queue
        self._payload = payload
        self.payload_text: str | None = None  # set if `payload` may have lost digits
        self.round = 1
        self.attempt = attempt
        self.max_attempts = max_attempts
        self.priority = priority
        self.enqueued_at = enqueued_at  # microseconds since the Unix epoch (server clock)
        self.headers: Mapping[str, Any] = _NO_HEADERS
        self.group_key: str | None = None
        self.flags = 0  # from the claim
        self.aborted_at = 0.0  # when we first saw the handler still running after an abort
        self.returned_awaitable = False  # a sync handler returned an awaitable
        self.token = token
        self.steps: dict[str, Any] | None = None
        self.step_starts: dict[str, int] = {}  # this run's starts of each step with max_attempts
        self.used_checkpoints: Checkpoints | None = None  # created lazily
        self.in_middleware = False  # the handler has yet to start, or has exited
        self.finished_waits: dict[str, Any] | None = None  # fetched when first needed
        # The wait that woke the job, as the claim describes it, until the handler reaches it.
        self.unreached_wait: str | None = None
        self.unreadable_reason: str | None = None  # why only a newer library can go on
        self.final_failures: FinalFailures | None = None  # created lazily
        self.retry_plans: tuple[tuple[BaseException, int, Fail], ...] = ()  # see plan_retry()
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
        self.worker_task: asyncio.Task[None] | None = None  # set for async handlers
        self.report: Outcome | None = None  # what to send to the server; see `stage`
        self.counts_toward_limit = False  # included in the max_jobs count
        self.outcome_rejected = False  # the server rejected the outcome or its result
        self.prefetched_lookup: JobLookup | None = None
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
        self.tx_error: BaseException | None = None  # raised while beginning the transaction
        self.released_early = False
        self.outlasted_grace_period = False  # and was aborted for that reason
        self.is_repeatable = False  # this run has sent a step to save, or begun a transaction
        self.is_abandoned = False  # the worker has failed the job without waiting for its handler
        # Messages to write once the outcome is queued, or None if there is nothing to wait for.
        self.held_log: tuple[Callable[[], None], ...] | None = None
        self.rests_slot = False  # the next job would probably not get its transaction either
        # Tells the worker that `awaiting_tx` or `finishing_in_tx` has changed. None in tests that
        # run jobs without a worker.
        self.on_tx_state: Callable[[JobRun], None] | None = None
        # If this job timed out but its handler is still running, the ID of the job from the same
        # group that we are holding back.
        self.blocked_job_id: int | None = None

    def __repr__(self) -> str:
        return f"job {self.id} ({self.name})"

    @property
    def is_async(self) -> bool:
        return self.definition.is_async or self.returned_awaitable

    @property
    def saved_steps(self) -> dict[str, Any]:
        """`steps`, created if necessary."""
        if self.steps is None:
            self.steps = {}
        return self.steps

    @property
    def checkpoints(self) -> Checkpoints:
        """`used_checkpoints`, created if necessary."""
        with _init_lock:
            self.used_checkpoints = self.used_checkpoints or Checkpoints(self, self.saved_steps)
            return self.used_checkpoints

    @property
    def crash_uses_attempt(self) -> bool:
        return self.flags & CRASH_USES_ATTEMPT != 0

    @property
    def fails_if_stopped(self) -> bool:
        """A job that a crash would mark dead must not silently start over after a deploy either."""
        if not (self.outlasted_grace_period and self.crash_uses_attempt and self.is_last_attempt):
            return False
        return not (self.is_repeatable or self.steps or self.definition.tx or self.chunk)

    @property
    def is_first(self) -> bool:
        """Whether the job has never been claimed before, and so has no earlier attempts."""
        return self.attempt == 1 and self.flags & WAS_DEQUEUED_BEFORE == 0

    @property
    def is_child(self) -> bool:
        return self.flags & IS_CHILD != 0

    @property
    def is_batch_member(self) -> bool:
        return self.flags & IS_BATCH_MEMBER != 0

    @property
    def has_finished_waits(self) -> bool:
        return self.flags & HAS_FINISHED_WAITS != 0

    @property
    def is_cancelled_with_worker(self) -> bool:
        """Whether the application cancelled both the job's task and the worker's task.

        `asyncio.run` does this on exit if the program hasn't awaited the worker.
        """
        tasks = self.task, self.worker_task
        return self.abort_reason is None and all(task and task.cancelling() for task in tasks)

    @property
    def stage(self) -> Literal["waiting", "running", "settled"]:
        """How far the worker has got with the job.

        A job is settled once its report is decided. That can happen before it starts, as for a job
        without a handler, which then never runs.
        """
        if self.report is not None:
            return "settled"
        return "running" if self.started_at else "waiting"

    @property
    def needs_report(self) -> bool:
        """Whether the server has yet to learn the outcome.

        We report a timeout only when the handler exits, so that we can include its traceback.
        """
        return self.state != "ended" or self.outcome == "timeout"

    @property
    def has_lease(self) -> bool:
        """Whether we may still hold the lease, which lasts until our report is recorded."""
        return self.needs_report or self.stage == "settled"

    @property
    def payload(self) -> Any:
        if type(payload := self._payload) is RawPayload:
            self.payload_text = payload.text
            payload = self._payload = payload.parse()
        return payload

    @payload.setter
    def payload(self, value: Any) -> None:
        self._payload = value

    @property
    def unparsed_payload(self) -> str | None:
        """The payload's JSON, if nothing has read it yet, and so nothing can have changed it."""
        return self._payload.text if type(self._payload) is RawPayload else None

    def log(self, level: int, message: str, *args: object, **options: Any) -> None:
        """Logs a message prefixed with the job's ID and name, with job details as extra fields."""
        fields = {
            "job_id": self.id,
            "job_name": self.name,
            "queue": self.queue,
            "attempt": self.attempt,
        }
        log.log(level, "%s " + message, repr(self), *args, extra=fields, stacklevel=2, **options)

    def log_after_outcome(self, level: int, message: str, *args: object, **options: Any) -> None:
        """Like `log`, but waits until the job's outcome is queued, in case the logger blocks."""
        write = functools.partial(self.log, level, message, *args, **options)
        if (held := self.held_log) is None:
            write()
        else:
            self.held_log = (*held, write)

    def write_held_log(self) -> None:
        held, self.held_log = self.held_log, None
        for write in held or ():
            write()

    def set_headers_and_steps(self, headers: Any, steps: Any) -> None:
        """Stores the optional fields from a claim. If either is unreadable, the job will fail."""
        for value in (headers, steps):
            if type(value) is UnreadableJson:
                self.payload = value
        self.headers = headers if type(headers) is dict else _NO_HEADERS
        self.steps = steps if type(steps) is dict else None

    def call(self, action: Action, *values: str | None) -> PendingResponse:
        """Sends an operation for the handler, in its transaction if it has one."""
        self.is_repeatable |= action in SAVE_ACTIONS
        if self.call_in_tx is not None:
            return self.call_in_tx(action, *values)
        return self.writer.call(self, action, *values)

    async def request(self, action: Action, *values: str | None, is_save: bool = False) -> Rows:
        """Like `call`, but waits for the response. An abort interrupts that unless `is_save`."""
        self.raise_if_over()
        return await self._receive(self.call(action, *values), is_save)

    def on_saved(self, step: str) -> None:
        """The server restores a job's attempts when it commits a step under a new name."""
        if self.attempts_used > 1 and self.call_in_tx is None and step not in self.saved_steps:
            self.attempts_used = 1

    def abort_if_cancelled(self, rows: Rows) -> bool:
        """Aborts the run if the response to a save reports a cancellation. Returns True if so."""
        if not rows or rows[0][1] != "cancel":
            return False
        self.abort_from_handler("cancelled")
        return True

    def abort_from_handler(self, reason: AbortReason) -> None:
        was_interrupted = self.abort_reason is not None
        self.abort(reason)
        if self.is_async and not was_interrupted:
            if self.task is not None:
                self.interrupt_soon(functools.partial(self.task.cancel, reason), self.task)
            elif self.chunk is not None:
                self.interrupt_soon(self.chunk.stop_if_aborted, None)

    async def store_step(self, name: str, value: object, codec: ResultCodec = PLAIN) -> Any:
        """Saves a step's result, and returns it as a replay will see it."""
        try:
            try:
                has_models = codec is not PLAIN and codec.has_models
                text = codec.serialize(value, RETURNS_MODELS if has_models else None)
            except TypeMismatch:
                # Annotations are often slightly wrong, and a plain value needs none.
                if not PLAIN.accepts(value):
                    raise
                codec, text = PLAIN, PLAIN.serialize(value)
            result = stored = as_stored(json.loads(text))
            if codec is not PLAIN:
                result = codec.restore(stored)
        except Exception as error:
            self._fail_to_store(name, error)
        try:
            self.abort_if_cancelled(await self.request(Action.STEP, name, text, is_save=True))
        except asyncio.CancelledError:
            self.scopes.forbid_repeat()  # the server may yet store this result, and keep it
            raise
        except Exception as error:
            if (sqlstate(error) or "").startswith(_PERMANENT_SQLSTATES):
                self._fail_to_store(name, error)
            # A step that wasn't awaited can outlive its job. No replay will need its result.
            if self.outcome != "completed" or self.call_in_tx is not None:
                raise
        self.on_saved(name)
        self.saved_steps[name] = stored
        return result

    def restore_result(self, source: str, stored: Any, codec: ResultCodec) -> Any:
        """Gives the stored result of a step or child job its declared type, if it matches."""
        try:
            return codec.restore(stored)
        except ValueError as error:
            # The work cannot be repeated, and its result may have been stored before it had this
            # type, or by a library version that wrote the type differently.
            message = "reads the result of %s as plain JSON, because it does not match its type: %s"
            self.log(logging.WARNING, message, source, error)
            return as_stored(without_marks(stored))

    def _fail_to_store(self, name: str, cause: Exception) -> NoReturn:
        self.fail_fatally(
            f'step "{name}" ran, but its result cannot be stored, so the job is not retried, and'
            f" retrying it by hand runs the step again: {cause}. {RETURN_NOTHING}",
            cause,
        )

    def add_failure(
        self, name: str, error: StepFailed | ChildFailed, failure: FinalFailure
    ) -> Exception:
        """Records a final failure that the handler is about to receive, and returns its error."""
        with _init_lock:
            self.final_failures = self.final_failures or FinalFailures(self.store_step)
        self.final_failures.add(name, error, failure)
        return error

    async def save_failures(self) -> None:
        if self.final_failures is not None:
            await self.final_failures.save()

    async def go_on(self) -> None:
        """Saves the failures that the handler has received, before it does something new."""
        await self.save_failures()
        self.raise_if_stopped()

    async def store_checkpoint(self, checkpoint: Checkpoint, text: str) -> None:
        """Sends a checkpoint, and then caches it in `steps` unless a later one is already there.

        The server stores overlapping saves in the order they were sent, but the tasks or threads
        that sent them can wake up in any order.
        """
        await self.save_failures()
        with checkpoint.lock:
            checkpoint.saves_sent = number = checkpoint.saves_sent + 1
            response = self.call(Action.CHECKPOINT, checkpoint.name, text)
        rows = await self._receive(response, is_save=True)
        self.on_saved(checkpoint.name)
        with checkpoint.lock:
            if number > checkpoint.latest_save:
                checkpoint.latest_save = number
                self.saved_steps[checkpoint.name] = stored = json.loads(text)
                checkpoint.on_saved(stored)
        if self.abort_if_cancelled(rows):
            self.raise_aborted()

    async def _receive(self, response: PendingResponse, is_save: bool) -> Rows:
        if not isinstance(response, concurrent.futures.Future):
            return await response
        await (self.until_saved if is_save else self.until_responded)(response)
        try:
            return response.result()
        except ServerError as error:
            if error.sqlstate != "JQ001":
                raise
        self.mark_lost()
        self.raise_if_over()
        raise AssertionError("unreachable")

    def look_up(self, action: Action = Action.READ_JOB) -> JobLookup:
        """Requests the job's state without blocking. READ_JOB runs after earlier operations."""
        return JobLookup(self.writer.call(self, action), time.monotonic())

    def buffer_update(
        self, lines: Sequence[str] = (), cost: int | None = None, progress: str | None = None
    ) -> None:
        """Buffers log lines, a cost or a progress value for the worker to send."""
        with _init_lock:
            self.updates = self.updates or UpdateBuffer()
        self.updates.add(lines, cost, progress)
        self.writer.on_update_buffered(self)

    def buffer_line(self, line: str) -> None:
        """Like `buffer_update`, but faster, because handlers may log in a tight loop."""
        if self.updates is None:
            self.buffer_update([line])
        else:
            self.updates.add_line(line)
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

    def _outcome_of(self, error: BaseException) -> RunOutcome:
        outcome = super()._outcome_of(error)
        never_started = self.awaiting_tx or isinstance(error, NoHandler)
        return "released" if outcome == "failed" and never_started else outcome

    def clear_errors(self) -> None:
        """Frees a failed handler's locals, once its outcome has been reported.

        Tracebacks hold those locals in reference cycles, some of them inside asgiref, and the
        garbage collector may not run for many jobs.
        """
        self.failures.fatal_error, self.failures.calls = None, ()
        errors = [self.task_error]
        self.task_error = self.final_failures = None
        self.retry_plans = ()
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
        owner = "the job's"
        if self.flags & HAS_HANDLER_TIMEOUT:
            owner = "its handler's"
        elif self.flags & HAS_QUEUE_TIMEOUT:
            owner = "its queue's"
        return f"timed out after {duration}. If the job needs longer, increase {owner} timeout"

    def next_deadline(self) -> float:
        """Returns when to abort the handler: at its timeout or lease expiry, whichever is first."""
        expires_at = (
            float("inf")
            if self.state == "ended" or self.abort_reason == "lost"
            else self.lease_expires_at
        )
        return expires_at if self.deadline is None else min(expires_at, self.deadline)

    def can_start(self, now: float) -> bool:
        """Whether the handler may start. Aborts the job if its lease or deadline has expired."""
        if self.abort_reason is None and now >= self.next_deadline():
            self.log_after_outcome(
                logging.WARNING, "was not started because its lease or timeout expired"
            )
            self.abort("stop")
        return self.abort_reason is None

    def presume_lost(self) -> None:
        super().presume_lost()
        self.log(logging.WARNING, "was aborted because %s", LEASE_NOT_RENEWED.reason)

    def mark_lost(self) -> None:
        """Records that the server rejected a call from the handler because the lease was lost."""
        if not self.is_over:
            if self.abort_reason in (None, "lost"):  # other aborts were already logged
                self.writer.on_lease_lost(self)
            self.abort("lost")


def is_dead_letter(run: JobRun) -> bool:
    """Whether this is a dead-letter job.

    Redriven jobs have a jobq_origin header too, but theirs refers to the job itself.
    """
    origin = run.headers.get("jobq_origin")
    return (
        type(origin) is dict and origin.get("job_id") != run.id and origin.get("queue") != run.queue
    )
