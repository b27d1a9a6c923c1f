"""The `Job` object that is passed to handlers."""

import asyncio
import datetime
import inspect
import operator
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import Any, NoReturn, Unpack, cast, overload

from .. import _text
from .._checks import as_list, check_function
from .._db.json import as_stored
from .._db.value_check import Mode, WrongType, to_jsonb
from .._db.values import Time
from .._literals import AbortReason, RunOutcome
from .._text import Interval, to_json
from ..errors import Discard, Snooze, StepFailed, raise_if_outcome, unwrap_exception_group
from . import step_attempts, waits
from .backoff import would_retry
from .checkpoint import CHECKPOINT_STEP
from .enqueue_options import ChildOptions
from .error_text import error_text
from .final_failures import (
    FAILURE_PREFIX,
    FinalFailure,
    failure_message,
    failure_of,
    from_saved_failure,
    to_saved_failure,
)
from .lifecycle import run_sync
from .pending_calls import PendingCall, made_in_step
from .result_codec import ResultCodec, codec_for
from .run import BaseDefinition, JobRun, check_definition
from .saved_value import check_not_reserved
from .step_names import UsedNames

type _AsyncFunction[T] = Callable[[], Awaitable[T]]
type _CoroutineOf[T] = Coroutine[Any, Any, T]
# An async handler whose result is T. Outcomes such as Snooze never reach its parent.
type _AsyncDefinition[P, T] = BaseDefinition[P, _CoroutineOf[T | BaseException]]

_EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
_names_init_lock = threading.Lock()


class ChildHandle[R = Any]:
    """A child job that `job.start` has enqueued."""

    __slots__ = ("_call", "_job")

    def __init__(self, job: Job, call: waits.ChildCall) -> None:
        self._job = job
        self._call = call

    def result(self) -> R:
        """Waits for the child job, and returns its result.

        This suspends the parent as `job.run` does, so wait for one result at a time. Await this
        call in an `async def`.

        Raises:
            ChildFailed: If the child did not complete.
            ResultDropped: If it completed without its result.
        """
        return cast("R", self._job._wait("result", self._call.result))


