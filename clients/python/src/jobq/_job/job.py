"""The `Job` object that is passed to handlers."""

from __future__ import annotations

import asyncio
import datetime
import decimal
import inspect
import json
import operator
import threading
import time
import uuid
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Set
from typing import Any, ClassVar, Protocol, TypeVar, Unpack, overload

from .. import _text
from .._checks import as_list, check_function
from .._db.json import as_stored, to_jsonb
from .._db.values import Time
from .._literals import AbortReason, RunOutcome
from .._text import Interval
from ..errors import ChildFailed, raise_if_outcome, sqlstate
from . import waits
from .actions import CHECKPOINT_STEP, Action
from .enqueue_options import ChildOptions
from .error_text import error_text
from .lifecycle import run_sync
from .run import BaseDefinition, JobRun, check_definition
from .step_names import UsedNames

P = TypeVar("P")
T = TypeVar("T")
_Scalar = TypeVar("_Scalar", bool, int, float, str, None)
_StoredAsText = datetime.date | datetime.time | datetime.timedelta | decimal.Decimal | uuid.UUID
_StoredAsList = list[Any] | tuple[Any, ...] | Set[Any]
_AsyncFunction = Callable[[], Awaitable[T]]
_CoroutineOf = Coroutine[Any, Any, T]

_EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
_names_init_lock = threading.Lock()
# Errors that mean a step can never be saved: invalid data, a PostgreSQL limit, too many steps, or
# results that are too large.
_PERMANENT_SQLSTATES = ("22", "54", "JQ003", "JQ004")


