"""Runs a handler in the event loop or in a thread, and determines the job's outcome."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import logging
import time
import types
from collections.abc import Awaitable
from typing import Any

from .._db import drivers
from .._job import middleware, thread_calls
from .._job.actions import Action
from .._job.backoff import plan_retry
from .._job.error_text import error_text, format_headline, format_stack, join_truncated
from .._job.lifecycle import run_sync
from .._job.outcomes import (
    COMMITTED,
    COMPLETED,
    CUT_SHORT,
    LEASE_NOT_RENEWED,
    NO_FREE_CONNECTION,
    RELEASE_UNHANDLED,
    Complete,
    Fail,
    NoHandler,
    Outcome,
    Release,
)
from .._job.run import JobRun
from .._job.waits import warn_about_skipped_wait
from ..errors import Discard, RetryIn, Snooze, raise_if_outcome, sqlstate, unwrap_exception_group
from . import django_orm
from .job_result import encode_result
from .transaction import AlreadyCompleted, JobTransaction

# Errors after which we retry the transaction: serialization failure, deadlock and lock timeout.
TRANSIENT_SQLSTATES = {"40001", "40P01", "55P03"}
_NULL_CONTEXT = contextlib.nullcontext()


def run_forever(loop: asyncio.AbstractEventLoop) -> None:
    """Runs the handlers' event loop until it is stopped, even if a task calls `sys.exit`.

    asyncio normally exits the loop in that case, so a handler awaiting the task would hang forever.
    Don't call this in the main thread, where it would also swallow exceptions from signal handlers.
    """
    while True:
        with contextlib.suppress(SystemExit, KeyboardInterrupt):
            return loop.run_forever()


def run_in_loop(run: JobRun) -> Awaitable[Outcome | None]:
    return _run_in_loop_with_django(run) if django_orm.in_use() else run_async_handler(run)


async def _run_in_loop_with_django(run: JobRun) -> Outcome | None:
    outcome = None

    async def handle() -> None:
        nonlocal outcome
        outcome = await run_async_handler(run)

    with contextlib.suppress(asyncio.CancelledError):  # aborted while closing connections
        await django_orm.with_dedicated_thread(handle())
    return outcome


async def run_async_handler(run: JobRun) -> Outcome | None:
    """Like `run_in_loop`, but without managing Django's connections."""
    definition = run.definition
    thread_calls.start_tracking()
    try:
        with middleware.run_job_middleware(run) if definition.around_job else _NULL_CONTEXT:
            if definition.tx is not None:
                return await _run_in_transaction_async(run)
            arguments = definition.handler_arguments(run)
            value = await run.call_handler_async(definition.function, *arguments)
            if type(value) not in _SCALAR_TYPES or run.pending_calls:
                value = await run.call_handler_async(_final_result, run, value)
            return _completion(run, value)
    except BaseException as error:
        return outcome_from_error(run, error)


async def _final_result(run: JobRun, value: Any) -> Any:
    value = await _resolve_result(value)
    await run.check_awaited(run.pending_calls)
    raise_if_outcome(value)
    return value


def run_in_thread(run: JobRun, loop: asyncio.AbstractEventLoop) -> Outcome | None:
    """Runs a sync handler in this thread. Any awaitable that it returns is run in `loop`."""
    try:
        if not run.definition.around_job:
            return _run_sync_handler(run, loop)
        with middleware.run_job_middleware(run):
            return _run_sync_handler(run, loop)
    except BaseException as error:
        return outcome_from_error(run, error)


def _run_sync_handler(run: JobRun, loop: asyncio.AbstractEventLoop) -> Outcome | None:
    definition = run.definition
    if definition.resolve is not None:
        definition = run.definition = definition.resolve(run)
    if definition.tx is not None:
        return _run_in_transaction(run)
    return _completion(run, run.call_handler(_call_handler, run, loop))


def _call_handler(run: JobRun, loop: asyncio.AbstractEventLoop) -> Any:
    value = run.definition.function(*run.definition.handler_arguments(run))
    if value is not None:
        if _has_pending_work(value):
            value = _resolve_result_in_loop(loop, run, value)
        raise_if_outcome(value)
    return value


