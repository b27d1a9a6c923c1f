"""How the run of a handler ended, and what the server is told of it."""

from __future__ import annotations

import logging
import os
import traceback
from typing import NamedTuple

from . import _text
from ._run import Run
from .errors import Discard, RetryIn, Snooze

log = logging.getLogger("jobq")
HERE = os.path.dirname(__file__)


class Complete(NamedTuple):
    result: str | None


class Fail(NamedTuple):
    error: str
    retry_in: str | None = None
    retry: bool = True


class Release(NamedTuple):
    delay: str = "0"
    reason: str | None = None


Outcome = Complete | Fail | Release
DONE = Complete(None)
COMMITTED = Complete(None)  # by the transaction of the handler, so the server knows it


def result_text(run: Run, value: object) -> str | None:
    """The result as JSON. A value without a JSON form is no reason to do the work again."""
    if value is None:
        return None
    try:
        return _text.to_json(value)
    except (TypeError, ValueError, RecursionError) as error:
        log.error("%r has completed, but its result cannot be stored: %s", run, error)
        return None


def error_text(error: BaseException) -> str:
    """The error and where it was raised. The library's own part of the stack is left out."""
    head = "".join(traceback.format_exception_only(error)).strip()
    stack_frames = traceback.extract_tb(error.__traceback__)
    frames = [f for f in stack_frames if os.path.dirname(f.filename) != HERE]
    stack = "".join(traceback.format_list(frames[-20:]))
    return f"{head}\n{stack}".strip().replace("\x00", "\\x00").encode(errors="replace").decode()


def of_error(run: Run, error: BaseException) -> Outcome | None:
    """What follows from the error that a handler has raised. None: nothing is to be told."""
    if run.gone:
        return None
    if run.reason == "stop":
        return Release()
    if run.reason == "cancelled":
        return Fail("cancelled")
    if run.reason == "timeout":
        return Fail("timed out")
    if isinstance(error, Snooze):
        return Release(error.delay)
    known = isinstance(error, RetryIn | Discard)
    log.warning(
        "%r failed in attempt %d of %d: %s",
        run,
        run.attempt,
        run.max_attempts,
        error,
        exc_info=None if known else error,
    )
    if isinstance(error, RetryIn):
        return Fail(str(error), error.delay)
    if isinstance(error, Discard):
        return Fail(str(error), None, False)
    return Fail(error_text(error))
