"""Runs one handler, in the event loop or in a thread, and says how it ended."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import inspect
import logging
import time
import types
from collections.abc import Awaitable, Iterator
from typing import Any

from .. import _text
from .._db import drivers
from .._producer import middleware
from .._producer.actions import Action
from .._producer.error_text import error_text, fit, stack
from .._producer.outcome import (
    COMMITTED,
    DONE,
    NOT_RENEWED,
    WITHOUT_HANDLER,
    Complete,
    Fail,
    NoHandler,
    Outcome,
    Release,
)
from .._producer.run import Run
from ..errors import Discard, RetryIn, Snooze, raise_if_outcome, sqlstate, ungrouped
from . import django_orm
from .backoff import with_backoff
from .transaction import AlreadyDone, Transaction

# The transaction can succeed if it is tried again: serialization, deadlock, lock not available.
TRY_AGAIN = {"40001", "40P01", "55P03"}
_NOTHING = contextlib.nullcontext()


def run_forever(loop: asyncio.AbstractEventLoop) -> None:
    """Runs the event loop of handlers until it is stopped.

    asyncio ends a loop if a task calls `sys.exit`. The handler that awaits this task would never
    get the error, and its job would never end. The loop must not be in the main thread, where
    signals raise the same errors.
    """
    while True:
        with contextlib.suppress(SystemExit, KeyboardInterrupt):
            return loop.run_forever()


def in_loop(run: Run) -> Awaitable[Outcome | None]:
    return _in_loop_with_django(run) if django_orm.in_use() else call_in_loop(run)


async def _in_loop_with_django(run: Run) -> Outcome | None:
    outcome = None
    with contextlib.suppress(asyncio.CancelledError):  # an abort while the connections are closed
        async with django_orm.own_thread():
            outcome = await call_in_loop(run)
    return outcome


async def call_in_loop(run: Run) -> Outcome | None:
    """`in_loop` without the care for Django's connections."""
    definition = run.definition
    try:
        with middleware.around_run(run) if definition.around_job else _NOTHING:
            if definition.tx is not None:
                return await _in_transaction_async(run)
            value = await definition.function(*definition.arguments(run))
            if value is not None:
                if _is_unfinished(value):
                    value = await _finish(value)
                raise_if_outcome(value)
            run.check_steps()
        return DONE if value is None else Complete(result_text(run, value))
    except BaseException as error:
        return of_error(run, error)


def in_thread(run: Run, loop: asyncio.AbstractEventLoop) -> Outcome | None:
    """If the handler returns something to await, it runs in `loop`, which has another thread."""
    try:
        if not run.definition.around_job:
            return _call_handler(run, loop)
        with middleware.around_run(run):
            return _call_handler(run, loop)
    except BaseException as error:
        return of_error(run, error)


def _call_handler(run: Run, loop: asyncio.AbstractEventLoop) -> Outcome | None:
    definition = run.definition
    if definition.choose is not None:
        definition = run.definition = definition.choose(run)
    if definition.tx is not None:
        return _in_transaction(run)
    value = definition.function(*definition.arguments(run))
    if value is not None:
        if _is_unfinished(value):
            value = _finish_in(loop, run, value)
        raise_if_outcome(value)
    run.check_steps()
    return DONE if value is None else Complete(result_text(run, value))


# A job completes only if its work has ended. But an async def under an ordinary decorator returns
# before its work has begun.

_GENERATORS = (types.GeneratorType, types.AsyncGeneratorType, map)
_PLAIN = frozenset((str, int, float, bool, type(None)))
_DEPTH = 4  # of the containers that are searched, which can form a circle