def _completion(run: JobRun, value: object) -> Complete:
    if run.unreached_wait is not None:
        warn_about_skipped_wait(run)
    completion = COMPLETED if value is None else Complete(encode_result(run, value))
    run.settle(None)
    return completion


# A handler can return before its work is done, as when a sync decorator wraps an async function. We
# must detect that, or the job would complete prematurely.

_GENERATOR_TYPES = (types.GeneratorType, types.AsyncGeneratorType, map)
_SCALAR_TYPES = frozenset((str, int, float, bool, type(None)))
_MAX_SEARCH_DEPTH = 4  # bounds the recursion, since containers can be cyclic


def _has_pending_work(value: Any, depth: int = _MAX_SEARCH_DEPTH) -> bool:
    """Whether a handler's return value is or contains an awaitable, future or generator."""
    if type(value) in _SCALAR_TYPES:
        return False
    if type(value) not in (dict, list, tuple, set):
        return inspect.isawaitable(value) or isinstance(
            value, (concurrent.futures.Future, *_GENERATOR_TYPES)
        )
    items = value.values() if type(value) is dict else value
    if depth == 0 or _SCALAR_TYPES.issuperset(map(type, items)):
        return False
    return any(_has_pending_work(item, depth - 1) for item in items)


def _track_futures(value: Any, depth: int = _MAX_SEARCH_DEPTH) -> None:
    """Counts the futures in a handler's return value among its calls in threads."""
    if isinstance(value, concurrent.futures.Future):
        thread_calls.track(value)
    elif depth > 0 and type(value) in (dict, list, tuple, set):
        for item in value.values() if type(value) is dict else value:
            _track_futures(item, depth - 1)


async def _resolve_result(value: Any) -> Any:
    """Replaces the awaitables and futures in a handler's return value with their results."""
    while _has_pending_work(value):
        _track_futures(value)
        if isinstance(value, concurrent.futures.Future):
            value = await asyncio.wrap_future(value)
        elif inspect.isawaitable(value):
            value = await value
        elif isinstance(value, _GENERATOR_TYPES):
            raise TypeError(
                "the handler returned a generator, so its code never ran: remove the yield"
            )
        elif type(value) is dict:
            value = {key: await _resolve_result(item) for key, item in value.items()}
        else:
            value = [await _resolve_result(item) for item in value]
    return value


def _resolve_result_in_loop(loop: asyncio.AbstractEventLoop, run: JobRun, value: Any) -> Any:
    """Runs `_resolve_result` in `loop` and blocks until it is done. An abort cancels it."""

    async def finish() -> tuple[Any, BaseException | None]:
        run.task, run.returned_awaitable = asyncio.current_task(), True
        thread_calls.start_tracking()
        try:
            if run.abort_reason is not None:
                _track_futures(value)
                raise asyncio.CancelledError(run.abort_reason)
            return await django_orm.with_dedicated_thread(_final_result(run, value)), None
        except BaseException as error:  # don't let SystemExit stop the event loop
            return None, error
        finally:
            await run.outlast_threads()

    result, error = asyncio.run_coroutine_threadsafe(finish(), loop).result()
    if error is not None:
        raise error
    return result


# Transactional handlers, whose writes commit atomically with the job's completion


def _call_with_connection(run: JobRun, db: Any) -> Any:
    """Calls the handler, unless its lease or deadline expired while waiting for a connection."""
    now = time.monotonic()
    if run.awaiting_tx and run.deadline is not None:
        # Give up a little before the worker's timer does, which runs in another thread or process.
        margin = (run.deadline - run.tx_deadline) / 10
        if now >= run.tx_deadline - margin:
            raise TimeoutError(NO_FREE_CONNECTION)
    if not run.can_start(now):
        raise asyncio.CancelledError(run.abort_reason)
    run.set_awaiting_tx(False)
    return run.definition.function(*run.definition.handler_arguments(run, db))


