"""The `Job` object that is passed to handlers."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import datetime
import decimal
import inspect
import json
import operator
import threading
import time
import uuid
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping, Set
from typing import Any, ClassVar, NoReturn, Protocol, TypeVar, Unpack, overload

from .. import _text
from .._checks import as_list, check_function
from .._db.connection import Rows
from .._db.json import to_jsonb
from .._db.values import Time
from .._literals import AbortReason
from .._text import Interval
from ..errors import ChildFailed, ServerError, raise_if_outcome, sqlstate
from . import waits
from .actions import CHECKPOINT_STEP, Action
from .enqueue_options import ChildOptions
from .error_text import error_text
from .run import BaseDefinition, JobRun, PendingResponse, check_definition
from .step_names import UsedNames
from .waits import WaitPlan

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

    __slots__ = ("_active_waits", "_names", "_run")

    def __init__(self, run: JobRun) -> None:
        self._run = run
        self._names: UsedNames | None = None  # created lazily
        self._active_waits = 0  # used to detect concurrent waits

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

    def check(self) -> None:
        """Stops a synchronous handler if the job has been aborted.

        Threads cannot be interrupted, so call this regularly in long loops. Otherwise the handler
        keeps running after a timeout or cancellation, possibly alongside its own retry. An
        `async def` handler is cancelled automatically at an `await`.

        Raises:
            asyncio.CancelledError: If the handler should stop. `reason` says why.
        """
        run = self._run
        if run.abort_reason is None and time.monotonic() > run.lease_expires_at:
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
        the rate limits. It is sent in the background.
        """
        if not 0 <= operator.index(cost) < 2**31:
            raise ValueError(f"cost must be a non-negative 32-bit integer, not {cost}")
        self._run.buffer_update(cost=int(cost))

    @property
    def checkpoint(self) -> Any:
        """The latest value from `save_checkpoint`, in this run or an earlier one, or `None`.

        It has been through JSON, so a `datetime` comes back as a `str`.
        """
        return self._steps.get(CHECKPOINT_STEP)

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
        if self._run.definition.is_async or self._run.returned_awaitable:
            return self._save_checkpoint_async(text)
        self._wait_for_response(self._run.call(Action.CHECKPOINT, text))
        self._steps[CHECKPOINT_STEP] = json.loads(text)
        return None

    async def _save_checkpoint_async(self, text: str) -> None:
        await self._wait_for_response_async(self._run.call(Action.CHECKPOINT, text))
        self._steps[CHECKPOINT_STEP] = json.loads(text)

    @property
    def _steps(self) -> dict[str, Any]:
        if self._run.steps is None:
            self._run.steps = {}
        return self._run.steps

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

        Await this call in an `async def`. To nest a step in a new thread, start the thread with
        `contextvars.copy_context().run`.

        Args:
            name: A name that is unique within the job. In a loop, include the index.
            function: Does the work. It takes no arguments.

        Returns:
            The result after a round trip through JSON, even on the first run. A dataclass becomes a
                `dict`, a tuple a `list`, and a `datetime` a `str`.

        Raises:
            RuntimeError: If the result is too large or cannot be serialized. The job is then marked
                dead without a retry, even if the handler catches the error.
        """
        check_function(
            "the second argument of step()", function, "a function, such as lambda: work()"
        )
        self._run.raise_step_error()
        name = self._used_names.qualify_name(name)
        self._used_names.check_unused(name)
        steps = self._steps
        if self._run.definition.is_async or self._run.returned_awaitable:
            return self._step_async(steps, name, function)
        if name not in steps:
            with self._used_names.in_step(name):
                value = function()
            if inspect.iscoroutine(value):
                value.close()
                raise TypeError(f'step "{name}" is async, so its handler must be an async def')
            with self._store_step(steps, name, value) as text:
                self._wait_for_response(self._run.call(Action.STEP, name, text))
        self._used_names.mark_finished(name)
        return steps[name]

    async def _step_async(
        self, steps: dict[str, Any], name: str, function: Callable[[], Any]
    ) -> Any:
        if name not in steps:
            with self._used_names.in_step(name):
                value = function()
                if inspect.isawaitable(value):
                    value = await value
            with self._store_step(steps, name, value) as text:
                await self._wait_for_response_async(self._run.call(Action.STEP, name, text))
        self._used_names.mark_finished(name)
        return steps[name]

    @contextlib.contextmanager
    def _store_step(self, steps: dict[str, Any], name: str, value: object) -> Iterator[str]:
        """Yields a step's result as JSON for the caller to save, then caches it in `steps`."""
        raise_if_outcome(value)
        try:
            text = _text.to_json(value)
            stored = json.loads(text)
        except Exception as error:
            raise self._record_step_error(name, error) from error
        try:
            yield text
        except Exception as error:
            if (sqlstate(error) or "").startswith(_PERMANENT_SQLSTATES):
                raise self._record_step_error(name, error) from error
            raise
        steps[name] = stored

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
            self._names = self._names or UsedNames()
            return self._names

    def _wait_as_step(self, name: str, wait: WaitPlan[Any]) -> WaitPlan[Any]:
        self._used_names.check_unused(name)
        try:
            result = yield from wait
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

        If no signal has arrived, the handler exits here. When the signal arrives, the handler runs
        again from the top, so put earlier side effects in steps. This includes a transactional
        handler's writes, because suspending commits its transaction.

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
        wait = waits.for_child(self._run, step, child, payload, dict(options))
        return self._wait("run", self._wait_as_step(step, wait))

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
        wait = waits.for_children(
            self._run, step, child, as_list("payloads", payloads), dict(options)
        )
        return self._wait("run_many", self._wait_as_step(step, wait))

    def _wait(self, method: str, wait: WaitPlan[Any]) -> Any:
        # Don't suspend if a step's result could not be saved, or that step would rerun on resume.
        self._run.raise_step_error()
        if self._run.definition.bulk is not None:
            raise RuntimeError(
                f"a bulk handler cannot wait for signals or child jobs: call job.{method}() from a"
                " regular handler"
            )
        if self._run.definition.is_async or self._run.returned_awaitable:
            return self._wait_async(wait)
        self._used_names.check_thread()
        self._begin_wait()
        try:
            response = next(wait)
            while True:
                try:
                    rows = self._wait_for_response(response)
                except BaseException as error:  # let enqueue middleware see the error
                    response = wait.throw(error)
                else:
                    response = wait.send(rows)
        except StopIteration as stop:
            return stop.value
        finally:
            self._active_waits = 0

    def _begin_wait(self) -> None:
        self._active_waits += 1
        self._check_single_wait()

    def _check_single_wait(self) -> None:
        """Rejects concurrent waits.

        The first wait would suspend the job, and the second would never be able to wake it.
        """
        if self._active_waits > 1:
            raise RuntimeError(
                "a job can only wait for one thing at a time: use suspend(name, any_of=...) to"
                " wait for one of several signals, or run_many() to wait for several child jobs"
            )

    async def _wait_async(self, wait: WaitPlan[Any]) -> Any:
        self._begin_wait()
        try:
            # Let any concurrent wait start, so that we detect it now. Once the job is suspended, it
            # is too late to fail the attempt.
            await asyncio.sleep(0)
            self._check_single_wait()
            response = next(wait)
            while True:
                try:
                    rows = await self._wait_for_response_async(response)
                except BaseException as error:
                    response = wait.throw(error)
                else:
                    response = wait.send(rows)
        except StopIteration as stop:
            return stop.value
        finally:
            self._active_waits = 0

    def _wait_for_response(self, response: PendingResponse) -> Rows:
        assert isinstance(response, concurrent.futures.Future)
        while True:
            try:
                return response.result(timeout=0.5)
            except concurrent.futures.TimeoutError:
                self.check()
            except ServerError as error:
                self._raise_server_error(error)

    async def _wait_for_response_async(self, response: PendingResponse) -> Rows:
        if not isinstance(response, concurrent.futures.Future):
            return await response
        try:
            return await asyncio.wrap_future(response)
        except ServerError as error:
            self._raise_server_error(error)

    def _raise_server_error(self, error: ServerError) -> NoReturn:
        if error.sqlstate != "JQ001":
            raise error
        self._run.mark_lost()
        raise asyncio.CancelledError("lost") from None