class Job[P = Any]:
    """A running job, as passed to handlers and middleware.

    To have the payload of `continue_as_new` type-checked, name its type, as in `Job[Cursor]`.
    """

    __slots__ = ("_names", "_run")

    def __init__(self, run: JobRun) -> None:
        self._run = run
        self._names: UsedNames | None = None  # created lazily

    def __repr__(self) -> str:
        return repr(self._run)

    @property
    def id(self) -> int:
        """The job ID."""
        return self._run.id

    @property
    def idempotency_key(self) -> str:
        """A key for deduplicating side effects, which is the same in every attempt.

        It is the job ID, followed from the second round on by `r` and the round, as in `"42r2"`.
        """
        return str(self.id) if self.round == 1 else f"{self.id}r{self.round}"

    @property
    def round(self) -> int:
        """The job's round, which starts at 1 and increases with each `continue_as_new`."""
        return self._run.round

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
        """The maximum number of attempts, including the first, as of the start of this run."""
        return self._run.max_attempts

    @property
    def is_last_attempt(self) -> bool:
        """Whether an error would now use the job's last attempt.

        Unlike comparing `attempt` with `max_attempts`, this takes into account that saving a step
        restores the attempts.
        """
        return self._run.is_last_attempt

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
        - `"stop"`: the shutdown grace period is over, or a stopping worker has reached a step with
          `max_attempts`. The job runs again without using an attempt, except as `Worker.stop`
          describes.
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
        - `"suspended"`: the job is waiting for a signal or for child jobs, or has continued as new.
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
        self._run.buffer_update(progress=to_jsonb(value, "progress", Mode.DISPLAY))

    def log(self, line: object) -> None:
        """Appends a JSON value to the job log, which you can stream with `follow`.

        An error is logged as text. The call returns immediately, and lines are sent in the
        background.
        """
        if type(line) is str:
            text = to_json(line)
        elif isinstance(line, BaseException):
            text = to_json(error_text(line))
        else:
            text = to_jsonb(line, "line", Mode.DISPLAY)
        self._run.buffer_line(text)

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

        It has been through JSON, so a tuple comes back as a list, and keys are sorted as in a
        step's result.

        Each step has its own checkpoint. A job that uses checkpoints both inside and outside steps
        is marked dead, except that middleware can always read the handler's.
        """
        run = self._run
        if run.in_middleware and run.scopes.current_step is None:
            return as_stored(run.saved_steps.get(CHECKPOINT_STEP))
        return run.checkpoints.use("read").read()

    def save_checkpoint(self, value: object) -> Any:
        """Overwrites the current step's checkpoint, or outside a step the handler's.

        It returns once the value is stored, so that the next run can continue from there. Await
        this call in an `async def`. In a transactional handler, the checkpoint commits or rolls
        back with the transaction. A checkpoint's first save resets the job's attempt count, as a
        new step does, but later saves do not.

        Args:
            value: Any JSON value, such as a cursor. A tuple becomes a list, and a string enum a
                string. It counts toward the size limit for steps.

        Raises:
            asyncio.CancelledError: If the job has been cancelled. The checkpoint is saved first.
            TypeError: If JSON would change any other type in the value, such as a `datetime`.
            ValueError: If it contains something that PostgreSQL cannot store, such as a NUL.
            ServerError: If it is too large. A transactional handler gets its driver's error.
        """
        try:
            text = to_jsonb(value, "checkpoint", Mode.STEP)
        except WrongType as error:
            raise TypeError(
                f"{error}. Save plain JSON values, such as str(amount) or time.isoformat(), and"
                " convert them back when you read job.checkpoint"
            ) from None
        check_not_reserved(text, "checkpoint")
        checkpoint = self._run.checkpoints.use("save")

        async def save() -> None:
            await self._run.store_checkpoint(checkpoint, text)
            self._used_names.on_checkpoint_saved()

        return self._finish("save_checkpoint", self._run.save_checkpoint, save)

    def _finish(self, method: str, function: Callable[..., Awaitable[Any]], *args: Any) -> Any:
        """Returns the call for an async handler to await, or runs it for a sync handler."""
        run = self._run
        if not run.is_async:
            return run_sync(run.guard(None, function, *args))
        pending = PendingCall(method, run.scopes.current)
        pending.coroutine = run.guard(pending, function, *args)
        run.pending_calls.append(pending)
        return pending.coroutine

    # For a sync `function`, step() is typed as returning Any, because whether the result must be
    # awaited depends on whether the handler is async.
    @overload
    def step[T](
        self,
        name: str,
        function: _AsyncFunction[T],
        *,
        returns: object = None,
        max_attempts: int | None = None,
    ) -> _CoroutineOf[T]: ...
    @overload
    def step(
        self,
        name: str,
        function: Callable[[], object],
        *,
        returns: object = None,
        max_attempts: int | None = None,
    ) -> Any: ...
    def step(
        self,
        name: str,
        function: Callable[[], Any],
        *,
        returns: object = None,
        max_attempts: int | None = None,
    ) -> Any:
        """Runs a workflow step and saves its result, so that later runs of the job skip it.

        If the worker crashes before the result is saved, the step runs again. Give external
        services `idempotency_key` and the step name as their key, or set `max_attempts`. In a
        transactional handler, steps commit or roll back with the transaction.

        Steps can run in parallel, in tasks or threads. Running steps finish before the job fails or
        suspends. No step starts once the job is suspended or aborted.

        An error in the step fails the attempt even if the handler catches it, unless the handler
        retries the same step at once. To give up without a retry, raise `Discard` in the step. A
        step that `asyncio.wait_for` or a `TaskGroup` cancels has failed too.

        Await this call in an `async def`, or pass it to a task. As with every call that needs an
        `await`, leaving it out marks the job dead: at the next step, or if you keep the coroutine,
        when the handler returns. To nest a step in a new thread, start the thread with
        `contextvars.copy_context().run`.

        Args:
            name: A name of up to 230 bytes that is unique within the job. In a loop, include the
                index. Using a name twice marks the job dead.
            function: Does the work. It takes no arguments.
            returns: The type of the result, such as `Decimal` or `list[Order]`. Defaults to the
                function's return annotation, which a lambda lacks.
            max_attempts: How often the step may start, counting starts that a crash or shutdown has
                interrupted, but not those that snoozed. The job's own limit still applies. A worker
                that is shutting down hands the job over instead of starting the step. Using it in
                a transactional handler, or around a wait or child job, marks the job dead.

        Returns:
            The result after a round trip through JSON, even on the first run, with its declared
                type restored. Without a type, the result must be plain JSON, except that a tuple
                becomes a `list` and a string enum a `str`. Keys are sorted as in `jsonb`, shortest
                first.

        Raises:
            StepFailed: Once the step has failed for good. The handler can catch that and go on.
            Suspended: If an earlier call has suspended the job.
            asyncio.CancelledError: If the job has been aborted, or the attempt has already failed.
            RuntimeError: If the result is too large or would not come back the same. The job is
                then marked dead without a retry, even if the handler catches the error.
        """
        check_function(
            "the second argument of step()", function, "a function, such as lambda: work()"
        )
        if max_attempts is not None:
            step_attempts.check_max_attempts(max_attempts)
        names, codec = self._used_names, codec_for(function, returns)
        full_name = names.qualify_name(name)
        return self._finish(
            "step",
            self._run.step,
            full_name,
            lambda: self._run_step(names, full_name, name, function, codec, max_attempts),
        )

    async def _run_step(
        self,
        names: UsedNames,
        name: str,
        local_name: str,
        function: Callable[[], Any],
        codec: ResultCodec,
        max_attempts: int | None,
    ) -> Any:
        run = self._run
        names.use(name)
        try:
            if run.final_failures is not None:
                run.final_failures.check_retry(name)
            if steps := run.steps:
                if name in steps:
                    return run.restore_result(f'step "{name}"', steps[name], codec)
                if (saved := steps.get(FAILURE_PREFIX + name)) is not None:
                    message = str(from_saved_failure(local_name, saved))
                    earlier = Discard(f'step "{name}" failed in an earlier run: {message}')
                    raise self._step_failed(name, local_name, saved, earlier, is_saved=True)
            if run.final_failures is not None:
                await run.go_on()
            is_last_start = False
            if max_attempts is not None:
                is_last_start = await self._count_start(name, local_name, max_attempts)
            try:
                value = function()
                if run.is_async:
                    if inspect.isawaitable(value):
                        value = await value
                elif inspect.iscoroutine(value):
                    value.close()
                    raise TypeError(f'step "{name}" is async, so its handler must be an async def')
                raise_if_outcome(value)
            except BaseException as error:
                if max_attempts is not None and isinstance(unwrap_exception_group(error), Snooze):
                    await step_attempts.give_back_start(run, name, max_attempts)
                self._raise_if_final(name, local_name, error, is_last_start)
                raise
            if run.pending_calls:
                await run.check_awaited(made_in_step(run.pending_calls, run.scopes.current))
            run.check_result()
            return await run.store_step(name, value, codec)
        except BaseException:
            names.release(name)
            raise

    async def _count_start(self, name: str, local_name: str, max_attempts: int) -> bool:
        """Returns whether this is the step's last start. Raises StepFailed if it has none left."""
        try:
            status = await step_attempts.count_start(self._run, name, max_attempts)
        except asyncio.CancelledError as error:
            self._raise_if_final(name, local_name, error, is_last_start=False)
            raise
        if status == "none":
            text = f'step "{local_name}" was interrupted, and has no attempts left'
            value = to_saved_failure(text, interrupted=True)
            original = Discard(f"{text}. Check whether it took effect before you retry")
            raise self._step_failed(name, local_name, value, original, is_last_start=True)
        return status == "last"

    def _raise_if_final(
        self, name: str, local_name: str, raised: BaseException, is_last_start: bool
    ) -> None:
        run = self._run
        run.check_rethrow(raised)
        error = run.step_failure(raised)
        if error is None or run.is_cancelled_with_worker:
            return
        # If a sibling's final failure has cancelled the step, as it does in a TaskGroup, retrying
        # is pointless, since that would happen again.
        has_failure = run.final_failures is not None and run.final_failures.has_recent
        is_cancelled = isinstance(raised, asyncio.CancelledError)
        if is_last_start or (has_failure and is_cancelled) or not would_retry(run, error):
            interrupted = (
                error.interrupted
                if isinstance(error, StepFailed)
                else is_last_start and is_cancelled
            )
            value = to_saved_failure(failure_message(error), interrupted)
            raise self._step_failed(name, local_name, value, error, is_last_start=is_last_start)

    def _step_failed(
        self,
        name: str,
        local_name: str,
        value: Any,
        original: BaseException,
        is_saved: bool = False,
        is_last_start: bool = False,
    ) -> Exception:
        """Returns the StepFailed for a failure, given the `value` under which it is saved."""
        if (nested := failure_of(original)) is not None:
            original = original if nested.original is None else nested.original
        may_repeat = self._run.scopes.may_repeat_step and not is_last_start
        failure = FinalFailure(original, None if is_saved else value, may_repeat, is_final=True)
        failure.step = None if is_saved else name
        return self._run.add_failure(name, from_saved_failure(local_name, value), failure)

    @property
    def _used_names(self) -> UsedNames:
        with _names_init_lock:
            self._names = self._names or UsedNames(self._run)
            return self._names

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
        A transactional handler cannot wait: that marks the job dead.

        Each call consumes one signal. A job can wait for only one thing at a time, so combining
        waits with `asyncio.gather` marks it dead. By default, later jobs in the same FIFO group
        wait too. Await this call in an `async def`.

        In a loop that saves checkpoints, start each round with the wait, and put the cursor in
        `name` and the signal in `any_of`. Repeating a name after a checkpoint marks the job dead.
        If such a loop comes before the wait, put the loop inside a step.

        Args:
            name: The signal name. With `any_of`, it only labels the wait.
            timeout: How long to wait. Defaults to no limit.
            run_at: A deadline to use instead of `timeout`. Text must be ISO 8601 with an offset.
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
        arguments = self._run, self._used_names, name, timeout, run_at, names
        return self._wait("suspend", waits.for_signal, *arguments)

    def continue_as_new(self, payload: P, *, delay: Interval | None = None) -> Awaitable[NoReturn]:
        """Ends this round of the job, and starts the handler again with a new payload.

        The next round has no steps, waits or checkpoint, so use this in a workflow that would
        otherwise reach the limit of 1,000 steps or signals. The job keeps its ID, unique key,
        unread signals and log, and gets all of its attempts back. Unfinished child jobs keep
        running. A job that has been cancelled finishes instead.

        Like `suspend`, it raises `Suspended` to exit the handler. Await this call in an
        `async def`, or the job is marked dead.

        Args:
            payload: The next round's input. As in `enqueue`, it must match the job's payload type,
                and passes through the job's enqueue middleware. It is refused if the job's `parse`
                function would change it again in every round.
            delay: How long to wait before the next round. Defaults to no delay.
        """
        self._run.is_continuing = True
        text = None if delay is None else _text.interval(delay)
        call = self._wait("continue_as_new", waits.continue_as_new, self._run, payload, text)
        return cast("Awaitable[NoReturn]", call)

    # The types can't tell whether the calling handler is async, and so whether it must await these
    # calls. We assume that an async child has an async parent. A sync child often has either kind.
    @overload
    def run[C, T](
        self,
        step: str,
        child: _AsyncDefinition[C, T],
        payload: C,
        *,
        returns: None = None,
        **options: Unpack[ChildOptions],
    ) -> _CoroutineOf[T]: ...
    @overload
    def run[C, T](
        self,
        step: str,
        child: _AsyncDefinition[C, object],
        payload: C,
        *,
        returns: type[T],
        **options: Unpack[ChildOptions],
    ) -> _CoroutineOf[T]: ...
    @overload
    def run[C](
        self,
        step: str,
        child: BaseDefinition[C],
        payload: C,
        *,
        returns: object = None,
        **options: Unpack[ChildOptions],
    ) -> Any: ...
    def run[C](
        self,
        step: str,
        child: BaseDefinition[C],
        payload: C,
        *,
        returns: object = None,
        **options: Unpack[ChildOptions],
    ) -> Any:
        """Runs one child job and waits for its result. See `run_many` for details.

        Args:
            step: A step name, unique within this job.
            child: The child job's definition.
            payload: The job's input, stored as JSON.
            returns: The type of the result. Defaults to the type that the child declares.
            **options: Enqueue options for the child. See `ChildOptions`.

        Raises:
            ChildFailed: If the child did not complete.
            ResultDropped: If it completed without its result.
        """
        call = self._child_call(step, child, [payload], options, returns)
        return self._wait("run", call.result)

    @overload
    def start[C, T](
        self,
        step: str,
        child: _AsyncDefinition[C, T],
        payload: C,
        *,
        returns: None = None,
        **options: Unpack[ChildOptions],
    ) -> _CoroutineOf[ChildHandle[_CoroutineOf[T]]]: ...
    @overload
    def start[C, T](
        self,
        step: str,
        child: _AsyncDefinition[C, object],
        payload: C,
        *,
        returns: type[T],
        **options: Unpack[ChildOptions],
    ) -> _CoroutineOf[ChildHandle[_CoroutineOf[T]]]: ...
    @overload
    def start[C](
        self,
        step: str,
        child: BaseDefinition[C],
        payload: C,
        *,
        returns: object = None,
        **options: Unpack[ChildOptions],
    ) -> Any: ...
    def start[C](
        self,
        step: str,
        child: BaseDefinition[C],
        payload: C,
        *,
        returns: object = None,
        **options: Unpack[ChildOptions],
    ) -> Any:
        """Enqueues one child job as a named step, without waiting for it.

        To run different jobs in parallel, start them all, and then call each handle's `result` in
        turn. The child is cancelled if the parent is, but keeps running if the parent completes or
        fails. Await this call in an `async def`.

        Args:
            step: A step name, unique within this job.
            child: The child job's definition.
            payload: The job's input, stored as JSON.
            returns: The type of the result. Defaults to the type that the child declares.
            **options: Enqueue options for the child. See `ChildOptions`.

        Returns:
            A `ChildHandle`.
        """
        call = self._child_call(step, child, [payload], options, returns)

        async def start() -> ChildHandle:
            await call.start()
            return ChildHandle(self, call)

        return self._finish("start", self._run.step, call.name, start)

    @overload
    def run_many[C, T](
        self,
        step: str,
        child: _AsyncDefinition[C, T],
        payloads: Iterable[C],
        *,
        returns: None = None,
        **options: Unpack[ChildOptions],
    ) -> _CoroutineOf[list[T]]: ...
    @overload
    def run_many[C, T](
        self,
        step: str,
        child: _AsyncDefinition[C, object],
        payloads: Iterable[C],
        *,
        returns: type[T],
        **options: Unpack[ChildOptions],
    ) -> _CoroutineOf[list[T]]: ...
    @overload
    def run_many[C](
        self,
        step: str,
        child: BaseDefinition[C],
        payloads: Iterable[C],
        *,
        returns: object = None,
        **options: Unpack[ChildOptions],
    ) -> Any: ...
    def run_many[C](
        self,
        step: str,
        child: BaseDefinition[C],
        payloads: Iterable[C],
        *,
        returns: object = None,
        **options: Unpack[ChildOptions],
    ) -> Any:
        """Runs one child job per payload in parallel, and waits for all of them.

        The children are enqueued only once, as a named step, and are cancelled if the parent is.
        While they run, the parent is suspended as in `suspend`. The handler then runs again from
        the top, so it cannot be a transactional one. Await this call in an `async def`.

        In a loop that saves checkpoints, put the cursor in `step`. Replaying an earlier run's call
        after the checkpoint has changed marks the job dead.

        Args:
            step: A step name, unique within this job.
            child: The child job's definition.
            payloads: One payload per job.
            returns: The type of the result. Defaults to the type that the child declares.
            **options: Enqueue options for every child. See `ChildOptions`.

        Returns:
            The children's results in payload order.

        Raises:
            ChildFailed: If any child did not complete, once all have finished.
            ResultDropped: If any child completed without its result.
        """
        call = self._child_call(step, child, as_list("payloads", payloads), options, returns)
        return self._wait("run_many", call.results)

    def _child_call[C](
        self,
        step: str,
        child: BaseDefinition[C],
        payloads: list[C],
        options: ChildOptions,
        returns: object,
    ) -> waits.ChildCall:
        check_definition("child", child)
        names = self._used_names
        name = names.qualify_name(step)
        return waits.ChildCall(self._run, names, name, child, payloads, dict(options), returns)

    def _wait(self, method: str, wait: Callable[..., Awaitable[Any]], *args: Any) -> Any:
        if self._run.definition.bulk is not None:
            raise RuntimeError(
                "a bulk handler cannot wait for signals or child jobs, or continue as new: call"
                f" {method}() from a regular handler"
            )
        return self._finish(method, wait, *args)
