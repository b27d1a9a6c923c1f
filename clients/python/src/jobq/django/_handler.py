"""Runs Django tasks through a single catch-all handler, and sends the task signals."""

import asyncio
import contextlib
import copy
import dataclasses
import datetime
import functools
import inspect
import json
import logging
import time
from collections.abc import Awaitable
from typing import Any

from asgiref.sync import async_to_sync
from django.db import connections, transaction
from django.tasks import signals

# This is undocumented, but it is the only way to tell which values a task result accepts.
from django.utils.json import normalize_json
from psycopg.conninfo import make_conninfo
from psycopg.pq import Conninfo

from .._client.definition import Definition
from .._client.manage_jobs import JobInfo, parse_job, with_checked_result
from .._db.json import pack
from .._db.url import Url, UrlWithRole
from .._job.actions import Action
from .._job.job import Job
from .._job.outcomes import COMMITTED, Complete, NoHandler
from .._job.result_codec import RETURN_NOTHING
from .._job.run import JobLookup, JobRun
from .._worker import django_orm
from .._worker.job_result import drop_result
from .._worker.results import MAX_UNHANDLED_NAMES
from ..errors import Discard, Snooze, raise_if_outcome, unwrap_exception_group
from . import _stored
from ._backend import Backend
from ._task import WRONG_PAYLOAD, TaskContext, call_arguments, import_task, task_limits

# Copied for each attempt, to avoid the signature inspection in Definition's constructor.
_DEFINITION_TEMPLATE: Definition[Any] = Definition(lambda payload, job: None, "*", "*")


def worker_url(database: str) -> Url:
    """Returns the URL for the worker's own connections, from the DATABASES setting."""
    url = functools.partial(database_url, database)
    role = connections[database].settings_dict["OPTIONS"].get("assume_role")
    return UrlWithRole(url, role) if role else url


def database_url(database: str) -> str:
    # Filter out psycopg-specific arguments, which libpq doesn't accept.
    known = {option.keyword.decode() for option in Conninfo.get_defaults()}
    params = connections[database].get_connection_params()
    return make_conninfo(**{name: value for name, value in params.items() if name in known})


def _needs_new_claim(run: JobRun) -> bool:
    """Imports the job's task, and returns whether it has limits that the claim did not carry.

    Every later claim carries them, so this cannot loop.
    """
    try:
        limits = task_limits[import_task(run.name).module_path]
    except BaseException:  # no limits, or an error that the job reports when it imports the task
        return False
    task_limits.setdefault(run.name or "", limits)  # the job may name a re-export of the task
    return run.name not in run.listed_tasks


def make_handler(backend: Backend, release_unknown: bool = False) -> Definition[Any]:
    """Returns a catch-all definition that runs the backend's tasks.

    By default, a job fails if its task cannot be imported. With `release_unknown`, it is released
    for other workers, which may have newer code.
    """
    around = backend.middleware("around_job")
    handler: Definition[Any] = Definition(lambda payload: None, "*", "*", around_job=around)
    logged: set[str | None] = set()

    def resolve(run: JobRun) -> Definition[Any]:
        try:
            return _TaskAttempt(backend, run).definition()
        except Discard as discard:
            if not (release_unknown and isinstance(discard.__context__, ImportError | SyntaxError)):
                raise
            if run.name not in logged and len(logged) < MAX_UNHANDLED_NAMES:
                logged.add(run.name)
                run.log(
                    logging.WARNING,
                    "was released for other workers because its task cannot be imported: %s",
                    discard.__context__,
                )
            raise NoHandler from None

    def on_finished(run: JobRun) -> None:
        """Fallback hook for a task that ran in a child process or could not be imported."""
        with contextlib.suppress(Discard):
            _TaskAttempt(backend, run).on_finished(run)

    handler.task_options = task_limits
    handler.needs_new_claim = _needs_new_claim
    handler.resolve = resolve
    handler.on_finished = on_finished
    handler.prefetches_job_info = True
    handler.reuses_django_threads = backend.reuse_threads is True
    return handler


async def _await_and_close_connections(work: Awaitable[Any]) -> Any:
    """Awaits a task in its dedicated event loop, and then closes its database connections."""
    asyncio.get_running_loop().set_default_executor(django_orm.ClosingExecutor())
    try:
        return await work
    finally:
        django_orm.close_in_loop()


def _with_connection_cleanup(task: Any) -> Any:
    """Wraps an async task so that it closes its connections. Sync tasks are returned unchanged."""
    if not inspect.iscoroutinefunction(task.func):
        return task

    @functools.wraps(task.func)
    async def func(*args: Any, **kwargs: Any) -> Any:
        return await _await_and_close_connections(task.func(*args, **kwargs))

    return dataclasses.replace(task, func=func)


def _require_job(lookup: JobLookup) -> JobInfo:
    job = parse_job(lookup.reply.result())
    if job is None:
        raise Discard("the job has been deleted from the history")
    return job