def _is_unfinished(value: Any, depth: int = _DEPTH) -> bool:
    """Whether a handler has returned work instead of a result, or a container with such work."""
    if type(value) in _PLAIN:
        return False
    if type(value) not in (dict, list, tuple, set):
        return inspect.isawaitable(value) or isinstance(
            value, (concurrent.futures.Future, *_GENERATORS)
        )
    items = value.values() if type(value) is dict else value
    if depth == 0 or _PLAIN.issuperset(map(type, items)):
        return False
    return any(_is_unfinished(item, depth - 1) for item in items)


async def _finish(value: Any) -> Any:
    """Waits for the work that a handler has returned, and returns its result."""
    while _is_unfinished(value):
        if isinstance(value, concurrent.futures.Future):
            value = await asyncio.wrap_future(value)
        elif inspect.isawaitable(value):
            value = await value
        elif isinstance(value, _GENERATORS):
            raise TypeError(
                "the handler returned a generator, so its code never ran: remove the yield"
            )
        elif type(value) is dict:
            value = {key: await _finish(item) for key, item in value.items()}
        else:
            value = [await _finish(item) for item in value]
    return value


def _finish_in(loop: asyncio.AbstractEventLoop, run: Run, value: Any) -> Any:
    """The same from a thread. An abort of the job cancels the work."""

    async def finish() -> tuple[Any, BaseException | None]:
        run.task, run.awaits = asyncio.current_task(), True
        try:
            if run.reason is not None:
                raise asyncio.CancelledError(run.reason)
            async with django_orm.own_thread():
                return await _finish(value), None
        except BaseException as error:  # a SystemExit would end the event loop
            return None, error

    result, error = asyncio.run_coroutine_threadsafe(finish(), loop).result()
    if error is not None:
        raise error
    return result


# A job with tx: the function, the completion and the commit succeed or fail together.


def _call_with(run: Run, db: Any) -> Any:
    """Calls the handler, unless the job has had to wait too long for its transaction."""
    if not run.may_start(time.monotonic()):
        raise asyncio.CancelledError(run.reason)
    return run.definition.function(*run.definition.arguments(run, db))


def _result(run: Run, value: object) -> str | None:
    raise_if_outcome(value)
    run.check_steps()
    if run.reason is not None and not run.presumed_lost:
        raise asyncio.CancelledError(run.reason)
    if _is_unfinished(value):
        raise TypeError(
            f"a transactional handler returned a {type(value).__name__}, so its work would run"
            " outside the transaction. If a decorator wraps an async def, the wrapper must also be"
            " async"
        )
    return result_text(run, value)


def _committed(run: Run, own: Transaction) -> Outcome:
    if run.suspended:
        run.gone = True
        raise asyncio.CancelledError("suspended")
    return COMMITTED


def _connection(transaction: Any, entered: Any) -> Any:
    """What the context manager returned. Django's returns nothing: its connection is global."""
    db = entered
    if entered is None and type(transaction).__module__.startswith("django."):
        from django.db import connections

        db = connections[transaction.using or "default"]
    if not drivers.in_transaction(db):
        raise RuntimeError(
            f"the tx function returned a {type(db).__name__} without a transaction, so the job"
            " cannot be committed together with the handler's writes. Pass a function that begins"
            " a transaction, such as engine.begin"
        )
    return db


def _block(db: Any, is_async: bool) -> Any:
    """After a commit, psycopg begins a new transaction unnoticed. In a block, it refuses one."""
    if hasattr(db, "pgconn") and not db.autocommit and drivers.is_async(db) == is_async:
        return db.transaction()
    return contextlib.nullcontext()


@contextlib.contextmanager
def _kept_open(db: Any) -> Iterator[None]:
    """Discards the job if its handler ends the transaction. A broken connection keeps its own."""
    try:
        yield
    finally:
        if not drivers.in_transaction(db):
            raise Discard(
                "a transactional handler must not commit or roll back its transaction. The job is"
                " not retried, because that could repeat its writes"
            )