def _call_in_transaction(run: JobRun, db: Any) -> Any:
    value = _call_with_connection(run, db)
    raise_if_outcome(value)
    return value


async def _await_in_transaction(run: JobRun, db: Any) -> Any:
    return await _final_result(run, _call_with_connection(run, db))


def _encode_tx_result(run: JobRun, value: object) -> str | None:
    if run.abort_reason is not None and not run.presumed_lost:
        raise asyncio.CancelledError(run.abort_reason)
    if _has_pending_work(value):
        raise TypeError(
            f"a transactional handler returned a {type(value).__name__}, so its work would run"
            " outside the transaction. If a decorator wraps an async def, the wrapper must also be"
            " async"
        )
    if run.unreached_wait is not None:
        warn_about_skipped_wait(run)
    return encode_result(run, value)


def _outcome_after_commit(run: JobRun, job_tx: JobTransaction) -> Outcome:
    run.commit(job_tx.outcome)
    if job_tx.outcome != "completed":
        run.raise_if_over()
    return COMMITTED


def _transaction_connection(run: JobRun, transaction: Any, entered: Any) -> Any:
    """Returns the connection for a `tx` context manager, and checks that it is in a transaction.

    Django's `atomic` yields None, so we look up its connection by alias.
    """
    db = entered
    if entered is None and type(transaction).__module__.startswith("django."):
        from django.db import connections

        db = connections[transaction.using or "default"]
    if not drivers.in_transaction(db):
        run.set_awaiting_tx(False)  # fail the job, since releasing it would not fix this mistake
        raise RuntimeError(
            f"the tx function returned a {type(db).__name__} without a transaction, so the job"
            " cannot be committed together with the handler's writes. Pass a function that begins"
            " a transaction, such as engine.begin"
        )
    return db


def _transaction_block(db: Any, is_async: bool) -> Any:
    """Returns a psycopg transaction block, which makes `commit()` raise inside the handler.

    That stops the commit before it happens, whereas the transaction's marker only detects it.
    """
    if hasattr(db, "pgconn") and not db.autocommit and drivers.is_async(db) == is_async:
        return db.transaction()
    return contextlib.nullcontext()


async def _outlast_steps(run: JobRun, is_async: bool) -> None:
    """Keeps a failed transaction open while steps are still running, as they may be after an abort.

    Otherwise their writes would autocommit, or join another job's transaction.
    """
    run.roll_back()
    await run.steps_finished(is_async)


def _run_in_transaction(run: JobRun) -> Outcome:
    definition = run.definition
    assert definition.tx is not None
    if run.has_predecessor:  # the previous job's outcome must be recorded first
        run.writer.call(run, Action.FLUSH).result()
    run.set_awaiting_tx(True)
    for attempt in range(4):
        job_tx, db, value = JobTransaction(run), None, None
        try:
            with (transaction := definition.tx()) as entered:
                db = _transaction_connection(run, transaction, entered)
                with _transaction_block(db, is_async=False):
                    job_tx.begin(db)
                    try:
                        with job_tx.around_handler():
                            value = run.call_handler(_call_in_transaction, run, db)
                        job_tx.finish(_encode_tx_result(run, value))
                    except BaseException:
                        run_sync(_outlast_steps(run, is_async=False))
                        job_tx.check_still_open()
                        raise
            break
        except AlreadyCompleted:
            break
        except BaseException as error:
            run.roll_back()
            if db is None and definition.on_begin_failed is not None:
                definition.on_begin_failed()
            with contextlib.suppress(Exception):
                concurrent.futures.wait(job_tx.resend_updates())
            if attempt == 3 or sqlstate(error) not in TRANSIENT_SQLSTATES:
                raise
    return _outcome_after_commit(run, job_tx)


