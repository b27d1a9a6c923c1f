"""The lifecycle of one run of a job: its state, its abort, how it ended and which calls may start.

clients/run-lifecycle.md has the table of states that this file implements. Workers, child processes
and the test helpers all use it, so that a handler behaves the same in each.

Steps and waits are coroutines, so that sync and async handlers can share them. For a sync handler,
they block the thread instead of yielding to an event loop, and `run_sync` drives them.
"""

import abc
import asyncio
import concurrent.futures
import contextlib
import functools
import logging
import math
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from typing import Any, Literal, NoReturn

from .._literals import AbortReason, RunOutcome
from ..errors import (
    ChildFailed,
    Discard,
    RetryIn,
    Snooze,
    StepFailed,
    Suspended,
    unwrap_exception_group,
)
from . import thread_calls
from .failures import FailedCall, Failures
from .final_failures import is_handled
from .pending_calls import PendingCall, cannot_be_overtaken, find_forgotten
from .step_scopes import Scope, StepScopes, current_scope
from .unwinding import MAX_REFUSALS, WorkflowError, raise_unchained, slow_down

RunState = Literal["active", "failing", "suspending", "ended"]

MAX_AWAITED_STEP_NAMES = 3
# How many seconds a wait allows for a step's error to reach the handler, or for another thread to
# start a second wait. Suspending would hide both.
WAIT_HOLD_TIME = 0.02

# Protects every run's state. It is held only briefly, and a lock per run would slow down all jobs.
_lock = threading.RLock()


