"""Chooses whether and when a failed job is retried."""

import inspect
import logging
from typing import Any

from .. import _text
from ..errors import Discard, RetryIn, raise_if_outcome
from .outcomes import Fail
from .run import Backoff, JobRun

MAX_RETRY_PLANS = 100  # limits the errors that a retry loop around a step keeps in memory


def check_backoff(job_name: str, backoff: object) -> None:
    """Raises TypeError unless `backoff` is None or a synchronous function."""
    if backoff is not None and (not callable(backoff) or inspect.iscoroutinefunction(backoff)):
        raise TypeError(
            f'the backoff option of job "{job_name}" must be a synchronous function (attempt,'
            f" error) -> delay, not {backoff!r}"
        )


def would_retry(run: JobRun, error: BaseException) -> bool:
    """Returns whether the job would be retried if it failed with this error now."""
    return not run.is_last_attempt and plan_retry(run, error, "").retry


def plan_retry(run: JobRun, error: BaseException, text: str) -> Fail:
    """Returns the `Fail` outcome for an error, including its retry delay. Never raises.

    The server validates the delay, and uses the queue's backoff if there is none.
    """
    if isinstance(error, Discard) or run.failures.fatal_error is not None:
        return Fail(text, retry=False)
    if run.failures.failed_finally:
        # On the last attempt, let the server give up, so that it records the right reason.
        return Fail(text, retry=run.is_last_attempt)
    if isinstance(error, RetryIn) and error.delay is not None:
        return Fail(text, error.delay)
    backoff = run.definition.backoff
    # On a timeout, the server expires the lease itself and applies the queue's backoff.
    if backoff is None or run.outcome == "timeout":
        return Fail(text)
    # A step's error comes here again when it leaves the handler, but should count only once.
    for known, attempts_used, plan in run.retry_plans:
        if known is error and attempts_used == run.attempts_used:
            return plan._replace(error=text)
    attempts_used = run.attempts_used
    plan = _call_backoff(backoff, run, error, text)
    run.retry_plans = (*run.retry_plans[-MAX_RETRY_PLANS:], (error, attempts_used, plan))
    return plan


def _call_backoff(backoff: Backoff, run: JobRun, error: BaseException, text: str) -> Fail:
    try:
        delay: Any = backoff(run.attempts_used, error)
        raise_if_outcome(delay)
        return Fail(text, None if delay is None else _text.interval(delay))
    except Discard:
        return Fail(text, retry=False)
    except RetryIn as retry:
        return Fail(text, retry.delay)
    except BaseException as failure:  # even after SystemExit, the job's failure must be reported
        run.log_after_outcome(
            logging.ERROR,
            "will use the queue's backoff because its backoff function failed",
            exc_info=failure,
        )
        return Fail(text)


def log_invalid_retry_delay(run: JobRun, error: Exception) -> None:
    """Logs that the server rejected a job's retry delay."""
    run.log(
        logging.ERROR,
        "will use the queue's backoff because its retry delay is invalid: %s",
        error,
    )