async def _run_in_transaction_async(run: JobRun) -> Outcome:
    definition = run.definition
    assert definition.tx is not None
    if run.has_predecessor:
        await asyncio.wrap_future(run.writer.call(run, Action.FLUSH))
    run.set_awaiting_tx(True)
    for attempt in range(4):
        job_tx, db, value = JobTransaction(run), None, None
        try:
            async with (transaction := definition.tx()) as entered:
                db = _transaction_connection(run, transaction, entered)
                async with _transaction_block(db, is_async=True):
                    await job_tx.begin(db)
                    try:
                        with job_tx.around_handler():
                            value = await run.call_handler_async(_await_in_transaction, run, db)
                        await job_tx.finish(_encode_tx_result(run, value))
                    except BaseException:
                        await _outlast_steps(run, is_async=True)
                        await job_tx.check_still_open()
                        raise
            break
        except AlreadyCompleted:
            break
        except BaseException as error:
            run.roll_back()
            if db is None and definition.on_begin_failed is not None:
                definition.on_begin_failed()
            with contextlib.suppress(Exception):
                await asyncio.gather(*map(asyncio.wrap_future, job_tx.resend_updates()))
            if attempt == 3 or sqlstate(error) not in TRANSIENT_SQLSTATES:
                raise
    return _outcome_after_commit(run, job_tx)


# Converting results and errors to outcomes


def _snooze_outcome(run: JobRun, snooze: Snooze) -> Release:
    reason = join_truncated([snooze.reason]) if snooze.reason else None
    if snooze.cool_down is None:
        return Release(snooze.delay, reason)
    group = run.group_key if snooze.cool_down == "group" else ""
    return Release(snooze.delay, reason, cool_down=(run.queue, group))


def outcome_from_error(run: JobRun, error: BaseException) -> Outcome | None:
    """Returns what to report for a handler's exception, or None if we no longer hold the lease."""
    # Middleware can have steps too.
    error = run.failures.original_error(unwrap_exception_group(error))
    if isinstance(error, Snooze) and error.cool_down == "group" and run.group_key is None:
        usage_error = ValueError('cool_down="group" requires a job with a group key')
        error = usage_error.with_traceback(error.__traceback__)
    outcome = run.settle(error)
    if outcome == "completed":
        run.log_after_outcome(
            logging.ERROR, "has committed, but its middleware then failed", exc_info=error
        )
        return COMMITTED
    if not run.needs_report:
        return None
    if run.failures.fatal_error is not None:
        return _failure_outcome(run, run.failures.fatal_error)
    if outcome == "timeout":
        text = run.timeout_message()
        error = TimeoutError(text).with_traceback(error.__traceback__)
        return _failure_outcome(run, error, join_truncated([text, format_stack(error)]))
    if isinstance(error, Snooze):
        return _snooze_outcome(run, error)
    if outcome == "cancelled":
        return Fail("cancelled")
    if outcome == "failed":
        return cut_short(run) if run.abort_reason == "stop" else _failure_outcome(run, error)
    if run.abort_reason == "stop":
        return Release(reason=run.unreadable_reason, unhandled=run.unreadable_reason is not None)
    if run.awaiting_tx:
        run.tx_error = error
        return Release(pool_error=format_headline(error))
    return RELEASE_UNHANDLED if isinstance(error, NoHandler) else LEASE_NOT_RENEWED


def cut_short(run: JobRun) -> Fail:
    """Returns the outcome for a job that the end of the grace period fails."""
    _log_failure(run, CUT_SHORT, None, None)
    return Fail(CUT_SHORT)


def _failure_outcome(run: JobRun, error: BaseException, text: str | None = None) -> Fail:
    hint = run.failures.error_hint if text is None else None
    text = text or run.definition.format_error(error) or error_text(error, run.failures.notes)
    _log_failure(run, text, hint, None if isinstance(error, RetryIn | Discard) else error)
    return plan_retry(run, error, text)


def _log_failure(run: JobRun, text: str, hint: str | None, error: BaseException | None) -> None:
    run.log_after_outcome(
        logging.WARNING,
        "failed on attempt %d of %d: %s%s",
        run.attempt,
        run.attempt + run.attempt_limit - run.attempts_used,
        text.partition("\n")[0],
        "" if hint is None else f". {hint}",
        exc_info=error,
    )