def _active_job(job: Job, run: JobRun) -> tuple[JobInfo, float]:
    """Describes a running job, and returns the monotonic time of its `started_at`.

    The claim lacks only the earlier attempts, so a first attempt needs no lookup.
    """
    if not run.is_first:
        lookup = run.prefetched_lookup or run.look_up()
        return _require_job(lookup), lookup.queued_at
    info = JobInfo(
        id=run.id,
        queue=run.queue,
        name=run.name,
        state="active",
        payload=None,
        headers=dict(run.headers),
        priority=run.priority,
        group_key=run.group_key,
        unique_key=None,
        round=run.round,
        attempt=run.attempt,
        max_attempts=run.max_attempts,
        worker=run.worker_name,
        progress=None,
        result=None,
        last_error=None,
        error_kind=None,
        failures=[],
        enqueued_at=job.enqueued_at,
        run_at=None,
        started_at=datetime.datetime.now(datetime.UTC),
        finished_at=None,
    )
    return info, time.monotonic()


class _TaskAttempt:
    """A single attempt to run a task."""

    def __init__(self, backend: Backend, run: JobRun) -> None:
        self._backend = backend
        self._run = run
        # What we expect the job to look like once its completion has been recorded.
        self._completed_job: JobInfo | None = None
        try:
            self._task = import_task(run.name)
            if getattr(self._task, "atomic", False):  # it may have come through an outbox
                backend.validate_task(self._task)
        except Exception as error:
            raise Discard(_stored.error_text(error)) from None

    def definition(self) -> Definition[Any]:
        definition = copy.copy(_DEFINITION_TEMPLATE)
        definition.function = self._call
        definition.queue, definition.name = self._run.queue, self._task.module_path
        if getattr(self._task, "atomic", False):
            definition.tx = functools.partial(transaction.atomic, self._backend.database)
        definition.backoff = getattr(self._task, "backoff", None)
        definition.on_finished = self.on_finished
        definition.format_error = self._format_error
        return definition

    @property
    def _error(self) -> BaseException | None:
        """The exception that made the task fail, if any."""
        if self._run.task_error is None:
            return None
        error = unwrap_exception_group(self._run.task_error)
        return None if isinstance(error, Snooze | asyncio.CancelledError) else error

    def _format_error(self, error: BaseException) -> str | None:
        return _stored.error_text(error) if error is self._error else None

    def _call(self, payload: Any, job: Job) -> Any:
        self._run.task_error = None  # reset, since atomic tasks are rerun after a conflict
        try:
            active, as_of = _active_job(job, self._run)
            result = self._backend.to_task_result(active, self._run.payload)
            signals.task_started.send(type(self._backend), task_result=result)
            if not (result.args or result.kwargs) and call_arguments(self._run.payload) is None:
                raise Discard(WRONG_PAYLOAD)
            takes_context = self._task.takes_context
            context = [TaskContext(task_result=result, _job=job)] if takes_context else []
            value = _with_connection_cleanup(self._task).call(
                *context, *result.args, **result.kwargs
            )
            if inspect.isawaitable(value):  # an async function wrapped by a sync decorator
                value = async_to_sync(_await_and_close_connections)(value)
            raise_if_outcome(value)
            packed = self._pack_result(value)
        except BaseException as error:
            self._run.task_error = error
            raise
        if active.started_at is not None:
            # Use started_at's clock, so that skew can't put finished_at before it.
            now = active.started_at + datetime.timedelta(seconds=time.monotonic() - as_of)
            self._completed_job = with_checked_result(
                dataclasses.replace(active, state="completed", result=packed, finished_at=now)
            )
        return packed

    def _pack_result(self, value: Any) -> Any:
        """Converts a return value for storage, or drops it if Django does not accept it."""
        try:
            return pack(normalize_json(value))
        except (TypeError, ValueError, RecursionError) as error:
            reason = f"the return value is not JSON-serializable: {error}. {RETURN_NOTHING}"
        return json.loads(drop_result(self._run, reason))

    def _recorded_job(self) -> JobInfo:
        """Returns the job once its outcome is recorded, skipping the lookup if it completed."""
        run = self._run
        # Drop the reference now, since this object is in a reference cycle with the run.
        completed, self._completed_job = (self._completed_job, None)
        if completed is not None and type(run.report) is Complete:
            if run.report is not COMMITTED:
                run.writer.call(run, Action.FLUSH).result()
            if not run.outcome_rejected:
                return completed
        return _require_job(run.look_up())

    def on_finished(self, run: JobRun) -> None:
        """Sends task_finished once the outcome is recorded, unless the job will run again."""
        try:
            result = self._backend.to_task_result(self._recorded_job(), run.payload)
        except Exception as error:
            run.log(logging.WARNING, "could not send the task_finished signal: %s", error)
            return
        if not result.is_finished:
            return
        send = functools.partial(signals.task_finished.send_robust, type(self._backend))
        if self._error is None:
            send(task_result=result)
            return
        try:
            raise self._error
        except BaseException:  # make the error available to receivers through sys.exc_info()
            send(task_result=result)
