"""Chooses whether and when a failed job is retried."""

from __future__ import annotations

import logging
from typing import Any

from .. import _text
from .._producer.outcome import Fail
from .._producer.run import JobRun
from ..errors import Discard, RetryIn, raise_if_outcome


def plan_retry(run: JobRun, error: BaseException, text: str) -> Fail:
    """Returns the failure to report for this error and its text. Never raises.

    The server checks the syntax and range of the delay. Without one, it uses the queue's backoff.
    """
    if isinstance(error, Discard) or run.step_error is not None:
        return Fail(text, retry=False)
    if isinstance(error, RetryIn) and error.delay is not None:
        return Fail(text, error.delay)
    backoff = run.definition.backoff
    # After a timeout, the server expires the lease at the deadline, with the queue's backoff.
    if backoff is None or run.abort_reason == "timeout":
        return Fail(text)
    try:
        delay: Any = backoff(run.attempt, error)
        raise_if_outcome(delay)
        return Fail(text, None if delay is None else _text.interval(delay))
    except Discard:
        return Fail(text, retry=False)
    except RetryIn as retry:
        return Fail(text, retry.delay)
    except BaseException:  # even after SystemExit, the job's failure must be reported
        run.log(
            logging.ERROR,
            "falls back to the queue's backoff because its backoff function failed",
            exc_info=True,
        )
        return Fail(text)


def log_invalid_retry_delay(run: JobRun, error: Exception) -> None:
    """Logs that the server refused a retry delay with this error."""
    run.log(
        logging.ERROR,
        "falls back to the queue's backoff because its retry delay is invalid: %s",
        error,
    )