def run_sync[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never yields to an event loop."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value  # type: ignore[no-any-return]
    raise AssertionError("a sync handler's call tried to await")


class Lifecycle(abc.ABC):
    __slots__ = (
        "_handler_thread",
        "_is_looping",
        "_is_waiting",
        "_listeners",
        "_pending_interrupt",
        "_refusals",
        "_step_failed",
        "abort_reason",
        "attempt_limit",
        "attempts_used",
        "failures",
        "is_continuing",
        "may_suspend",
        "outcome",
        "pending_calls",
        "scopes",
        "state",
        "stuck_after",
    )

    def __init__(self, attempts_used: int, attempt_limit: int) -> None:
        self.state: RunState = "active"
        self.outcome: RunOutcome | None = None  # how the run ended; final once the state is "ended"
        self.abort_reason: AbortReason | None = None  # why the handler was asked to stop
        self.attempts_used = attempts_used  # those that count toward the limit, including this one
        self.attempt_limit = attempt_limit
        self.scopes = StepScopes()
        self.failures = Failures()
        self.may_suspend = False  # the server may have suspended the job, but has not responded
        self.is_continuing = False  # the handler has called continue_as_new()
        self.pending_calls: list[PendingCall] = []  # those that have not started, oldest first
        self.stuck_after = math.inf  # seconds until we log the steps that the run is waiting for
        self._refusals = 0  # see guard()
        self._is_looping = False
        self._step_failed = False  # a step has raised since the last wait
        self._is_waiting = False
        self._handler_thread = 0  # the ID of the thread that has called the handler
        # Cancels an async handler at its next await, and the task that it would cancel.
        self._pending_interrupt: tuple[asyncio.Handle, asyncio.Task[Any] | None] | None = None
        self._listeners: tuple[Callable[[], object], ...] = ()  # see _until()

    @property
    @abc.abstractmethod
    def is_async(self) -> bool:
        """Whether the handler awaits its steps and waits."""

    @abc.abstractmethod
    def log(self, level: int, message: str, *args: object) -> None: ...

    @abc.abstractmethod
    def abort_from_handler(self, reason: AbortReason) -> None:
        """Like `abort`, but also interrupts an async handler, which the worker otherwise does."""

    @abc.abstractmethod
    async def save_failures(self) -> None: ...

    @property
    def is_over(self) -> bool:
        return self.state == "ended"

    @property
    def is_last_attempt(self) -> bool:
        return self.attempts_used >= self.attempt_limit

    @property
    def fails_if_stopped(self) -> bool:
        """Whether an abort with "stop" fails the attempt, rather than releasing the job."""
        return False

    @property
    def presumed_lost(self) -> bool:
        """Whether the local lease timer expired, but the server hasn't confirmed the loss."""
        return self.abort_reason == "lost" and self.state != "ended"

    # Transitions

    def call_handler[T](self, handler: Callable[..., T], *args: Any) -> T:
        """Calls the handler. Its error is raised only after the running steps have finished."""
        self._handler_thread = threading.get_ident()
        if self.state == "failing":
            self._restart()
        try:
            value = handler(*args)
            if self.failures.calls or self.abort_reason or self.scopes.handler_interrupted:
                self._check_handler_result()
            if self.is_continuing:
                self._refuse_to_complete()
        except BaseException as error:
            run_sync(self._fail(error, is_async=False))
            raise
        return value

    async def call_handler_async[T](self, handler: Callable[..., Awaitable[T]], *args: Any) -> T:
        """Like `call_handler`, but async. After an abort, it also waits for calls in threads."""
        self._handler_thread = threading.get_ident()
        if self.state == "failing":
            self._restart()
        try:
            try:
                value = await handler(*args)
            finally:
                if self._pending_interrupt is not None:
                    self._withdraw_interrupt()
            if self.failures.calls or self.abort_reason or self.scopes.handler_interrupted:
                await self.outlast_threads()
                self._check_handler_result()
            if self.is_continuing:
                self._refuse_to_complete()
        except GeneratorExit:  # the event loop is gone, so we cannot wait
            raise
        except BaseException as error:
            try:
                await self._fail(error, is_async=True)
            finally:
                await self.outlast_threads()
            raise
        return value

    async def outlast_threads(self) -> None:
        """If the run is aborted, waits for the calls that its async handler has left in threads."""
        if self.abort_reason is not None:
            await thread_calls.wait_after_abort()

    def _restart(self) -> None:
        """The handler's transaction is being retried."""
        self.failures.restart()
        self.pending_calls.clear()
        self.scopes.handler_interrupted = False
        self._move("failing", "active")

    def _check_handler_result(self) -> None:
        if self.failures.fatal_error is not None or self.outcome == "timeout":
            raise asyncio.CancelledError(self.abort_reason or "failed")
        if self.failures.calls:
            self._refuse()
        self.check_result()

    def _refuse_to_complete(self) -> NoReturn:
        """A forgotten await must not complete a job that was meant to run forever."""
        self.raise_if_stopped()
        self.fail_fatally(
            "the handler called continue_as_new(), but then returned. Did you forget an await, or"
            " catch its error?"
        )

    async def check_awaited(self, calls: list[PendingCall]) -> None:
        """It is a fatal mistake not to await these calls, because their work is skipped."""
        if calls and (forgotten := await find_forgotten(calls)):
            self.raise_if_stopped()
            for call in forgotten:
                call.coroutine.close()
            self.fail_fatally(
                f"{forgotten[0].method}() was called without await, so it did not run: in an async"
                " handler, await every step, wait, child job and checkpoint. If it should run later"
                " or only sometimes, make the call at that point instead of keeping its coroutine"
            )

    def check_result(self) -> None:
        """Raises if the current step or handler may have returned an incomplete result."""
        scope = self.scopes.current
        if self.failures.calls and scope is not None and self.failures.has_failed_call_in(scope):
            self._refuse()
        if self.scopes.caller_interrupted:
            raise asyncio.CancelledError(self.abort_reason or "failed")

    async def _fail(self, raised: BaseException, is_async: bool) -> None:
        """Waits for the running steps. Raises if another error is to be reported instead."""
        error = self.failures.error_to_report(raised, self.scopes.handler_interrupted)
        self._move("active", "failing")
        if self.abort_reason is None:
            try:
                await self._wait_for_steps("failing", self._is_idle, is_async)
            finally:
                # The handler no longer awaits these steps, so it cannot pass an abort on to them.
                if self.abort_reason is not None:
                    self.scopes.cancel_steps(self.abort_reason)
        try:
            if error is not raised:
                raise_unchained(error)
        finally:
            del error, raised  # break the reference cycle through the traceback

    def settle(self, error: BaseException | None) -> RunOutcome:
        """Sets and returns the outcome for the result or error of the handler or its middleware.

        It has no effect on a run that has already ended.
        """
        with _lock:
            if self.state != "ended":
                if self.failures.fatal_error is not None:
                    self.outcome = "failed"
                elif error is None:
                    self.outcome = "completed"
                else:
                    self.outcome = self._outcome_of(unwrap_exception_group(error))
            assert self.outcome is not None
            return self.outcome

    def _outcome_of(self, error: BaseException) -> RunOutcome:
        if isinstance(error, Snooze):
            return "snoozed"
        if self.abort_reason == "cancelled":
            return "cancelled"
        if self.abort_reason == "stop":
            return "failed" if self.fails_if_stopped else "released"
        is_explicit = isinstance(error, RetryIn | Discard)
        return "released" if self.presumed_lost and not is_explicit else "failed"

    def end(self, outcome: RunOutcome) -> None:
        """Ends the run, unless it has already ended."""
        with _lock:
            if self.state != "ended":
                self.outcome, self.state = outcome, "ended"
        if self._listeners:
            self._notify()

    def suspend_in_transaction(self, outcome: RunOutcome) -> None:
        """The handler's transaction has suspended or cancelled the job, but has not committed."""
        with _lock:
            if not self.is_over:
                self.outcome, self.state = outcome, "suspending"
        self._notify()

    def commit(self, outcome: RunOutcome) -> None:
        """The handler's transaction has committed this outcome.

        That overrides a timeout or a lost lease that the worker has noticed in the meantime.
        """
        with _lock:
            self.outcome, self.state = outcome, "ended"
        self._notify()

    def roll_back(self) -> None:
        """The handler's transaction has rolled back."""
        with _lock:
            if not self.is_over:
                self.outcome, self.state = None, "failing"
        self._notify()

    def _move(self, old: RunState, new: RunState) -> None:
        with _lock:
            if self.state == old:
                self.state = new
        self._notify()

    # Aborts

    def abort(self, reason: AbortReason) -> None:
        """Records that the handler should stop. A timeout or a lost lease also ends the run."""
        with _lock:
            if self.abort_reason is None or self.presumed_lost:
                self.abort_reason = reason
            if reason in ("timeout", "lost"):
                self.end("timeout" if reason == "timeout" else "lost")
        self._notify()

    def presume_lost(self) -> None:
        """Records an abort because the lease could not be renewed in time.

        The lease may still be valid, as it is after a server restart, so heartbeats continue and
        the outcome is still sent.
        """
        with _lock:
            self.abort_reason = self.abort_reason or "lost"
        self._notify()

    def interrupt_soon(
        self, interrupt: Callable[[], object], task: asyncio.Task[Any] | None
    ) -> None:
        """Interrupts an async handler at its next await, unless it learns of the abort before then.

        A second CancelledError would interrupt its cleanup.
        """
        self._pending_interrupt = asyncio.get_running_loop().call_soon(interrupt), task

    def _withdraw_interrupt(self) -> None:
        assert self._pending_interrupt is not None
        handle, task = self._pending_interrupt
        if task is None or task is asyncio.current_task(task.get_loop()):
            handle.cancel()
            self._pending_interrupt = None

    def raise_aborted(self) -> NoReturn:
        """Unwinds the caller of a call that has aborted the run."""
        self.scopes.interrupt_caller()
        raise asyncio.CancelledError(self.abort_reason)

    # Failures

    def fail_fatally(self, message: str, cause: BaseException | None = None) -> NoReturn:
        """Marks the job dead for a mistake in its code, even if the handler catches the error."""
        with _lock:
            if self.failures.fatal_error is None:
                self.failures.fatal_error = WorkflowError(message)
                self.failures.fatal_error.__cause__ = cause
            self.scopes.interrupt_caller()
            self._notify()
            raise self.failures.fatal_error

    def check_rethrow(self, raised: BaseException) -> None:
        """Fails the attempt if the current step re-raises a failure that it has not yet undone."""
        scope = self.scopes.current
        assert scope is not None
        if is_handled(self.failures.unwrap(raised)) and self.failures.has_failed_call_in(scope):
            self._refuse()

    def step_failure(self, raised: BaseException) -> BaseException | None:
        """Returns the current step's own failure, which is the only kind that can be final.

        Returns None for a request to snooze or exit, or a result of the run stopping.
        """
        scope = self.scopes.current
        assert scope is not None
        if self._is_stopped or scope.interrupted:
            return None
        error = unwrap_exception_group(self.failures.error_of_call(scope.step, raised))
        is_failure = isinstance(error, Exception) and not isinstance(error, Snooze | ChildFailed)
        return error if is_failure else None

    def _is_refusal(self, error: BaseException) -> bool:
        """Whether jobq has raised this error in the caller because the run cannot continue."""
        if not isinstance(error, asyncio.CancelledError):
            return isinstance(error, Suspended | WorkflowError)
        return self.scopes.caller_interrupted or self._is_stopped

    def _on_step_error(self, scope: Scope, raised: BaseException) -> None:
        if isinstance(raised, StepFailed):
            raised.__context__ = None  # the first run must see no more than a replay does
        with _lock:
            self._step_failed = True
            if scope.interrupted or self._is_refusal(raised):
                return
            if (call := self.failures.on_step_error(scope, raised)) is not None:
                self._add_failed_call(call)

    def _add_failed_call(self, call: FailedCall) -> None:
        with _lock:
            if self.state in ("active", "failing"):
                self.failures.calls += (call,)

    async def guard[T](
        self, pending: PendingCall | None, call: Callable[..., Awaitable[T]], *args: Any
    ) -> T:
        """Runs a step, wait or checkpoint for a handler, which may swallow errors endlessly."""
        if self._is_looping:
            await slow_down(self.is_async)
        try:
            if pending is not None and pending in (calls := self.pending_calls):
                del calls[position := calls.index(pending)]
                if position:
                    await self.check_awaited(cannot_be_overtaken(calls[:position]))
            return await call(*args)
        except BaseException as error:
            self.pending_calls.clear()  # the error may be why the handler abandons them
            if self._pending_interrupt is not None and isinstance(error, asyncio.CancelledError):
                self._withdraw_interrupt()
            is_refusal = self._is_refusal(error)
            if not (is_refusal or isinstance(error, StepFailed | ChildFailed)):
                raise
            self._refusals += 1
            if self._refusals <= MAX_REFUSALS:
                raise
            if not (is_refusal or self.is_over) and self.failures.fatal_error is None:
                # Refusals get past `except Exception`, so the handler can still unwind normally.
                self.failures.fatal_error = self.failures.original_error(error)
                self._refuse()
            if not self._is_looping:
                self._is_looping = True
                self.log(logging.ERROR, "keeps catching BaseException in a loop: re-raise it")
            raise

    # Steps and waits

    @property
    def _is_stopped(self) -> bool:
        """Whether `raise_if_stopped` would raise."""
        is_over = self.state in ("ended", "suspending")
        return is_over or self.failures.fatal_error is not None or self.abort_reason is not None

    def raise_if_over(self) -> None:
        """Raises if the job has no lease to write with."""
        if self.state not in ("ended", "suspending"):
            return
        if self.outcome == "suspended":
            raise Suspended
        if self.outcome == "completed":
            raise WorkflowError(
                "cannot run a step or wait after the job has finished. Did you forget an await?"
            )
        raise asyncio.CancelledError(self.abort_reason or self.outcome)

    def raise_if_stopped(self) -> None:
        """Raises if no step may start, wherever it is called."""
        self.raise_if_over()
        # The fatal error is not raised again, because `except Exception` could loop on it.
        if self.failures.fatal_error is not None or self.abort_reason is not None:
            raise asyncio.CancelledError(self.abort_reason or "failed")

    def _check_can_start(self, is_wait: bool = False) -> None:
        """Once a call has failed, only an unaffected running step may go on, and not to a wait."""
        self.raise_if_stopped()
        if self.state != "failing" and not self.failures.calls:
            return
        caller = self.scopes.current
        if (
            is_wait
            or caller is None
            or caller.interrupted
            or self.failures.has_failed_call_in(caller)
        ):
            self._refuse()

    def _check_step(self, name: str) -> None:
        if self.failures.calls and self.state == "active":
            self.raise_if_stopped()
            if self.failures.retry_step(name):
                return
        self._check_can_start()

    def _check_checkpoint(self) -> None:
        self.raise_if_over()
        if self.failures.calls:
            self._check_can_start()

    def _refuse(self) -> NoReturn:
        """Fails the attempt, and unwinds the caller."""
        self.scopes.interrupt_caller()
        self._move("active", "failing")
        raise asyncio.CancelledError("failed")

    async def _interruptible[T](self, call: Awaitable[T]) -> T:
        try:
            return await call
        except BaseException:
            if self.abort_reason is not None:
                self.scopes.interrupt_caller()
            raise

    def step[T](self, name: str, work: Callable[[], Awaitable[T]]) -> Awaitable[T]:
        """Runs a step, including the saving of its result.

        Unless its error is final, the attempt fails even if the error is caught. The only way
        around that is to retry the same step at once.
        """
        return self._interruptible(self._track(name, work, is_step=True))

    def save_checkpoint(self, save: Callable[[], Awaitable[None]]) -> Awaitable[None]:
        """Saves a checkpoint.

        Unlike starting a step, that is allowed until the run is over, unless it could move past a
        failed step.
        """
        return self._track("checkpoint", save, is_step=False)

    async def _track[T](self, name: str, work: Callable[[], Awaitable[T]], is_step: bool) -> T:
        scope, is_async = Scope(self.scopes, name, self.scopes.current), self.is_async
        if is_async:
            scope.task = asyncio.current_task()
        while True:
            with _lock:
                if not self.may_suspend:
                    if is_step:
                        self._check_step(name)
                    else:
                        self._check_checkpoint()
                    self.scopes.running += (scope,)
                    break
            await self._until(lambda: not self.may_suspend, is_async)
        if is_step and scope.parent is not None:
            self.scopes.forbid_repeat()
        token = current_scope.set(scope)
        try:
            return await work()
        except BaseException as error:
            if is_step:
                self._on_step_error(scope, error)
            raise
        finally:
            scope.interrupted, scope.task = True, None
            with _lock:
                position = (steps := self.scopes.running).index(scope)
                self.scopes.running = steps[:position] + steps[position + 1 :]
            if self._listeners:
                self._notify()
            current_scope.reset(token)

    def wait[T](
        self, find: Callable[[], Awaitable[T | None]], send: Callable[[], Awaitable[T]]
    ) -> Awaitable[T]:
        """Runs a call that may suspend the job.

        `find` returns its result from an earlier run, or None. In that case, we call `send` as soon
        as no other step is running.
        """
        return self._interruptible(self._run_wait(find, send))

    async def _run_wait[T](
        self, find: Callable[[], Awaitable[T | None]], send: Callable[[], Awaitable[T]]
    ) -> T:
        with _lock:
            self._check_can_start(is_wait=True)
            self._check_thread()
            if self._is_waiting:
                # The first wait would suspend the job, and nothing would wake it for this one.
                self.fail_fatally(
                    "a job can only wait for one thing at a time: give suspend() a timeout or"
                    " any_of, or start() each child job and then get their results one by one"
                )
            self._is_waiting = True
        self.scopes.forbid_repeat()
        try:
            if self.is_async:
                # Let any concurrent wait start, so that we detect it now. Once the job is
                # suspended, it is too late to fail the attempt.
                await asyncio.sleep(0)
                self.raise_if_stopped()
            if (earlier := await find()) is not None:
                return earlier
            await self._prepare_to_suspend()
            return await send()
        except BaseException as error:
            # A wait that is cancelled before it is sent has no outcome that could differ later.
            is_withdrawn = isinstance(error, asyncio.CancelledError) and not self.may_suspend
            if not (is_withdrawn or self.abort_reason or self._is_refusal(error)):
                self._add_failed_call(
                    FailedCall(
                        None, self.failures.error_of_call(None, error), self.scopes.current, False
                    )
                )
            raise
        finally:
            with _lock:
                self._is_waiting = self.may_suspend = False
            self._notify()

    @property
    def caller_may_be_in_step(self) -> bool:
        """Whether the caller has no step, but is in a thread that a running step may have started.

        New threads don't inherit context variables, so we cannot tell.
        """
        is_unknown = self.scopes.current is None and threading.get_ident() != self._handler_thread
        return is_unknown and any(s.thread == self._handler_thread for s in self.scopes.running)

    def _check_thread(self) -> None:
        """Rejects a wait that would deadlock with the step that has started its thread."""
        if self.caller_may_be_in_step:
            self.fail_fatally(
                "a job cannot wait while a step is running in another thread: wait in that step's"
                " thread, or after the step has finished"
            )

    async def _prepare_to_suspend(self) -> None:
        """Waits for the steps that don't enclose the caller, and then blocks new ones."""
        caller = self.scopes.current

        def is_alone() -> bool:
            return not self.scopes.steps_outside(caller)

        def is_refused() -> bool:
            return self.state != "active" or self._is_stopped

        must_hold = not self.is_async and threading.get_ident() != self._handler_thread
        while True:
            if not is_alone():
                with self._blocked():
                    await self._wait_for_steps("active", is_alone, self.is_async)
            if must_hold or self._step_failed:
                must_hold = self._step_failed = False
                await self._until(is_refused, self.is_async, WAIT_HOLD_TIME)
            with _lock:
                self._check_can_start(is_wait=True)
                if is_alone() and not self._step_failed:
                    self.may_suspend = True
                    return

    @contextlib.contextmanager
    def _blocked(self) -> Iterator[None]:
        """Marks the calling step as doing nothing but wait for other steps."""
        caller = self.scopes.current
        with _lock:
            self.scopes.blocked += (caller,)
        self._notify()
        try:
            yield
        finally:
            with _lock:
                self.scopes.blocked = tuple(s for s in self.scopes.blocked if s is not caller)

    async def stop_before_step(self, runs: Sequence[Lifecycle]) -> NoReturn:
        """Aborts the runs that share this handler, instead of starting the current step.

        It first waits until their other steps have finished or are blocked too, since an abort
        would cut them short.
        """

        def is_quiet(run: Lifecycle) -> bool:
            return run._is_stopped or run.scopes.are_all_blocked()

        with self._blocked():
            while True:
                for run in runs:
                    await run._until(functools.partial(is_quiet, run), self.is_async)
                    if not run._is_stopped:
                        await run.save_failures()  # or the next run would repeat those steps
                with _lock:
                    self.raise_if_stopped()
                    if all(map(is_quiet, runs)):
                        for run in runs:
                            run.abort_from_handler("stop")
                        self.raise_aborted()

    def _is_idle(self) -> bool:
        return not (self.scopes.running or self._is_waiting)

    async def _wait_for_steps(
        self, state: RunState, is_ready: Callable[[], bool], is_async: bool
    ) -> None:
        """Waits until `is_ready` returns True, the run leaves this state, or it is aborted."""

        def is_done() -> bool:
            return self.state != state or self.abort_reason is not None or is_ready()

        if await self._until(is_done, is_async, self.stuck_after):
            return
        if names := [f'"{s.step}"' for s in self.scopes.steps_outside(self.scopes.current)]:
            message = "cannot fail or suspend until its running steps finish: %s"
            self.log(logging.WARNING, message, ", ".join(names[:MAX_AWAITED_STEP_NAMES]))
        await self._until(is_done, is_async)

    async def steps_finished(self, is_async: bool) -> None:
        """Cancels the running steps if it can, and waits for them even after an abort."""
        self.scopes.cancel_steps(self.abort_reason)
        while not self._is_idle():
            with contextlib.suppress(asyncio.CancelledError):
                await self._until(self._is_idle, is_async)

    async def until_responded(self, response: concurrent.futures.Future[Any]) -> None:
        """Waits for the server's response. Raises if the run is aborted first."""
        response.add_done_callback(self._notify)
        await self._until(lambda: response.done() or self.abort_reason is not None, self.is_async)
        if not response.done():
            self.raise_if_stopped()

    async def until_saved(self, response: concurrent.futures.Future[Any]) -> None:
        """Like `until_responded`, but gives up only when the run ends.

        If an abort cancels the caller's task, the CancelledError is raised afterwards.
        """
        responded = False  # cheaper to check than response.done(), which takes a lock

        def on_response(_: object) -> None:
            nonlocal responded
            responded = True
            self._notify()

        def is_done() -> bool:
            return responded or self.state == "ended"

        response.add_done_callback(on_response)
        try:
            await self._until(is_done, self.is_async)
        except asyncio.CancelledError:
            if self.abort_reason is not None:
                await self._until(is_done, is_async=True)
            raise
        if not responded:
            self.raise_if_over()

    async def _until(
        self, is_done: Callable[[], bool], is_async: bool, seconds: float = math.inf
    ) -> bool:
        """Waits for a condition, checking it at each `_notify`. Returns False on timeout."""
        deadline = time.monotonic() + seconds
        while True:
            with _lock:
                if is_done():
                    return True
                if (left := deadline - time.monotonic()) <= 0:
                    return False
                if is_async:
                    woken = asyncio.get_running_loop().create_future()
                    self._listeners += (functools.partial(_wake_task, woken),)
                else:
                    (blocked := threading.Lock()).acquire()
                    self._listeners += (blocked.release,)
            if not is_async:
                blocked.acquire(timeout=-1 if left > threading.TIMEOUT_MAX else left)
            elif left == math.inf:
                await woken
            else:
                await asyncio.wait([woken], timeout=left)

    def _notify(self, _: object = None) -> None:
        """Call this when the state changes, the run is aborted, or a step or wait finishes."""
        with _lock:
            listeners, self._listeners = self._listeners, ()
        for listener in listeners:
            listener()


def _wake_task(woken: asyncio.Future[None]) -> None:
    def resolve() -> None:
        if not woken.done():
            woken.set_result(None)

    with contextlib.suppress(RuntimeError):  # the event loop is closed
        woken.get_loop().call_soon_threadsafe(resolve)