def _in_transaction(run: Run) -> Outcome:
    definition = run.definition
    assert definition.tx is not None
    if run.follows:  # the result of the job before comes first
        run.server.call(run, Action.FLUSH).result()
    for tries in range(4):
        own, db, value = Transaction(run), None, None
        try:
            with (transaction := definition.tx()) as entered:
                db = _connection(transaction, entered)
                with _block(db, is_async=False):
                    with _kept_open(db), own.around_handler(db):
                        value = _call_with(run, db)
                    own.end(_result(run, value))
            break
        except AlreadyDone:
            break
        except BaseException as error:
            if db is None and definition.not_begun is not None:
                definition.not_begun()
            with contextlib.suppress(Exception):
                concurrent.futures.wait(own.restore_notes())
            if tries == 3 or sqlstate(error) not in TRY_AGAIN:
                raise
    return _committed(run, own)


async def _in_transaction_async(run: Run) -> Outcome:
    definition = run.definition
    assert definition.tx is not None
    if run.follows:
        await asyncio.wrap_future(run.server.call(run, Action.FLUSH))
    for tries in range(4):
        own, db, value = Transaction(run), None, None
        try:
            async with (transaction := definition.tx()) as entered:
                db = _connection(transaction, entered)
                async with _block(db, is_async=True):
                    with _kept_open(db), own.around_handler(db):
                        value = await _finish(_call_with(run, db))
                    await own.end(_result(run, value))
            break
        except AlreadyDone:
            break
        except BaseException as error:
            if db is None and definition.not_begun is not None:
                definition.not_begun()
            with contextlib.suppress(Exception):
                await asyncio.gather(*map(asyncio.wrap_future, own.restore_notes()))
            if tries == 3 or sqlstate(error) not in TRY_AGAIN:
                raise
    return _committed(run, own)


# What follows from the end of a handler


def _snoozed(run: Run, snooze: Snooze) -> Release:
    reason = fit([snooze.reason]) if snooze.reason else None
    if snooze.cool_down is None:
        return Release(snooze.delay, reason)
    group = run.group_key if snooze.cool_down == "group" else ""
    return Release(snooze.delay, reason, cool_down=(run.queue, group))


def result_text(run: Run, value: object) -> str | None:
    """The result as JSON. A value without a JSON form is no reason to do the work again."""
    if value is None:
        return None
    try:
        return _text.to_json(value)
    except (TypeError, ValueError, RecursionError) as error:
        run.log(logging.ERROR, "completed, but its result could not be stored: %s", error)
        return None


def of_error(run: Run, error: BaseException) -> Outcome | None:
    """What follows from the error that a handler has raised. None: nothing is to be told."""
    if run.gone:
        return None
    if run.step_error is not None:
        return _failed(run, run.step_error)
    if run.reason == "stop":
        return Release()
    if run.reason == "cancelled":
        return Fail("cancelled")
    error = ungrouped(error)
    if run.presumed_lost and not isinstance(error, Discard | RetryIn | Snooze):
        return NOT_RENEWED
    if isinstance(error, Snooze) and error.cool_down == "group" and run.group_key is None:
        mistake = ValueError('cool_down="group" requires a job with a group key')
        error = mistake.with_traceback(error.__traceback__)
    if run.reason == "timeout":
        text = "timed out (exceeded the timeout set on the job or its queue)"
        error = TimeoutError(text).with_traceback(error.__traceback__)
        return _failed(run, error, fit([text, stack(error)]))
    if isinstance(error, Snooze):
        return _snoozed(run, error)
    if isinstance(error, NoHandler):
        return WITHOUT_HANDLER
    return _failed(run, error)


def _failed(run: Run, error: BaseException, text: str | None = None) -> Fail:
    text = text or run.definition.describe(error) or error_text(error)
    run.log(
        logging.WARNING,
        "failed on attempt %d of %d: %s",
        run.attempt,
        run.max_attempts,
        text.partition("\n")[0],
        exc_info=None if isinstance(error, RetryIn | Discard) else error,
    )
    return with_backoff(run, error, text)
