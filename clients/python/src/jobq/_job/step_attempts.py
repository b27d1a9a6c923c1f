"""Limits how often a step with `max_attempts` starts. The server counts the starts of all runs."""

import contextlib

from .actions import Action
from .run import InMemoryWriter, JobRun
from .step_scopes import enclosing_scopes


def check_max_attempts(value: object) -> None:
    if type(value) is not int:
        raise TypeError(f"max_attempts must be a positive integer, not {value!r}")
    if not 0 < value < 2**31:
        raise ValueError(f"max_attempts must be a positive 32-bit integer, not {value}")


def check_outside_limited_step(run: JobRun) -> None:
    """Call this before a wait or child job. Each replay would use a start of the step around it."""
    for scope in enclosing_scopes(run.scopes.current):
        if scope.has_own_attempts:
            run.fail_fatally(
                f'step "{scope.step}" has max_attempts, so it cannot wait, start child jobs or'
                " continue as new: do that outside the step"
            )


async def count_start(run: JobRun, name: str, max_attempts: int) -> str | None:
    """Counts the start of the current step, unless it has none left. Raises if it must not start.

    Returns "ok", "last" or "none", as jobq._start_step() does.
    """
    if run.definition.tx is not None:
        run.fail_fatally(
            f'step "{name}" cannot have max_attempts in a transactional handler, because a failure'
            " would roll back its count: remove the option, or use a regular handler"
        )
    scope = run.scopes.current
    assert scope is not None
    # The end of the grace period could cut the step short. But inside another such step, stopping
    # would certainly waste that one's start.
    if run.writer.is_stopping() and not any(s.has_own_attempts for s in enclosing_scopes(scope)):
        await run.stop_before_step([run] if run.chunk is None else run.chunk.runs)
    scope.has_own_attempts = True
    starts = run.step_starts.get(name, 0) + 1
    status: str | None = "ok" if starts < max_attempts else "last"
    if not isinstance(run.writer, InMemoryWriter):
        try:
            rows = await run.request(Action.START_STEP, name, str(starts), str(max_attempts))
            run.abort_if_cancelled(rows)
            run.raise_if_stopped()
        except BaseException:
            # Give the start back. Waiting for the response would delay a task's cancellation, and
            # this report still reaches the server before the next one, or the job's outcome.
            if not run.is_over:
                with contextlib.suppress(Exception):
                    run.call(Action.START_STEP, name, str(starts - 1), str(max_attempts))
            raise
        status = rows[0][1]
    if status != "none":
        run.step_starts[name] = starts
    return status


async def give_back_start(run: JobRun, name: str, max_attempts: int) -> None:
    """If this fails, the start stays counted, which is the safe side."""
    run.step_starts[name] -= 1
    with contextlib.suppress(Exception):
        starts = str(run.step_starts[name])
        await run.request(Action.START_STEP, name, starts, str(max_attempts), is_save=True)
