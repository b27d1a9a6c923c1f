"""How the run of a handler ended, and what the server is told of it."""

from __future__ import annotations

import logging
from typing import NamedTuple

from . import _text
from ._error_text import error_text, fit, stack
from ._run import Run
from .errors import Discard, RetryIn, Snooze, ungrouped


class Complete(NamedTuple):
    result: str | None


class Fail(NamedTuple):
    error: str
    retry_in: str | None = None
    retry: bool = True


class Release(NamedTuple):
    delay: str = "0"
    reason: str | None = None
    unknown: bool = False  # the worker has no handler for the job; the delay is chosen later
    cool_down: tuple[str, str | None] | None = None  # the queue and the group that wait as long


COOL_DOWN = "SELECT jobq.cool_down($1, least($3::text::interval, '1 day'), $2)::text"


def snoozed(run: Run, snooze: Snooze) -> Release:
    reason = fit([snooze.reason]) if snooze.reason else None
    if snooze.cool_down is None:
        return Release(snooze.delay, reason)
    group = run.group_key if snooze.cool_down == "group" else ""
    return Release(snooze.delay, reason, cool_down=(run.queue, group))


class NoHandler(Exception):
    """Raised by the adapter of a framework that finds no code for a job."""


Outcome = Complete | Fail | Release
WITHOUT_HANDLER = Release(unknown=True)  # a newer version of the worker may have one
DONE = Complete(None)
COMMITTED = Complete(None)  # by the transaction of the handler, so the server knows it


def result_text(run: Run, value: object) -> str | None:
    """The result as JSON. A value without a JSON form is no reason to do the work again."""
    if value is None:
        return None
    try:
        return _text.to_json(value)
    except (TypeError, ValueError, RecursionError) as error:
        run.log(logging.ERROR, "is completed without its result: %s", error)
        return None


def of_error(run: Run, error: BaseException) -> Outcome | None:
    """What follows from the error that a handler has raised. None: nothing is to be told."""
    if run.gone:
        return None
    if run.reason == "stop":
        return Release()
    if run.reason == "cancelled":
        return Fail("cancelled")
    error = ungrouped(error)
    if isinstance(error, Snooze) and error.cool_down == "group" and run.group_key is None:
        mistake = ValueError('cool_down="group" needs a job with a group_key')
        error = mistake.with_traceback(error.__traceback__)
    if run.reason == "timeout":
        text = "timed out (timeout of the job or its queue)"
        error = TimeoutError(text).with_traceback(error.__traceback__)
        text = fit([text, stack(error)])
    elif isinstance(error, Snooze):
        return snoozed(run, error)
    elif isinstance(error, NoHandler):
        return WITHOUT_HANDLER
    else:
        text = run.definition.describe(error) or error_text(error)
    run.log(
        logging.WARNING,
        "has failed in attempt %d of %d: %s",
        run.attempt,
        run.max_attempts,
        text.partition("\n")[0],
        exc_info=None if isinstance(error, RetryIn | Discard) else error,
    )
    retry_in = error.delay if isinstance(error, RetryIn) else None
    return Fail(text, retry_in, retry=not isinstance(error, Discard))