class _Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class Job:
    """A running job, as passed to handlers and middleware."""

    __slots__ = ("_names", "_run")

    def __init__(self, run: JobRun) -> None:
        self._run = run
        self._names: UsedNames | None = None  # created lazily
        if run.steps and CHECKPOINT_STEP in run.steps:
            # This is a copy, so a retried transaction doesn't see the failed one's mutations.
            run.steps[CHECKPOINT_STEP] = as_stored(run.steps[CHECKPOINT_STEP])

    def __repr__(self) -> str:
        return repr(self._run)

    @property
    def id(self) -> int:
        """The job ID.

        It stays the same across attempts, so you can use it as an idempotency key.
        """
        return self._run.id

    @property
    def token(self) -> int:
        """The fencing token for this lease, for the SQL functions `jobq.fence` and
        `jobq.assert_lease`.
        """
        return int(self._run.token)

    @property
    def name(self) -> str | None:
        """The job name, which selects the handler."""
        return self._run.name

    @property
    def queue(self) -> str:
        """The queue name."""
        return self._run.queue

    @property
    def payload(self) -> Any:
        """The payload as JSON values. Middleware can replace it before the handler runs."""
        return self._run.payload

    @payload.setter
    def payload(self, value: Any) -> None:
        self._run.payload = value

    @property
    def attempt(self) -> int:
        """The attempt number, starting at 1."""
        return self._run.attempt

    @property
    def max_attempts(self) -> int:
        """The maximum number of attempts, including the first."""
        return self._run.max_attempts

    @property
    def priority(self) -> int:
        """The job's priority. Lower numbers start first."""
        return self._run.priority

    @property
    def enqueued_at(self) -> datetime.datetime:
        """When the job was enqueued, by the server's clock. Retries do not change it."""
        return _EPOCH + datetime.timedelta(microseconds=self._run.enqueued_at)

    @property
    def headers(self) -> Mapping[str, Any]:
        """The metadata that was enqueued with the job."""
        return self._run.headers

    @property
    def group_key(self) -> str | None:
        """The job's group key, if any."""
        return self._run.group_key

    @property
    def reason(self) -> AbortReason | None:
        """Why the handler should stop, or `None` while it may continue.

        - `"cancelled"`: cancellation was requested. The job is cancelled unless the handler
          completes it.
        - `"timeout"`: the attempt exceeded its time limit, and has already failed.
        - `"lost"`: the lease was lost or could not be renewed, so another worker may have the job.
          If the lease turns out to be valid, returning completes the job, and raising releases it.
        - `"stop"`: the shutdown grace period is over. The job runs again without using an attempt.
        """
        return self._run.abort_reason

    @property
    def outcome(self) -> RunOutcome | None:
        """How this run ended, for middleware to read after its `yield`. Until then, it is `None`.

        It is what the worker is about to report, so the server may still reject it.

        - `"completed"`: the handler returned.
        - `"failed"`: the attempt failed. The job is retried or marked dead.
        - `"timeout"`: the attempt failed by exceeding its timeout.
        - `"snoozed"`: the handler raised `Snooze`.
        - `"suspended"`: the job is waiting for a signal or for child jobs.
        - `"cancelled"`: the handler stopped because the job was cancelled.
        - `"released"`: the job returns to its queue without using an attempt, as in a shutdown.
        - `"lost"`: the lease was lost, so the handler's result is ignored.
        """
        return self._run.outcome

    def check(self) -> None:
        """Stops a synchronous handler if the job has been aborted.

        Threads cannot be interrupted, so call this regularly in long loops. Otherwise the handler
        keeps running after a timeout or cancellation, possibly alongside its own retry. An
        `async def` handler is cancelled automatically at an `await`.

        Raises:
            asyncio.CancelledError: If the handler should stop. `reason` says why.
        """
        run = self._run
        if run.abort_reason is None and not run.is_over and time.monotonic() > run.lease_expires_at:
            run.presume_lost()
        if run.abort_reason is not None:
            raise asyncio.CancelledError(run.abort_reason)

    def progress(self, value: object) -> None:
        """Reports the job's progress as any JSON value, for `get_job` and the dashboard.

        It returns immediately, so call it as often as you like. The worker stores the latest value
        at most once a second.
        """
        self._run.buffer_update(progress=_text.to_json(value))

    def log(self, line: object) -> None:
        """Appends a JSON value to the job log, which you can stream with `follow`.

        An error is logged as text. The call returns immediately, and lines are sent in the
        background.
        """
        if isinstance(line, BaseException):
            line = error_text(line)
        self._run.buffer_update(lines=[_text.to_json(line)])

    def set_cost(self, cost: int) -> None:
        """Reports this attempt's actual cost, such as the API tokens it used.

        The cost must be a non-negative 32-bit integer, and replaces the estimate counted against
        the queue's rate limits. A group's rate limit is not adjusted. The cost is sent in the
        background.
        """
        if not 0 <= operator.index(cost) < 2**31:
            raise ValueError(f"cost must be a non-negative 32-bit integer, not {cost}")
        self._run.buffer_update(cost=int(cost))

    @property
    def checkpoint(self) -> Any:
        """The latest value from `save_checkpoint`, in this run or an earlier one, or `None`.

        It has been through JSON, so a `datetime` comes back as a `str`, and keys are sorted as in
        a step's result.
        """
        return self._run.saved_steps.get(CHECKPOINT_STEP)

    def save_checkpoint(self, value: object) -> Any:
        """Overwrites the job's checkpoint, so that its next run can continue from there.

        It returns once the value is stored. Await this call in an `async def`. In a transactional
        handler, the checkpoint commits or rolls back with the transaction. The first checkpoint
        resets the job's attempt count, as a new step does, but later ones do not.

        Args:
            value: Any JSON value, such as a cursor. It counts toward the size limit for steps.

        Raises:
            TypeError: If the value is not JSON-serializable.
            ValueError: If it contains something that PostgreSQL cannot store, such as a NUL.
            ServerError: If it is too large. A transactional handler gets its driver's error.
        """
        text = to_jsonb(value, "checkpoint")
        return self._finish(self._save_checkpoint(text))

    async def _save_checkpoint(self, text: str) -> None:
        await self._run.save_checkpoint(lambda: self._run.store_checkpoint(text))

    def _finish(self, call: _CoroutineOf[Any]) -> Any:
        """Returns the call for an async handler to await, or runs it for a sync handler."""
        return call if self._run.is_async else run_sync(call)

    # For a sync `function`, step() is typed as returning Any, because whether the result must be
    # awaited depends on whether the handler is async.
    @overload
    def step(self, name: str, function: _AsyncFunction[_Scalar]) -> _CoroutineOf[_Scalar]: ...
    @overload
    def step(self, name: str, function: _AsyncFunction[_StoredAsText]) -> _CoroutineOf[str]: ...
    @overload
    def step(
        self, name: str, function: _AsyncFunction[_StoredAsList]
    ) -> _CoroutineOf[list[Any]]: ...
    @overload
    def step(
        self, name: str, function: _AsyncFunction[_Dataclass]
    ) -> _CoroutineOf[dict[str, Any]]: ...
    @overload
    def step(self, name: str, function: Callable[[], object]) -> Any: ...
    def step(self, name: str, function: Callable[[], Any]) -> Any:
        """Runs a workflow step and saves its result, so that later runs of the job skip it.

        If the worker crashes before the result is saved, the step runs again. Use the job ID and
        step name as an idempotency key for external services. In a transactional handler, steps
        commit or roll back with the transaction.

        Steps can run in parallel, in tasks or threads. Running steps finish before the job fails or
        suspends. No step starts once the job is suspended or aborted.

        Await this call in an `async def`. To nest a step in a new thread, start the thread with
        `contextvars.copy_context().run`.

        Args:
            name: A name that is unique within the job. In a loop, include the index.
            function: Does the work. It takes no arguments.

        Returns:
            The result after a round trip through JSON, even on the first run. A dataclass becomes a
                `dict`, a tuple a `list`, and a `datetime` a `str`. Keys are sorted as in `jsonb`,
                shortest first.

        Raises:
            Suspended: If an earlier call has suspended the job.
            asyncio.CancelledError: If the job has been aborted, or its handler has already failed.
            RuntimeError: If the result is too large or cannot be serialized. The job is then marked
                dead without a retry, even if the handler catches the error.
        """
        check_function(
            "the second argument of step()", function, "a function, such as lambda: work()"
        )
        names = self._used_names
        name = names.qualify_name(name)
        names.check_unused(name)
        return self._finish(self._step(names, name, function))

    async def _step(self, names: UsedNames, name: str, function: Callable[[], Any]) -> Any:
        result = await self._run.step(name, lambda: self._run_step(name, function))
        names.mark_finished(name)
        return result

    async def _run_step(self, name: str, function: Callable[[], Any]) -> Any:
        run = self._run
        if run.steps is not None and name in run.steps:
            return as_stored(run.steps[name])
        value = function()
        if run.is_async:
            if inspect.isawaitable(value):
                value = await value
        elif inspect.iscoroutine(value):
            value.close()
            raise TypeError(f'step "{name}" is async, so its handler must be an async def')
        raise_if_outcome(value)
        run.check_result()
        try:
            text = to_jsonb(value, "result")
            stored = as_stored(json.loads(text))  # the first run must see what a replay will see
        except Exception as error:
            raise self._record_step_error(name, error) from error
        try:
            await run.request(Action.STEP, name, text, is_save=True)
        except Exception as error:
            if (sqlstate(error) or "").startswith(_PERMANENT_SQLSTATES):
                raise self._record_step_error(name, error) from error
            # A step that wasn't awaited can outlive its job. No replay will need its result.
            if run.outcome != "completed" or run.call_in_tx is not None:
                raise
        run.saved_steps[name] = stored
        return stored

    def _record_step_error(self, name: str, cause: Exception) -> Exception:
        """Saves a step error on the run, so that the job fails even if the handler catches it."""
        self._run.step_error = RuntimeError(
            f'step "{name}" ran, but its result cannot be stored, '
            f"so the job is not retried: {cause}"
        )
        return self._run.step_error

    @property
    def _used_names(self) -> UsedNames:
        with _names_init_lock:
            self._names = self._names or UsedNames(self._run)
            return self._names

    async def _wait_as_step(
        self, name: str, wait: Callable[..., Awaitable[Any]], *args: Any
    ) -> Any:
        self._used_names.check_unused(name)
        try:
            result = await wait(self._run, name, *args)
        except ChildFailed:
            # Mark the step name as used, since reusing it would return the same failed children.
            self._used_names.mark_finished(name)
            raise
        self._used_names.mark_finished(name)
        return result

    def suspend(
        self,
        name: str,
        timeout: Interval | None = None,
        *,
        run_at: Time | None = None,
        any_of: Iterable[str] | None = None,
    ) -> Any:
        """Waits for the next signal with this name, without occupying a worker.

        If no signal has arrived, this waits for any parallel steps and raises `Suspended`. When the
        signal arrives, the handler runs again from the top, so put earlier side effects in steps.
        This includes a transactional handler's writes, because suspending commits its transaction.

        Each call consumes one signal. A job can wait for only one thing at a time, so do not
        combine waits with `asyncio.gather`. By default, later jobs in the same FIFO group wait too.
        Await this call in an `async def`.

        Args:
            name: The signal name. With `any_of`, it only labels the wait.
            timeout: How long to wait. Defaults to no limit.
            run_at: A deadline to use instead of `timeout`.
            any_of: Several signal names, to wait for whichever arrives first.

        Returns:
            The signal's payload, `True` if it has none, or `None` on timeout. With `any_of`, a
                signal is returned as a dict with `name` and `payload`.
        """
        if not isinstance(name, str):
            raise TypeError(
                "the signal name must be a str (to wait for one of several signals, use any_of),"
                f" not {name!r}"
            )
        if isinstance(any_of, str):
            raise TypeError("any_of must be a list of signal names")
        names = None if any_of is None else list(any_of)
        wait = waits.for_signal(self._run, self._used_names, name, timeout, run_at, names)
        return self._wait("suspend", wait)

    def run(
        self, step: str, child: BaseDefinition[P], payload: P, **options: Unpack[ChildOptions]
    ) -> Any:
        """Runs one child job and waits for its result. See `run_many` for details.

        Args:
            step: A step name, unique within this job.
            child: The child job's definition.
            payload: The job's input, stored as JSON.
            **options: Enqueue options for the child. See `ChildOptions`.

        Raises:
            ChildFailed: If the child did not complete.
        """
        check_definition("child", child)
        step = self._used_names.qualify_name(step)
        wait = self._wait_as_step(step, waits.for_child, child, payload, dict(options))
        return self._wait("run", wait)

    def run_many(
        self,
        step: str,
        child: BaseDefinition[P],
        payloads: Iterable[P],
        **options: Unpack[ChildOptions],
    ) -> Any:
        """Runs one child job per payload in parallel, and waits for all of them.

        The children are enqueued only once, as a named step, and are cancelled if the parent is.
        While they run, the parent is suspended as in `suspend`. The handler then runs again from
        the top. Await this call in an `async def`.

        Args:
            step: A step name, unique within this job.
            child: The child job's definition.
            payloads: One payload per job.
            **options: Enqueue options for every child. See `ChildOptions`.

        Returns:
            The children's results in payload order.

        Raises:
            ChildFailed: If any child did not complete, once all have finished.
        """
        check_definition("child", child)
        step = self._used_names.qualify_name(step)
        items = as_list("payloads", payloads)
        wait = self._wait_as_step(step, waits.for_children, child, items, dict(options))
        return self._wait("run_many", wait)

    def _wait(self, method: str, wait: _CoroutineOf[Any]) -> Any:
        if self._run.definition.bulk is not None:
            wait.close()
            raise RuntimeError(
                f"a bulk handler cannot wait for signals or child jobs: call job.{method}() from a"
                " regular handler"
            )
        return self._finish(wait)
