"""Chooses the delay before a failed job is retried."""

from __future__ import annotations

import logging

from .. import _text
from .._producer.run import Run
from ..errors import Discard, RetryIn


def retry_delay(run: Run, error: BaseException) -> str | None:
    """Returns `retry_in` for `jobq.fail`, or None for the queue's backoff. Never raises.

    The server checks the syntax and range of the interval.
    """
    if isinstance(error, RetryIn) and error.delay is not None:
        return error.delay
    backoff = run.definition.backoff
    if backoff is None or isinstance(error, Discard) or run.step_error is not None:
        return None
    if run.reason == "timeout":
        return None  # the server expires the lease at the deadline, with the queue's backoff
    try:
        delay = backoff(run.attempt, error)
        return None if delay is None else _text.interval(delay)
    except BaseException:  # even after SystemExit, the job's failure must be reported
        run.log(
            logging.ERROR, "uses the queue's backoff: its backoff function failed", exc_info=True
        )
        return None


def log_refused_delay(run: Run, error: Exception) -> None:
    """Logs that the server refused a retry delay with this error."""
    run.log(logging.ERROR, "uses the queue's backoff: its retry delay is invalid: %s", error)
