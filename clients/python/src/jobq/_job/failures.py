"""Records what has gone wrong in one run, and picks the error to report for it."""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from ..errors import ChildFailed, StepFailed
from .final_failures import failure_of, is_handled
from .step_scopes import Scope, enclosing_scopes


class FailedCall(NamedTuple):
    """A step or wait whose error is not final, and therefore fails the attempt."""

    step: str | None  # None for a wait
    error: BaseException
    caller: Scope | None
    may_repeat: bool  # whether the handler can retry it in this run

    def hint(self) -> str:
        """Explains why a job is retried although its handler caught the error."""
        if self.step is None:
            return "An error from a wait fails the attempt even if it is caught."
        return (
            f'Step "{self.step}" is retried even though the handler tried to go on, because a'
            " handler can only act on a step's final failure. To give up at once, raise Discard in"
            " the step, or catch the error inside the step."
        )


class Failures:
    """Change `calls` only under the lifecycle's lock."""

    __slots__ = ("calls", "error_hint", "failed_finally", "failed_step", "fatal_error")

    def __init__(self) -> None:
        self.fatal_error: BaseException | None = None  # marks the job dead, even if it is caught
        self.failed_finally = False  # the handler has raised a failure that no retry would change
        self.error_hint: str | None = None  # shown with the handler's error
        self.failed_step: str | None = None  # the step that raised it, unless its failure is saved
        self.calls: tuple[FailedCall, ...] = ()

    def restart(self) -> None:
        """The handler's transaction is being retried."""
        self.calls, self.error_hint, self.failed_finally = (), None, False
        self.failed_step = None

    def has_failed_call_in(self, step: Scope) -> bool:
        return any(step in enclosing_scopes(call.caller) for call in self.calls)

    def on_step_error(self, scope: Scope, raised: BaseException) -> FailedCall | None:
        """Returns the call to record for a step that was not refused, unless its error is final."""
        if isinstance(error := self.error_of_call(scope.step, raised), ChildFailed):
            return None
        # This error replaces those of the nested calls.
        self._forget(lambda call: scope in enclosing_scopes(call.caller))
        if isinstance(error, StepFailed):
            return None
        return FailedCall(scope.step, error, scope.parent, scope.may_repeat)

    def retry_step(self, name: str) -> bool:
        """Forgets a step's error if the handler may retry it at once. Returns whether it may."""
        return self._forget(lambda call: call.step == name and call.may_repeat)

    def _forget(self, matches: Callable[[FailedCall], bool]) -> bool:
        """Returns whether any call has matched."""
        calls = self.calls
        self.calls = tuple(call for call in calls if not matches(call))
        return len(self.calls) < len(calls)

    def _is_failed_call(self, error: BaseException) -> bool:
        return any(call.error is error for call in self.calls)

    def error_of_call(self, step: str | None, raised: BaseException) -> BaseException:
        """Returns the error to record for a step or wait that was not refused."""
        if not isinstance(raised, asyncio.CancelledError):
            return self.unwrap(raised)
        call = "a wait" if step is None else f'step "{step}"'
        error = RuntimeError(f"{call} was cancelled, for example by wait_for() or a TaskGroup")
        return error.with_traceback(raised.__traceback__)

    def unwrap(self, error: BaseException) -> BaseException:
        """Looks through a TaskGroup's error, if it has only final failures and one failed call."""
        if not isinstance(error, BaseExceptionGroup):
            return error
        members = [self.unwrap(member) for member in error.exceptions]
        others = [each for each in members if not isinstance(each, StepFailed | ChildFailed)]
        if not others:
            return members[0]
        return others[0] if len(others) == 1 and self._is_failed_call(others[0]) else error

    def error_to_report(self, raised: BaseException, was_interrupted: bool) -> BaseException:
        """Returns the error to report for a handler that has raised this one."""
        if self.fatal_error is not None:
            return self.fatal_error
        error, calls = self.unwrap(raised), self.calls
        self.failed_step = next((call.step for call in calls if call.error is error), None)
        # A handler that was kept from going on, perhaps from undoing its work, must be retried.
        if calls and (was_interrupted or is_handled(error)) and not self._is_failed_call(error):
            self.error_hint, self.failed_step = calls[0].hint(), calls[0].step
            if (failure := failure_of(calls[0].error)) is not None:
                failure.is_final = False
            return calls[0].error
        return self.original_error(error)

    def original_error(self, error: BaseException) -> BaseException:
        """Undoes the replacement of an error by StepFailed, now that nothing can act on it."""
        failure = failure_of(error)
        if failure is None or not failure.is_final:
            return error
        self.failed_finally = True
        if not failure.is_handled:
            self.error_hint, self.failed_step = failure.hint, failure.step or self.failed_step
        return error if failure.original is None else failure.original

    @property
    def notes(self) -> list[str]:
        """The lines that end the job's error text."""
        notes = {"Hint": self.error_hint, "Failed step": self.failed_step}
        return [f"{label}: {text}" for label, text in notes.items() if text is not None]
